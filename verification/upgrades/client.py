"""An S3 and K2V client that reports which node served each request."""

import time
import uuid
from dataclasses import dataclass, field
from xml.etree import ElementTree

from verification import harness
from verification.harness import Credentials, Stuck, with_query

from .nodes import TIMEOUT_S, Cluster, Node, Violation

RESPONSE_TIMEOUT_S = 20
# The start of the hidden headers with which a row identifies a change of its tags or its ACL.
MARK_PREFIX = b"x-trellis-mark"


@dataclass
class Request:
    method: str
    path: str
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    service: str = "s3"
    # The variables that replace those of the first access key.
    credentials: dict[str, str] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.method} {self.path} {self.query or ''}".rstrip()


@dataclass
class Response:
    request: Request
    # The description of the node, and whether it ran the old binary.
    server: str
    is_old: bool
    # Zero if there was no response.
    status: int
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    # Whether an earlier attempt may also have taken effect.
    is_retry: bool = False

    def __str__(self) -> str:
        return f"{self.request} through {self.server} returned {self.status} {self.body[:400]!r}"

    def expect(self, *statuses: int, body: bytes | None = None) -> "Response":
        if self.status not in statuses or body not in (None, self.body):
            raise Violation(f"{self}, instead of {statuses} {(body or b'')[:60]!r}")
        return self

    def texts(self, path: str) -> list[str]:
        """The texts of the XML elements at a path below the root, such as `Contents/Key`."""
        steps = "/".join("{*}" + name for name in path.split("/"))
        return [element.text or "" for element in ElementTree.fromstring(self.body).findall(steps)]


class Client:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def send_once(self, node: Node, request: Request) -> Response:
        host = f"127.0.0.1:{node.k2v_port if request.service == 'k2v' else node.s3_port}"
        credentials = Credentials.from_variables(self.cluster.credentials | request.credentials)
        target = with_query(request.path, request.query)
        with harness.Client(host, credentials, service=request.service, timeout_s=RESPONSE_TIMEOUT_S) as client:
            reply = client.attempt(request.method, target, request.body, request.headers)
        # The node is described only now, because it may have been switched while the request was on its way.
        response = Response(request, str(node), self.cluster.is_old(node), reply.status, reply.headers, reply.body)
        if MARK_PREFIX in (repr(response.headers).encode() + response.body).lower():
            raise Violation(f"{response} with the headers {response.headers}, which reveals a mark")
        return response

    def send(self, node: Node, request: Request) -> Response:
        """Sends a request, and retries transient errors on the next nodes, like an SDK behind a load balancer."""
        request.headers["amz-sdk-invocation-id"] = str(uuid.uuid4())
        deadline, is_retry = time.monotonic() + TIMEOUT_S, False
        while True:
            response = self.send_once(node, request)
            has_late_error = response.status == 200 and b"<Error>" in response.body[:200]
            if response.status not in (0, 500, 503) and not has_late_error:
                response.is_retry = is_retry
                return response
            if time.monotonic() > deadline:
                raise Stuck(f"no node serves a request: {response}")
            time.sleep(0.05)
            node, is_retry = self.after(node), True

    def after(self, node: Node) -> Node:
        return self.cluster.nodes[node.number % len(self.cluster.nodes)]
