#!/usr/bin/env python3
"""Measures small results from large ranges, on three nodes with a delay between them.

For each number of rows, it reads and lists a key of which that many versions were deleted, and polls a K2V range of that
many items for one change. The nodes are restarted before the measurements, so the first requests find nothing cached.
The exit status is non-zero only if a request fails or returns a wrong result, never because of a measurement.
"""

import argparse
import asyncio
import base64
import hashlib
import json
import re
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification import harness
from verification.harness import Binary, Credentials, Process, Stuck, Trellis, generate_cluster, until, with_query

NODES = range(1, 4)
# The offsets of the first node's ports from --port. Peers connect to PEER, which is a relay to RELAYED after the restart.
S3, PEER, K2V, RELAYED = 0, 10, 20, 30
TIMEOUT_S = 300
COMMAND_TIMEOUT_S = 3600
WRITERS = 16
BATCH_ROWS = 1000
POLLS = 9


class BenchmarkError(Exception):
    """A request failed, or its result is wrong."""


class Client(harness.Client):
    """A keep-alive connection to the S3 or K2V port of the first node."""

    def request(self, method: str, path: str, query: dict[str, str] | None = None, body: bytes = b"") -> bytes:
        target = with_query(path, query)
        digest = base64.b64encode(hashlib.md5(body).digest()).decode()
        response = self.send(method, target, body, {"content-md5": digest})
        if response.status >= 300:
            raise BenchmarkError(f"{method} {target}: {response.status} {response.body[:300]!r}")
        return response.body


@dataclass
class Traffic:
    """The data that the relays have forwarded."""

    payload_bytes: int = 0
    chunks: int = 0


class Cluster:
    def __init__(self, binary: Path, directory: Path, port: int, limits: str = "") -> None:
        """Creates the nodes, unless the directory already has them."""
        self.binary, self.directory, self.port = Binary(binary, timeout_s=COMMAND_TIMEOUT_S), directory, port
        self.processes: list[Process] = []
        self.nodes = {node: Trellis(self.binary, directory / f"node-{node}") for node in NODES}
        if not self.nodes[1].config.exists():
            offsets = {"s3": S3, "links": PEER, "k2v": K2V}
            listeners = [f"--{name}=127.0.0.1:{port + offset}" for name, offset in offsets.items()]
            for node in generate_cluster(self.binary, directory, len(NODES), *listeners):
                node.add_settings(f"[limits]\n{limits}")
        self.credentials = Credentials.load(directory / "credentials.env")

    def wait_for_sync(self) -> None:
        self.nodes[1].run("wait")

    def client(self, service: str) -> Client:
        host = f"127.0.0.1:{self.port + (S3 if service == 's3' else K2V)}"
        return Client(host, self.credentials, service=service, timeout_s=TIMEOUT_S)

    def start(self, wrapper: tuple[str, ...] = ()) -> None:
        for node in self.nodes.values():
            self.processes.append(Trellis(Binary(self.binary.path, wrapper), node.data, config=node.config).start())
        until("the cluster serves", self.serves, *self.processes, timeout_s=TIMEOUT_S, interval_s=0.2)
        self.wait_for_sync()

    def serves(self) -> bool:
        with suppress(OSError, BenchmarkError), self.client("s3") as client:
            return bool(client.request("GET", "/"))
        return False

    def close(self) -> None:
        for process in self.processes:
            process.terminate()
        while self.processes:
            self.processes.pop().wait()

    def add_delay(self, round_trip_s: float) -> Traffic:
        """Puts a relay in front of the peer port of each node. The nodes must be stopped."""
        traffic = Traffic()
        for node in NODES:
            public, private = (self.port + offset + node - 1 for offset in (PEER, RELAYED))
            relayed = f'listen = "127.0.0.1:{private}"\nadvertise = "127.0.0.1:{public}"'
            text = self.nodes[node].config.read_text().replace(f'listen = "127.0.0.1:{public}"', relayed)
            self.nodes[node].config = self.directory / f"node-{node}-relayed.toml"
            self.nodes[node].config.write_text(text)
            relaying = relay(public, private, round_trip_s / 2, traffic)
            threading.Thread(target=asyncio.run, args=[relaying], daemon=True).start()
        return traffic


async def relay(public_port: int, private_port: int, delay_s: float, traffic: Traffic) -> None:
    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def deliver(data: bytes) -> None:
            if not writer.is_closing():
                writer.write(data)

        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 20):
                size = len(data)
                traffic.payload_bytes += size
                traffic.chunks += 1
                asyncio.get_running_loop().call_later(delay_s, deliver, data)
            await asyncio.sleep(delay_s)

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            replies, requests = await asyncio.open_connection("127.0.0.1", private_port)
            await asyncio.gather(forward(reader, requests), forward(replies, writer))

    await (await asyncio.start_server(accept, "127.0.0.1", public_port)).serve_forever()


def list_versions(client: Client, bucket: str) -> list[str]:
    """The version IDs of the bucket's only key, newest first."""
    versions: list[str] = []
    query = {"versions": ""}
    while True:
        page = client.request("GET", bucket, query).decode()
        versions += re.findall("<VersionId>([^<]*)", page)
        if "<IsTruncated>true" not in page:
            return versions
        query |= {"key-marker": "key", "version-id-marker": versions[-1]}


def fill(cluster: Cluster, bucket: str, rows: int) -> str:
    """Writes the items and versions, and deletes all versions but the first and the newest. Returns the newest."""

    def overwrite(writer: int) -> None:
        with cluster.client("s3") as client:
            for _ in range(writer, rows, WRITERS):
                client.request("PUT", f"{bucket}/key", body=b"later")

    with cluster.client("s3") as client:
        client.request("PUT", bucket)
        versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        client.request("PUT", bucket, {"versioning": ""}, versioning)
        client.request("PUT", f"{bucket}/key", body=b"first")
    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(overwrite, range(WRITERS)))
    with cluster.client("s3") as client:
        # A deletion can fail for some of its versions, so it is repeated.
        while doomed := (versions := list_versions(client, bucket))[1:-1]:
            for start in range(0, len(doomed), BATCH_ROWS):
                batch = doomed[start : start + BATCH_ROWS]
                entries = "".join(f"<Object><Key>key</Key><VersionId>{version}</VersionId></Object>" for version in batch)
                client.request("POST", bucket, {"delete": ""}, f"<Delete><Quiet>true</Quiet>{entries}</Delete>".encode())
    with cluster.client("k2v") as client:
        for start in range(0, rows, BATCH_ROWS):
            items = [{"pk": "range", "sk": f"{row:09}", "v": "eA=="} for row in range(start, min(rows, start + BATCH_ROWS))]
            client.request("POST", bucket, body=json.dumps(items).encode())
    return versions[0]


def timed(request: Callable[..., bytes], *arguments: object) -> tuple[bytes, float]:
    """The response, and the latency in milliseconds."""
    start = time.monotonic()
    return request(*arguments), 1000 * (time.monotonic() - start)


def measure_versions(client: Client, bucket: str, newest: str) -> dict[str, float]:
    # Only now is the first version current, so no request has had to find it yet.
    _, deletion_ms = timed(client.request, "DELETE", f"{bucket}/key", {"versionId": newest})
    figures = {"DeleteObject of the newest version": deletion_ms}
    reads = [
        ("GetObject", f"{bucket}/key", {}, b"first"),
        ("ListObjects", bucket, {}, b"<Key>key<"),
        ("ListObjectVersions", bucket, {"versions": ""}, b"<Key>key<"),
    ]
    for attempt in ("first", "second"):
        for name, path, query, expected in reads:
            body, figures[f"{name}, {attempt} request"] = timed(client.request, "GET", path, query)
            if body.count(expected) != 1:
                raise BenchmarkError(f"{name} returned {body[:300]!r}")
    return figures


def measure_polls(client: Client, bucket: str, rows: int) -> dict[str, float]:
    def poll(query: dict[str, str], expected_items: int) -> tuple[str, float]:
        body, latency_ms = timed(client.request, "POST", f"{bucket}/range", {"poll_range": ""}, json.dumps(query).encode())
        result = json.loads(body)
        if len(result["items"]) != expected_items:
            raise BenchmarkError(f"PollRange returned {len(result['items'])} items instead of {expected_items}")
        return result["seenMarker"], latency_ms

    marker, range_ms = poll({}, rows)
    latencies_ms = []
    for number in range(POLLS):
        client.request("PUT", f"{bucket}/range", {"sort_key": f"change-{number}"}, b"y")
        marker, latency_ms = poll({"seenMarker": marker}, 1)
        latencies_ms.append(latency_ms)
    return {
        "PollRange of all items": range_ms,
        "PollRange of one change, median": statistics.median(latencies_ms),
        "PollRange of one change, maximum": max(latencies_ms),
    }


def measure(cluster: Cluster, sizes: list[int], round_trip_ms: float) -> None:
    cluster.start()
    newest = {rows: fill(cluster, f"/rows-{rows}", rows) for rows in sizes}
    cluster.close()
    cluster.add_delay(round_trip_ms / 1000)
    cluster.start()
    columns = []
    for rows in sizes:
        with cluster.client("s3") as s3, cluster.client("k2v") as k2v:
            bucket = f"/rows-{rows}"
            columns.append(measure_versions(s3, bucket, newest[rows]) | measure_polls(k2v, bucket, rows))
    print("| Request |", *(f"{rows:,} rows, ms |" for rows in sizes))
    print("|---|" + "---|" * len(sizes))
    for name in columns[0]:
        print(f"| {name} |", *(f"{column[name]:,.0f} |" for column in columns))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True, help="the trellis binary")
    parser.add_argument("--rows", type=int, nargs="+", default=[10_000, 100_000], help="the sizes of the ranges")
    parser.add_argument("--round-trip-ms", type=float, default=100, help="the round trip between two nodes")
    parser.add_argument("--port", type=int, default=23_900, help="the first of 40 free loopback ports")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        try:
            with closing(Cluster(options.binary.resolve(), Path(directory) / "cluster", options.port)) as cluster:
                measure(cluster, options.rows, options.round_trip_ms)
        except (BenchmarkError, Stuck, OSError, subprocess.SubprocessError) as error:
            print(f"error: {error}", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
