#!/usr/bin/env python3
"""Compares a search by tag with a listing followed by GetObjectTagging, on a `trellis dev` cluster.

Requests are anonymous and use plain keep-alive connections, so that the client needs little CPU time.
The exit status is non-zero only if a request fails or the results differ, never because of a measurement.
"""

import argparse
import asyncio
import html
import json
import random
import re
import statistics
import sys
import tempfile
import time
import urllib.parse
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import TypeVar

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.harness import Binary, Stuck, Trellis

BUCKET = "search"
QUERY = 'tags.project = "moon"'
# Like an SDK, the client retries a request that failed with status 503.
REQUEST_ATTEMPTS = 10
SEARCHES = 3

T = TypeVar("T")


class BenchmarkError(Exception):
    """A request failed, or the results are wrong."""


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    async def request(self, method: str, target: str, headers: str = "") -> tuple[str, str]:
        """Sends a request without a body, and returns the response's headers and body."""
        request = f"{method} /{BUCKET}{target} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 0\r\n{headers}\r\n"
        for attempt in range(REQUEST_ATTEMPTS):
            self.writer.write(request.encode())
            head = (await self.reader.readuntil(b"\r\n\r\n")).decode()
            length = re.search(r"content-length: (\d+)", head.lower())
            body = (await self.reader.readexactly(int(length[1]) if length else 0)).decode()
            if head.startswith("HTTP/1.1 200"):
                return head, body
            if not head.startswith("HTTP/1.1 503"):
                break
            await asyncio.sleep(0.1 * 2**attempt)
        raise BenchmarkError(f"{method} {target}: {head.splitlines()[0]} {body}")

    async def keys(self, query: str | None) -> tuple[list[str], int]:
        """Lists or searches the bucket. Returns the keys and the number of requests."""
        keys: list[str] = []
        target, requests = "?list-type=2", 0
        while True:
            head, body = await self.request("GET", target, f"x-trellis-query: {query}\r\n" if query else "")
            if query and "x-trellis-query-applied: true" not in head:
                raise BenchmarkError("the server ignored the query")
            keys += re.findall("<Key>([^<]*)", body)
            requests += 1
            token = re.search("<NextContinuationToken>([^<]*)", body)
            if not token:
                return keys, requests
            target = f"?list-type=2&continuation-token={urllib.parse.quote(html.unescape(token[1]), safe='')}"


def key_of(number: int) -> str:
    return f"photos/{number:09}.jpg"


@asynccontextmanager
async def connect(endpoint: str) -> AsyncIterator[Connection]:
    address = urllib.parse.urlsplit(endpoint)
    reader, writer = await asyncio.open_connection(address.hostname, address.port)
    try:
        yield Connection(reader, writer)
    finally:
        writer.close()


async def for_each(endpoint: str, connections: int, items: Iterable[T], work: Callable[[Connection, T], Awaitable[None]]) -> float:
    """Distributes the items over new connections, and returns the elapsed seconds."""
    remaining, started = iter(items), time.monotonic()

    async def drain() -> None:
        async with connect(endpoint) as connection:
            for item in remaining:
                await work(connection, item)

    await asyncio.gather(*(drain() for _ in range(connections)))
    return time.monotonic() - started


async def list_keys(endpoint: str, query: str | None, expected: list[str]) -> float:
    """Lists or searches the bucket, checks the keys, and returns the elapsed seconds."""
    started = time.monotonic()
    async with connect(endpoint) as connection:
        keys, requests = await connection.keys(query)
    elapsed_s, name = time.monotonic() - started, "search" if query else "listing"
    print(f"{name}: {len(keys)} keys in {elapsed_s:.3f} s, {requests} requests", flush=True)
    if keys != expected:
        raise BenchmarkError(f"the keys of the {name} differ from the {len(expected)} expected ones")
    return elapsed_s


async def measure(endpoint: str, options: argparse.Namespace) -> None:
    async def put(connection: Connection, number: int) -> None:
        project = "moon" if number % options.match_every == 0 else f"mars-{number % 97}"
        headers = f"content-type: image/jpeg\r\nx-amz-tagging: project={project}&year={2000 + number % 27}\r\n"
        await connection.request("PUT", f"/{key_of(number)}", headers)

    fill_s = await for_each(endpoint, options.connections, range(options.objects), put)
    print(f"wrote {options.objects} objects in {fill_s:.1f} s", flush=True)
    keys = [key_of(number) for number in range(options.objects)]
    found = keys[:: options.match_every]
    search_s = statistics.median([await list_keys(endpoint, QUERY, found) for _ in range(SEARCHES)])
    list_s = await list_keys(endpoint, None, keys)
    matches = set(found)

    async def compare_tags(connection: Connection, key: str) -> None:
        _, body = await connection.request("GET", f"/{key}?tagging")
        if ("<Value>moon</Value>" in body) != (key in matches):
            raise BenchmarkError(f"the search and GetObjectTagging disagree about {key}")

    sample = sorted(random.Random(1).sample(keys, min(options.sample, len(keys))))
    for connections in (1, options.connections):
        rate = len(sample) / await for_each(endpoint, connections, sample, compare_tags)
        total_s = list_s + len(keys) / rate
        print(f"GetObjectTagging, {connections} at a time: {rate:.0f}/s on a sample of {len(sample)}")
        print(f"  listing and all tags: {total_s:.1f} s (extrapolated), {total_s / search_s:.0f} times the median search")
    await for_each(endpoint, options.connections, found[: options.sample], compare_tags)
    print("the search and GetObjectTagging agree")


@contextmanager
def cluster(binary: str, nodes: int, parent: str | None) -> Iterator[str]:
    """Runs a cluster with a bucket that anonymous users can read and write, and yields its S3 endpoint."""
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        node = Trellis(Binary(binary), Path(directory, "data"))
        process = node.start_dev("--nodes", nodes, "--s3", "127.0.0.1:0", "--admin", "off", "--log", "error")
        try:
            node.wait_for_dev(process)
            create_bucket(node)
            yield (node.data / "endpoints.txt").read_text().split()[0]
        except BenchmarkError:
            print(node.log.read_text(), file=sys.stderr)
            raise
        finally:
            process.terminate()
            process.wait()


def create_bucket(node: Trellis) -> None:
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": ["s3:ListBucket", "s3:PutObject", "s3:PutObjectTagging", "s3:GetObjectTagging"],
        "Resource": [f"arn:aws:s3:::{BUCKET}", f"arn:aws:s3:::{BUCKET}/*"],
    }
    (node.data.parent / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    file = node.data.parent / "cluster.toml"
    file.write_text(f'[[bucket]]\nname = "{BUCKET}"\nowner = "benchmark"\npolicy = "policy.json"\n')
    node.run("key", "create", "benchmark")
    node.run("apply", file)


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--binary", default="target/release/trellis", help="the trellis binary")
    parser.add_argument("--nodes", type=positive, default=3, help="the number of nodes")
    parser.add_argument("--objects", type=positive, default=10_000, help="the number of objects")
    parser.add_argument("--match-every", type=positive, default=1000, metavar="N", help="one object in N matches")
    parser.add_argument("--sample", type=positive, default=20_000, help="the number of objects whose tags are fetched")
    parser.add_argument("--connections", type=positive, default=64, help="concurrent connections")
    parser.add_argument("--directory", help="where to create the temporary data directory")
    options = parser.parse_args()
    try:
        with cluster(options.binary, options.nodes, options.directory) as endpoint:
            asyncio.run(measure(endpoint, options))
    except (BenchmarkError, Stuck, OSError, asyncio.IncompleteReadError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
