"""Overloads a node with its largest requests, and checks its peak memory and that other clients are still served."""

import argparse
import asyncio
import base64
import collections
import os
import pathlib
import resource
import sys
import time
from dataclasses import replace
from urllib.parse import quote, urlsplit

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3]))

from verification.clients.k2v.client import TIMEOUT_S, Client, Request, post
from verification.clients.k2v.load import MIB, Message, exchange, http1, http2

MEMORY_MAX_BYTES = 512 * MIB
# XML escapes each of these characters with six.
LONG_KEY = quote("'" * 1000)


def s3(method: str, target: str, body: bytes = b"") -> Request:
    signed_path = f"/memory{target.partition('?')[0]}"
    return Request(method, target, body, service="s3", payload_hash="UNSIGNED-PAYLOAD", signed_path=signed_path)


def inserts(partition: str, keys: range, length: int) -> Request:
    value = base64.b64encode(os.urandom(length)).decode()
    return post("", [{"pk": partition, "sk": f"{key:06}", "v": value} for key in keys])


def fill(client: Client) -> None:
    client.create_bucket()
    requests = [s3("PUT", f"/{name}", os.urandom(size)) for name, size in [("large", 64 * MIB), ("medium", 4 * MIB)]]
    requests += [s3("PUT", f"/list/{number:04}{LONG_KEY}") for number in range(1000)]
    requests += [inserts("mail", range(start, start + 100), 100_000) for start in range(0, 600, 100)]
    requests += [inserts("large", range(8), MIB), inserts("large", range(8), MIB), inserts("small", range(1), 100)]
    for request in requests:
        response = client.send(request)
        assert response.status < 300, response


def large_requests(client: Client) -> dict[str, Message]:
    single_items = [{"partitionKey": "large", "start": f"{key % 8:06}", "singleItem": True} for key in range(10_000)]
    listing, upload = s3("GET", "?list-type=2&prefix=list/"), s3("PUT", "/upload", os.urandom(16 * MIB))
    requests = {
        "listings": listing,
        "versions": s3("GET", "?versions=&prefix=list/"),
        "searches": s3("GET", f"?list-type=2&prefix=list/&search={quote('size < 1')}"),
        "downloads": s3("GET", "/large"),
        "uploads": upload,
        "items": Request("GET", "/large?sort_key=000000"),
        "batch reads": post("?search", single_items),
        "range polls": post("/mail?poll_range", {}),
        "batch inserts": inserts("written", range(10), MIB),
        "large headers": replace(listing, headers={"x-padding": "x" * 60_000}),
    }
    return {name: http1(client, request) for name, request in requests.items()} | {"HTTP/2": http2(client, upload)}


class Load:
    """Clients that repeat one request each, and the results of their requests."""

    def __init__(self, client: Client) -> None:
        self.has_tls = urlsplit(client.s3_url).scheme == "https"
        self.results: collections.Counter[str] = collections.Counter()

    async def repeat(self, message: Message, is_slow: bool) -> None:
        while True:
            status = await exchange(message, self.has_tls, is_slow)
            self.results[status] += 1
            await asyncio.sleep(1 if is_slow else 0)

    async def probe(self, message: Message, seconds: float) -> tuple[set[str], float]:
        """Repeats the request of a well-behaved client, and returns its statuses and its longest latency."""
        statuses, longest, end = set(), 0.0, time.monotonic() + seconds
        while (start := time.monotonic()) < end:
            try:
                statuses.add(await asyncio.wait_for(exchange(message, self.has_tls, False), TIMEOUT_S))
            except TimeoutError:
                statuses.add("timeout")
            longest = max(longest, time.monotonic() - start)
            await asyncio.sleep(0.5)
        return statuses, longest


def process_bytes(pid: int, field: str) -> int:
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) << 10


def socket_bytes(client: Client) -> int:
    """The data that the kernel buffers for the node's connections. A container's memory limit includes it."""
    ports = {urlsplit(url).port for url in (client.s3_url, client.k2v_url)}
    total = 0
    for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, _, _, queues, _, _, _, _, inode, *_ = line.split()
        # A connection that has not been accepted has no inode.
        if int(local.split(":")[1], 16) in ports and inode != "0":
            total += sum(int(queue, 16) for queue in queues.split(":"))
    return total


async def sample_memory(client: Client, pid: int, samples: list[int]) -> None:
    while True:
        samples.append(await asyncio.to_thread(socket_bytes, client) + process_bytes(pid, "VmRSS"))
        await asyncio.sleep(1)


async def overload(client: Client, arguments: argparse.Namespace) -> dict[str, bool]:
    load, tasks = Load(client), []
    for name, message in large_requests(client).items():
        if not arguments.only or name in arguments.only:
            speeds = [True] * arguments.slow + [False] * arguments.fast
            tasks += [asyncio.create_task(load.repeat(message, is_slow)) for is_slow in speeds]
    probes = {
        "a small read": Request("GET", "/small?sort_key=000000"),
        "a listing": s3("GET", "?list-type=2&max-keys=200"),
        "a download": s3("GET", "/medium"),
        "an upload": s3("PUT", "/probe", os.urandom(4 * MIB)),
    }
    samples: list[int] = []
    sampler = asyncio.create_task(sample_memory(client, arguments.pid, samples))
    results = await asyncio.gather(*(load.probe(http1(client, probe), arguments.seconds) for probe in probes.values()))
    for task in [*tasks, sampler]:
        task.cancel()
    print(f"results of {len(tasks)} clients: {dict(load.results)}")
    checks = {
        f"{name} returns {sorted(statuses)} within {longest:.2f} s": statuses == {"200"}
        for name, (statuses, longest) in zip(probes, results, strict=True)
    }
    peaks = {"": process_bytes(arguments.pid, "VmHWM"), " with its socket buffers": max(samples)}
    return checks | {
        f"the node's peak memory{scope} is {peak // MIB} MiB": peak < MEMORY_MAX_BYTES for scope, peak in peaks.items()
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pid", type=int, help="the process of the node")
    parser.add_argument("--slow", type=int, default=200, help="the slow clients for each kind of request")
    parser.add_argument("--fast", type=int, default=2, help="the fast clients for each kind of request")
    parser.add_argument("--seconds", type=float, default=20, help="the duration of the load")
    parser.add_argument("--only", action="append", help="a kind of request; all by default")
    parser.add_argument("--filled", action="store_true", help="use the data of an earlier run")
    arguments = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    client = Client.from_environment("memory")
    if not arguments.filled:
        fill(client)
    checks = asyncio.run(overload(client, arguments))
    for name, passed in checks.items():
        print("PASS" if passed else "FAIL", name)
    return int(not all(checks.values()))


if __name__ == "__main__":
    sys.exit(main())
