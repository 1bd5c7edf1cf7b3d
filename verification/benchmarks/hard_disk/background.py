"""The scenarios that measure background work."""

import asyncio
import contextlib
import random
import time
from collections.abc import Awaitable
from typing import NamedTuple

from verification.harness.system import KIB

from .bench import Bench
from .client import gets
from .disk import evict
from .servers import Trellis, make_all_cold, trellis_nodes

DAY_S = 86_400
IDLE_S = 120
# With a few hundred objects in the default 256 partitions, the cost of each partition would hide that of the objects.
PARTITIONS = 8


class Objects(NamedTuple):
    """Objects of one size."""

    name: str
    size: int
    number: int

    def days_for_8_tb(self, seconds: float) -> float:
        """Extrapolates the time that these objects took."""
        return 8e12 / (self.size * self.number) * seconds / DAY_S


async def blocks(bench: Bench) -> None:
    """Cold downloads of larger objects, and a scrub at full speed."""
    for objects in [Objects("200kb", 200_000, 3000), Objects("3mb", 3_000_000, 300), Objects("64mb", 64_000_000, 8)]:
        name, size, count = objects
        async with bench.servers() as (server,):
            # The blocks of concurrent uploads would interleave on the disk.
            keys = await server.load(name, count, size, clients=1)
            await server.make_cold()
            sample = random.sample(keys, min(50, count // 4))
            if isinstance(server, Trellis):
                # Unlike the other stores, a node looks up its files when it starts.
                await bench.measure(f"get_{name}_cached_inodes", server, gets(sample), 1)
                await server.make_cold()
                server.disk.evict_directories()
            await bench.measure(f"get_{name}", server, gets(sample), 1)
            if isinstance(server, Trellis):
                # Directories are cached first: their number is fixed, so their cost must not be extrapolated.
                with server.disk.without_delays():
                    evict(server.data)
                    before = server.disk.usage()
                    await server.command("repair", "scrub", "--wait")
                usage = server.disk.usage(before)
                bench.report_usage(f"scrub_{name}", usage, count, days_8tb=objects.days_for_8_tb(usage.seconds))


async def idle(bench: Bench) -> None:
    """Disk activity without clients, extrapolated to a day."""
    async with bench.servers(3 if bench.is_trellis else 1) as (server, *_):
        await server.load("idle", 100, 200_000)
        await server.make_cold()
        # A node writes once more, a minute after it starts. That must not be extrapolated as if it recurred.
        await asyncio.sleep(90)
        server.disk.sync()
        before, quiet_s, longest_s = server.disk.usage(), 0, 0
        for _second in range(IDLE_S):
            last = server.disk.usage()
            await asyncio.sleep(1)
            quiet_s = 0 if server.disk.usage(last).seconds else quiet_s + 1
            longest_s = max(longest_s, quiet_s)
        usage, days = server.disk.usage(before), IDLE_S / DAY_S
        bench.report(
            "idle_per_day",
            flushes=usage.flushes / days,
            reads=usage.reads / days,
            mb_written=usage.bytes_written / 1e6 / days,
            longest_pause_s=longest_s,
        )


async def measure_copy(bench: Bench, kind: str, nodes: list[Trellis], objects: Objects, work: Awaitable[str]) -> None:
    """Deletes the last node's blocks, and reports the work per object while `work` copies its data back."""
    target, name, count = nodes[-1], f"{kind}_{objects.name}", objects.number
    for path in target.data.glob("blocks/??/?/*"):
        path.unlink(missing_ok=True)
    for node in nodes:
        node.disk.sync()
        evict(node.data)
    before, began = [node.disk.usage() for node in nodes], time.monotonic()
    await work
    while target.disk.usage(before[-1]).bytes_written < 0.95 * objects.size * count:
        if time.monotonic() - began > 300:
            raise RuntimeError(f"{name}: the data was not copied")
        await asyncio.sleep(0.5)
    usages = [node.disk.usage(start) for node, start in zip(nodes, before, strict=True)]
    bench.report_usage(
        name,
        usages[-1],
        count,
        source_seeks=sum(usage.seeks for usage in usages[:-1]) / count,
        days_8tb=objects.days_for_8_tb(max(usage.seconds for usage in usages)),
        wall_ms=1000 * (time.monotonic() - began) / count,
    )


async def copies(bench: Bench) -> None:
    """Repair of lost blocks, and a rebalance to an empty node. The busiest disk determines the time for 8 TB."""
    if not bench.is_trellis:
        return
    for objects in [Objects("3mb", 3_000_000, 100), Objects("200kb", 200_000, 600), Objects("16kb", 16_000, 4000)]:
        async with bench.servers(3, partitions=PARTITIONS) as servers:
            nodes = trellis_nodes(servers)
            first, _, last = nodes
            await make_all_cold(nodes)
            with contextlib.ExitStack() as fast:
                for node in nodes:
                    fast.enter_context(node.disk.without_delays())
                await first.load(objects.name, objects.number, objects.size, clients=4)
                await last.command("repair", "compare", "--wait")
            if objects.size > 64 * KIB:
                await measure_copy(bench, "repair", nodes, objects, last.command("repair", "compare", "--wait"))
            node_id = (await last.command("node", "id")).strip()
            await first.command("layout", "remove", node_id)
            await first.command("layout", "config", "--replication-factor", 2)
            await first.command("layout", "apply", "--wait")
            await asyncio.sleep(15)
            await first.command("layout", "assign", node_id, "--zone", "new", "--capacity", "1TB")
            await first.command("layout", "config", "--replication-factor", 3)
            await measure_copy(bench, "rebalance", nodes, objects, first.command("layout", "apply", "--wait"))
