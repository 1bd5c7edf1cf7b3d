"""The scenario of a full disk: 8 million blocks of 1 MiB, whose directories do not fit into memory.

Only 64 of the 4,096 directories are used. Hard links, whose names the node ignores, give them their full size, and the
objects are chosen so that their hashes lead there. The results are extrapolated by files or by directories.
"""

import asyncio
import hashlib
import random
import signal
from pathlib import Path

from verification.harness.system import MIB

from .background import DAY_S, PARTITIONS
from .bench import Bench
from .client import Request, content, failures, gets, new_keys, send_all
from .drive import Usage
from .servers import Trellis, make_all_cold, trellis_nodes

FULL_BLOCKS, FULL_DIRECTORIES = 8_000_000, 4096
DIRECTORIES = 64
LARGE_BLOCKS = 320
# The scrub reads less than this while it lists the directories. It then looks up a page of files at a time.
SCRUB_LISTING_MIB, SCRUB_PAGE_FILES = 32, 64
# Partitions with fewer than 256 references are not listed.
SMALL_BLOCKS = 2400
EVERY_OBJECT_IS_A_BLOCK = "[limits]\ninline_max_bytes = 0"


def directories(node: Trellis) -> list[Path]:
    return [node.data / "blocks" / f"{number >> 4:02x}" / f"{number & 15:x}" for number in range(DIRECTORIES)]


def fill_directories(node: Trellis) -> None:
    for directory in directories(node):
        directory.mkdir(parents=True, exist_ok=True)
    # Directories grow in turn, so their pages are scattered. An inode has at most 65,000 links.
    for number in range(FULL_BLOCKS // FULL_DIRECTORIES):
        target = node.disk.path / f"filler-{number // 900}"
        target.touch()
        for directory in directories(node):
            (directory / f"z{random.getrandbits(252):063x}").hardlink_to(target)


def block_in_filled_directory(size: int) -> bytes:
    start = content(size)[:-8]
    start_hash = hashlib.blake2b(start, digest_size=32)
    while True:
        end, block_hash = random.randbytes(8), start_hash.copy()
        block_hash.update(end)
        if int(block_hash.hexdigest()[:3], 16) < DIRECTORIES:
            return start + end


async def load(node: Trellis, prefix: str, count: int, size: int, clients: int) -> list[str]:
    keys = new_keys(prefix, count)
    uploads = (Request("PUT", key, block_in_filled_directory(size)) for key in keys)
    if failed := failures(await send_all(node.endpoint, uploads, clients)):
        raise RuntimeError(f"{failed} uploads failed during the setup")
    return keys


def evict_directories(node: Trellis) -> None:
    """Leaves only the root of each directory's index cached, because all roots fit into memory."""
    node.disk.evict_directories()
    with node.disk.without_delays():
        for directory in directories(node):
            (directory / "absent").exists()


async def until_read(node: Trellis, mib: int, work: asyncio.Task[str]) -> Usage:
    """Waits until the disk has read this much more, and returns its usage in that time."""
    before = node.disk.usage()
    while (usage := node.disk.usage(before)).bytes_read < mib * MIB:
        if work.done():
            raise RuntimeError(f"the command has ended too early: {work.result()}")
        await asyncio.sleep(0.002)
    return usage


async def measure_check(bench: Bench, node: Trellis) -> float:
    """Returns the seconds that a full disk needs."""
    evict_directories(node)
    before = node.disk.usage()
    await node.command("repair", "compare", "--wait")
    usage = node.disk.usage(before)
    seconds = usage.seconds * FULL_DIRECTORIES / DIRECTORIES
    bench.report_usage("full_check", usage, DIRECTORIES, minutes=seconds / 60)
    return seconds


async def measure_scrub(bench: Bench, node: Trellis, listing_s: float) -> None:
    scrub = asyncio.create_task(node.command("repair", "scrub", "--wait"))
    await until_read(node, SCRUB_LISTING_MIB, scrub)
    # The scrub has just listed all directories. On a full disk, that would have been up to a day ago.
    assert node.process
    node.process.send_signal(signal.SIGSTOP)
    evict_directories(node)
    node.process.send_signal(signal.SIGCONT)
    # The eviction has undone the lookups of the current page.
    await until_read(node, SCRUB_PAGE_FILES, scrub)
    usage = await until_read(node, 3 * SCRUB_PAGE_FILES, scrub)
    with node.disk.without_delays():
        await scrub
    files = usage.bytes_read / MIB
    bench.report_usage("full_scrub", usage, files, days=(usage.seconds / files * FULL_BLOCKS + listing_s) / DAY_S)


async def measure_rebuild(bench: Bench) -> None:
    """Copies the blocks of one node to another, whose directories are already as large as at the end."""
    async with bench.servers(2, partitions=PARTITIONS) as servers:
        source, target = nodes = trellis_nodes(servers)
        target_id = (await target.command("node", "id")).strip()
        await source.command("layout", "remove", target_id)
        await source.command("layout", "config", "--replication-factor", 1)
        await source.command("layout", "apply", "--wait")
        for node in nodes:
            fill_directories(node)
        await load(source, "large", LARGE_BLOCKS, MIB, clients=1)
        await make_all_cold(nodes)
        await source.command("layout", "assign", target_id, "--zone", "new", "--capacity", "1TB")
        await source.command("layout", "config", "--replication-factor", 2)
        for node in nodes:
            evict_directories(node)
        before = [node.disk.usage() for node in nodes]
        await source.command("layout", "apply", "--wait")
        target.disk.sync()
        for name, node, start in zip(("source", "target"), nodes, before, strict=True):
            usage = node.disk.usage(start)
            days = usage.seconds / LARGE_BLOCKS * FULL_BLOCKS / DAY_S
            bench.report_usage(f"full_rebuild_{name}", usage, LARGE_BLOCKS, days=days)


async def full_disk(bench: Bench) -> None:
    """Downloads, the check for missing files, a scrub and a rebuild."""
    if not bench.is_trellis:
        return
    async with bench.servers(1, EVERY_OBJECT_IS_A_BLOCK, PARTITIONS) as servers:
        (node,) = trellis_nodes(servers)
        fill_directories(node)
        keys = await load(node, "large", LARGE_BLOCKS, MIB, clients=1)
        await load(node, "small", SMALL_BLOCKS, 100, clients=16)
        await node.make_cold()
        evict_directories(node)
        await bench.measure("full_get", node, gets(random.sample(keys, 30)), 1)
        await node.make_cold()
        listing_s = await measure_check(bench, node)
        await measure_scrub(bench, node, listing_s)
    await measure_rebuild(bench)
