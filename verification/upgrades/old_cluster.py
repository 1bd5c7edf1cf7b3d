"""What the checks of releases that cannot share a cluster with this version have in common."""

import argparse
import contextlib
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from harness import Stuck, read_variables
from nodes import PARTITIONS, Binary, Cluster, Node, Violation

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


def run_check(check: Callable[[OldCluster], None], description: str, guarantee: str) -> int:
    """Parses the command line, and runs the check in a temporary directory. Returns the exit status."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=Path, help="the released binary")
    parser.add_argument("new", type=Path, help="the binary to upgrade to")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with contextlib.ExitStack() as resources:
        directory = Path(resources.enter_context(tempfile.TemporaryDirectory()))
        cluster = OldCluster(directory, Binary(arguments.old.resolve()), Binary(arguments.new.resolve()), resources)
        try:
            check(cluster)
        except (Violation, Stuck) as error:
            cluster.print_logs()
            print(f"FAIL {error}")
            return 1 if isinstance(error, Violation) else 2
    print(f"PASS {guarantee}")
    return 0
