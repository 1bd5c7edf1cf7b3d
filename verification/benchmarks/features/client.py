"""An S3 client that builds requests in one step and sends them in another, so that signing is not measured."""

import random
import re
import ssl
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypedDict, Unpack

from verification.harness import Credentials, canonical_query

from .connection import HOST, Bytes, Connection, Failure, Request, Response, encode_request
from .contents import new_body
from .signing import Payload, Signer, encode_body, md5, payload_hash, payload_headers

SUCCESS = (200, 204, 206)
DEFAULT_CLIENTS = 16
KEYS_PER_DELETE = 1000
FORM_BOUNDARY = "----FormBoundary5e5e5e5e5e5e5e5e"

Headers = Mapping[str, str]
Query = Mapping[str, str | int]


class Sending(TypedDict, total=False):
    """The options with which requests are sent."""

    clients: int  # The number of concurrent connections.
    ok: Collection[int]  # The expected statuses.
    reconnect: bool  # Whether each request has a new connection.
    port: int  # Another port than that of S3.


def element(name: str, response: Response) -> str:
    """The text of the first XML element with this name."""
    match = re.search(f"<{name}>(.*?)</{name}>", response.body.decode())
    if not match:
        raise Failure(f"the response has no {name}: {response.body[:300]!r}")
    return match[1]


class Client:
    def __init__(self, port: int, credentials: Credentials, tls: ssl.SSLContext | None = None) -> None:
        self.port = port
        self.host = f"{HOST}:{port}"
        self.credentials = credentials
        self.session_token = ""
        self._tls = tls

    def send_all(self, requests: Sequence[Request], **options: Unpack[Sending]) -> list[Response]:
        """Returns the responses in the order of the requests. Raises `Failure` if one is unexpected."""
        responses: dict[int, Response] = {}
        remaining = enumerate(requests)
        clients = options.get("clients", DEFAULT_CLIENTS)

        def work() -> None:
            connection = None
            try:
                for index, request in remaining:
                    connection = connection or Connection(options.get("port", self.port), self._tls)
                    response = connection.send(request)
                    if response.status not in options.get("ok", SUCCESS) or response.hides_error:
                        raise Failure(f"status {response.status}: {response.body[:300]!r}")
                    responses[index] = response
                    if options.get("reconnect") or response.headers.get("connection") == "close":
                        connection.close()
                        connection = None
            finally:
                if connection:
                    connection.close()

        with ThreadPoolExecutor(clients) as threads:
            for worker in [threads.submit(work) for _ in range(min(clients, len(requests)))]:
                worker.result()
        return [responses[index] for index in range(len(requests))]

    def send(self, request: Request, ok: Collection[int] = SUCCESS) -> Response:
        return self.send_all([request], ok=ok)[0]

    def request(
        self,
        method: str,
        path: str,
        query: Query | None = None,
        headers: Headers | None = None,
        *,
        body: Bytes = b"",
        payload: Payload = Payload.SIGNED,
        service: str = "s3",
    ) -> Request:
        """A signed request. The path must not need escaping."""
        encoded_query = canonical_query((name, str(value)) for name, value in (query or {}).items())
        unsigned = {"host": self.host, **(headers or {}), **payload_headers(payload, body)}
        if self.session_token:
            unsigned["x-amz-security-token"] = self.session_token
        digest = payload_hash(payload, body)
        signed = self.credentials.sign(method, path, unsigned, digest, query=encoded_query, service=service)
        target = f"{path}?{encoded_query}" if encoded_query else path
        return encode_request(method, target, signed, encode_body(payload, body, self.credentials, signed))

    def document(self, method: str, path: str, query: Query, text: str) -> Request:
        """A request with an XML or JSON body, and the Content-MD5 that some operations require."""
        body = text.encode()
        return self.request(method, path, query, {"content-md5": md5(body)}, body=body)

    def anonymous_get(self, target: str, host: str = "") -> Request:
        return encode_request("GET", target, {"host": host or self.host})

    def presign(self, path: str) -> str:
        return Signer(self.credentials).presign(self.host, path)

    def form(self, bucket: str, key: str, body: Bytes) -> Request:
        """The upload of a browser."""
        fields = Signer(self.credentials).form_fields(bucket, key)
        start = f"--{FORM_BOUNDARY}\r\nContent-Disposition: form-data; name="
        before = "".join(f'{start}"{name}"\r\n\r\n{value}\r\n' for name, value in fields.items())
        before += f'{start}"file"; filename="a"\r\n\r\n'
        after = f"\r\n--{FORM_BOUNDARY}--\r\n"
        headers = {"host": self.host, "content-type": f"multipart/form-data; boundary={FORM_BOUNDARY}"}
        return encode_request("POST", f"/{bucket}", headers, [before.encode(), body, after.encode()])

    def puts(
        self,
        bucket: str,
        keys: Iterable[str],
        size: int,
        payload: Payload = Payload.UNSIGNED,
        *,
        headers: Headers | None = None,
        is_text: bool = False,
    ) -> list[Request]:
        return [
            self.request("PUT", f"/{bucket}/{key}", {}, headers, body=new_body(size, is_text=is_text), payload=payload)
            for key in keys
        ]

    def gets(
        self, bucket: str, keys: Iterable[str], query: Query | None = None, headers: Headers | None = None
    ) -> list[Request]:
        return [self.request("GET", f"/{bucket}/{key}", query, headers) for key in keys]

    def ranges(self, path: str, size: int, length: int, count: int, headers: Headers | None = None) -> list[Request]:
        """GETs of random ranges of an object that has `size` bytes. Each starts at a multiple of its length."""
        starts = [random.randrange(size // length) * length for _ in range(count)]
        return [
            self.request("GET", path, headers={"range": f"bytes={start}-{start + length - 1}", **(headers or {})})
            for start in starts
        ]

    def deletes(self, bucket: str, keys: Sequence[str]) -> list[Request]:
        """As few DeleteObjects requests as possible."""
        requests = []
        for start in range(0, len(keys), KEYS_PER_DELETE):
            objects = "".join(f"<Object><Key>{key}</Key></Object>" for key in keys[start : start + KEYS_PER_DELETE])
            text = f"<Delete><Quiet>true</Quiet>{objects}</Delete>"
            requests.append(self.document("POST", f"/{bucket}", {"delete": ""}, text))
        return requests

    def configure_bucket(self, bucket: str, subresource: str, text: str) -> None:
        self.send(self.document("PUT", f"/{bucket}", {subresource: ""}, text))

    def initiate_upload(self, path: str, headers: Headers | None = None) -> str:
        """Returns the ID of a new multipart upload."""
        return element("UploadId", self.send(self.request("POST", path, {"uploads": ""}, headers)))

    def completion(self, path: str, upload: str, etags: Sequence[str], crc32s: Sequence[str] = ()) -> Request:
        """The request that completes a multipart upload whose parts are numbered from 1."""
        parts = ""
        for index, etag in enumerate(etags):
            checksum = f"<ChecksumCRC32>{crc32s[index]}</ChecksumCRC32>" if crc32s else ""
            parts += f"<Part><PartNumber>{index + 1}</PartNumber><ETag>{etag}</ETag>{checksum}</Part>"
        text = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"
        return self.document("POST", path, {"uploadId": upload}, text)
