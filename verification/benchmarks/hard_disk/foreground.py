"""The scenarios that measure the requests of clients."""

import asyncio
import os
import random
import signal
import time
from collections.abc import Awaitable

from verification.harness.system import KIB, MIB, run

from .bench import Bench
from .client import BUCKET, Client, Listing, Request, Response, content, failures, gets, new_keys, puts, send_all
from .servers import PROBE, Server, make_all_cold, trellis_nodes

SEARCH = {"x-trellis-query": "size > 32000"}
WIDE_ROW = {"x-amz-meta-description": "x" * 400}


async def calibrate(bench: Bench) -> None:
    """What ext4 allows on this disk: synced appends to preallocated and to prewritten space, and random reads."""
    async with bench.servers() as (server,):
        server.stop()
        disk = server.disk
        (disk.path / "prewritten").write_bytes(content(128 * MIB))
        run("fallocate", "--length", 4 * MIB, disk.path / "preallocated")
        disk.remount()
        for name in ("preallocated", "prewritten"):
            with (disk.path / name).open("r+b", buffering=0) as log:
                before = disk.usage()
                for _ in range(100):
                    log.write(content(8 * KIB))
                    os.fdatasync(log)
                bench.report_usage(f"append_{name}", disk.usage(before), 100)
        with (disk.path / "prewritten").open("rb") as file:
            before, began = disk.usage(), time.monotonic()
            for page in random.sample(range(256, 32768), 200):
                os.pread(file.fileno(), 4 * KIB, page * 4 * KIB)
            bench.report_usage("random_read", disk.usage(before), 200, wall_ms=1000 * (time.monotonic() - began) / 200)


async def writes(bench: Bench) -> None:
    """Uploads, with one client and with several."""
    async with bench.servers() as (server,):
        await server.load("old", 1500, 66_000)
        await server.make_cold()
        await bench.measure("put_3mb_x8_after_restart", server, puts(new_keys("a", 32), 3_000_000), 8)
        with server.disk.without_delays():
            await server.load("warm", 1500, 66_000)
        await server.disk.settle()
        for name, size, count, clients in [
            ("small", None, 100, 1),
            ("small", None, 480, 16),
            ("200kb", 200_000, 50, 1),
            ("200kb", 200_000, 160, 8),
            ("3mb", 3_000_000, 20, 1),
            ("3mb", 3_000_000, 32, 4),
            ("3mb", 3_000_000, 48, 8),
        ]:
            await bench.measure(f"put_{name}_x{clients}", server, puts(new_keys(name, count), size), clients)
        await bench.measure("put_per_gb_x1", server, puts(new_keys("big", 2), 125_000_000), 1, units=0.25)
        await bench.measure("put_per_gb_x4", server, puts(new_keys("big", 4), 62_500_000), 4, units=0.25)


async def small_objects(bench: Bench) -> None:
    """Start-up, GET, LIST and search with many objects of 1 to 32 KiB."""
    async with bench.servers() as (server,):
        inodes = server.disk.inodes()
        keys = await server.load("small", bench.objects)
        bench.report("small_objects", count=len(keys), inodes=server.disk.inodes() - inodes)
        bench.report_usage("start_after_kill", await server.reboot(signal.SIGKILL), 1)
        bench.report_usage("start", await server.reboot(), 1)
        before = server.disk.usage()
        await server.disk.settle(20)
        bench.report_usage("start_background", server.disk.usage(before), 1)
        await server.make_cold()
        await bench.measure("get_small", server, gets(random.sample(keys, 200)), 1)
        await server.make_cold()
        with server.disk.without_delays():
            await bench.measure_listing("list", server, Listing("small"), len(keys))
        if bench.is_trellis:
            await server.make_cold()
            await bench.measure_listing("search", server, Listing("small", SEARCH), len(keys))


async def wide_rows(bench: Bench) -> None:
    """LIST, search and start-up with 400 bytes of user metadata per object."""
    async with bench.servers() as (server,):
        keys = await server.load("wide", 10_000, headers=WIDE_ROW)
        await server.make_cold()
        await bench.measure_listing("list_wide", server, Listing("wide", max_pages=1), 1000)
        with server.disk.without_delays():
            if bench.is_trellis:
                await server.make_cold()
                await bench.measure_listing("search_wide", server, Listing("wide", SEARCH), len(keys))
            before = server.disk.usage()
            await server.reboot()
            await server.disk.settle(20)
            bench.report_usage("start_wide", server.disk.usage(before), 1)


async def watch(bench: Bench, name: str, servers: list[Server], work: Awaitable[list[Response]]) -> None:
    """Reports what `work` does to GETs of a cached object, and to the connections between nodes."""

    async def connections_lost() -> float:
        nodes = trellis_nodes(servers) if len(servers) > 1 else []
        return sum([await node.metric("trellis_node_connections_lost_total") for node in nodes])

    for server in servers:
        await server.until_ok(PROBE)
    lost, task, probes = await connections_lost(), asyncio.ensure_future(work), []
    with Client(servers[0].endpoint) as client:
        while not task.done():
            probes.append(await client.send(PROBE))
            await asyncio.sleep(0.05)
    await asyncio.gather(*(server.disk.settle() for server in servers))
    times = sorted(1000 * probe.seconds for probe in probes)
    bench.report(
        name,
        wall_median_ms=times[len(times) // 2],
        wall_max_ms=times[-1],
        probes=len(probes),
        failed_probes=failures(probes),
        requests=len(task.result()),
        failed=failures(task.result()),
        connections_lost=await connections_lost() - lost,
    )


async def stalls(bench: Bench) -> None:
    """Whether cold reads delay requests that need no disk."""
    pages = [
        Request("GET", BUCKET, query={"list-type": "2", "prefix": "wide/", "start-after": f"wide/{start}"})
        for start in "08"
    ]
    for count in (1, 3) if bench.is_trellis else (1,):
        async with bench.servers(count) as servers:
            first = servers[0]
            keys = await first.load("small", 4000)
            await first.load("wide", 6000, headers=WIDE_ROW)
            await watch(bench, f"undisturbed_n{count}", servers, asyncio.sleep(3, []))
            reads = list(gets(random.sample(keys, 800)))
            for name, requests, clients in [("32_gets", reads, 32), ("1_list", pages[:1], 1), ("2_lists", pages, 2)]:
                await make_all_cold(servers)
                await watch(bench, f"beside_{name}_n{count}", servers, send_all(first.endpoint, requests, clients))
            await first.reboot()
            await watch(bench, f"beside_start_n{count}", servers, asyncio.sleep(20, []))
