"""Many concurrent clients in one process, over plain TCP or TLS, with HTTP/1.1 or HTTP/2."""

import asyncio
import contextlib
import functools
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import TypeVar

from .client import Client, Request

MIB = 1 << 20
# The bytes that a slow client transfers per second.
SLOW_RATE = 16 << 10
# Without a limit, the kernel would buffer gigabytes for the clients.
SEND_BUFFER_BYTES = 128 << 10
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, SETTINGS, END_HEADERS = 0, 1, 4, 4
FRAME_MAX_BYTES = 16 << 10

T = TypeVar("T")


@dataclass(frozen=True)
class Message:
    """The bytes of a request. A slow client sends the first `fast_bytes` of the body at once."""

    host: str
    head: bytes
    body: bytes
    fast_bytes: int


def http1(client: Client, request: Request) -> Message:
    headers = {**client.headers(request), "content-length": str(len(request.body)), "connection": "close"}
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    head = f"{request.method} {client.path(request)} HTTP/1.1\r\n{lines}\r\n".encode()
    # A slow upload sends most of a block at once, so that the node has to hold it.
    fast_bytes = MIB - 10 * SLOW_RATE if request.method == "PUT" else len(request.body)
    return Message(client.host(request), head, request.body, fast_bytes)


def http2(client: Client, request: Request) -> Message:
    """An upload that fills the node's receive window of 1 MiB, and never finishes."""

    def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
        return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload

    def literal(text: str) -> bytes:
        excess = len(text) - 127
        assert excess < 128, "the length needs at most two bytes"
        return bytes([len(text)] if excess < 0 else [127, excess]) + text.encode()

    headers = {":method": request.method, ":scheme": "http", ":path": client.path(request)}
    headers |= {":authority": client.host(request), **client.headers(request)}
    headers["content-length"] = str(len(request.body))
    block = b"".join(b"\0" + literal(name) + literal(value) for name, value in headers.items())
    head = HTTP2_PREFACE + frame(SETTINGS, 0, 0, b"") + frame(HEADERS, END_HEADERS, 1, block)
    body = frame(DATA, 0, 1, bytes(FRAME_MAX_BYTES)) * (MIB // FRAME_MAX_BYTES - 1)
    return Message(client.host(request), head, body, len(body))


@functools.cache
def tls_context() -> ssl.SSLContext:
    return ssl.create_default_context()


async def when_ready(connection: socket.socket, operation: Callable[[], T], is_write: bool) -> T:
    """Repeats an operation on a non-blocking socket until it succeeds."""
    loop = asyncio.get_running_loop()
    while True:
        try:
            return operation()
        except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError) as error:
            writes = is_write if isinstance(error, BlockingIOError) else isinstance(error, ssl.SSLWantWriteError)
        add, remove = (loop.add_writer, loop.remove_writer) if writes else (loop.add_reader, loop.remove_reader)
        ready = asyncio.Event()
        add(connection.fileno(), ready.set)
        try:
            await ready.wait()
        finally:
            remove(connection.fileno())


async def send(connection: socket.socket, data: memoryview) -> None:
    while data:
        data = data[await when_ready(connection, functools.partial(connection.send, data), True) :]


async def receive(connection: socket.socket, length: int) -> bytes:
    return await when_ready(connection, functools.partial(connection.recv, length), False)


@contextlib.asynccontextmanager
async def connect(address: str, has_tls: bool, is_slow: bool) -> AsyncIterator[socket.socket]:
    host, port = address.rsplit(":", 1)
    with socket.socket() as plain:
        plain.setblocking(False)
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
        if is_slow:
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SLOW_RATE)
        await asyncio.get_running_loop().sock_connect(plain, (host, int(port)))
        if not has_tls:
            yield plain
            return
        with tls_context().wrap_socket(plain, server_hostname=host, do_handshake_on_connect=False) as encrypted:
            await when_ready(encrypted, encrypted.do_handshake, False)
            yield encrypted


async def exchange(message: Message, has_tls: bool, is_slow: bool) -> str:
    """Sends a request, reads its response, and returns the status, or "closed" if there is none."""
    body = memoryview(message.body)
    start = message.fast_bytes if is_slow else len(body)
    try:
        async with connect(message.host, has_tls, is_slow) as connection:
            await send(connection, memoryview(message.head))
            await send(connection, body[:start])
            for offset in range(start, len(body), SLOW_RATE):
                await asyncio.sleep(1)
                await send(connection, body[offset : offset + SLOW_RATE])
            first = await receive(connection, 12)
            while await receive(connection, SLOW_RATE if is_slow else MIB):
                await asyncio.sleep(1 if is_slow else 0)
    except (ConnectionError, ssl.SSLError):
        return "closed"
    return first[9:].decode() if first.startswith(b"HTTP/") else "closed"
