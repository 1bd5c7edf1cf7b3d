"""Creates servers, and collects results."""

import contextlib
import signal
import tempfile
import time
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

from verification.harness import Binary, generate_cluster
from verification.harness.system import unshare_mounts

from .client import Listing, Request, failures, list_keys, send_all
from .disk import Disk
from .drive import Usage
from .servers import ADMIN_PORT, PEER_PORT, Server, Trellis


class Bench:
    """One run. Create it before any thread, because it enters a private mount namespace."""

    def __init__(self, binary: Path, port: int, system: type[Server], objects: int) -> None:
        self.binary, self.port, self.system, self.objects = binary.absolute(), port, system, objects
        self.is_trellis = system is Trellis
        self.results: dict[str, float] = {}
        self.outer_namespace = unshare_mounts()

    @contextlib.asynccontextmanager
    async def servers(
        self, count: int = 1, settings: str = "", partitions: int | None = None
    ) -> AsyncIterator[list[Server]]:
        """A running cluster with an empty bucket. `settings` is added to the configuration of Trellis."""
        with contextlib.ExitStack() as cleanup:
            directory, servers = Path(cleanup.enter_context(tempfile.TemporaryDirectory())), []
            generated = directory / "config"
            if self.is_trellis:
                s3, links, admin = (f"127.0.0.1:{self.port + offset}" for offset in (0, PEER_PORT, ADMIN_PORT))
                generate_cluster(Binary(self.binary), generated, count, "--s3", s3, "--links", links, "--admin", admin)
            for index in range(count):
                disk = Disk(directory / f"disk-{index}", self.outer_namespace)
                cleanup.callback(disk.close)
                server = self.system(self.binary, disk, self.port + index)
                cleanup.callback(server.stop, signal.SIGKILL)
                if isinstance(server, Trellis):
                    server.configure(generated, index + 1, settings, partitions)
                server.start()
                servers.append(server)
            await servers[0].create_bucket()
            yield servers

    def report(self, name: str, **values: float) -> None:
        self.results.update({f"{name}.{key}": value for key, value in values.items()})
        print(f"{name:26}", "  ".join(f"{key}={round(value, 2):g}" for key, value in values.items()), flush=True)

    def report_usage(self, name: str, usage: Usage, units: float, **more: float) -> None:
        self.report(
            name,
            disk_ms=1000 * usage.seconds / units,
            flushes=usage.flushes / units,
            writes=usage.writes / units,
            reads=usage.reads / units,
            seeks=usage.seeks / units,
            kb_written=usage.bytes_written / 1000 / units,
            kb_read=usage.bytes_read / 1000 / units,
            **more,
        )

    async def measure(
        self, name: str, server: Server, requests: Iterable[Request], clients: int, units: float | None = None
    ) -> None:
        """Reports the disk's work per request, or per unit, including writes that the kernel had deferred."""
        server.disk.sync()
        before, inodes, began = server.disk.usage(), server.disk.inodes(), time.monotonic()
        responses = await send_all(server.endpoint, requests, clients)
        wall_s, units = time.monotonic() - began, units or len(responses)
        server.disk.sync()
        self.report_usage(
            name,
            server.disk.usage(before),
            units,
            inodes=(server.disk.inodes() - inodes) / units,
            wall_ms=1000 * wall_s / units,
            failed=failures(responses),
        )

    async def measure_listing(self, name: str, server: Server, listing: Listing, count: int) -> None:
        """Reports the disk's work per 1,000 keys, for a listing that covers `count` keys."""
        before = server.disk.usage()
        keys, responses = await list_keys(server.endpoint, listing)
        self.report_usage(
            name,
            server.disk.usage(before),
            count / 1000,
            keys=keys,
            failed=failures(responses),
            wall_slowest_page_s=max(response.seconds for response in responses),
        )
