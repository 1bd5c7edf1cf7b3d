"""What all features of the workload share: a bucket, a model of its objects, and a record of their use."""

import base64
import hashlib
import itertools
import time
from collections import Counter

from client import Client, Request, Response
from nodes import TIMEOUT_S, Binary, Node, Violation, until

# Larger than an object that is stored inline.
BLOCK_OBJECT_BYTES = 70_000


def md5_base64(data: bytes) -> str:
    return base64.b64encode(hashlib.md5(data).digest()).decode()


class Feature:
    """One client of a feature. Its requests are sequential, so it knows exactly what each of them must return."""

    name: str

    def __init__(self, client: Client) -> None:
        self.client, self.cluster = client, client.cluster
        self.bucket = "/" + self.name.lower().replace(" ", "-")
        self.is_enabled = False
        # The contents of the objects, by key.
        self.objects: dict[str, bytes] = {}
        self.numbers = itertools.count()
        # The checked uses while the cluster was mixed, by whether the node ran the old binary.
        self.uses: Counter[bool] = Counter()
        self.rejections = 0

    def is_in(self, binary: Binary) -> bool:
        """Whether a version has the feature."""
        raise NotImplementedError

    def enable(self, node: Node) -> bool:
        """Makes the first use of the feature. Returns False if that is rejected cleanly."""
        return True

    def step(self, node: Node) -> None:
        """Changes some data through this node, and checks the result through another one."""
        raise NotImplementedError

    def advance(self, node: Node) -> None:
        """Starts work that overlaps with the next switch of a node, such as a move between shards."""

    def verify(self, node: Node) -> None:
        """Checks all data through this node."""
        self.verify_listing(node)
        for key in list(self.objects)[node.number - 1 :: len(self.cluster.nodes)]:
            self.send(node, "GET", key).expect(200, body=self.objects[key])

    def verify_listing(self, node: Node) -> None:
        listed = self.list_keys(node)
        if listed != sorted(self.objects):
            raise Violation(f"{self.bucket} through {node} omits or adds the keys {set(listed) ^ set(self.objects)}")

    def list_keys(self, node: Node, prefix: str = "") -> list[str]:
        keys: list[str] = []
        while True:
            after = {"start-after": keys[-1]} if keys else {}
            page = self.send(node, "GET", query={"list-type": "2", "prefix": prefix} | after).expect(200)
            keys += page.texts("Contents/Key")
            if page.texts("IsTruncated") != ["true"]:
                return keys

    def record_use(self, is_old: bool) -> None:
        if self.cluster.is_mixed():
            self.uses[is_old] += 1

    def request(
        self,
        method: str,
        key: str = "",
        query: dict[str, str] | None = None,
        headers: dict[str, str] | None = None,
        body: bytes = b"",
    ) -> Request:
        checksum = {"content-md5": md5_base64(body)} if body else {}
        return Request(method, f"{self.bucket}/{key}".rstrip("/"), query or {}, (headers or {}) | checksum, body)

    def send(
        self,
        node: Node,
        method: str,
        key: str = "",
        query: dict[str, str] | None = None,
        headers: dict[str, str] | None = None,
        body: bytes = b"",
    ) -> Response:
        return self.client.send(node, self.request(method, key, query, headers, body))

    def new_object(self, prefix: str = "") -> tuple[str, bytes]:
        """An unused key, and content that is unique. Every fourth object is stored in a block."""
        number = next(self.numbers)
        label = f"content of {self.name} {number};".encode()
        return f"{prefix}{number:05}", label.ljust(BLOCK_OBJECT_BYTES if number % 4 == 3 else 0, b".")

    def put_and_get(self, node: Node, prefix: str = "", headers: dict[str, str] | None = None) -> tuple[str, Response]:
        """Writes a new object, and reads it through the next node. Returns its key and the response to the write."""
        key, content = self.new_object(prefix)
        response = self.send(node, "PUT", key, headers=headers, body=content).expect(200)
        self.objects[key] = content
        self.send(self.client.after(node), "GET", key).expect(200, body=content)
        return key, response

    def must_wait(self) -> bool:
        """Whether some node lacks the feature."""
        return not self.is_in(self.cluster.old) and any(map(self.cluster.is_old, self.cluster.nodes))

    def is_accepted(self, node: Node, request: Request) -> bool:
        """Sends the first request that needs the feature. It must be rejected cleanly if a node lacks that."""
        if not self.must_wait():
            self.client.send(node, request).expect(200, 204)
            return True

        def names_old_nodes() -> bool:
            message = self.client.send_once(node, request).expect(503).body.decode()
            return all((other.id[:16] in message) == self.cluster.is_old(other) for other in self.cluster.nodes)

        if self.cluster.is_old(node):
            self.client.send_once(node, request).expect(400, 501)
        else:
            until(f"the rejection of {request} names exactly the old nodes", names_old_nodes)
        self.rejections += 1
        return False

    def is_command_accepted(self, node: Node, *arguments: str) -> bool:
        """Like `is_accepted`, for a command. It may also succeed, and is then checked like any enabled feature."""
        deadline = time.monotonic() + TIMEOUT_S
        while (result := node.command(*arguments)).returncode != 0:
            needs_upgrade = "older version" in result.stderr
            if self.must_wait() and (needs_upgrade or self.cluster.is_old(node)):
                self.rejections += 1
                return False
            # A node learns of the last upgrade with a short delay.
            if not needs_upgrade or time.monotonic() > deadline:
                raise Violation(f"`trellis {' '.join(arguments)}` failed on {node}: {result.stderr.strip()}")
        return True
