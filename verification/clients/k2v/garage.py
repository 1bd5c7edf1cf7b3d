"""A single Garage node in a temporary directory, as the reference for K2V."""

import contextlib
import pathlib
import secrets
import tempfile
from collections.abc import Iterator

from verification.harness import Binary, CommandFailed, Credentials, Garage, reserve_ports, until

from .client import Client

START_TIMEOUT_S = 60
REGION = "us-east-1"


@contextlib.contextmanager
def running(program: str, bucket: str) -> Iterator[tuple[Client, Client]]:
    """Yields clients of the owner of a new bucket, and of a key that may only read it."""
    with tempfile.TemporaryDirectory() as home:
        rpc, s3, k2v = (f"127.0.0.1:{port}" for port in reserve_ports(3))
        node = Garage(Binary(program), pathlib.Path(home, "garage"))
        node.configure(s3=s3, rpc=rpc, k2v=k2v, secret=secrets.token_hex(32), region=REGION)

        def create_key(*permissions: str) -> Client:
            credentials = Credentials.random()
            node.import_key(credentials, can_create_buckets=False)
            node.run("bucket", "allow", *permissions, "--key", credentials.key, bucket)
            return Client(f"http://{s3}", f"http://{k2v}", credentials.key, credentials.secret, REGION, bucket)

        with node.start() as server:
            node.create_layout({node.wait_for_id(server): "zone"}, "1G")
            until(
                "the bucket is created",
                lambda: node.run("bucket", "create", bucket),
                server,
                timeout_s=START_TIMEOUT_S,
                ignoring=(CommandFailed,),
            )
            yield create_key("--owner", "--read", "--write"), create_key("--read")
