"""nginx in front of the store, set up with the very lines that the operator's guide gives."""

import collections
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import time

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

DOCS = pathlib.Path(os.environ["CLIENTS"]).parent.parent / "docs"
BUCKET = f"nginx-{os.environ['RUN']}"
START_TIMEOUT_S = 10
CONFIGURATION = """
daemon off;
pid {folder}/pid;
error_log {folder}/error.log;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/client_body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
    server {{
        listen 127.0.0.1:{port};
{documented}
    }}
}}
"""


def documented():
    """The block of the guide, for the store at hand."""
    guide = "".join(page.read_text() for page in DOCS.rglob("*.md"))
    blocks = [block for block in re.findall(r"```nginx\n(.*?)```", guide, re.DOTALL) if "proxy_pass" in block]
    assert len(blocks) == 1, f"the guide has {len(blocks)} configurations of nginx"
    here = "http://127.0.0.1:3900"
    assert here in blocks[0], f"the guide does not pass requests to {here}"
    return blocks[0].replace(here, os.environ["AWS_ENDPOINT_URL"].rstrip("/"))


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def start(program, port):
    folder = pathlib.Path.cwd()
    file = folder / "nginx.conf"
    file.write_text(CONFIGURATION.format(folder=folder, port=port, documented=documented()))
    nginx = subprocess.Popen([program, "-c", file], stderr=subprocess.DEVNULL)
    deadline = time.monotonic() + START_TIMEOUT_S
    while nginx.poll() is None and time.monotonic() < deadline:
        try:
            socket.create_connection(("127.0.0.1", port), 1).close()
            return nginx
        except OSError:
            time.sleep(0.05)
    nginx.kill()
    log = folder / "error.log"
    sys.exit(f"nginx does not start: {log.read_text() if log.exists() else 'it has no log'}")


def client(port, **arguments):
    config = Config(signature_version="s3v4", retries={"total_max_attempts": 1}, s3={"addressing_style": "path"})
    return boto3.client("s3", endpoint_url=f"http://127.0.0.1:{port}", config=config, **arguments)


def objects_pass(port):
    """Large bodies, and names of headers that nginx would drop unless told otherwise."""
    s3, body = client(port), os.urandom(20_000_000)
    s3.create_bucket(Bucket=BUCKET)
    s3.put_object(Bucket=BUCKET, Key="a b+c/ü", Body=body, Metadata={"with.dot": "1", "with_line": "2"})
    got = s3.get_object(Bucket=BUCKET, Key="a b+c/ü")
    assert got["Body"].read() == body
    assert got["Metadata"] == {"with.dot": "1", "with_line": "2"}, got["Metadata"]
    s3.delete_object(Bucket=BUCKET, Key="a b+c/ü")
    s3.delete_bucket(Bucket=BUCKET)


def refusals_arrive(port):
    """The store refuses these uploads by their first line, while nginx still passes on their bodies."""
    s3 = client(port, aws_access_key_id=os.environ["AWS_ACCESS_KEY_ID"], aws_secret_access_key="wrong")
    seen = collections.Counter()
    for _ in range(20):
        try:
            s3.put_object(Bucket=BUCKET, Key="refused", Body=bytes(3_000_000))
        except ClientError as error:
            seen[error.response["Error"]["Code"]] += 1
        except BotoCoreError as error:
            seen[type(error).__name__] += 1
    assert seen == {"SignatureDoesNotMatch": 20}, dict(seen)


def main():
    program = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin:/usr/local/sbin")
    if program is None:
        print("SKIPPED nginx: it is not installed (Debian: nginx-light)")
        return
    port = free_port()
    nginx = start(program, port)
    try:
        for name, check in [("objects pass unchanged", objects_pass), ("refusals of uploads arrive", refusals_arrive)]:
            try:
                check(port)
                print(f"PASS nginx: {name}", flush=True)
            except (AssertionError, BotoCoreError, ClientError) as error:
                print(f"FAIL nginx: {name}\n    {type(error).__name__}: {str(error)[:300]}", flush=True)
    finally:
        nginx.terminate()
        nginx.wait()


if __name__ == "__main__":
    sys.exit(main())
