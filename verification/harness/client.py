"""A minimal client for S3, K2V and STS."""

import http.client
from collections.abc import Mapping
from typing import NamedTuple, Self
from urllib.parse import parse_qsl

from .signing import UNSIGNED_PAYLOAD, Credentials, canonical_query, sha256

Headers = Mapping[str, str]


def with_query(path: str, query: Mapping[str, str] | None) -> str:
    return f"{path}?{canonical_query(query.items())}" if query else path


class Response(NamedTuple):
    status: int
    # The names are in lowercase.
    headers: dict[str, str]
    body: bytes

    @property
    def is_ok(self) -> bool:
        # Copies and completions can report an error after the status.
        return self.status in (200, 204) and b"<Error>" not in self.body[:100]


class Client:
    """One connection, without retries. After it has been closed, the next request opens it again."""

    def __init__(
        self,
        host: str,
        credentials: Credentials | None = None,
        *,
        service: str = "s3",
        signs_body: bool = True,
        has_tls: bool = False,
        timeout_s: float = 60,
    ) -> None:
        """`host` includes the port. Without credentials, the client adds no signature."""
        self.host = host
        self.credentials = credentials
        self.service = service
        self.signs_body = signs_body
        connect = http.client.HTTPSConnection if has_tls else http.client.HTTPConnection
        self._connection = connect(host, timeout=timeout_s)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._connection.close()

    def send(self, method: str, target: str, body: bytes | None = b"", headers: Headers | None = None) -> Response:
        """The headers must have lowercase names, and the path must need no escaping. `None` omits the body."""
        headers = {"host": self.host, **(headers or {})}
        if self.credentials:
            path, _, query = target.partition("?")
            query = canonical_query(parse_qsl(query, keep_blank_values=True))
            payload = sha256(body or b"") if self.signs_body else UNSIGNED_PAYLOAD
            headers = self.credentials.sign(method, path, headers, payload, query=query, service=self.service)
        self._connection.request(method, target, body, headers)
        reply = self._connection.getresponse()
        return Response(reply.status, {name.lower(): value for name, value in reply.getheaders()}, reply.read())

    def attempt(self, method: str, target: str, body: bytes = b"", headers: Headers | None = None) -> Response:
        """Like `send`, but a connection error or a timeout returns status 0, with the error as the body."""
        try:
            return self.send(method, target, body, headers)
        except (OSError, http.client.HTTPException) as error:
            self.close()
            return Response(0, {}, repr(error).encode())
