#!/usr/bin/env python3
"""Measures background work on three nodes that store many objects, after many others were deleted.

`load` fills a directory with a cluster, and resumes if it was interrupted. Each live object has one block of 32 bytes,
which costs as many rows, files and messages as one of 1 MiB. If `eatmydata` is installed, loading skips the syncs.

`measure` starts that cluster with a delay between the nodes, and can be repeated with other binaries. It takes a little over
an hour, because all timers and rates have their defaults. The exit status is non-zero only if the cluster fails to work.

For a million objects, allow 20 GB and 3 million inodes. The time to catch up excludes the further comparison after
which a node is in sync, and the time to expire objects excludes the wait for the hourly lifecycle scan.
"""

import argparse
import hashlib
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.harness import Stuck, until
from verification.scale.large_ranges import NODES, BenchmarkError, Client, Cluster, Traffic

BUCKET = "/aged"
INLINE_MAX_BYTES = 16
WRITERS = 64
ATTEMPTS = 5
# The number of live objects after which loading records its progress.
CHUNK_OBJECTS = 10_000
OBJECTS_PER_ABORTED_UPLOAD = 32
WAIT_TIMEOUT_S = 4 * 3600
MONTH_S = 30 * 24 * 3600
# The IPv4 and TCP headers of a segment and of its acknowledgement.
HEADER_BYTES = 2 * 52
RULES = b"""<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>tmp/expiry/</Prefix></Filter>
<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>"""


def for_each(cluster: Cluster, items: Sequence[str], action: Callable[[Client, str], object], writers: int = WRITERS) -> None:
    """Runs an action concurrently, with retries like those of an SDK."""

    def work(first: int) -> None:
        with cluster.client("s3") as client:
            for item in items[first::writers]:
                for attempt in range(1, ATTEMPTS + 1):
                    try:
                        action(client, item)
                        break
                    except (BenchmarkError, OSError, http.client.HTTPException):
                        if attempt == ATTEMPTS:
                            raise
                        client.close()
                        time.sleep(attempt)

    with ThreadPoolExecutor(writers) as pool:
        list(pool.map(work, range(writers)))


def block_of(key: str) -> bytes:
    return hashlib.sha256(key.encode()).digest()


def put(cluster: Cluster, keys: list[str], body: Callable[[str], bytes] = block_of) -> None:
    for_each(cluster, keys, lambda client, key: client.request("PUT", f"{BUCKET}/{key}", body=body(key)))


def delete(cluster: Cluster, keys: list[str]) -> None:
    def send(client: Client, objects: str) -> None:
        reply = client.request("POST", BUCKET, {"delete": ""}, f"<Delete><Quiet>true</Quiet>{objects}</Delete>".encode())
        if b"<Error>" in reply:
            raise BenchmarkError(f"DeleteObjects failed: {reply[:300]!r}")

    objects = [f"<Object><Key>{key}</Key></Object>" for key in keys]
    for_each(cluster, ["".join(objects[first : first + 1000]) for first in range(0, len(keys), 1000)], send, writers=4)


def abort_new_upload(client: Client, key: str) -> None:
    reply = client.request("POST", f"{BUCKET}/{key}", {"uploads": ""}).decode()
    client.request("DELETE", f"{BUCKET}/{key}", {"uploadId": re.findall("<UploadId>([^<]*)", reply)[0]})


def first_keys(cluster: Cluster, prefix: str) -> list[str]:
    with cluster.client("s3") as client:
        return re.findall("<Key>([^<]*)", client.request("GET", BUCKET, {"list-type": "2", "prefix": prefix}).decode())


def load(cluster: Cluster, objects: int, deleted_percent: int) -> None:
    progress = cluster.directory / "objects"
    cluster.start(("eatmydata",) if shutil.which("eatmydata") else ())
    if not progress.exists():
        with cluster.client("s3") as client:
            client.request("PUT", BUCKET)
        progress.write_text("0")
    for first in range(int(progress.read_text()), objects, CHUNK_OBJECTS):
        live = [f"data/{number:09}" for number in range(first, min(first + CHUNK_OBJECTS, objects))]
        # Deleted keys lie between live ones, where they cannot be skipped as a range.
        deleted = [f"{live[n * 100 // deleted_percent]}-{n}" for n in range(len(live) * deleted_percent // 100)]
        # Most of them are inline, which is cheaper, because a collected block leaves nothing behind.
        put(cluster, live + deleted, lambda key: b"inline" if "-" in key and not key.endswith("0") else block_of(key))
        delete(cluster, deleted)
        for_each(cluster, live[::OBJECTS_PER_ABORTED_UPLOAD], abort_new_upload)
        progress.write_text(str(first + len(live)))
        print(f"loaded {first + len(live):,} objects", flush=True)


def report(name: str, result: str) -> None:
    print(f"| {name} | {result} |", flush=True)


class Benchmark:
    def __init__(self, cluster: Cluster, traffic: Traffic, batch: int, idle_s: int) -> None:
        self.cluster, self.traffic, self.batch, self.idle_s = cluster, traffic, batch, idle_s
        self.objects = int((cluster.directory / "objects").read_text())

    def query(self, node: int, *command: str) -> Any:
        return json.loads(self.cluster.nodes[node].run(*command, "--json"))

    def worker(self, node: int, name: str) -> Any:
        return next(worker for worker in self.query(node, "worker", "list") if worker["worker"] == name)

    def wait(self, goal: str, is_reached: Callable[[], object], interval_s: float) -> float:
        """Returns the seconds that it has waited."""
        started = time.monotonic()
        processes = self.cluster.processes
        until(f"{goal} is complete", is_reached, *processes, timeout_s=WAIT_TIMEOUT_S, interval_s=interval_s)
        return time.monotonic() - started

    def is_collector_paused(self, node: int, after_runs: int = 0) -> bool:
        """The collector does not pause between rounds during a sweep."""
        run = self.worker(node, "collector")
        return bool(run["runs"] > after_runs and run["state"] == "idle" and time.time() > run["ended_ms"] / 1000 + 2)

    def wait_for_collection(self) -> float:
        """Waits until no node has a sweep in progress, or space to reclaim."""

        def is_collected(node: int) -> bool:
            return self.is_collector_paused(node) and not self.query(node, "status")["storage"].get("returning")

        return sum(self.wait("garbage collection", partial(is_collected, node), 3) for node in NODES)

    @contextmanager
    def offline(self, node: int) -> Iterator[None]:
        """Suspends a node, and waits until the first node has noticed."""

        def is_noticed() -> bool:
            return sum(peer["state"] == "connected" for peer in self.query(1, "status")["nodes"]) < len(NODES) - 1

        self.cluster.processes[node - 1].send_signal(signal.SIGSTOP)
        try:
            self.wait("a disconnection", is_noticed, 1)
            yield
        finally:
            self.cluster.processes[node - 1].send_signal(signal.SIGCONT)

    def keys(self, prefix: str) -> list[str]:
        return [f"tmp/{prefix}/{number:08}" for number in range(self.batch)]

    def settle(self) -> None:
        """Includes the first sweep if an earlier release has loaded the cluster."""
        report("Collecting the garbage from before the start", f"{self.wait_for_collection() / 60:.1f} min")

    def status(self) -> None:
        slowest_s = max(self.wait("the status query", lambda: self.query(1, "status"), 0) for _ in range(10))
        report("`trellis status`, slowest of 10", f"{slowest_s:.2f} s")

    def catch_up(self) -> None:
        """Finds the missed objects in the commit log of the third node, because reading them would repair them."""
        marker, arrived, checked_at = os.urandom(4).hex(), set[bytes](), time.time()

        def count_arrivals() -> int:
            nonlocal checked_at
            since, checked_at = checked_at - 1, time.time()
            for segment in (self.cluster.nodes[3].data / "rows/log").iterdir():
                try:
                    if segment.stat().st_mtime >= since:
                        arrived.update(re.findall(marker.encode() + rb"\d{8}", segment.read_bytes()))
                except FileNotFoundError:
                    continue  # Compaction has removed it.
            return sum(int(body[-8:]) < self.batch for body in arrived)

        with self.offline(3):
            put(self.cluster, self.keys("missed"), lambda key: (marker + key[-8:]).encode())
            time.sleep(5)  # Longer than `limits.linger_ms`, so that only repair delivers the objects.
            self.cluster.processes[1].send_signal(signal.SIGSTOP)
        returned = time.monotonic()
        with self.offline(2):
            self.wait("catching up", lambda: count_arrivals() == self.batch, 1)
            seconds = time.monotonic() - returned
        name = f"Catching up on {self.batch:,} inline objects from one peer, from the node's return"
        report(name, f"{seconds:.0f} s, {self.batch / seconds:,.0f} objects/s")
        self.cluster.wait_for_sync()

    def space(self) -> None:
        put(self.cluster, self.keys("deleted"))
        names = [hashlib.blake2b(block_of(key), digest_size=32).hexdigest() for key in self.keys("deleted")]
        nodes = self.cluster.nodes.values()
        files = [node.data / "blocks" / name[:2] / name[2] / name for name in names for node in nodes]
        if not any(file.exists() for file in files):
            raise BenchmarkError(f"there is no block file such as {files[0]}")
        delete(self.cluster, self.keys("deleted"))
        seconds = self.wait("the deletion of blocks", lambda: not any(file.exists() for file in files), 10)
        report(f"Reclaiming the space of {self.batch:,} deleted blocks", f"{seconds / 60:.1f} min")

    def sent_bytes(self) -> int:
        return self.traffic.payload_bytes + self.traffic.chunks * HEADER_BYTES

    def idle(self) -> None:
        self.wait_for_collection()
        before = self.sent_bytes()
        put(self.cluster, ["data/000000000"])
        time.sleep(self.idle_s)
        monthly_gb = (self.sent_bytes() - before) / len(NODES) * MONTH_S / self.idle_s / 1e9
        report(f"Traffic per node, from {self.idle_s / 60:.0f} min with one overwrite", f"{monthly_gb:.2f} GB/month")

    def expiry(self) -> None:
        put(self.cluster, self.keys("expiry"), lambda _: b"inline")
        for_each(self.cluster, [BUCKET], lambda client, path: client.request("PUT", path, {"lifecycle": ""}, RULES))

        def is_finished() -> bool:
            runs = [self.worker(node, "lifecycle") for node in NODES]
            return all(run["state"] == "idle" for run in runs) and any(run["done"]["rows"] for run in runs)

        self.wait("the hourly lifecycle scan", is_finished, 20)
        if remaining := first_keys(self.cluster, "tmp/expiry/"):
            raise BenchmarkError(f"the lifecycle scan left at least {len(remaining)} objects")
        runs = [run for node in NODES if (run := self.worker(node, "lifecycle"))["done"]["rows"]]
        # Durations are reported in whole seconds, and are rounded up here.
        started_ms = min(run["ended_ms"] - 1000 * (run["seconds"] + 1) for run in runs)
        seconds = (max(run["ended_ms"] for run in runs) - started_ms) / 1000
        report(f"Expiring {self.batch:,} objects", f"{seconds:.0f} s, {self.batch / seconds:,.0f} objects/s")

    def sweep(self) -> None:
        """A scrub also starts a sweep of the garbage collector."""
        before, started, runs = self.sent_bytes(), time.monotonic(), self.worker(1, "collector")["runs"]
        self.cluster.nodes[1].run("repair", "scrub", "--wait")
        self.wait("the sweep", lambda: self.is_collector_paused(1, runs), 5)
        seconds, sent_mb = time.monotonic() - started, (self.sent_bytes() - before) / 1e6
        report("Scrub and sweep of one node, with all traffic meanwhile", f"{seconds:.0f} s, {sent_mb:.1f} MB")


MEASUREMENTS = {
    "settle": Benchmark.settle,
    "status": Benchmark.status,
    "catch-up": Benchmark.catch_up,
    "space": Benchmark.space,
    "idle": Benchmark.idle,
    "expiry": Benchmark.expiry,
    "sweep": Benchmark.sweep,
}


def measure(cluster: Cluster, options: argparse.Namespace) -> None:
    benchmark = Benchmark(cluster, cluster.add_delay(options.round_trip_ms / 1000), options.batch, options.idle_seconds)
    print(f"| Measurement | {benchmark.objects:,} objects |\n|---|---|")
    started = time.monotonic()
    cluster.start()
    report("Starting all nodes, until they are in sync", f"{time.monotonic() - started:.0f} s")
    # Undo the changes of an earlier run.
    with cluster.client("s3") as client:
        client.request("DELETE", BUCKET, {"lifecycle": ""})
    while keys := first_keys(cluster, "tmp/"):
        delete(cluster, keys)
    for name in options.only:
        MEASUREMENTS[name](benchmark)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("step", choices=["load", "measure"])
    parser.add_argument("--binary", type=Path, required=True, help="the trellis binary")
    parser.add_argument("--directory", type=Path, required=True, help="the cluster's directory, which `load` creates")
    parser.add_argument("--port", type=int, default=23_800, help="the first of 40 free ports, the same for both steps")
    loading, measuring = parser.add_argument_group("load"), parser.add_argument_group("measure")
    loading.add_argument("--objects", type=int, default=1_000_000, help="the number of live objects")
    loading.add_argument("--deleted-percent", type=int, default=50, help="deleted objects, in percent of live ones")
    measuring.add_argument("--only", nargs="+", choices=MEASUREMENTS, default=list(MEASUREMENTS), help="the measurements")
    measuring.add_argument("--batch", type=int, default=30_000, help="the objects to miss, to delete and to expire")
    measuring.add_argument("--idle-seconds", type=int, default=1200, help="the time for which traffic is counted")
    measuring.add_argument("--round-trip-ms", type=float, default=30, help="the round trip between two nodes")
    options = parser.parse_args()
    if options.step == "measure" and not (options.directory / "objects").exists():
        parser.error(f"{options.directory} has no cluster; run `load` first")
    # Unwind, so that the nodes are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    limits = f"inline_max_bytes = {INLINE_MAX_BYTES}"
    try:
        with closing(Cluster(options.binary.resolve(), options.directory.resolve(), options.port, limits)) as cluster:
            if options.step == "load":
                load(cluster, options.objects, options.deleted_percent)
            else:
                measure(cluster, options)
    except (BenchmarkError, Stuck, OSError, http.client.HTTPException, subprocess.SubprocessError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
