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
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import harness
from harness import Process, Stuck, kill, read_variables, reserve_ports

TIMEOUT_S = 60
LOG_TAIL_LINES = 8
# Few partitions make a layout change fast.
PARTITIONS = 16
# The length of a day for lifecycle rules. They are applied 24 times a day.
LIFECYCLE_DAY_S = 4
# `trellis dev` derives its initial layout from these values, so the other nodes must be configured with them.
INITIAL_LAYOUT = """
[initial_layout]
replication_factor = 1
partitions = {partitions}
[[initial_layout.nodes]]
id = "{id}"
zone = "zone-1"
capacity_bytes = 1099511627776
address = "127.0.0.1:{port}"
"""


class Violation(Exception):
    """The cluster broke a guarantee."""


until = functools.partial(harness.until, timeout_s=TIMEOUT_S)


@dataclass(frozen=True)
class Binary:
    path: Path

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.path, *arguments], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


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
        return f"node {self.number} ({self.binary.path.name})"

    def start(self, binary: Binary) -> None:
        self.binary = binary
        arguments = self.dev_arguments() if self.has_short_days else self.server_arguments()
        self.process = Process([binary.path, *arguments], self.log)

    def dev_arguments(self) -> list[str]:
        listeners = ["--s3", f"127.0.0.1:{self.s3_port}", "--admin", "off", "--k2v", f"127.0.0.1:{self.k2v_port}"]
        return [
            "dev",
            "--nodes",
            "1",
            "--data",
            str(self.directory),
            "--lifecycle-day",
            str(LIFECYCLE_DAY_S),
            *listeners,
        ]

    def server_arguments(self) -> list[str]:
        ports = {"s3": self.s3_port, "links": self.peer_port} | ({"k2v": self.k2v_port} if self.has_k2v else {})
        # Version 0.1.0 does not know `data_dir`.
        text = f'data_folder = "{self.data.name}"\ncluster_secret_file = "cluster.secret"\n'
        text += 'first_access_key_file = "credentials.env"\n' if self.number == 1 else ""
        text += "".join(f'[{table}]\nlisten = "127.0.0.1:{port}"\n' for table, port in ports.items())
        config = self.directory / f"node-{self.number}.toml"
        config.write_text(text + self.settings)
        return ["server", "--config", str(config)]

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
        return self.binary.run(*arguments, "--data", str(self.data))

    def must(self, *arguments: str) -> str:
        result = self.command(*arguments)
        if result.returncode != 0:
            raise Stuck(f"`trellis {' '.join(arguments)}` failed on {self}: {result.stderr.strip()}")
        return result.stdout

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
        generate = ["config", "generate", "--nodes", "4", "--folder", str(self.directory)]
        self.old.run(*generate).check_returncode()
        (self.directory / "nodes").write_text("1\n")
        (self.directory / "partitions").write_text(f"{PARTITIONS}\n")
        self.credentials = read_variables(self.directory / "credentials.env")
        for node in self.nodes:
            node.id = node.must("node", "id").strip()
            node.settings = INITIAL_LAYOUT.format(partitions=PARTITIONS, id=first.id, port=first.peer_port)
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
        cluster = kind(directory.resolve(), Binary(arguments.old.resolve()), Binary(arguments.new.resolve()), resources)
        try:
            check(cluster)
        except (Violation, Stuck) as error:
            cluster.print_logs()
            print(f"FAIL {error}")
            return 1 if isinstance(error, Violation) else 2
    print(f"PASS {guarantee}")
    return 0
