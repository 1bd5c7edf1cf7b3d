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

from verification import harness
from verification.harness import Binary, Credentials, Member, Process, reserve_ports, until
from verification.harness.system import run

from .delay import relays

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
        self.binary, self.directory, self._stack = Binary(binary, env={}), directory / self.name, stack
        self.directory.mkdir()
        self.s3_ports, self.web_ports, self.peer_ports, self.relay_ports = (reserve_ports(len(NODES)) for _ in range(4))
        self.credentials = Credentials.random()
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

    def _addresses(self, node: int) -> list[str]:
        """The addresses for S3, for websites and for peers, and that of the relay in front of the last."""
        ranges = (self.s3_ports, self.web_ports, self.peer_ports, self.relay_ports)
        return [f"127.0.0.1:{ports[node]}" for ports in ranges]

    def _add(self, process: Process) -> Process:
        self._processes.append(self._stack.enter_context(process))
        return process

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
            aws_access_key_id=key or self.credentials.key,
            aws_secret_access_key=secret or self.credentials.secret,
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
    def command(self, *arguments: str | Path) -> str:
        return self._nodes[0].run(*arguments)

    def create_website(self, bucket: str) -> None:
        self.s3[0].create_bucket(Bucket=bucket)
        self.s3[0].put_bucket_website(Bucket=bucket, WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
        self.command("bucket", "allow", bucket, "--everyone", "--read")

    def _start(self) -> None:
        self._nodes = [harness.Trellis(self.binary, self.directory / f"node-{node}") for node in NODES]
        harness.create_secrets(self.binary, self.directory, self.credentials)
        members = []
        for number, node in enumerate(self._nodes):
            node.run("node", "init")
            members.append(Member(node.run("node", "id"), f"site-{number}", f"127.0.0.1:{self.relay_ports[number]}"))
        for number, node in enumerate(self._nodes):
            s3, website, links, relay = self._addresses(number)
            settings = f'website.listen = "{website}"\nlinks.advertise = "{relay}"\n{harness.initial_layout(members)}'
            node.configure(self.directory, s3=s3, links=links, settings=settings)
            self._add(node.start())
        self._retry("the cluster is healthy", lambda: self.command("wait", "--timeout", "10s"))


class Garage(Store):
    """With its defaults, except that Nagle's algorithm is disabled."""

    def create_website(self, bucket: str) -> None:
        first = self._nodes[0]
        first.run("bucket", "create", bucket)
        first.run("bucket", "allow", "--read", "--write", "--key", self.credentials.key, bucket)
        first.run("bucket", "website", "--allow", bucket)

    def _start(self) -> None:
        self._nodes = [harness.Garage(self.binary, self.directory / f"node-{node}") for node in NODES]
        preload, secret = self.directory / "nodelay.so", secrets.token_hex(32)
        run("cc", "-shared", "-fPIC", "-O2", "-o", preload, Path(__file__).parents[1] / "nodelay.c", "-ldl")
        members: list[Member] = []
        for number, node in enumerate(self._nodes):
            s3, website, rpc, relay = self._addresses(number)
            node.configure(s3=s3, rpc=rpc, advertised=relay, secret=secret, website=website, replicas=3)
            node_id = node.wait_for_id(self._add(node.start({"LD_PRELOAD": str(preload)})))
            for other in members:
                node.run("node", "connect", f"{other.id}@{other.address}")
            members.append(Member(node_id, f"site-{number}", relay))
        self._nodes[0].create_layout({member.id: member.zone for member in members}, "100G")
        # A node that does not know the layout yet would miss the key.
        for node in self._nodes:
            self._retry("a node has the layout", functools.partial(self._require_layout, node))
        self._nodes[0].import_key(self.credentials)

    def _require_layout(self, node: harness.Garage) -> None:
        if "layout version: 1" not in node.run("layout", "show"):
            raise RuntimeError("the node has no layout")
