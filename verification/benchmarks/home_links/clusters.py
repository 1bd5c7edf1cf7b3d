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

from verification import harness
from verification.harness import Binary, Credentials, Member, Process, create_secrets, initial_layout, kill, until
from verification.harness.system import KIB, MIB

from .common import Action, succeeds
from .network import A, B, C, Network, site_address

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
        self.host = f"127.0.0.1:{self.port}"
        self.endpoint, self.address = f"http://{self.host}", f"{site_address(site)}:{self.port + 1}"
        self.zone = f"site-{site}"
        self.directory = cluster.directory / f"node-{number}"
        self.config, self.data = self.directory / "config.toml", self.directory / "data"
        self.log = self.directory / "log"
        self.directory.mkdir()
        cluster.nodes.append(self)

    def enter(self) -> None:
        self.cluster.network.enter(self.site)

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
        self.binary, self.port, self.network, self.directory = Binary(binary), port, network, directory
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

    def setting_lines(self) -> str:
        return "".join(f"{key} = {value}\n" for key, value in self.settings.items())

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
        self._enter(first).run("layout", "config", "--erasure-code", code)
        self._enter(first).run("layout", "apply")
        self._enter(first).run("wait")
        self._enter(first).run("bucket", "redundancy", BUCKET, "coded", "--yes")
        self.wait_until_serving(self.nodes)
        return self.nodes

    def start(self, partitions: int | None = None) -> list[Node]:
        self._partitions = partitions
        self.credentials = ("BENCH" + os.urandom(8).hex().upper(), os.urandom(20).hex())
        create_secrets(self.binary, self.directory, Credentials(*self.credentials))
        nodes = [self._create(site) for site in self._sites]
        for node in nodes:
            self._launch(node)
        nodes[0].wait_until(lambda: succeeds(nodes[0].create_bucket))
        self.wait_until_serving(nodes)
        succeeds(lambda: self._enter(nodes[0]).run("wait"))
        return nodes

    def add(self, site: int) -> Node:
        node = self._create(site)
        self._launch(node)
        self.wait_until_serving([node])
        return node

    def assign(self, node: Node, replaces: Node | None = None) -> None:
        first, role = self.nodes[0], ["--capacity", "100GB"] if replaces else ["--gateway"]
        self._enter(first).run("layout", "assign", node.id, "--zone", node.zone, *role)
        if replaces:
            self._enter(first).run("layout", "remove", replaces.id)
        self._enter(first).run("layout", "apply")

    def _enter(self, node: Node) -> harness.Trellis:
        node.enter()
        return harness.Trellis(self.binary, node.data, config=node.config, log=node.log)

    def _create(self, site: int) -> Node:
        node = Node(self, site)
        self._enter(node).run("node", "init")
        node.id = self._enter(node).run("node", "id")
        return node

    def _launch(self, node: Node) -> None:
        members = [Member(first.id, first.zone, first.address) for first in self.nodes[: len(self._sites)]]
        settings = self.setting_lines() + initial_layout(members, self._partitions)
        server = self._enter(node)
        server.configure(self.directory, s3=node.host, links=f"0.0.0.0:{node.port + 1}", settings=settings)
        node.process = server.start()
        node.connect()


class Garage(Cluster):
    _secret = os.urandom(32).hex()

    def start(self, partitions: int | None = None) -> list[Node]:
        """Garage always has 256 partitions."""
        nodes = [self._launch(site) for site in (A, B, C)]
        first = nodes[0]
        self._enter(first).create_layout({node.id: node.zone for node in nodes}, "100G")
        time.sleep(15)  # A node that does not know the layout yet would miss the key.
        first.wait_until(lambda: succeeds(lambda: self._enter(first).run("bucket", "create", BUCKET)))
        created = self._enter(first).run("key", "create", "bench")
        key, secret = re.findall(r"^(?:Key ID|Secret key): *(\S+)", created, re.MULTILINE)
        self.credentials = (key, secret)
        self._enter(first).run("bucket", "allow", "--read", "--write", BUCKET, "--key", "bench")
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
        self._enter(first).run("layout", "assign", "-z", node.zone, *role, node.id)
        if replaces:
            self._enter(first).run("layout", "remove", replaces.id)
        self._enter(first).run("layout", "apply", "--version", 2)

    def _enter(self, node: Node) -> harness.Garage:
        node.enter()
        return harness.Garage(self.binary, node.data, config=node.config, log=node.log)

    def _launch(self, site: int) -> Node:
        node = Node(self, site)
        server = self._enter(node)
        server.configure(
            s3=node.host,
            rpc=f"0.0.0.0:{node.port + 1}",
            advertised=node.address,
            secret=self._secret,
            replicas=3,
            blocks="blocks",
            settings=self.setting_lines(),
        )
        node.process = server.start()
        node.id = server.wait_for_id(node.process)
        for other in self.nodes[:-1]:
            server.run("node", "connect", f"{other.id}@{other.address}")
        return node
