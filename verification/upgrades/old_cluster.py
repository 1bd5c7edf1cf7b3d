"""What the checks of releases that cannot share a cluster with this version have in common."""

import contextlib
from pathlib import Path

from verification.harness import Binary, Member, generate_cluster, initial_layout, read_variables

from .nodes import PARTITIONS, Cluster, Node

MEMBERS = 3


class OldCluster(Cluster):
    """Three servers that each store every partition, and that start with the old binary."""

    def __init__(self, directory: Path, old: Binary, new: Binary, resources: contextlib.ExitStack) -> None:
        self.directory = directory
        self.old = old
        self.new = new
        self.resources = resources
        self.nodes = []

    def create(self, settings: str = "") -> None:
        generate_cluster(self.old, self.directory, MEMBERS)
        self.credentials = read_variables(self.directory / "credentials.env")
        nodes = [self.add_node("id") for _ in range(MEMBERS)]
        members = [Member(node.id, f"zone-{node.number}", f"127.0.0.1:{node.peer_port}", 10**12) for node in nodes]
        layout = initial_layout(members, PARTITIONS)
        for node in self.nodes:
            node.settings = f'[admin]\nlisten = "off"\n{settings}{layout}'
            node.start(self.old)
        self.wait_until_connected()

    def add_node(self, command: str) -> Node:
        """Adds a stopped node, whose ID is the output of `trellis node COMMAND`."""
        node = Node(self.directory, len(self.nodes) + 1, self.old, self.resources)
        node.has_k2v = False
        node.id = node.must("node", command)
        self.nodes.append(node)
        return node

    def join(self, settings: str) -> Node:
        """Starts another node with the old binary, without a role."""
        node = self.add_node("init")
        node.settings = self.nodes[0].settings + settings
        node.start(self.old)
        self.wait_until_connected()
        return node
