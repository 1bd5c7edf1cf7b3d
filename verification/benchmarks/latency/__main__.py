"""Measures Trellis and Garage on three sites that are 100 ms apart, and prints the figures for docs/reference/latency.md.

    python3 verification/benchmarks/latency TRELLIS GARAGE

Requires boto3, a C compiler, the AWS CLI, rclone, restic and 2 GB in TMPDIR. All nodes listen on the loopback interface.
Use an idle machine, because the figures include CPU time.
"""

import argparse
import contextlib
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from verification.benchmarks.latency.operations import Operations
from verification.benchmarks.latency.programs import REQUIRED, Programs
from verification.benchmarks.latency.stores import Garage, Store, Trellis

# Trellis keeps its caches valid for 20 seconds after their last use.
PAUSE_S = 23


def print_row(*cells: str) -> None:
    print(f"| {' | '.join(cells)} |".replace("|  |", "| |"), flush=True)


def print_header(*cells: str) -> None:
    print()
    print_row(*cells)
    print("|---" * len(cells) + "|")


def report_operations(stores: Sequence[Store], pause_s: float, is_brief: bool) -> None:
    print_header("Operation", "Trellis", "Garage")
    trellis, garage = (Operations(store, pause_s, is_brief) for store in stores)
    trellis.measure()
    garage.measure()
    for name, count in trellis.counts.items():
        print_row(name, f"{count:.1f}", f"{garage.counts[name]:.1f}" if name in garage.counts else "")


def report_programs(stores: Sequence[Store], programs: Programs, pause_s: float) -> None:
    print_header("Task", "Trellis, s", "Garage, s", "Ratio")
    ratios = []
    for name, (trellis_s, garage_s) in programs.measure(stores, pause_s):
        ratios.append(trellis_s / garage_s)
        print_row(name, f"{trellis_s:.2f}", f"{garage_s:.2f}", f"{ratios[-1]:.2f}")
    faster = sum(ratio < 1 for ratio in ratios)
    print(f"\nTrellis was faster in {faster} of {len(ratios)} tasks.", end=" ")
    print(f"It was between {1 / max(ratios):.2f} and {1 / min(ratios):.2f} times as fast as Garage.")


def main() -> None:
    parser = argparse.ArgumentParser("latency", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("trellis", type=Path, help="the trellis binary")
    parser.add_argument("garage", type=Path, help="the garage binary")
    parser.add_argument("--only", choices=["operations", "programs"], help="measure only one table")
    parser.add_argument("--brief", action="store_true", help="only test the script: little data, and no pauses")
    arguments = parser.parse_args()
    required = [arguments.trellis, arguments.garage, "cc", *(() if arguments.only == "operations" else REQUIRED)]
    if missing := [str(program) for program in required if not shutil.which(program)]:
        parser.error(f"not found: {', '.join(missing)}; see docs/reference/latency.md")
    pause_s = 0 if arguments.brief else PAUSE_S
    # The clients have explicit credentials, and must not search for others.
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="trellis-latency-")))
        stores = Trellis(arguments.trellis, directory, stack), Garage(arguments.garage, directory, stack)
        if arguments.only != "operations":
            report_programs(stores, Programs(directory, arguments.brief), pause_s)
        # These come last, because their thousands of objects leave work in the background.
        if arguments.only != "programs":
            report_operations(stores, pause_s, arguments.brief)


if __name__ == "__main__":
    main()
