"""Clusters of Trellis or Garage processes at the emulated sites."""

import contextlib
import os
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from common import Action, succeeds
from harness import Process, kill, until
from network import A, B, C, Network, site_address
from system import KIB, MIB, run

BUCKET, REGION = "bench", "us-east-1"
START_TIMEOUT_S = 180


class Node:
    """One server, and S3 clients at its site."""

    def __init__(self, cluster: "Cluster", site: int) -> None:
        number = len(cluster.nodes)
        self.cluster, self.site, self.id = cluster, site, ""
        self.process: Process | None = None
        self._s3: Any = None
        self.port = cluster.port + 2 * number
        self.endpoint, self.address = f"http://127.0.0.1:{self.port}", f"{site_address(site)}:{self.port + 1}"
        self.zone = f"site-{site}"
        self.directory = cluster.directory / f"node-{number}"
        self.config, self.data = self.directory / "config.toml", self.directory / "data"
        self.directory.mkdir()
        cluster.nodes.append(self)

    def enter(self) -> None:
        self.cluster.network.enter(self.site)

    def start(self, *arguments: str | Path) -> None:
        self.enter()
        self.process = Process([self.cluster.binary, *arguments], self.directory / "log")

    def wait_until(self, condition: Action) -> None:
        """Waits for a step of the node's start. Raises RuntimeError if the node exits, or the step takes too long."""
        assert self.process
        until("the node has started", condition, self.process, timeout_s=START_TIMEOUT_S, interval_s=0.25)

    def client(self, **settings: object) -> Any:
        """A boto3 client with its default settings, except for the given ones."""
        self.enter()
        key, secret = self.cluster.credentials
        return boto3.client(
            "s3",
            REGION,
            endpoint_url=self.endpoint,
            aws_access_key_id=key,
            aws_secret_access_key=secret,
            config=Config(proxies={}, **settings),
        )

    def connect(self) -> None:
        """Creates the client for single requests, which never retries."""
        self._s3 = self.client(retries={"total_max_attempts": 1}, read_timeout=120)

    def create_bucket(self) -> None:
        self.enter()
        with contextlib.suppress(self._s3.exceptions.BucketAlreadyOwnedByYou):
            self._s3.create_bucket(Bucket=BUCKET)

    def put(self, key: str, body: bytes) -> None:
        self.enter()
        self._s3.put_object(Bucket=BUCKET, Key=key, Body=body)

    def get(self, key: str) -> bytes:
        self.enter()
        body: bytes = self._s3.get_object(Bucket=BUCKET, Key=key)["Body"].read()
        return body

    def serves(self) -> bool:
        return succeeds(lambda: self.put(f"small-{self.port}", os.urandom(KIB)))

    def file_sizes(self) -> Iterator[int]:
        """The size of each block and fragment."""
        for directory, _, names in os.walk(self.data / "blocks"):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    yield os.path.getsize(f"{directory}/{name}")

    def stored(self) -> int:
        """The bytes in full blocks. The partial blocks of probes do not count."""
        return sum(size // MIB for size in self.file_sizes()) * MIB


class Cluster(ABC):
    """The nodes of one store, which has three replicas unless it has an erasure code."""

    def __init__(self, binary: str, port: int, settings: dict[str, str], network: Network, directory: Path) -> None:
        self.binary, self.port, self.network, self.directory = binary, port, network, directory
        self.settings = dict(settings)
        self.nodes: list[Node] = []
        self.credentials = ("", "")

    @abstractmethod
    def start(self, partitions: int | None = None) -> list[Node]:
        """Starts one node at each of the sites A, B and C."""

    @abstractmethod
    def add(self, site: int) -> Node:
        """Starts a node that has no role yet."""

    @abstractmethod
    def assign(self, node: Node, replaces: Node | None = None) -> None:
        """Makes the node the successor of another, or else a gateway."""

    def setting_lines(self) -> list[str]:
        return [f"{key} = {value}" for key, value in self.settings.items()]

    def wait_until_serving(self, nodes: list[Node]) -> None:
        for node in nodes:
            node.wait_until(node.serves)
        self.network.wait_until_quiet()

    def stop(self) -> None:
        for node in self.nodes:
            kill(node.process)


class Trellis(Cluster):
    _partitions: int | None = None
    _sites: Sequence[int] = (A, B, C)

    def start_coded(self, code: str, sites: Sequence[int]) -> list[Node]:
        """Starts one node for each fragment at these sites, and makes the bucket coded."""
        self._sites = sites
        first = self.start(partitions=16)[0]
        self._command(first, "layout", "config", "--erasure-code", code)
        self._command(first, "layout", "apply")
        self._command(first, "wait")
        self._command(first, "bucket", "redundancy", BUCKET, "coded", "--yes")
        self.wait_until_serving(self.nodes)
        return self.nodes

    def start(self, partitions: int | None = None) -> list[Node]:
        self._partitions = partitions
        run(self.binary, "config", "secret", self.directory / "secret")
        key, secret = self.credentials = ("BENCH" + os.urandom(8).hex().upper(), os.urandom(20).hex())
        (self.directory / "key").touch(0o600)
        (self.directory / "key").write_text(f"AWS_ACCESS_KEY_ID={key}\nAWS_SECRET_ACCESS_KEY={secret}\n")
        nodes = [self._create(site) for site in self._sites]
        for node in nodes:
            self._launch(node)
        nodes[0].wait_until(lambda: succeeds(nodes[0].create_bucket))
        self.wait_until_serving(nodes)
        succeeds(lambda: self._command(nodes[0], "wait"))
        return nodes

    def add(self, site: int) -> Node:
        node = self._create(site)
        self._launch(node)
        self.wait_until_serving([node])
        return node

    def assign(self, node: Node, replaces: Node | None = None) -> None:
        first, role = self.nodes[0], ["--capacity", "100GB"] if replaces else ["--gateway"]
        self._command(first, "layout", "assign", node.id, "--zone", node.zone, *role)
        if replaces:
            self._command(first, "layout", "remove", replaces.id)
        self._command(first, "layout", "apply")

    def _command(self, node: Node, *arguments: object) -> str:
        node.enter()
        return run(self.binary, *arguments, "--data", node.data)

    def _create(self, site: int) -> Node:
        node = Node(self, site)
        self._command(node, "node", "init")
        node.id = self._command(node, "node", "id")
        return node

    def _launch(self, node: Node) -> None:
        lines = [
            'data_dir = "data"',
            'cluster_secret_file = "../secret"',
            'first_access_key_file = "../key"',
            'admin.listen = "off"',
            f's3.listen = "127.0.0.1:{node.port}"',
            f'links.listen = "0.0.0.0:{node.port + 1}"',
            *self.setting_lines(),
            "[initial_layout]",
            f"replication_factor = {len(self._sites)}",
        ]
        if self._partitions:
            lines.append(f"partitions = {self._partitions}")
        for first in self.nodes[: len(self._sites)]:
            lines += [
                "[[initial_layout.nodes]]",
                f'id = "{first.id}"',
                f'zone = "{first.zone}"',
                "capacity_bytes = 100_000_000_000",
                f'address = "{first.address}"',
            ]
        node.config.write_text("\n".join(lines) + "\n")
        node.start("server", "--config", node.config)
        node.connect()


class Garage(Cluster):
    _secret = os.urandom(32).hex()

    def start(self, partitions: int | None = None) -> list[Node]:
        """Garage always has 256 partitions."""
        nodes = [self._launch(site) for site in (A, B, C)]
        first = nodes[0]
        for node in nodes:
            self._command(first, "layout", "assign", "-z", node.zone, "-c", "100G", node.id)
        self._command(first, "layout", "apply", "--version", 1)
        time.sleep(15)  # A node that does not know the layout yet would miss the key.
        first.wait_until(lambda: succeeds(lambda: self._command(first, "bucket", "create", BUCKET)))
        created = self._command(first, "key", "create", "bench")
        key, secret = re.findall(r"^(?:Key ID|Secret key): *(\S+)", created, re.MULTILINE)
        self.credentials = (key, secret)
        self._command(first, "bucket", "allow", "--read", "--write", BUCKET, "--key", "bench")
        for node in nodes:
            node.connect()
        self.wait_until_serving(nodes)
        return nodes

    def add(self, site: int) -> Node:
        node = self._launch(site)
        node.connect()
        return node

    def assign(self, node: Node, replaces: Node | None = None) -> None:
        first, role = self.nodes[0], ["-c", "100G"] if replaces else ["--gateway"]
        self._command(first, "layout", "assign", "-z", node.zone, *role, node.id)
        if replaces:
            self._command(first, "layout", "remove", replaces.id)
        self._command(first, "layout", "apply", "--version", 2)

    def _command(self, node: Node, *arguments: object) -> str:
        node.enter()
        return run(self.binary, "-c", node.config, *arguments)

    def _launch(self, site: int) -> Node:
        node = Node(self, site)
        lines = [
            f'metadata_dir = "{node.data}/meta"',
            f'data_dir = "{node.data}/blocks"',
            "replication_factor = 3",
            f'rpc_bind_addr = "0.0.0.0:{node.port + 1}"',
            f'rpc_public_addr = "{node.address}"',
            f'rpc_secret = "{self._secret}"',
            *self.setting_lines(),
            "[s3_api]",
            f's3_region = "{REGION}"',
            f'api_bind_addr = "127.0.0.1:{node.port}"',
        ]
        node.config.write_text("\n".join(lines) + "\n")
        node.start("-c", node.config, "server")
        node.wait_until(lambda: succeeds(lambda: self._command(node, "status")))
        node.id = self._command(node, "node", "id", "-q").split("@")[0]
        for other in self.nodes[:-1]:
            self._command(node, "node", "connect", f"{other.id}@{other.address}")
        return node
