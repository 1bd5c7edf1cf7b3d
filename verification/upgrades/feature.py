"""What all features of the workload share: a bucket, a model of its objects, and a record of their use."""

import base64
import hashlib
import itertools
from collections import Counter

from .client import Client, Request, Response
from .nodes import Node, Violation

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

    def enable(self, node: Node) -> None:
        """Makes the first use of the feature."""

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
