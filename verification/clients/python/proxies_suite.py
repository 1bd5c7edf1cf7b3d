"""boto3 and rclone through nginx, Caddy and Traefik, with the configurations in the manual.

Each proxy listens on the loopback interface with a self-signed certificate, and contacts nothing but the store. A brief
run uses only nginx.
"""

import contextlib
import gzip
import http.client
import os
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from verification.harness import Process, reserve_ports, until
from verification.harness.proxies import Edits, Proxy, Site, caddy, code_blocks, nginx, traefik

BUCKET = f"proxies-{os.environ['RUN']}"
STORE = urlsplit(os.environ["AWS_ENDPOINT_URL"]).netloc
IS_BRIEF = "BRIEF" in os.environ
CERTIFICATE, KEY = Path("certificate.pem").resolve(), Path("key.pem").resolve()
START_TIMEOUT_S = 60
# Longer than the default timeouts of Traefik and nginx.
SLOW_UPLOAD_S = 65
PAGE = b"<p>A page that compresses well.</p>\n" * 2000

COMPRESSING: dict[Proxy, Edits] = {
    nginx: {"gzip off;": "gzip_types *;"},
    caddy: {"reverse_proxy": "encode gzip\nreverse_proxy"},
    traefik: {
        "\n  middlewares:\n": "\n  middlewares:\n    compress: {compress: {}}\n",
        "    trellis:\n      rule": "    trellis:\n      middlewares: [compress]\n      rule",
    },
}


def connect(port: int) -> contextlib.closing[http.client.HTTPSConnection]:
    context = ssl.create_default_context(cafile=CERTIFICATE)
    return contextlib.closing(http.client.HTTPSConnection("localhost", port, context=context, timeout=60))


def get(port: int, path: str, encoding: str | None = None) -> tuple[int, bytes]:
    with connect(port) as connection:
        connection.putrequest("GET", path, skip_accept_encoding=True)
        if encoding:
            connection.putheader("Accept-Encoding", encoding)
        connection.endheaders()
        response = connection.getresponse()
        return response.status, response.read()


@contextlib.contextmanager
def running(proxy: Proxy, edits: Edits, probe: str = "/health/live") -> Iterator[int]:
    """Starts a proxy, and yields its port."""
    (port,) = reserve_ports(1)
    directory = Path(str(port)).resolve()
    directory.mkdir(exist_ok=True)
    site = Site(directory, port, CERTIFICATE, KEY, {"127.0.0.1:3900": STORE} | edits)
    with Process(proxy(site), directory / "log") as process:
        until("it serves", lambda: get(port, probe)[0] == 200, process, timeout_s=START_TIMEOUT_S, ignoring=(OSError,))
        yield port


def client(port: int, path: str = "", **arguments: str) -> Any:
    config = Config(signature_version="s3v4", retries={"total_max_attempts": 1}, s3={"addressing_style": "path"})
    endpoint = f"https://localhost:{port}{path}"
    return boto3.client("s3", endpoint_url=endpoint, config=config, verify=str(CERTIFICATE), **arguments)


def presigned(port: int, operation: str, key: str) -> str:
    url = urlsplit(client(port).generate_presigned_url(operation, {"Bucket": BUCKET, "Key": key}))
    return f"{url.path}?{url.query}"


def error_of(call: Callable[..., Any], **arguments: Any) -> Any:
    try:
        call(Bucket=BUCKET, **arguments)
    except ClientError as error:
        return error.response["Error"]
    raise AssertionError("the request succeeded")


def boto3_round_trip(port: int) -> None:
    """A large body, and paths and header names that proxies normalise or drop by default."""
    s3, metadata = client(port), {"with.dot": "1", "with_line": "2"}
    for key, body in {"a b+c/ü": os.urandom(20_000_000), "a//b/../c": b"dots", "100%;?#\\": b""}.items():
        s3.put_object(Bucket=BUCKET, Key=key, Body=body, Metadata=metadata)
        response = s3.get_object(Bucket=BUCKET, Key=key)
        assert response["Body"].read() == body, key
        # Caddy and Traefik capitalise all header names.
        assert {name.lower(): value for name, value in response["Metadata"].items()} == metadata, response
        assert not {"CacheControl", "ContentEncoding"} & response.keys(), response
        assert s3.head_object(Bucket=BUCKET, Key=key)["ContentLength"] == len(body)
        assert s3.list_objects_v2(Bucket=BUCKET, Prefix=key)["KeyCount"] == 1
        s3.delete_object(Bucket=BUCKET, Key=key)


def rclone_round_trip(port: int) -> None:
    def rclone(*arguments: str) -> bytes:
        options = f"--s3-provider Other --s3-env-auth --s3-endpoint https://localhost:{port} --s3-upload-cutoff 5Mi"
        options += f" --ca-cert {CERTIFICATE.name} --retries 1 --low-level-retries 1 --quiet"
        result = subprocess.run(["rclone", *options.split(), *arguments], capture_output=True, check=False)
        assert result.returncode == 0, result.stderr.decode()
        return result.stdout

    remote = f":s3:{BUCKET}/{port}"
    rclone("copy", "tree", remote)
    rclone("copy", remote, f"{port}/copy")
    for file in Path("tree").iterdir():
        assert Path(f"{port}/copy/{file.name}").read_bytes() == file.read_bytes(), f"{file} differs"
    assert rclone("cat", f"{remote}/a.html") == PAGE, "the output of `rclone cat` differs"


def rejected_uploads_return_their_error(port: int) -> None:
    """The store rejects these uploads by their headers, while the proxy is still sending their bodies."""
    s3 = client(port, aws_access_key_id=os.environ["AWS_ACCESS_KEY_ID"], aws_secret_access_key="wrong")
    codes = []
    for _ in range(20):
        codes.append(error_of(s3.put_object, Key="rejected", Body=bytes(3_000_000))["Code"])
        # nginx announces keep-alive, but then closes a connection with an unread body. Reusing it would be a race.
        s3.close()
    assert set(codes) == {"SignatureDoesNotMatch"}, codes


def stored_gzip_is_not_decompressed(port: int) -> None:
    body = gzip.compress(PAGE)
    client(port).put_object(Bucket=BUCKET, Key="page.gz", Body=body, ContentEncoding="gzip")
    assert get(port, presigned(port, "get_object", "page.gz")) == (200, body)


def browsers_get_compressed_pages(port: int) -> None:
    assert gzip.decompress(get(port, presigned(port, "get_object", "page"), "gzip")[1]) == PAGE


def console_can_read_objects(port: int) -> None:
    assert client(port, "/s3").get_object(Bucket=BUCKET, Key="page")["Body"].read() == PAGE


def slow_upload_succeeds(port: int, path: str) -> None:
    def body() -> Iterator[bytes]:
        for _ in range(SLOW_UPLOAD_S):
            time.sleep(1)
            yield bytes(1 << 16)

    with connect(port) as connection:
        connection.request("PUT", path, body(), {"Content-Length": str(SLOW_UPLOAD_S << 16)})
        response = connection.getresponse()
        assert response.status == 200, (response.status, response.read())


def cause_is_reported(port: int, operation: str, cause: str) -> None:
    arguments = {"Metadata": {"user_id": "7"}} if operation == "put_object" else {}
    error = error_of(getattr(client(port), operation), Key="page", **arguments)
    assert error["Code"] == "403" if operation == "head_object" else cause in error["Message"], error
    if data := os.environ.get("NODE_DATA"):
        # A separate thread writes the log, so the line can follow the response.
        log = Path(data).parent / "node.log"
        until(f"the log contains {cause!r}", lambda: cause in log.read_text(), timeout_s=START_TIMEOUT_S)


def check(setup: str, test: Callable[..., None], *arguments: object) -> None:
    name = f"{setup}: {test.__name__.replace('_', ' ')}"
    try:
        test(*arguments)
        result = f"PASS {name}\n"
    except Exception as error:  # noqa: BLE001
        result = f"FAIL {name}\n    {type(error).__name__}: {str(error)[:400]}\n"
    print(result, end="", flush=True)


def check_mistakes() -> None:
    """Configurations of nginx that differ from the manual. They run first, because the log lines are rate-limited."""
    for setup, edits, operation, cause in [
        ("$host", {"$http_host": "$host"}, "get_object", "removed a port"),
        ("header filter", {"ignore_invalid_headers off;": ""}, "put_object", "x-amz-meta-user_id"),
        ("cache", {"proxy_buffering off;": "proxy_cache objects;"}, "head_object", "arrived as GET"),
    ]:
        with running(nginx, edits) as port:
            check(f"nginx with {setup}", cause_is_reported, port, operation, cause)


def check_variants() -> None:
    for setup, edits in {
        "the documented cache": {"proxy_buffering off;": code_blocks("Caching")[0]},
        "another Accept-Encoding": {"gzip off;": 'proxy_set_header Accept-Encoding "gzip, br";'},
    }.items():
        with running(nginx, edits) as port:
            check(f"nginx with {setup}", rclone_round_trip, port)
    for proxy, edits in COMPRESSING.items():
        with running(proxy, edits) as port:
            for test in browsers_get_compressed_pages, rclone_round_trip:
                check(f"{proxy.__name__} with compression", test, port)
        if console := os.environ.get("CONSOLE"):
            with running(proxy, {"127.0.0.1:3900": urlsplit(console).netloc}, "/console/") as port:
                check(proxy.__name__, console_can_read_objects, port)


def main() -> None:
    if not IS_BRIEF:
        os.environ["PATH"] = f"{os.environ['PROXY_PROGRAMS']}:{os.environ['PATH']}"
    os.environ["PATH"] += ":/usr/sbin:/usr/local/sbin"
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    request += f" -addext subjectAltName=DNS:localhost -keyout {KEY.name} -out {CERTIFICATE.name}"
    subprocess.run(["openssl", *request.split()], capture_output=True, check=True)
    Path("tree").mkdir()
    for name, content in {"a.html": PAGE, "b c.txt": PAGE, "empty": b"", "parts": os.urandom(6 << 20)}.items():
        Path("tree", name).write_bytes(content)
    bucket = boto3.resource("s3").create_bucket(Bucket=BUCKET)
    bucket.put_object(Key="page", Body=PAGE, ContentType="text/html")

    check_mistakes()
    tests = [boto3_round_trip, rclone_round_trip, rejected_uploads_return_their_error, stored_gzip_is_not_decompressed]
    with contextlib.ExitStack() as proxies, ThreadPoolExecutor() as background:
        for proxy in [nginx] if IS_BRIEF else [nginx, caddy, traefik]:
            name, port = proxy.__name__, proxies.enter_context(running(proxy, {}))
            if not IS_BRIEF:
                background.submit(check, name, slow_upload_succeeds, port, presigned(port, "put_object", name))
            for test in tests:
                check(name, test, port)
        if not IS_BRIEF:
            check_variants()
    bucket.objects.delete()
    bucket.delete()


if __name__ == "__main__":
    main()
