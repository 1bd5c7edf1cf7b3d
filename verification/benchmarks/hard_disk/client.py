"""A minimal S3 client, and the requests of the scenarios."""

import asyncio
import html
import random
import re
import time
from collections.abc import Iterable, Iterator
from typing import NamedTuple, Self

from verification.harness import UNSIGNED_PAYLOAD, Credentials, canonical_query
from verification.harness.system import KIB, MIB

BUCKET = "/bench"
NOISE = random.Random(0).randbytes(8 * MIB)

Fields = dict[str, str]


class Endpoint(NamedTuple):
    """A port on the loopback interface, and the key for it."""

    port: int
    credentials: Credentials


class Request(NamedTuple):
    method: str
    path: str
    body: bytes = b""
    query: Fields | None = None
    headers: Fields | None = None


class Listing(NamedTuple):
    prefix: str
    headers: Fields | None = None
    max_pages: int = 1000


class Response(NamedTuple):
    """Status 0 stands for a connection error or a timeout."""

    status: int
    body: bytes
    seconds: float

    @property
    def is_ok(self) -> bool:
        return self.status in (200, 204)


class Client:
    """One connection, without retries."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self.streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.disconnect()

    def disconnect(self) -> None:
        if self.streams:
            self.streams[1].transport.abort()
        self.streams = None

    async def send(self, request: Request) -> Response:
        query = canonical_query((request.query or {}).items())
        headers = {"host": f"127.0.0.1:{self.endpoint.port}"} | (request.headers or {})
        headers = self.endpoint.credentials.sign(request.method, request.path, headers, UNSIGNED_PAYLOAD, query=query)
        headers["content-length"] = str(len(request.body))
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        target = f"{request.path}?{query}" if query else request.path
        began = time.monotonic()
        try:
            async with asyncio.timeout(120):
                self.streams = self.streams or await asyncio.open_connection("127.0.0.1", self.endpoint.port, limit=MIB)
                reader, writer = self.streams
                writer.write(f"{request.method} {target} HTTP/1.1\r\n{lines}\r\n".encode())
                for start in range(0, len(request.body), MIB):
                    writer.write(request.body[start : start + MIB])
                    await writer.drain()
                status, body = await read_response(reader)
        except (OSError, asyncio.IncompleteReadError):
            status, body = 0, b""
        response = Response(status, body, time.monotonic() - began)
        if not response.is_ok:
            self.disconnect()
        return response


async def read_response(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    length = re.search(rb"\ncontent-length: (\d+)", head)
    chunks = [await reader.readexactly(int(length[1]))] if length else []
    while b"transfer-encoding: chunked" in head and chunks[-1:] != [b""]:
        size = int(await reader.readuntil(b"\r\n"), 16)
        chunks.append((await reader.readexactly(size + 2))[:-2])
    return int(head.split()[1]), b"".join(chunks)


async def send_all(endpoint: Endpoint, requests: Iterable[Request], clients: int) -> list[Response]:
    """Returns the responses, with only the bodies of errors."""
    remaining, responses = iter(requests), []

    async def work() -> None:
        with Client(endpoint) as client:
            for request in remaining:
                response = await client.send(request)
                responses.append(response._replace(body=b"") if response.is_ok else response)

    await asyncio.gather(*(work() for _ in range(clients)))
    return responses


def failures(responses: Iterable[Response]) -> int:
    return sum(not response.is_ok for response in responses)


def new_keys(prefix: str, count: int) -> list[str]:
    """Keys whose order is unrelated to the order of upload, like the hashes and UUIDs of most applications."""
    return [f"{BUCKET}/{prefix}/{random.getrandbits(64):016x}" for _ in range(count)]


def content(size: int | None) -> bytes:
    """Bytes that can be neither compressed nor deduplicated. The default size is log-uniform from 1 to 32 KiB."""
    size = size or int(KIB * 32 ** random.random())
    pieces = ((random.randrange(7 * MIB), min(MIB, size - done)) for done in range(0, size, MIB))
    return b"".join(random.randbytes(8) + NOISE[start : start + length - 8] for start, length in pieces)


def puts(keys: Iterable[str], size: int | None = None, headers: Fields | None = None) -> Iterator[Request]:
    return (Request("PUT", key, content(size), headers=headers) for key in keys)


def gets(keys: Iterable[str]) -> Iterator[Request]:
    return (Request("GET", key) for key in keys)


async def list_keys(endpoint: Endpoint, listing: Listing) -> tuple[int, list[Response]]:
    """Returns the number of keys and the responses. Stops at the first error."""
    query, responses = {"list-type": "2", "prefix": f"{listing.prefix}/"}, []
    with Client(endpoint) as client:
        for _ in range(listing.max_pages):
            responses.append(await client.send(Request("GET", BUCKET, query=query, headers=listing.headers)))
            token = re.search(rb"<NextContinuationToken>(.+?)<", responses[-1].body)
            if not token:
                break
            query["continuation-token"] = html.unescape(token[1].decode())
    return sum(response.body.count(b"<Contents>") for response in responses), responses
