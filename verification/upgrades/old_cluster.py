"""What the checks of releases that cannot share a cluster with this version have in common."""

import contextlib
from pathlib import Path

from harness import read_variables
from nodes import PARTITIONS, Binary, Cluster, Node

MEMBERS = 3
MEMBER = """
[[initial_layout.nodes]]
id = "{node.id}"
zone = "zone-{node.number}"
capacity_bytes = 1_000_000_000_000
address = "127.0.0.1:{node.peer_port}"
"""


class OldCluster(Cluster):
    """Three servers that each store every partition, and that start with the old binary."""

    def __init__(self, directory: Path, old: Binary, new: Binary, resources: contextlib.ExitStack) -> None:
        self.directory = directory
        self.old = old
        self.new = new
        self.resources = resources
        self.nodes = []

    def create(self, settings: str = "") -> None:
        self.old.run("config", "generate", "--nodes", str(MEMBERS), "--folder", str(self.directory)).check_returncode()
        self.credentials = read_variables(self.directory / "credentials.env")
        members = "".join(MEMBER.format(node=self.add_node("id")) for _ in range(MEMBERS))
        layout = f"[initial_layout]\nreplication_factor = {MEMBERS}\npartitions = {PARTITIONS}\n{members}"
        for node in self.nodes:
            node.settings = f'[admin]\nlisten = "off"\n{settings}{layout}'
            node.start(self.old)
        self.wait_until_connected()

    def add_node(self, command: str) -> Node:
        """Adds a stopped node, whose ID is the output of `trellis node COMMAND`."""
        node = Node(self.directory, len(self.nodes) + 1, self.old, self.resources)
        node.has_k2v = False
        node.id = node.must("node", command).strip()
        self.nodes.append(node)
        return node

    def join(self, settings: str) -> Node:
        """Starts another node with the old binary, without a role."""
        node = self.add_node("init")
        node.settings = self.nodes[0].settings + settings
        node.start(self.old)
        self.wait_until_connected()
        return node
