"""A single Garage node in a temporary directory, as the reference for K2V."""

import contextlib
import pathlib
import secrets
import subprocess
import tempfile
import time
from collections.abc import Iterator

from client import Client
from harness import Process, reserve_ports

START_TIMEOUT_S = 60
REGION = "us-east-1"
CONFIGURATION = """
metadata_dir = "{home}/meta"
data_dir = "{home}/data"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:{rpc}"
rpc_public_addr = "127.0.0.1:{rpc}"
rpc_secret = "{secret}"
[s3_api]
s3_region = "{region}"
api_bind_addr = "127.0.0.1:{s3}"
[k2v_api]
api_bind_addr = "127.0.0.1:{k2v}"
"""


@contextlib.contextmanager
def running(program: str, bucket: str) -> Iterator[tuple[Client, Client]]:
    """Yields clients of the owner of a new bucket, and of a key that may only read it."""
    with tempfile.TemporaryDirectory() as home:
        rpc, s3, k2v = reserve_ports(3)
        config = pathlib.Path(home, "garage.toml")
        values = {"home": home, "rpc": rpc, "s3": s3, "k2v": k2v, "secret": secrets.token_hex(32), "region": REGION}
        config.write_text(CONFIGURATION.format(**values))
        command = [program, "-c", str(config)]

        def run(*arguments: str) -> str:
            deadline = time.monotonic() + START_TIMEOUT_S
            while (result := subprocess.run([*command, *arguments], capture_output=True, check=False)).returncode:
                if time.monotonic() > deadline or server.poll() is not None:
                    raise RuntimeError(f"garage {' '.join(arguments)} failed: {result.stderr.decode()}")
                time.sleep(0.1)
            return result.stdout.decode()

        def create_key(*permissions: str) -> Client:
            key, secret = f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
            run("key", "import", "--yes", key, secret)
            run("bucket", "allow", *permissions, "--key", key, bucket)
            return Client(f"http://127.0.0.1:{s3}", f"http://127.0.0.1:{k2v}", key, secret, REGION, bucket)

        with Process([*command, "server"], pathlib.Path(home, "log")) as server:
            run("layout", "assign", "-z", "zone", "-c", "1G", run("node", "id", "-q").split("@")[0])
            run("layout", "apply", "--version", "1")
            run("bucket", "create", bucket)
            yield create_key("--owner", "--read", "--write"), create_key("--read")
