"""A node that still runs the old version after the storage nodes have started to use newer features."""

from concurrent.futures import ThreadPoolExecutor

from client import Request
from nodes import Node, Violation, until
from versions import RETENTION, Locks

# The format that versioning needs; see docs/development/format-changes.md.
VERSIONING_FORMAT = 8


class Bystander(Locks):
    """Such a node finds a bucket empty that has only versions, so the upgraded nodes must reject all its requests."""

    name = "bystander"
    plain_bucket = "/bystander-plain"

    def start(self) -> None:
        """Starts the node while the cluster still serves it, which fills its caches."""
        self.cluster.start_bystander()
        self.client.send(self.cluster.bystander, Request("PUT", self.plain_bucket)).expect(200)
        until("the node without a role serves requests", lambda: self.write_plain("kept") == 200)

    def write_plain(self, key: str) -> int:
        return self.client.send_once(
            self.cluster.bystander, Request("PUT", f"{self.plain_bucket}/{key}", body=b"plain")
        ).status

    def check(self, other_buckets: list[str]) -> None:
        """Tries to delete buckets and to change an object through the old node."""
        node, old_node = self.cluster.nodes[0], self.cluster.bystander
        self.send(node, "PUT", headers={"x-amz-bucket-object-lock-enabled": "true"}).expect(200)
        version, _ = self.add_version(node, "key-0", RETENTION)
        if self.is_in(self.cluster.old):
            self.send(old_node, "GET", version.key).expect(200, body=version.content)
            self.send(old_node, "DELETE").expect(409)
            return
        until(
            "every node stores a newer format",
            lambda: min(map(Node.data_format, self.cluster.nodes)) >= VERSIONING_FORMAT,
        )
        requests = [Request("DELETE", path) for path in [self.bucket, *other_buckets, f"{self.plain_bucket}/kept"]]
        requests.append(Request("PUT", f"{self.plain_bucket}/added", body=b"plain"))
        with ThreadPoolExecutor(len(requests)) as pool:
            for response in pool.map(lambda request: self.client.send_once(old_node, request), requests):
                response.expect(500, 503)
        for node in self.cluster.nodes:
            self.verify(node)
            listing = self.client.send(node, Request("GET", self.plain_bucket, {"list-type": "2"})).expect(200)
            if listing.texts("Contents/Key") != ["kept"]:
                raise Violation(f"the upgraded nodes applied a write of {old_node}: {listing}")
        if old_node.id[:16] not in str(self.cluster.nodes[0].query("status")["older_nodes"]):
            raise Violation(f"the status does not name {old_node}")
