"""The features of access keys."""

import json

from client import Client, Request
from feature import Feature
from nodes import Binary, Node


class DisabledKeys(Feature):
    """A key that an upgraded node has disabled is rejected by every node, including those that lack the feature."""

    name = "disabled keys"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.list_buckets = Request("GET", "/")

    def is_in(self, binary: Binary) -> bool:
        return binary.offers("key disable")

    def enable(self, node: Node) -> bool:
        if not self.is_in(node.binary):
            self.rejections += 1
            return False
        key = json.loads(node.must("key", "create", "--json"))
        self.list_buckets.credentials = {"AWS_ACCESS_KEY_ID": key["id"], "AWS_SECRET_ACCESS_KEY": key["secret"]}
        for other in self.cluster.nodes:
            self.client.send(other, self.list_buckets).expect(200)
        return self.is_command_accepted(node, "key", "disable", key["id"])

    def step(self, node: Node) -> None:
        self.record_use(self.client.send(node, self.list_buckets).expect(403).is_old)

    def verify(self, node: Node) -> None:
        self.step(node)
