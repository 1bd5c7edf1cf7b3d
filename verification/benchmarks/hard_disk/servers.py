"""The processes of Trellis, Garage and MinIO. Each has its own disk."""

import asyncio
import json
import re
import shutil
import signal
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable
from pathlib import Path

from verification import harness
from verification.harness import Binary, Credentials, Process

from .client import BUCKET, Client, Endpoint, Fields, Request, failures, new_keys, puts, send_all
from .disk import Disk, evict
from .drive import Usage

# The offsets of a server's other ports from its S3 port.
PEER_PORT, ADMIN_PORT, METRICS_PORT = 5, 10, 15
PROBE = Request("GET", f"{BUCKET}/probe")


class Server(ABC):
    def __init__(self, binary: Path, disk: Disk, port: int) -> None:
        self.binary = Binary(binary).isolated({"NO_COLOR": "1"})
        self.disk = disk
        self.endpoint = Endpoint(port, Credentials.random())
        self.data, self.log = disk.path / "data", disk.path.with_suffix(".log")
        self.config = disk.path.with_suffix(".toml")
        self.process: Process | None = None

    @abstractmethod
    def start(self) -> None:
        """Sets `process`, and does not wait for it."""

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        if self.process:
            with self.disk.without_delays():
                self.process.send_signal(how)
                self.process.wait(120)

    async def until_ok(self, request: Request) -> None:
        deadline = time.monotonic() + 180
        with Client(self.endpoint) as client:
            while not (await client.send(request)).is_ok:
                if time.monotonic() > deadline or not self.process or self.process.poll() is not None:
                    raise RuntimeError(f"the server is not ready: {self.log.read_text()[-2000:]}")
                await asyncio.sleep(0.1)

    async def create_bucket(self) -> None:
        await self.until_ok(Request("PUT", BUCKET))
        await self.until_ok(Request("PUT", PROBE.path, b"probe"))

    async def load(
        self, prefix: str, count: int, size: int | None = None, headers: Fields | None = None, clients: int = 16
    ) -> list[str]:
        """Stores objects, and returns their keys."""
        keys = new_keys(prefix, count)
        if failed := failures(await send_all(self.endpoint, puts(keys, size, headers), clients)):
            raise RuntimeError(f"{failed} uploads failed during the setup")
        return keys

    async def reboot(self, how: signal.Signals = signal.SIGTERM) -> Usage:
        """Restarts on a cold hard disk. Returns the disk's usage up to the first successful GET."""
        self.stop(how)
        self.disk.remount()
        before = self.disk.usage()
        self.start()
        await self.until_ok(PROBE)
        return self.disk.usage(before)

    async def make_cold(self) -> None:
        with self.disk.without_delays():
            await self.reboot()


class Trellis(Server):
    def configure(self, generated: Path, number: int, settings: str, partitions: int | None) -> None:
        """Makes this server a node of the cluster that `trellis config generate` has written to `generated`."""
        self.config = generated / f"node-{number}.toml"
        shutil.move(generated / f"node-{number}", self.data)
        text = self.config.read_text().replace(f'data_dir = "node-{number}"', f'data_dir = "{self.data}"')
        if partitions:
            text = text.replace("[initial_layout]\n", f"[initial_layout]\npartitions = {partitions}\n")
        port = self.endpoint.port
        self.config.write_text(f'{text}\n[metrics]\nlisten = "127.0.0.1:{port + METRICS_PORT}"\n{settings}\n')
        self.endpoint = Endpoint(port, Credentials.load(generated / "credentials.env"))

    def prepare(self) -> tuple[list[str | Path], Fields]:
        """The arguments and the environment variables of a start."""
        # The network threads of a two-core machine, wherever the benchmark runs.
        return ["server", "--config", self.config], {"TOKIO_WORKER_THREADS": "2"}

    def start(self) -> None:
        arguments, variables = self.prepare()
        self.process = self.binary.start(*arguments, log=self.log, variables=variables)

    async def command(self, *arguments: object) -> str:
        return await asyncio.to_thread(harness.Trellis(self.binary, self.data).run, *arguments)

    async def metric(self, name: str) -> float:
        with Client(self.endpoint._replace(port=self.endpoint.port + METRICS_PORT)) as client:
            text = (await client.send(Request("GET", "/metrics"))).body.decode()
        if not (values := re.findall(rf"^{name}\b.* (\S+)$", text, re.MULTILINE)):
            raise RuntimeError(f"the metric {name} is missing")
        return sum(map(float, values))

    async def make_cold(self) -> None:
        # A node reads all of its rows after it starts, which warms the page cache again.
        await super().make_cold()
        await self.disk.settle()
        evict(self.data / "rows")


class Garage(Server):
    def start(self) -> None:
        fsync = json.dumps(self.disk.is_emulated)  # Off only while test data is loaded.
        self.node = harness.Garage(self.binary, self.data, config=self.config, log=self.log)
        self.node.configure(
            s3=f"127.0.0.1:{self.endpoint.port}",
            rpc=f"127.0.0.1:{self.endpoint.port + PEER_PORT}",
            secret=self.endpoint.credentials.secret,
            blocks="blocks",
            settings=f'db_engine = "lmdb"\nmetadata_fsync = {fsync}\ndata_fsync = {fsync}\ncompression_level = "none"',
        )
        self.process = self.node.start({"RUST_LOG": "warn"})

    async def create_bucket(self) -> None:
        assert self.process, "the server has been started"
        self.node.create_layout({self.node.wait_for_id(self.process): "a"}, "60G")
        self.node.import_key(self.endpoint.credentials)
        await super().create_bucket()


class Minio(Server):
    def start(self) -> None:
        node = harness.Minio(self.binary, self.data, log=self.log)
        variables = {"HOME": str(self.disk.path.parent), "MINIO_CALLHOME_ENABLE": "off"}
        address = f"127.0.0.1:{self.endpoint.port}"
        self.process = node.start(address, self.endpoint.credentials, "--quiet", variables=variables)


def trellis_nodes(servers: Iterable[Server]) -> list[Trellis]:
    return [server for server in servers if isinstance(server, Trellis)]


async def make_all_cold(servers: Iterable[Server]) -> None:
    await asyncio.gather(*(server.make_cold() for server in servers))
