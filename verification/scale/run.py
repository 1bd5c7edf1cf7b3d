#!/usr/bin/env python3
"""Runs a large cluster on this machine, measures its idle nodes, and kills one zone.

The exit status is non-zero only if the cluster fails to work, never because of a measurement.
Requires Linux, and `ss` from iproute2 for the traffic figures. With a debug build, pass
`--nodes 12` for a cheaper run.
"""

import argparse
import json
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification import harness
from verification.harness import (
    Binary,
    Credentials,
    Process,
    Stuck,
    Trellis,
    check_running,
    generate_cluster,
    reserve_ports,
    until,
)

HOST = "127.0.0.1"
BUCKET = "scale"
# The script's only time limits. They end a run that hangs, and are far above what a slow machine needs.
COMMAND_TIMEOUT_S = 120
WAIT_TIMEOUT_S = 600
REQUEST_TIMEOUT_S = 60
# Like an SDK, the client retries a request that failed with a retryable error.
REQUEST_ATTEMPTS = 5
# Nodes compare their partitions 15 s after a peer connects, which is not idle work.
SETTLE_S = 25
# Inline, one range of a download, and several ranges.
OBJECT_SIZES = (1_000, 1_000, 100_000, 100_000, 2_500_000)
OBJECTS = 60
# The IPv4 and TCP headers of a segment, with timestamps.
HEADER_BYTES = 52


class ClusterError(Exception):
    """The cluster does not work."""


@dataclass(frozen=True)
class Node:
    number: int
    zone: int
    s3_port: int
    data: Path
    process: Process


@dataclass(frozen=True)
class Sent:
    """What one end of a connection has sent."""

    pid: int
    payload: int
    segments: int


class Cluster:
    def __init__(self, binary: Path, folder: Path, size: int, zones: int) -> None:
        self.binary = Binary(binary, timeout_s=COMMAND_TIMEOUT_S)
        self.folder = folder
        self.size = size
        self.zones = zones
        self.first_port = reserve_ports(2 * size).start
        self.running: list[Node] = []

    def generate(self, partitions: int | None) -> None:
        options = ["--s3", f"{HOST}:{self.first_port}"]
        if partitions is not None:
            options += ["--partitions", str(partitions)]
        generate_cluster(self.binary, self.folder, self.size, *options)

    def start(self, number: int) -> None:
        """Starts a node and waits until it listens, so that the TLS handshakes of all nodes do not coincide."""
        server = Trellis(self.binary, self.folder / f"node-{number}")
        text = re.sub(r'"zone-(\d+)"', lambda found: f'"zone-{int(found[1]) % self.zones}"', server.config.read_text())
        if number < self.size:
            # Otherwise all nodes would compete to create the access key.
            text = re.sub(r"first_access_key_file = .*\n", "", text)
        server.config.write_text(text)
        node = Node(number, number % self.zones, self.first_port + number - 1, server.data, server.start())
        self.running.append(node)
        self.wait(f"node {number} listens", (node.data / "admin.sock").exists, 0.05)

    def processes(self) -> list[Process]:
        return [node.process for node in self.running]

    def wait(self, description: str, condition: Callable[[], bool], interval_s: float) -> None:
        until(description, condition, *self.processes(), timeout_s=WAIT_TIMEOUT_S, interval_s=interval_s)

    def wait_for_status(self) -> None:
        try:
            self.wait("the status shows the expected cluster", lambda: self.problem() is None, 3)
        except Stuck as error:
            raise ClusterError(f"{error}\nstatus: {self.problem() or 'as expected'}") from error

    def problem(self) -> str | None:
        """Why the status of the last running node does not show the expected cluster."""
        result = Trellis(self.binary, self.running[-1].data).attempt("status", "--json")
        if result.returncode != 0:
            return f"the status is unavailable: {result.stderr.strip()}"
        status = json.loads(result.stdout)
        connected = sum(node["state"] in ("connected", "this-node") for node in status["nodes"])
        if connected != len(self.running):
            return f"{connected} nodes are connected instead of {len(self.running)}"
        if status["health"]["state"] != "well":
            return f"the node does not serve: {status['health']['reason']}"
        if len(self.running) == self.size and status["copies"]["state"] != "full":
            return f"{status['copies']['partitions_below']} partitions are not in sync"
        return None

    def kill(self, nodes: list[Node]) -> None:
        for node in nodes:
            node.process.kill()
        for node in nodes:
            node.process.wait(COMMAND_TIMEOUT_S)
        self.running = [node for node in self.running if node not in nodes]

    def traffic(self) -> dict[tuple[str, str], Sent]:
        """The counters of the connections between the nodes, by local and remote address."""
        first, last = self.first_port + self.size, self.first_port + 2 * self.size - 1
        ports = " or ".join(f"( {end} ge :{first} and {end} le :{last} )" for end in ("sport", "dport"))
        command = ["ss", "-HOtinp", "state", "established", f"( {ports} )"]
        output = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=True).stdout
        connections = {}
        for line in output.splitlines():
            local, remote = line.split()[2:4]
            counters = {name: int(value) for name, value in re.findall(r"\b(pid|bytes_sent|segs_out)[:=](\d+)", line)}
            connections[local, remote] = Sent(*(counters.get(name, 0) for name in ("pid", "bytes_sent", "segs_out")))
        return connections


class Client:
    def __init__(self, credentials: Path) -> None:
        self.credentials = Credentials.load(credentials)
        self.requests = 0
        self.retries = 0

    def send(self, node: Node, method: str, path: str, body: bytes = b"") -> bytes:
        self.requests += 1
        problem = ""
        for attempt in range(REQUEST_ATTEMPTS):
            if attempt > 0:
                self.retries += 1
                time.sleep(attempt)
            with harness.Client(f"{HOST}:{node.s3_port}", self.credentials, timeout_s=REQUEST_TIMEOUT_S) as client:
                response = client.attempt(method, path, body)
            if response.status == 200 or (attempt > 0 and b"BucketAlreadyOwnedByYou" in response.body):
                return response.body
            problem = f"{response.status} {response.body[:500]!r}"
            if 0 < response.status < 500:
                break
        raise ClusterError(f"{method} {path} failed on node {node.number}: {problem}")

    def write(self, nodes: list[Node], numbers: range) -> None:
        for number in numbers:
            self.send(nodes[number % len(nodes)], "PUT", f"/{BUCKET}/object-{number}", content_of(number))

    def verify(self, nodes: list[Node], numbers: range) -> None:
        """Reads each object through another node than the one that wrote it."""
        for number in numbers:
            node = nodes[(number + len(nodes) // 2) % len(nodes)]
            if self.send(node, "GET", f"/{BUCKET}/object-{number}") != content_of(number):
                raise ClusterError(f"node {node.number} returned the wrong content for object-{number}")


def content_of(number: int) -> bytes:
    return random.Random(number).randbytes(OBJECT_SIZES[number % len(OBJECT_SIZES)])


def cpu_seconds(node: Node) -> float:
    # The fields utime and stime, counted from the end of the command's name.
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident_mib(node: Node) -> float:
    pages = int(Path(f"/proc/{node.process.pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def report(name: str, values: list[float]) -> None:
    print(f"  {name:<34} median {statistics.median(values):8.2f}   max {max(values):8.2f}")


def measure(cluster: Cluster, seconds: int) -> None:
    nodes = cluster.running
    time.sleep(SETTLE_S)
    traffic_started, traffic_before = time.monotonic(), cluster.traffic()
    cpu_started, cpu_before = time.monotonic(), [cpu_seconds(node) for node in nodes]
    time.sleep(seconds)
    cpu_after, cpu_s = [cpu_seconds(node) for node in nodes], time.monotonic() - cpu_started
    traffic_s, traffic_after = time.monotonic() - traffic_started, cluster.traffic()
    check_running(cluster.processes(), "during the measurement")

    payload = {node.process.pid: 0 for node in nodes}
    headers = dict(payload)
    for connection, after in traffic_after.items():
        if after.pid in payload:
            before = traffic_before.get(connection, Sent(after.pid, 0, 0))
            payload[after.pid] += after.payload - before.payload
            headers[after.pid] += (after.segments - before.segments) * HEADER_BYTES
    print(f"{len(nodes)} idle nodes over {seconds} s, per node:")
    report("CPU, % of a core", [100 * (end - start) / cpu_s for start, end in zip(cpu_before, cpu_after, strict=True)])
    report("sent, KB/s of TCP payload", [sent / traffic_s / 1000 for sent in payload.values()])
    report("sent, KB/s with TCP/IP headers", [(payload[pid] + headers[pid]) / traffic_s / 1000 for pid in payload])
    report("resident memory, MiB", [resident_mib(node) for node in nodes])
    reopened = len(traffic_after.keys() - traffic_before.keys()) // 2
    print(f"  {len(traffic_after) // 2} connections in total, of which {reopened} were opened meanwhile", flush=True)


def run(cluster: Cluster, partitions: int | None, idle_s: int) -> None:
    started = time.monotonic()

    def progress(text: str) -> None:
        print(f"[{time.monotonic() - started:4.0f} s] {text}", flush=True)

    cluster.generate(partitions)
    for number in range(1, cluster.size + 1):
        cluster.start(number)
    progress(f"started {cluster.size} nodes in {cluster.zones} zones")
    cluster.wait_for_status()
    progress("all nodes are connected and in sync")

    client = Client(cluster.folder / "credentials.env")
    client.send(cluster.running[0], "PUT", f"/{BUCKET}")
    client.write(cluster.running, range(OBJECTS))
    client.verify(cluster.running, range(OBJECTS))
    progress(f"wrote and read {OBJECTS} objects")
    measure(cluster, idle_s)

    # Zone 1 is the largest.
    zone = [node for node in cluster.running if node.zone == 1]
    cluster.kill(zone)
    progress(f"killed a zone of {len(zone)} nodes")
    client.verify(cluster.running, range(OBJECTS))
    client.write(cluster.running, range(OBJECTS, 2 * OBJECTS))
    client.verify(cluster.running, range(2 * OBJECTS))
    progress(f"read all objects, and wrote and read {OBJECTS} more")
    cluster.wait_for_status()
    progress("the status shows the zone as unreachable")
    measure(cluster, idle_s)
    progress(f"passed: {client.requests} requests with {client.retries} retries")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True, help="the trellis binary")
    parser.add_argument("--nodes", type=int, default=100, help="the number of nodes (default: 100)")
    parser.add_argument("--zones", type=int, default=3, help="the number of zones (default: 3)")
    parser.add_argument("--partitions", type=int, help="the number of partitions (default: as recommended)")
    parser.add_argument("--idle-seconds", type=int, default=60, help="the length of a measurement (default: 60)")
    arguments = parser.parse_args()
    if not 3 <= arguments.zones <= arguments.nodes or 2 * -(-arguments.nodes // arguments.zones) >= arguments.nodes:
        parser.error("specify at least 3 zones, each with at least one node and fewer than half of the nodes")
    if arguments.idle_seconds < 30:
        parser.error("--idle-seconds must be at least 30, the interval between pings on an idle connection")
    if shutil.which("ss") is None:
        parser.error("the command `ss` is missing; install iproute2")

    # Unwind, so that the nodes are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        with tempfile.TemporaryDirectory(prefix="trellis-scale-") as folder:
            cluster = Cluster(arguments.binary.resolve(), Path(folder), arguments.nodes, arguments.zones)
            try:
                run(cluster, arguments.partitions, arguments.idle_seconds)
            finally:
                cluster.kill(cluster.running)
    except (ClusterError, Stuck, OSError, subprocess.SubprocessError) as error:
        print(f"FAILED: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
