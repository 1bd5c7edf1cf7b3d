"""S3 and K2V clients for one access key."""

import base64
import dataclasses
import functools
import hashlib
import json
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any

import boto3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from .processes import TIMEOUT_S, Workspace

CONFIG = Config(
    s3={"addressing_style": "path"},
    # MinIO can close a connection after it has rejected an upload.
    retries={"total_max_attempts": 3},
    read_timeout=TIMEOUT_S,
    request_checksum_calculation="when_required",
    response_checksum_validation="when_required",
)


def http(method: str, url: str, headers: dict[str, str] | None = None, body: bytes | None = None) -> bytes:
    with urllib.request.urlopen(
        urllib.request.Request(url, body, headers or {}, method=method), timeout=TIMEOUT_S
    ) as response:
        return bytes(response.read())


def status_of(request: Callable[[], object]) -> int:
    """The HTTP status of a request that fails, or 200."""
    try:
        request()
    except ClientError as error:
        return int(error.response["ResponseMetadata"]["HTTPStatusCode"])
    except urllib.error.HTTPError as error:
        return error.code
    return 200


@dataclasses.dataclass(frozen=True)
class Account:
    url: str
    key: str
    secret: str
    region: str = "us-east-1"
    k2v_url: str | None = None

    @functools.cached_property
    def s3(self) -> Any:
        credentials = {"aws_access_key_id": self.key, "aws_secret_access_key": self.secret}
        return boto3.client("s3", endpoint_url=self.url, region_name=self.region, config=CONFIG, **credentials)

    def with_key(self, key: str, secret: str) -> "Account":
        return dataclasses.replace(self, key=key, secret=secret)

    def add_profile(self, workspace: Workspace, name: str) -> None:
        settings = {
            "endpoint_url": self.url,
            "k2v_endpoint_url": self.k2v_url,
            "region": self.region,
            "aws_access_key_id": self.key,
            "aws_secret_access_key": self.secret,
        }
        with workspace.profiles.open("a") as file:
            print(
                f"[profile {name}]",
                *(f"{key} = {value}" for key, value in settings.items() if value),
                sep="\n",
                file=file,
            )

    def k2v(self, method: str, target: str, document: object = None) -> Any:
        body = b"" if document is None else json.dumps(document).encode()
        url = f"{self.k2v_url}/{target}"
        request = AWSRequest(method, url, {"x-amz-content-sha256": hashlib.sha256(body).hexdigest()}, body)
        SigV4Auth(Credentials(self.key, self.secret), "k2v", self.region).add_auth(request)
        return json.loads(http(method, url, dict(request.headers), body or None) or "null")

    def insert_item(
        self, bucket: str, partition: str, sort_key: str, value: bytes | None, token: str | None = None
    ) -> None:
        encoded = None if value is None else base64.b64encode(value).decode()
        self.k2v("POST", bucket, [{"pk": partition, "sk": sort_key, "ct": token, "v": encoded}])

    def read_partitions(self, bucket: str, partitions: list[str]) -> list[Any]:
        """The items of each partition that have a live value."""
        pages = self.k2v("POST", f"{bucket}?search", [{"partitionKey": partition} for partition in partitions])
        assert not any(page["more"] for page in pages)
        return [page["items"] for page in pages]
