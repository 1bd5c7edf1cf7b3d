"""A cluster of real processes, each of which can switch between two versions of `trellis`."""

import argparse
import contextlib
import functools
import json
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from verification import harness
from verification.harness import (
    Binary,
    Member,
    Process,
    Stuck,
    Trellis,
    generate_cluster,
    initial_layout,
    kill,
    read_variables,
    reserve_ports,
)

TIMEOUT_S = 60
LOG_TAIL_LINES = 8
# Few partitions make a layout change fast.
PARTITIONS = 16
# The length of a day for lifecycle rules. They are applied 24 times a day.
LIFECYCLE_DAY_S = 4


class Violation(Exception):
    """The cluster broke a guarantee."""


until = functools.partial(harness.until, timeout_s=TIMEOUT_S)


def binary_at(path: Path) -> Binary:
    return Binary(path.resolve(), timeout_s=TIMEOUT_S)


class Node:
    """One node and its process."""

    def __init__(self, directory: Path, number: int, binary: Binary, resources: contextlib.ExitStack) -> None:
        self.number, self.binary, self.directory = number, binary, directory
        self.s3_port, self.peer_port, self.k2v_port = reserve_ports(3)
        self.data, self.log = directory / f"node-{number}", directory / f"node-{number}.log"
        self.id = ""
        # Tables of the configuration file, apart from the listeners.
        self.settings = ""
        # Only `trellis dev` can shorten the day of lifecycle rules, and a server first applies them after an hour.
        self.has_short_days = False
        self.has_k2v = True
        self.process: Process | None = None
        resources.callback(self.kill)

    def __str__(self) -> str:
        return f"node {self.number} ({Path(self.binary.path).name})"

    def start(self, binary: Binary) -> None:
        self.binary = binary
        self.process = self.start_dev() if self.has_short_days else self.start_server()

    def start_dev(self) -> Process:
        listeners = ["--s3", f"127.0.0.1:{self.s3_port}", "--admin", "off", "--k2v", f"127.0.0.1:{self.k2v_port}"]
        cluster = Trellis(self.binary, self.directory, log=self.log)
        return cluster.start_dev("--nodes", 1, "--lifecycle-day", LIFECYCLE_DAY_S, *listeners)

    def start_server(self) -> Process:
        ports = {"s3": self.s3_port, "links": self.peer_port} | ({"k2v": self.k2v_port} if self.has_k2v else {})
        # Version 0.1.0 does not know `data_dir`.
        text = f'data_folder = "{self.data.name}"\ncluster_secret_file = "cluster.secret"\n'
        text += 'first_access_key_file = "credentials.env"\n' if self.number == 1 else ""
        text += "".join(f'[{table}]\nlisten = "127.0.0.1:{port}"\n' for table, port in ports.items())
        server = Trellis(self.binary, self.data)
        server.config.write_text(text + self.settings)
        return server.start()

    def layout_alone(self) -> str:
        """The initial layout that `trellis dev` derives for this node. The other nodes must be configured with it."""
        member = Member(self.id, "zone-1", f"127.0.0.1:{self.peer_port}", capacity_bytes=1 << 40)
        return initial_layout([member], PARTITIONS)

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            if self.process.wait(TIMEOUT_S) != 0:
                raise Violation(f"{self} exited with status {self.process.returncode}")
            self.process = None

    def kill(self) -> None:
        kill(self.process)

    def check_alive(self) -> None:
        if self.process and self.process.poll() is not None:
            raise Violation(f"{self} exited with status {self.process.returncode}")

    def command(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of this node's version against it."""
        return Trellis(self.binary, self.data).attempt(*arguments)

    def must(self, *arguments: str) -> str:
        return Trellis(self.binary, self.data).run(*arguments)

    def query(self, *arguments: str) -> Any:
        """The JSON output of a command, or an empty object if the node does not respond."""
        return json.loads(self.command(*arguments, "--json").stdout or "{}")

    def is_connected_to(self, count: int) -> bool:
        """Whether the node serves, and has connections to this many others."""
        self.check_alive()
        status = self.query("status")
        connected = [node for node in status.get("nodes", []) if node["state"] == "connected"]
        return len(connected) >= count and status["health"]["state"] == "well"


class Cluster:
    """Four storage nodes with three replicas, which start with the old binary. The first stores every partition."""

    def __init__(self, directory: Path, old: Binary, new: Binary, resources: contextlib.ExitStack) -> None:
        self.directory, self.old, self.new = directory, old, new
        self.nodes = [Node(directory, number, old, resources) for number in (1, 2, 3, 4)]
        self.credentials: dict[str, str] = {}

    def start(self) -> None:
        first = self.nodes[0]
        generate_cluster(self.old, self.directory, len(self.nodes))
        (self.directory / "nodes").write_text("1\n")
        (self.directory / "partitions").write_text(f"{PARTITIONS}\n")
        self.credentials = read_variables(self.directory / "credentials.env")
        for node in self.nodes:
            node.id = node.must("node", "id")
            node.settings = first.layout_alone()
            node.start(self.old)
        self.wait_until_connected()
        for node, zone, capacity in zip(
            self.nodes[1:], ["zone-2", "zone-3", "zone-3"], ["1TB", "500GB", "500GB"], strict=True
        ):
            first.must("layout", "assign", node.id, "--zone", zone, "--capacity", capacity)
        first.must("layout", "config", "--replication-factor", "3")
        first.must("layout", "apply")
        # The other nodes now know the first one, so its peer port may change, as it does with `trellis dev`.
        first.has_short_days = True
        self.switch(first, self.old)
        self.wait_until_settled()

    def switch(self, node: Node, binary: Binary) -> None:
        node.stop()
        node.start(binary)
        self.wait_until_connected()

    def wait_until_connected(self) -> None:
        for node in self.nodes:
            until(f"{node} is connected", functools.partial(node.is_connected_to, len(self.nodes) - 1))

    def wait_until_settled(self) -> None:
        """Waits until every node has finished the migration to the newest layout."""

        def is_settled() -> bool:
            layouts = [node.query("layout", "show") for node in self.nodes]
            return all(
                layout.get("state") == "settled" and layout["version"] == layouts[0]["version"] for layout in layouts
            )

        until("the layout change has finished", is_settled)

    def print_logs(self) -> None:
        for node in self.nodes:
            lines = node.log.read_text(errors="replace").splitlines() if node.log.exists() else []
            print(f"--- the end of the log of {node}", *lines[-LOG_TAIL_LINES:], sep="\n")

    def is_old(self, node: Node) -> bool:
        return node.binary == self.old

    def is_mixed(self) -> bool:
        return len({node.binary for node in self.nodes}) > 1


C = TypeVar("C", bound=Cluster)


def run_check(kind: type[C], check: Callable[[C], None], description: str, guarantee: str) -> int:
    """Parses the command line, and runs the check on a new cluster. Returns the exit status."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=Path, help="the released binary")
    parser.add_argument("new", type=Path, help="the binary to upgrade to")
    parser.add_argument("--directory", type=Path, help="an empty directory in which to keep the data and the logs")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with contextlib.ExitStack() as resources:
        directory = arguments.directory or Path(resources.enter_context(tempfile.TemporaryDirectory()))
        cluster = kind(directory.resolve(), binary_at(arguments.old), binary_at(arguments.new), resources)
        try:
            check(cluster)
        except (Violation, Stuck) as error:
            cluster.print_logs()
            print(f"FAIL {error}")
            return 1 if isinstance(error, Violation) else 2
    print(f"PASS {guarantee}")
    return 0
