"""Measures the elapsed time of rclone, the AWS CLI, restic and the JavaScript SDK with Trellis and MinIO, on each route.

    verification/benchmarks/programs/run TRELLIS           the table for docs/reference/benchmarks.md; needs an idle machine
    verification/benchmarks/programs/run TRELLIS --waits   one quick pass without MinIO, which checks that nothing waits

A route is the store's own HTTP or HTTPS port, or a proxy of the manual with one of them as its upstream. `--waits` also
checks that a rejected upload gets its 403, and that a client that offers only HTTP/2 works.

Requires Linux, micromamba, Node.js 26, curl, openssl and 2 GB in TMPDIR. The exit status is 1 if a program fails or
returns a wrong result, or if `--waits` finds a wait.
"""

import argparse
import contextlib
import itertools
import random
import signal
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from verification.benchmarks.features.connection import Failure
from verification.benchmarks.features.workspace import Options, Workspace
from verification.benchmarks.programs.routes import ROUTES, STORES, check_protocols, serving
from verification.benchmarks.programs.tasks import PROGRAMS, Files, create_repository, run_tasks
from verification.benchmarks.programs.timing import elapsed_s, idle_s
from verification.benchmarks.report import table
from verification.harness import Stuck, reserve_ports

PORT_COUNT = 100
PORTS_PER_STORE = 10
# The shortest timeout for `100 Continue` is 1 s. restic always sleeps for 0.2 s after it has created its lock.
IDLE_MAX_S = 0.6


class Cell(NamedTuple):
    program: str
    task: str
    route: str

    def __str__(self) -> str:
        return ", ".join(self)


# The seconds of each round, by cell and store.
Results = dict[Cell, dict[str, list[float]]]


def choose_files(arguments: argparse.Namespace) -> Files:
    sizes = random.Random(1)

    def between(count: int, low: int, high: int) -> list[int]:
        return [sizes.randrange(low, high) for _ in range(count)]

    # rclone and the SDK send `Expect: 100-continue` only with a body of 2 MiB or more.
    photo_bytes = (2_200_000, 3_800_000)
    if arguments.waits:
        return {"mixed": [*between(60, 500, 30_000), *between(9, *photo_bytes), 9_000_000]}
    return {
        "small": between(arguments.small, 500, 30_000),
        "photos": between(arguments.photos, *photo_bytes),
        "large": [arguments.large * 1_000_000],
    }


def schedule(routes: Collection[str], minutes: int) -> Iterator[str]:
    """Yields every route, and repeats them while another fits into the time. The variation needs one repetition."""
    started = time.monotonic()
    for finished, route in enumerate(itertools.cycle(routes)):
        if finished > len(routes) and (time.monotonic() - started) / finished * (finished + 1) > minutes * 60:
            return
        yield route


def measure(workspace: Workspace, arguments: argparse.Namespace) -> tuple[Results, list[str]]:
    """Also returns the failures. The check for waits continues after one, with the next route."""
    results: Results = defaultdict(lambda: defaultdict(list))
    failures = []
    files = choose_files(arguments)
    repository = create_repository(workspace.directory)
    stores = ["trellis"] if arguments.waits else list(STORES)
    timer = idle_s if arguments.waits else elapsed_s
    for route in arguments.routes if arguments.waits else schedule(arguments.routes, arguments.minutes):
        print(f"measuring {route}", file=sys.stderr, flush=True)
        try:
            with contextlib.ExitStack() as stack:
                endpoints = [stack.enter_context(serving(workspace, store, ROUTES[route])) for store in stores]
                for program in arguments.programs:
                    for task, store, seconds in run_tasks(program, endpoints, files, repository, timer):
                        results[Cell(program, task, route)][store].append(seconds)
                if arguments.waits:
                    check_protocols(endpoints[0], ROUTES[route])
        except (Failure, Stuck) as error:
            failures.append(f"{route}: {error}")
            if not arguments.waits:
                break
    return results, failures


def print_table(texts: dict[Cell, str]) -> None:
    routes = list(dict.fromkeys(cell.route for cell in texts))
    rows = [["Program", "Task", *routes]]
    for program, task in dict.fromkeys((cell.program, cell.task) for cell in texts):
        rows.append([program, task, *(texts.get(Cell(program, task, route), "") for route in routes)])
    print(table(rows))


def report_waits(results: Results) -> list[str]:
    idle = {cell: max(stores["trellis"]) for cell, stores in results.items()}
    print("Seconds in which the program, the proxy and the node were all idle:\n")
    print_table({cell: f"{seconds:.2f}" for cell, seconds in idle.items()})
    return [f"{cell}: waited for {seconds:.1f} s" for cell, seconds in idle.items() if seconds > IDLE_MAX_S]


def report_times(results: Results) -> None:
    """Each store's fastest round applies, because other load only adds to a round."""
    own = {cell: min(stores["trellis"]) for cell, stores in results.items()}
    ratios = {cell: min(stores["minio"]) / own[cell] for cell, stores in results.items()}
    print("Seconds with Trellis, and the time with MinIO divided by them:\n")
    print_table({cell: f"{own[cell]:.2f} ({ratio:.2f})" for cell, ratio in ratios.items()})
    print(f"The geometric mean of the {len(ratios)} ratios is **{statistics.geometric_mean(ratios.values()):.2f}**.")
    spreads = [max(rounds) / min(rounds) for stores in results.values() for rounds in stores.values() if rounds[1:]]
    variation = statistics.quantiles(spreads, n=20, method="inclusive")[-1]
    lost = sorted((cell for cell in ratios if ratios[cell] < 1 / variation), key=ratios.__getitem__)
    print(f"The variation between rounds is {variation - 1:.0%}, and Trellis loses {len(lost)} cells by more.\n")
    if lost:
        rows = [[str(cell), f"{own[cell]:.2f}", f"{min(results[cell]['minio']):.2f}"] for cell in lost]
        print(table([["Cell", "Trellis, s", "MinIO, s"], *rows]))


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("trellis", type=lambda path: Path(path).absolute(), help="the trellis binary")
    add("--waits", action="store_true", help="check for waits with a few files, instead of measuring the time")
    add("--programs", nargs="+", choices=PROGRAMS, default=PROGRAMS, metavar="NAME", help="only these of: %(choices)s")
    add("--routes", nargs="+", choices=ROUTES, default=ROUTES, metavar="NAME", help="only these of: %(choices)s")
    add("--minutes", type=positive, default=9, help="repeat the routes for up to this time (%(default)s)")
    add("--small", type=positive, default=100, help="the number of files of up to 30 KB (%(default)s)")
    add("--photos", type=positive, default=10, help="the number of files of about 3 MB (%(default)s)")
    add("--large", type=positive, default=50, help="the size of the large file in MB (%(default)s)")
    add("--port", type=positive, help=f"the first of {PORT_COUNT} free ports (by default, any)")
    arguments = parser.parse_args()
    if not arguments.trellis.is_file():
        parser.error(f"not found: {arguments.trellis}")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    first_port = arguments.port or reserve_ports(PORT_COUNT).start
    ports = itertools.cycle(range(first_port, first_port + PORT_COUNT, PORTS_PER_STORE))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with contextlib.ExitStack() as stack:
        results, failures = measure(Workspace(Options(arguments.trellis), ports, stack), arguments)
    if arguments.waits:
        failures += report_waits(results)
    elif not failures:
        # After a failure, the mean would omit cells.
        report_times(results)
    for failure in failures:
        print(f"FAIL {failure}")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
