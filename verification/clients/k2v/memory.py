"""Overloads a node with its largest requests, and checks its peak memory and that other clients are still served."""

import argparse
import asyncio
import base64
import collections
import os
import pathlib
import resource
import socket
import sys
import time
from urllib.parse import quote

from client import TIMEOUT_S, Client, Request, post

MIB = 1 << 20
MEMORY_MAX_BYTES = 512 * MIB
# The bytes that a slow client transfers per second.
SLOW_RATE = 16 << 10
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


def large_requests() -> dict[str, Request]:
    single_items = [{"partitionKey": "large", "start": f"{key % 8:06}", "singleItem": True} for key in range(10_000)]
    return {
        "listings": s3("GET", "?list-type=2&prefix=list/"),
        "versions": s3("GET", "?versions=&prefix=list/"),
        "searches": s3("GET", f"?list-type=2&prefix=list/&search={quote('size < 1')}"),
        "downloads": s3("GET", "/large"),
        "uploads": s3("PUT", "/upload", os.urandom(16 * MIB)),
        "items": Request("GET", "/large?sort_key=000000"),
        "batch reads": post("?search", single_items),
        "range polls": post("/mail?poll_range", {}),
        "batch inserts": inserts("written", range(10), MIB),
    }


class Load:
    """Clients that repeat one request each, and the results of their requests."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.results: collections.Counter[str] = collections.Counter()

    def head(self, request: Request) -> bytes:
        headers = {**self.client.headers(request), "content-length": str(len(request.body)), "connection": "close"}
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        return f"{request.method} {self.client.path(request)} HTTP/1.1\r\n{lines}\r\n".encode()

    async def exchange(self, request: Request, head: bytes, is_slow: bool) -> str:
        """Sends a request, reads its response, and returns the status."""
        loop = asyncio.get_running_loop()
        host, port = self.client.host(request).rsplit(":", 1)
        with socket.socket() as connection:
            connection.setblocking(False)
            if is_slow:
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SLOW_RATE)
            await loop.sock_connect(connection, (host, int(port)))
            await loop.sock_sendall(connection, head)
            body = memoryview(request.body)
            # A slow upload sends most of a block at once, so that the node has to hold it.
            start = min(len(body), MIB - 10 * SLOW_RATE) if is_slow and request.method == "PUT" else len(body)
            await loop.sock_sendall(connection, body[:start])
            for offset in range(start, len(body), SLOW_RATE):
                await asyncio.sleep(1)
                await loop.sock_sendall(connection, body[offset : offset + SLOW_RATE])
            first = await loop.sock_recv(connection, 12)
            while await loop.sock_recv(connection, SLOW_RATE if is_slow else MIB):
                await asyncio.sleep(1 if is_slow else 0)
        return first[9:].decode() or "closed"

    async def repeat(self, request: Request, head: bytes, is_slow: bool) -> None:
        while True:
            try:
                self.results[await self.exchange(request, head, is_slow)] += 1
            except ConnectionError:
                self.results["closed"] += 1
            await asyncio.sleep(1 if is_slow else 0)

    async def probe(self, request: Request, seconds: float) -> tuple[set[str], float]:
        """Repeats the request of a well-behaved client, and returns its statuses and its longest latency."""
        statuses, longest, end = set(), 0.0, time.monotonic() + seconds
        while (start := time.monotonic()) < end:
            try:
                statuses.add(await asyncio.wait_for(self.exchange(request, self.head(request), False), TIMEOUT_S))
            except (ConnectionError, TimeoutError) as error:
                statuses.add(type(error).__name__)
            longest = max(longest, time.monotonic() - start)
            await asyncio.sleep(0.5)
        return statuses, longest


async def overload(client: Client, arguments: argparse.Namespace) -> dict[str, bool]:
    load, tasks = Load(client), []
    for name, request in large_requests().items():
        if not arguments.only or name in arguments.only:
            head, speeds = load.head(request), [True] * arguments.slow + [False] * arguments.fast
            tasks += [asyncio.create_task(load.repeat(request, head, is_slow)) for is_slow in speeds]
    probes = {
        "a small read": Request("GET", "/small?sort_key=000000"),
        "a listing": s3("GET", "?list-type=2&max-keys=200"),
        "a download": s3("GET", "/medium"),
        "an upload": s3("PUT", "/probe", os.urandom(4 * MIB)),
    }
    results = await asyncio.gather(*(load.probe(request, arguments.seconds) for request in probes.values()))
    for task in tasks:
        task.cancel()
    print(f"results of {len(tasks)} clients: {dict(load.results)}")
    return {
        f"{name} returns {sorted(statuses)} within {longest:.2f} s": statuses == {"200"}
        for name, (statuses, longest) in zip(probes, results, strict=True)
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
    status = pathlib.Path(f"/proc/{arguments.pid}/status").read_text()
    peak = int(status.split("VmHWM:")[1].split()[0]) << 10
    checks[f"the node's peak memory is {peak // MIB} MiB"] = peak < MEMORY_MAX_BYTES
    for name, passed in checks.items():
        print("PASS" if passed else "FAIL", name)
    return int(not all(checks.values()))


if __name__ == "__main__":
    sys.exit(main())
