"""Clusters of Trellis and Garage, each with three nodes that reach one another only through delaying relays."""

import contextlib
import functools
import http.client
import os
import secrets
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from delay import relays
from harness import Process, reserve_ports, until
from system import run

NODES = range(3)
REGION = "us-east-1"
START_TIMEOUT_S = 180

T = TypeVar("T")


def concurrently(function: Callable[[T], object], items: Iterable[T], threads: int) -> None:
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(function, items))


def download(port: int, target: str, headers: Mapping[str, str]) -> None:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", target, headers=headers)
        response = connection.getresponse()
        response.read()
    if response.status not in (200, 206):
        raise RuntimeError(f"GET {target} returned {response.status}")


class Store(ABC):
    """A running cluster. Closing `stack` stops it."""

    def __init__(self, binary: Path, directory: Path, stack: contextlib.ExitStack) -> None:
        self.name = type(self).__name__
        self.binary, self.directory, self._stack = binary, directory / self.name, stack
        self.directory.mkdir()
        self.s3_ports, self.web_ports, self.peer_ports, self.relay_ports = (reserve_ports(len(NODES)) for _ in range(4))
        # Garage accepts only keys of this form.
        self.key, self.secret = f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
        self._processes: list[Process] = []
        self._last_used = [0.0 for _ in NODES]
        stack.enter_context(relays(dict(zip(self.relay_ports, self.peer_ports, strict=True))))
        self._start()
        self.s3 = [self.client(node) for node in NODES]
        for client in self.s3:
            self._retry("a node serves", client.list_buckets)

    @abstractmethod
    def _start(self) -> None:
        """Forms the cluster, with an access key that can create buckets."""

    @abstractmethod
    def create_website(self, bucket: str) -> None:
        """Creates a bucket that is served at BUCKET.localhost."""

    def _config(self, node: int) -> Path:
        return self.directory / f"node-{node}.toml"

    def _launch(self, node: int, *arguments: str | Path, preload: Path | None = None) -> None:
        environment = {"LD_PRELOAD": str(preload)} if preload else {}
        process = Process([self.binary, *arguments], self.directory / f"node-{node}.log", environment)
        self._processes.append(self._stack.enter_context(process))

    def _retry(self, description: str, action: Callable[[], object]) -> None:
        failures = (RuntimeError, BotoCoreError, ClientError)
        until(description, lambda: [action()], *self._processes, timeout_s=START_TIMEOUT_S, ignoring=failures)

    def endpoint(self, node: int) -> str:
        return f"http://127.0.0.1:{self.s3_ports[node]}"

    def client(self, node: int, key: str = "", secret: str = "", token: str | None = None, service: str = "s3") -> Any:
        config = Config(
            proxies={},
            signature_version="s3v4" if service == "s3" else "v4",
            max_pool_connections=32,
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
        )
        return boto3.client(
            service,
            REGION,
            endpoint_url=self.endpoint(node),
            aws_access_key_id=key or self.key,
            aws_secret_access_key=secret or self.secret,
            aws_session_token=token,
            config=config,
        )

    def put(self, bucket: str, key: str, size: int, node: int = 0, **options: str) -> Any:
        return self.s3[node].put_object(Bucket=bucket, Key=key, Body=os.urandom(size), **options)

    def visit(self, node: int, bucket: str, path: str) -> None:
        download(self.web_ports[node], path, {"Host": f"{bucket}.localhost"})

    def mark_used(self, nodes: Iterable[int] = NODES) -> None:
        for node in nodes:
            self._last_used[node] = time.monotonic()

    def time_after_pause(self, pause_s: float, action: Callable[[int], object]) -> float:
        """The seconds that an action takes on a node that has had no client for `pause_s`."""
        node = min(NODES, key=self._last_used.__getitem__)
        time.sleep(max(0, self._last_used[node] + pause_s - time.monotonic()))
        start = time.monotonic()
        action(node)
        self.mark_used([node])
        return self._last_used[node] - start


class Trellis(Store):
    def command(self, *arguments: str | Path, node: int = 0) -> str:
        return run(self.binary, *arguments, "--data", self.directory / f"node-{node}", env={})

    def create_website(self, bucket: str) -> None:
        self.s3[0].create_bucket(Bucket=bucket)
        self.s3[0].put_bucket_website(Bucket=bucket, WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
        self.command("bucket", "allow", bucket, "--everyone", "--read")

    def _start(self) -> None:
        run(self.binary, "config", "secret", self.directory / "secret")
        (self.directory / "key").touch(0o600)
        (self.directory / "key").write_text(f"AWS_ACCESS_KEY_ID={self.key}\nAWS_SECRET_ACCESS_KEY={self.secret}\n")
        layout = ["[initial_layout]", "replication_factor = 3"]
        for node in NODES:
            self.command("node", "init", node=node)
            layout += [
                "[[initial_layout.nodes]]",
                f'id = "{self.command("node", "id", node=node)}"',
                f'zone = "site-{node}"',
                "capacity_bytes = 100_000_000_000",
                f'address = "127.0.0.1:{self.relay_ports[node]}"',
            ]
        for node in NODES:
            settings = [
                f'data_dir = "node-{node}"',
                'cluster_secret_file = "secret"',
                'first_access_key_file = "key"',
                'admin.listen = "off"',
                f's3.listen = "127.0.0.1:{self.s3_ports[node]}"',
                f'website.listen = "127.0.0.1:{self.web_ports[node]}"',
                f'links.listen = "127.0.0.1:{self.peer_ports[node]}"',
                f'links.advertise = "127.0.0.1:{self.relay_ports[node]}"',
            ]
            self._config(node).write_text("\n".join([*settings, *layout, ""]))
            self._launch(node, "server", "--config", self._config(node))
        self._retry("the cluster is healthy", lambda: self.command("wait", "--timeout", "10s"))


class Garage(Store):
    """With its defaults, except that Nagle's algorithm is disabled."""

    def create_website(self, bucket: str) -> None:
        self._command(0, "bucket", "create", bucket)
        self._command(0, "bucket", "allow", "--read", "--write", "--key", self.key, bucket)
        self._command(0, "bucket", "website", "--allow", bucket)

    def _command(self, node: int, *arguments: str) -> str:
        return run(self.binary, "-c", self._config(node), *arguments, env={})

    def _start(self) -> None:
        preload, secret = self.directory / "nodelay.so", secrets.token_hex(32)
        run("cc", "-shared", "-fPIC", "-O2", "-o", preload, Path(__file__).parents[1] / "nodelay.c", "-ldl")
        addresses: list[str] = []
        for node in NODES:
            settings = [
                f'metadata_dir = "{self.directory}/node-{node}/meta"',
                f'data_dir = "{self.directory}/node-{node}/data"',
                "replication_factor = 3",
                f'rpc_secret = "{secret}"',
                f'rpc_bind_addr = "127.0.0.1:{self.peer_ports[node]}"',
                f'rpc_public_addr = "127.0.0.1:{self.relay_ports[node]}"',
                f's3_api = {{ api_bind_addr = "127.0.0.1:{self.s3_ports[node]}", s3_region = "{REGION}" }}',
                f's3_web = {{ bind_addr = "127.0.0.1:{self.web_ports[node]}", root_domain = ".localhost" }}',
            ]
            self._config(node).write_text("\n".join([*settings, ""]))
            self._launch(node, "-c", self._config(node), "server", preload=preload)
            self._retry("a node has started", functools.partial(self._command, node, "status"))
            for address in addresses:
                self._command(node, "node", "connect", address)
            addresses.append(self._command(node, "node", "id", "-q"))
        for node, address in enumerate(addresses):
            self._command(0, "layout", "assign", "-z", f"site-{node}", "-c", "100G", address.split("@")[0])
        self._command(0, "layout", "apply", "--version", "1")
        # A node that does not know the layout yet would miss the key.
        for node in NODES:
            self._retry("a node has the layout", functools.partial(self._require_layout, node))
        self._command(0, "key", "import", "--yes", self.key, self.secret)
        self._command(0, "key", "allow", "--create-bucket", self.key)

    def _require_layout(self, node: int) -> None:
        if "layout version: 1" not in self._command(node, "layout", "show"):
            raise RuntimeError("the node has no layout")
