"""Measures Trellis, Garage or MinIO on an emulated hard disk with a cold cache.

    python3 verification/benchmarks/hard_disk TRELLIS                      every scenario
    python3 verification/benchmarks/hard_disk TRELLIS --only writes,idle   some scenarios
    python3 verification/benchmarks/hard_disk GARAGE --system garage       or minio; only with one node

`disk_ms` is the time for which the disk was busy, by the model in drive.py. Only results named "wall" are elapsed
times. Use an idle machine, because under load fewer writes share a flush. In the names of results, x8 stands for eight
clients and n3 for three nodes.

Requires Linux, root, Python 3.11, /dev/fuse, loop devices, mkfs.ext4, 4 GB in TMPDIR and 20 loopback ports. Mounts are
private to this process, and only the caches of these disks are dropped.

The exit status is 1 if --check finds a missed target, and 2 if a scenario could not run.
"""

import argparse
import asyncio
import json
import random
import re
import signal
import sys
import traceback
from collections.abc import Mapping
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from verification.benchmarks.hard_disk import manual
from verification.benchmarks.hard_disk.background import blocks, copies, idle
from verification.benchmarks.hard_disk.bench import Bench
from verification.benchmarks.hard_disk.foreground import calibrate, small_objects, stalls, wide_rows, writes
from verification.benchmarks.hard_disk.full import full_disk
from verification.benchmarks.hard_disk.servers import Garage, Minio, Server, Trellis

SYSTEMS: dict[str, type[Server]] = {"trellis": Trellis, "garage": Garage, "minio": Minio}
SCENARIOS = {
    scenario.__name__: scenario
    for scenario in (calibrate, writes, small_objects, wide_rows, blocks, idle, stalls, copies, full_disk)
}

# The highest acceptable value of each result, by scenario. In addition, no request may fail, and no connection between
# nodes may be lost.
TARGETS: dict[str, dict[str, float]] = {
    "writes": {"put_small_x1.disk_ms": 14, "put_small_x16.disk_ms": 5, "put_3mb_x8_after_restart.disk_ms": 90},
    "small_objects": {
        "get_small.disk_ms": 30,
        "list.disk_ms": 10,
        "search.disk_ms": 10,
        "start.disk_ms": 3000,
        "start_after_kill.disk_ms": 10_000,
    },
    "wide_rows": {"list_wide.disk_ms": 200, "search_wide.disk_ms": 200, "start_wide.disk_ms": 5000},
    "blocks": {"get_64mb_cached_inodes.disk_ms": 750, "scrub_3mb.days_8tb": 1, "scrub_64mb.days_8tb": 1},
    "full_disk": {"full_scrub.days": 1.6, "full_check.minutes": 60},
    "idle": {"idle_per_day.flushes": 1500},
    "stalls": {
        f"beside_{work}_n{nodes}.{result}": limit
        for work in ("32_gets", "1_list", "2_lists", "start")
        for nodes in (1, 3)
        for result, limit in [("wall_median_ms", 50), ("wall_max_ms", 500)]
    },
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--system", choices=SYSTEMS, default="trellis")
    parser.add_argument("--only", default=",".join(SCENARIOS), help="scenarios to run (default: %(default)s)")
    parser.add_argument("--objects", type=int, default=100_000, help="number of objects in small_objects")
    parser.add_argument("--port", type=int, default=13500, help="first of the 20 ports (default: %(default)s)")
    parser.add_argument("--json", type=Path, help="write all results to this file")
    parser.add_argument("--update-manual", action="store_true", help="write the results to the table in the manual")
    parser.add_argument("--check", action="store_true", help="exit with 1 if a target is missed")
    options = parser.parse_args()
    options.only = options.only.split(",")
    if unknown := set(options.only) - set(SCENARIOS):
        parser.error(f"unknown scenarios: {', '.join(unknown)}")
    if options.check and options.system != "trellis":
        parser.error("the targets apply only to Trellis")
    return options


def meets_targets(scenarios: list[str], results: Mapping[str, float]) -> bool:
    targets = {result: limit for name in scenarios for result, limit in TARGETS.get(name, {}).items()}
    targets |= {result: 0 for result in results if re.search(r"\.(failed|connections_lost)", result)}
    missed = {result: limit for result, limit in targets.items() if results[result] > limit}
    for result, limit in missed.items():
        print(f"missed: {result} is {round(results[result], 2):g}; the target is at most {limit}")
    print(f"targets missed: {len(missed)}" if missed else "all targets met")
    return not missed


def main() -> int:
    options = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    bench = Bench(options.binary, options.port, SYSTEMS[options.system], options.objects)
    for name in options.only:
        random.seed(name)
        asyncio.run(SCENARIOS[name](bench))
    if options.json:
        options.json.write_text(json.dumps(bench.results, indent=1))
    if options.update_manual:
        manual.update(options.system, bench.results)
    return 1 if options.check and not meets_targets(options.only, bench.results) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Exception:  # noqa: BLE001 (status 1 is reserved for a missed target)
        traceback.print_exc()
        sys.exit(2)
