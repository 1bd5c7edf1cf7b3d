"""A cluster of real processes with one node in each zone, and the block files on their disks."""

import contextlib
import functools
import os
import re
import shutil
from pathlib import Path

from verification.harness import Binary, Process, Trellis, generate_cluster, read_variables
from verification.upgrades.nodes import TIMEOUT_S, Cluster, Node, Violation, until

BLOCK_FILE = re.compile("[0-9a-f]{64}")
# The names of a block's copy and fragments have this many leading digits in common.
COMMON_DIGITS = 60
CODES = ["2+1", "2+2", "3+2", "4+2"]


def block_files(node: Node) -> dict[str, int]:
    """The allocated size of each copy and fragment on a node, by its hexadecimal name."""
    files: dict[str, int] = {}
    for directory, _, names in os.walk(node.data):
        for name in filter(BLOCK_FILE.match, names):
            with contextlib.suppress(FileNotFoundError):
                files[name[:64]] = Path(directory, name).stat().st_blocks * 512
    return files


class Witness(Node):
    """A node that `trellis join --witness` sets up."""

    invitation = ""

    def start_server(self) -> Process:
        server = Trellis(self.binary, self.data, config=self.directory / "witness" / "trellis.toml")
        if server.config.exists():
            return server.start()
        server.config.parent.mkdir()
        options = (
            f"--witness --zone cloud --yes --admin off --s3 127.0.0.1:{self.s3_port} "
            f"--links 127.0.0.1:{self.peer_port} --address 127.0.0.1:{self.peer_port}"
        )
        return server.set_up("join", self.invitation, *options.split())


class Sites(Cluster):
    def __init__(self, directory: Path, binary: Binary, resources: contextlib.ExitStack) -> None:
        self.directory, self.old, self.new, self.resources = directory, binary, binary, resources
        self.nodes = []
        self.created = 0
        self.settings = ""

    def create(self, count: int) -> None:
        """Starts the storage nodes, and stages their roles on the first one."""
        generate_cluster(self.new, self.directory, 1)
        self.credentials = read_variables(self.directory / "credentials.env")
        first, *others = [self.add_node() for _ in range(count)]
        self.wait_until_connected()
        for node in others:
            first.must("layout", "assign", node.id, "--zone", f"zone-{node.number}", "--capacity", "1TiB")

    def add_node(self) -> Node:
        """Starts a node without a role, unless it is the first."""
        self.created += 1
        node = Node(self.directory, self.created, self.new, self.resources)
        node.id = node.must("node", "init" if self.nodes else "id")
        node.settings = self.settings = self.settings or f'[admin]\nlisten = "off"\n{node.layout_alone()}'
        node.start(self.new)
        address = f"{node.id}@127.0.0.1:{node.peer_port}"
        if self.nodes:
            until(f"{node} is known", lambda: self.nodes[0].command("node", "connect", address).returncode == 0)
        self.nodes.append(node)
        return node

    def add_witness(self) -> Node:
        self.created += 1
        first, witness = self.nodes[0], Witness(self.directory, self.created, self.new, self.resources)
        witness.invitation = first.query("invite", "--address", f"127.0.0.1:{first.peer_port}")["invitation"]
        witness.start(self.new)
        self.nodes.append(witness)
        until("the layout has a witness", lambda: (first.query("layout", "show").get("coding") or {}).get("witness"))
        witness.id = witness.must("node", "id")
        self.wait_until_in_sync()
        return witness

    def apply(self, *settings: str) -> None:
        """Applies the staged changes, together with these options of `layout config`."""
        if settings:
            self.nodes[0].must("layout", "config", *settings)
        self.nodes[0].must("layout", "apply")
        self.wait_until_in_sync()

    def destroy(self, nodes: list[Node]) -> None:
        for node in nodes:
            node.kill()
            shutil.rmtree(node.data)
            self.nodes.remove(node)

    def add_and_remove_failed_node(self) -> None:
        """Stalls a migration with a new node that has failed, and returns its partitions to their former owners."""
        first, failed = self.nodes[0], self.add_node()
        first.must("layout", "assign", failed.id, "--zone", f"zone-{failed.number}", "--capacity", "1TiB")
        self.destroy([failed])
        first.must("layout", "apply")
        first.must("layout", "remove", failed.id)
        until("the metadata has migrated", lambda: first.command("layout", "preview").returncode == 0)
        if blocks := first.query("layout", "preview")["copies"]["counted"]["blocks"]:
            raise Violation(f"the preview needs space for {blocks} blocks that the former owners still have")
        self.apply()

    def replace(self, lost: list[Node]) -> None:
        """Replaces destroyed nodes. The layout is forced if they were half of the replicas."""
        survivor, has_majority = self.nodes[0], len(self.nodes) > len(lost)
        for old in lost:
            survivor.must("node", "replace", old.id, self.add_node().id)
        for node in self.nodes:
            until(f"{node} is connected", functools.partial(self.sees_all, node))
        if has_majority:
            survivor.must("layout", "apply")
        else:
            version = survivor.query("layout", "show")["version"] + 1
            options = f"--epoch {version} --version {version} --allow-recently-seen --yes-lose-data"
            survivor.must("layout", "force", *options.split(), *(f"--lost={node.id}" for node in lost))
        self.wait_until_in_sync()

    def is_coded(self) -> bool:
        """Whether each node has exactly one file of every block, which no other node has."""
        files = [block_files(node) for node in self.nodes]
        distinct = {name for names in files for name in names}
        blocks = sorted({name[:COMMON_DIGITS] for name in distinct})
        return len(distinct) == len(files) * len(blocks) and all(
            sorted(name[:COMMON_DIGITS] for name in names) == blocks for names in files
        )

    def sees_all(self, node: Node) -> bool:
        peers = node.query("status").get("nodes", [])
        return sum(peer["state"] == "connected" for peer in peers) == len(self.nodes) - 1

    def restart(self, nodes: list[Node]) -> None:
        """Starts nodes that have been killed."""
        for node in nodes:
            node.start(self.new)
        self.wait_until_connected()

    def wait_until_in_sync(self) -> None:
        self.wait_until_settled()
        self.wait_until_connected()
        self.nodes[0].must("wait", "--timeout", f"{TIMEOUT_S - 1}s")
