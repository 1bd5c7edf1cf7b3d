"""A minimal K2V client that can also send malformed requests."""

import datetime
import json
import os
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, quote, urlsplit

from verification import harness
from verification.harness import Credentials, Response, canonical_query, sha256

TOKEN = "x-garage-causality-token"
TIMEOUT_S = 30


@dataclass(frozen=True)
class Request:
    method: str
    # What follows the bucket, percent-encoded: "/PARTITION_KEY?sort_key=SORT_KEY".
    target: str = ""
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)
    signed: bool = True
    service: str = "k2v"
    # Overrides of what a correct client would use.
    bucket: str | None = None
    secret: str | None = None
    region: str | None = None
    payload_hash: str | None = None
    signed_path: str | None = None
    age: datetime.timedelta = datetime.timedelta()


@dataclass(frozen=True)
class Client:
    s3_url: str
    k2v_url: str
    key: str
    secret: str
    region: str
    bucket: str

    @staticmethod
    def from_environment(bucket: str) -> "Client":
        names = ["AWS_ENDPOINT_URL", "K2V_ENDPOINT", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"]
        s3_url, k2v_url, key, secret, region = (os.environ[name] for name in names)
        return Client(s3_url, k2v_url, key, secret, region, bucket)

    def create_bucket(self) -> None:
        response = self.send(Request("PUT", service="s3"))
        if response.status != 200:
            raise RuntimeError(f"cannot create the bucket {self.bucket}: {response}")

    def send(self, request: Request) -> Response:
        has_tls = self.s3_url.startswith("https:")
        with harness.Client(self.host(request), has_tls=has_tls, timeout_s=TIMEOUT_S) as client:
            return client.send(request.method, self.path(request), request.body, self.headers(request))

    def host(self, request: Request) -> str:
        return urlsplit(self.s3_url if request.service == "s3" else self.k2v_url).netloc

    def path(self, request: Request) -> str:
        return f"/{request.bucket or self.bucket}{request.target}"

    def headers(self, request: Request) -> dict[str, str]:
        """The headers of a request, including its signature."""
        headers = {"host": self.host(request), **request.headers}
        if not request.signed:
            return headers
        path, _, query = self.path(request).partition("?")
        credentials = Credentials(self.key, request.secret or self.secret, request.region or self.region)
        return credentials.sign(
            request.method,
            request.signed_path or quote(path),
            headers,
            request.payload_hash or sha256(request.body),
            query=canonical_query(parse_qsl(query, keep_blank_values=True)),
            service=request.service,
            age_s=request.age.total_seconds(),
        )


def post(target: str, document: object, method: str = "POST") -> Request:
    return Request(method, target, json.dumps(document).encode())
