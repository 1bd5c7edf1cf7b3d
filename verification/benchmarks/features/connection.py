"""HTTP/1.1 over a socket. Requests are encoded in advance, so that the client uses little CPU during a measurement."""

import socket
import ssl
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from verification.harness.system import KIB, MIB

HOST = "127.0.0.1"
TIMEOUT_S = 900
# Smaller requests are sent with one write, so that the store receives the body together with the headers.
SINGLE_WRITE_BYTES = 100 * KIB
# Larger bodies are discarded, unless they are XML.
KEPT_BODY_BYTES = 64 * KIB

Bytes = bytes | memoryview
# The buffers of an encoded request. A large body remains a view of the test data, so it needs no memory.
Request = Sequence[Bytes]


class Failure(RuntimeError):
    """A store or a tool rejected the work, or did it incorrectly."""


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def hides_error(self) -> bool:
        """A copy or the completion of an upload can fail after the status 200 has been sent."""
        return self.status < 300 and b"<Error>" in self.body[:200]


def encode_request(method: str, target: str, headers: Mapping[str, str], body: Sequence[Bytes] = ()) -> Request:
    length = sum(map(len, body))
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    head = f"{method} {target} HTTP/1.1\r\n{lines}content-length: {length}\r\n\r\n".encode()
    return [b"".join([head, *body])] if length < SINGLE_WRITE_BYTES else [head, *body]


class Connection:
    """One connection to a loopback port, without retries."""

    def __init__(self, port: int, tls: ssl.SSLContext | None) -> None:
        self._socket = socket.create_connection((HOST, port), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self._socket = tls.wrap_socket(self._socket, server_hostname=HOST)
        self._reader = self._socket.makefile("rb", 64 * KIB)

    def close(self) -> None:
        self._reader.close()
        self._socket.close()

    def send(self, request: Request) -> Response:
        for buffer in request:
            self._socket.sendall(buffer)
        status_line = self._reader.readline()
        if not status_line:
            raise Failure("the connection was closed before the response")
        status = int(status_line.split()[1])
        headers = self._read_headers()
        has_body = request[0][:4] != b"HEAD" and status not in (204, 304)
        return Response(status, headers, self._read_body(headers) if has_body else b"")

    def _read_headers(self) -> dict[str, str]:
        headers = {}
        while line := self._reader.readline().strip():
            name, _, value = line.decode().partition(":")
            headers[name.lower()] = value.strip()
        return headers

    def _read_body(self, headers: Mapping[str, str]) -> bytes:
        if headers.get("transfer-encoding") == "chunked":
            return self._read_chunks()
        length = int(headers.get("content-length", 0))
        if length > KEPT_BODY_BYTES and "xml" not in headers.get("content-type", ""):
            self._discard(length)
            return b""
        return self._read_exactly(length)

    def _read_chunks(self) -> bytes:
        chunks = []
        while size_line := self._reader.readline():
            size = int(size_line, 16)
            chunks.append(self._read_exactly(size + 2)[:-2])
            if not size:
                return b"".join(chunks)
        raise Failure("a response ended before its last chunk")

    def _read_exactly(self, length: int) -> bytes:
        content = self._reader.read(length)
        if len(content) < length:
            raise Failure(f"a response ended {length - len(content)} bytes early")
        return content

    def _discard(self, length: int) -> None:
        buffer = memoryview(bytearray(min(length, MIB)))
        while length:
            received = self._reader.readinto(buffer[:length])
            if not received:
                raise Failure(f"a response ended {length} bytes early")
            length -= received
