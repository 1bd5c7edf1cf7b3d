"""The features that store, place or find objects without versions, and K2V items."""

import base64
import json
import os

from .client import Client, Request
from .feature import Feature, md5_base64
from .nodes import Node, Violation, until

CODED_OBJECT_BYTES = 300_000
CUSTOMER_KEY = bytes(range(32))
SSE_C = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": base64.b64encode(CUSTOMER_KEY).decode(),
    "x-amz-server-side-encryption-customer-key-md5": md5_base64(CUSTOMER_KEY),
}
SSE_S3 = {"x-amz-server-side-encryption": "AES256"}
SESSION = "x-trellis-session"
CAUSALITY_TOKEN = "x-garage-causality-token"


class LayoutChanges(Feature):
    """Partitions move between the last two nodes, during copies and multipart uploads."""

    name = "layout changes"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.capacities = ["200GB", "800GB"]

    def step(self, node: Node) -> None:
        source, _ = self.put_and_get(node)
        other, content = self.client.after(node), self.objects[source]
        self.send(other, "PUT", f"{source}-copy", headers={"x-amz-copy-source": f"{self.bucket}/{source}"}).expect(200)
        self.send(node, "DELETE", source).expect(204)
        self.objects[f"{source}-copy"] = self.objects.pop(source)
        key = f"{source}-parts"
        upload = {"uploadId": self.send(node, "POST", key, {"uploads": ""}).expect(200).texts("UploadId")[0]}
        etag = self.send(other, "PUT", key, upload | {"partNumber": "1"}, body=content).expect(200).headers["etag"]
        part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
        parts = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"
        self.send(node, "POST", key, upload, body=parts.encode()).expect(200)
        self.objects[key] = content

    def change(self, node: Node) -> None:
        """Starts a layout change through this node."""
        self.cluster.wait_until_settled()
        for member, capacity in zip(self.cluster.nodes[2:], self.capacities, strict=True):
            node.must("layout", "assign", member.id, "--zone", "zone-3", "--capacity", capacity)
        node.must("layout", "apply")
        self.capacities.reverse()
        self.record_use(self.cluster.is_old(node))


class Shards(Feature):
    """Objects on both sides of a boundary at which the bucket is split and merged again."""

    name = "shards"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.is_split = False

    def enable(self, node: Node) -> None:
        command = "merge" if self.is_split else "split"
        node.must("bucket", command, self.bucket[1:], "--at", "m", "--no-wait")
        self.is_split = not self.is_split
        self.record_use(self.cluster.is_old(node))

    def step(self, node: Node) -> None:
        self.put_and_get(node, "a-")
        key, _ = self.put_and_get(node, "z-")
        if len(self.objects) % 3 == 0:
            self.send(node, "DELETE", key).expect(204)
            del self.objects[key]

    def has_moved(self, node: Node) -> bool:
        bucket = node.query("bucket", "show", self.bucket[1:])
        if not self.is_split:
            return bool(bucket) and "sharding" not in bucket
        return "sharding" in bucket and not bucket["sharding"]["move"] and len(bucket["sharding"]["shards"]) == 2

    def advance(self, node: Node) -> None:
        if self.has_moved(node):
            self.enable(node)

    def finish(self, node: Node) -> None:
        until("the move between shards has finished", lambda: self.has_moved(node))


class ReadModes(Feature):
    """Session reads, which must return the client's last write whichever replica serves them."""

    name = "read modes"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.tokens: dict[str, str] = {}

    def enable(self, node: Node) -> None:
        node.must("bucket", "consistency", self.bucket[1:], "--mode", "session", "--max-stale", "10s")

    def step(self, node: Node) -> None:
        key, (_, content) = f"key-{next(self.numbers) % 3}", self.new_object()
        response = self.send(node, "PUT", key, body=content).expect(200)
        self.objects[key], self.tokens[key] = content, response.headers.get(SESSION, "quorum")
        self.read(self.client.after(node), key)

    def read(self, node: Node, key: str) -> None:
        response = self.send(node, "GET", key, headers={SESSION: self.tokens[key]}).expect(200, body=self.objects[key])
        self.tokens[key] = response.headers.get(SESSION, "quorum")
        if response.headers.get("x-trellis-consistency") == "session":
            self.record_use(response.is_old)

    def verify(self, node: Node) -> None:
        self.verify_listing(node)
        for key in self.objects:
            self.read(node, key)


class Search(Feature):
    """Searches by user metadata."""

    name = "search"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.matches: list[str] = []

    def step(self, node: Node) -> None:
        colour = "red" if len(self.objects) % 3 == 0 else "blue"
        key, _ = self.put_and_get(node, headers={"x-amz-meta-colour": colour})
        if colour == "red":
            self.matches.append(key)
        self.search(self.client.after(node))

    def search(self, node: Node) -> None:
        found: list[str] = []
        query, headers = {"list-type": "2"}, {"x-trellis-query": 'x-amz-meta-colour = "red"'}
        while True:
            page = self.send(node, "GET", query=query, headers=headers).expect(200)
            if page.headers.get("x-trellis-query-applied") != "true":
                raise Violation(f"{page}, and ignored the query")
            found += page.texts("Contents/Key")
            if page.texts("IsTruncated") != ["true"]:
                break
            query = query | {"continuation-token": page.texts("NextContinuationToken")[0]}
        if found != self.matches:
            raise Violation(f"a search through {page.server} omits or adds the keys {set(found) ^ set(self.matches)}")
        self.record_use(page.is_old)

    def verify(self, node: Node) -> None:
        self.search(node)
        super().verify(node)


class Encryption(Feature):
    """Objects under the cluster's key and under a customer key, whose plaintext must not reach any disk."""

    name = "encryption"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.customer_object = b"content of encryption under a customer key;"

    def enable(self, node: Node) -> None:
        self.send(node, "PUT", "customer", headers=SSE_C, body=self.customer_object).expect(200)
        self.objects["customer"] = self.customer_object

    def step(self, node: Node) -> None:
        _, response = self.put_and_get(node, headers=SSE_S3)
        if not SSE_S3.items() <= response.headers.items():
            raise Violation(f"{response}, and did not encrypt the object")
        self.record_use(response.is_old)

    def verify(self, node: Node) -> None:
        self.verify_listing(node)
        self.send(node, "GET", "customer").expect(400)
        self.send(node, "GET", "customer", headers=SSE_C).expect(200, body=self.customer_object)
        for key in list(self.objects)[node.number :: len(self.cluster.nodes)]:
            self.send(node, "GET", key).expect(200, body=self.objects[key])

    def verify_disks(self) -> None:
        """Requires the nodes to be stopped. It also looks for a plain object, which shows that the search works."""
        files = [path for node in self.cluster.nodes for path in node.data.rglob("*") if path.is_file()]
        if not any(b"content of search" in path.read_bytes() for path in files):
            raise Violation("the content of unencrypted objects was not found on any disk")
        for path in files:
            if b"content of encryption" in path.read_bytes():
                raise Violation(f"{path} contains the plaintext of an encrypted object")


class Items(Feature):
    """K2V items with concurrent values, which a write with their causality token replaces."""

    name = "K2V"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.items: dict[str, set[bytes]] = {}

    def item_request(self, method: str, key: str, value: bytes = b"", token: str | None = None) -> Request:
        headers = {"accept": "application/json"} | ({CAUSALITY_TOKEN: token} if token else {})
        return Request(method, f"{self.bucket}/partition", {"sort_key": key}, headers, value, service="k2v")

    def enable(self, node: Node) -> None:
        self.client.send(node, self.item_request("PUT", "first", b"value")).expect(204)
        self.items["first"] = {b"value"}

    def read(self, node: Node, key: str) -> str:
        """Checks an item, and returns its causality token."""
        response = self.client.send(node, self.item_request("GET", key)).expect(200)
        if {base64.b64decode(value) for value in json.loads(response.body)} != self.items[key]:
            raise Violation(f"{response}, instead of the values {self.items[key]}")
        return response.headers[CAUSALITY_TOKEN]

    def step(self, node: Node) -> None:
        key, other = f"{next(self.numbers):05}", self.client.after(node)
        self.items[key] = {b"left", b"right"}
        writes = [
            self.client.send(via, self.item_request("PUT", key, value))
            for via, value in [(node, b"left"), (other, b"right")]
        ]
        token = self.read(node, key)
        # An earlier attempt of a retried write can arrive at any time, and would add its value again.
        if not any(write.expect(204).is_retry for write in writes):
            response = self.client.send(other, self.item_request("PUT", key, b"merged", token)).expect(204)
            self.items[key] = {b"merged"}
            self.read(node, key)
            self.record_use(response.is_old)

    def verify(self, node: Node) -> None:
        self.send(node, "DELETE").expect(409)
        for key in list(self.items)[node.number - 1 :: len(self.cluster.nodes)]:
            self.read(node, key)


class Coding(Feature):
    """A bucket whose blocks are stored as fragments of an erasure code."""

    name = "coding"

    def enable(self, node: Node) -> None:
        self.cluster.wait_until_settled()
        node.must("layout", "config", "--erasure-code", "2+1")
        node.must("layout", "apply")
        self.cluster.wait_until_settled()
        node.must("bucket", "redundancy", self.bucket[1:], "coded", "--yes")

    def step(self, node: Node) -> None:
        key, content = f"{next(self.numbers):05}", os.urandom(CODED_OBJECT_BYTES)
        response = self.send(node, "PUT", key, body=content).expect(200)
        self.objects[key] = content
        self.send(self.client.after(node), "GET", key).expect(200, body=content)
        self.record_use(response.is_old)
