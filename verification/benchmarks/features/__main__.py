"""Measures the features of Trellis beside the best other store or tool that has each of them.

    python3 verification/benchmarks/features TRELLIS --json run.jsonl      every group
    python3 verification/benchmarks/features TRELLIS --only trees --check  one group, against its targets
    python3 verification/benchmarks/features/manual.py run.jsonl           the tables for the manual

A row gives the cost of one unit of work in Trellis, the cost in the cheapest peer, and the ratio of the peer's cost to
that of Trellis, so more is better. The cost is the CPU time of all server processes, and of the command if there is
one, which depends little on the machine's load. If a row has several rounds, the cheapest applies. `--metric time` uses
the elapsed time instead. It needs an idle machine, and the Python client limits it for small requests.

A row that starts with `growth` compares Trellis with itself at a tenth of the size. Its ratio is 1 if the cost of one
unit is constant, and 0.1 if it grows with the size.

Requires Linux, Python 3.11, 4 GB in TMPDIR, and openssl, minio, garage, weed, restic and rclone on PATH. The rows for
HTTP/2 need h2load from nghttp2, and the row for CRC64NVME needs the module awscrt.

The three MinIO nodes of the group `coding` listen on all addresses, and in a container they reject loopback peers. A
network namespace with one more address solves both:

    unshare -n sh -c 'ip link set lo up; ip address add 10.77.0.1/32 dev lo
      python3 verification/benchmarks/features TRELLIS --minio-host 10.77.0.1'

The exit status is 1 if Trellis fails a workload, if a store does not start, or if --check finds a missed target.
"""

import argparse
import contextlib
import itertools
import math
import shutil
import signal
import sys
from collections.abc import Collection, Iterator
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from verification.benchmarks.features.bench import Bench
from verification.benchmarks.features.connection import HOST
from verification.benchmarks.features.groups import GROUPS
from verification.benchmarks.features.results import METRICS, STORES, GroupResult
from verification.benchmarks.features.targets import target_of
from verification.benchmarks.features.workspace import Options, Workspace

PORTS_PER_STORE = 10
PORT_COUNT = 300
NAME_WIDTH = 54


def parse_names(known: Collection[str], text: str) -> list[str]:
    names = text.split(",")
    if unknown := [name for name in names if name not in known]:
        raise argparse.ArgumentTypeError(f"unknown: {', '.join(unknown)}; choose from {', '.join(known)}")
    return names


def missing_binaries(arguments: argparse.Namespace) -> list[str]:
    """Checked in advance, so that a run does not fail after many minutes."""
    peers = {peer for name in arguments.only for peer in GROUPS[name].peers}
    excluded = set(STORES) - set(arguments.stores)
    required = [str(arguments.trellis), "openssl", *sorted(peers - excluded)]
    return [binary for binary in required if not shutil.which(binary)]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "features", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("trellis", type=lambda path: Path(path).absolute(), help="the trellis binary")
    add("--check", action="store_true", help="exit with 1 if a row is below its target in targets.py")
    add("--only", type=partial(parse_names, GROUPS), default=list(GROUPS), help=f"groups: {', '.join(GROUPS)}")
    add("--stores", type=partial(parse_names, STORES), default=STORES, help=f"stores: {', '.join(STORES)}")
    add("--seed", type=int, default=0, help="changes the counts and sizes by up to a quarter, unless it is 0")
    add("--scale", type=float, default=1, help="multiplies the counts")
    add("--objects", type=int, default=Options.objects, help="the number of small objects in a backup (%(default)s)")
    add("--parts", type=int, default=Options.parts, help="the number of parts of a large object (%(default)s)")
    add("--metric", choices=METRICS, default="cpu", help="the cost to compare (%(default)s)")
    add("--port", type=int, default=29000, help=f"the first of {PORT_COUNT} free ports (%(default)s)")
    add("--minio-host", default=HOST, help="a local address for the three nodes of MinIO (%(default)s)")
    add("--json", type=Path, metavar="FILE", help="append all samples, with the elapsed time and the bytes written")
    arguments = parser.parse_args()
    if not 0 < arguments.scale < math.inf:
        parser.error("--scale must be greater than 0")
    if not 10 <= arguments.parts <= 10_000:
        parser.error("--parts must be from 10 to 10,000")
    if missing := missing_binaries(arguments):
        parser.error(f"not found: {', '.join(missing)}; see --help")
    if arguments.json:
        try:
            arguments.json.open("a").close()
        except OSError as error:
            parser.error(f"cannot write {arguments.json}: {error.strerror}")
    return arguments


def run_group(name: str, options: Options, ports: Iterator[int]) -> GroupResult:
    with contextlib.ExitStack() as stack:
        bench = Bench(name, Workspace(options, ports, stack))
        # A peer that does not start also fails the run, because the ratios would be too good without it.
        with bench.tolerating("trellis", name):
            GROUPS[name].run(bench)
        return bench.result


def print_rows(result: GroupResult, metric: str) -> int:
    """Returns the number of rows that miss their targets, which includes those without a comparison."""
    missed = 0
    for row in result.rows:
        if comparison := result.compare(row, metric):
            target = target_of(row)
            is_missed = comparison.ratio < target
            costs = f"{comparison.cost:>10.3f}{comparison.peer_cost:>10.3f} {comparison.peer:<8}"
            figures = f"{costs}{comparison.ratio:>7.2f}{target:>7.2f}{'  below' if is_missed else ''}"
        else:
            is_missed = True
            figures = f"{result.costs(row, metric).get('trellis', math.nan):>10.3f}  no comparison"
        print(f"{row:<{NAME_WIDTH}}{figures}", flush=True)
        missed += is_missed
    return missed


def main() -> int:
    arguments = parse_arguments()
    options = Options(
        trellis=arguments.trellis,
        stores=arguments.stores,
        seed=arguments.seed,
        scale=arguments.scale,
        objects=arguments.objects,
        parts=arguments.parts,
        minio_host=arguments.minio_host,
    )
    # Ports are reused as late as possible, because the connections of a killed store linger.
    ports = itertools.cycle(range(arguments.port, arguments.port + PORT_COUNT, PORTS_PER_STORE))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    heading = f"ms of {arguments.metric}"
    print(f"{heading:<{NAME_WIDTH}}{'Trellis':>10}{'peer':>10} {'':<8}{'ratio':>7}{'target':>7}", flush=True)
    missed = 0
    failed = 0
    for name in arguments.only:
        result = run_group(name, options, ports)
        if arguments.json:
            result.append_to(arguments.json)
        missed += print_rows(result, arguments.metric)
        failed += len(result.failures)
    print(f"{missed} rows are below their targets, and {failed} failed")
    return 1 if failed or (arguments.check and missed) else 0


if __name__ == "__main__":
    sys.exit(main())
