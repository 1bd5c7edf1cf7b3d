"""Measures a cluster on emulated home Internet links, and prints each figure beside its physical limit.

    python3 verification/benchmarks/home_links TRELLIS               every scenario
    python3 verification/benchmarks/home_links TRELLIS upload nat    some scenarios (--list describes them)
    python3 verification/benchmarks/home_links GARAGE --garage       the same scenarios on Garage

Requires Linux, root, /dev/net/tun, `ip` and boto3. The scenarios for the AWS CLI and rclone are skipped without those
programs.

The exit status is 1 if --check finds a missed target, 2 if a scenario could not run, and 3 if the machine was too busy
to deliver packets on time, so that the results are not valid.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback
from concurrent.futures import ThreadPoolExecutor
from enum import IntEnum
from pathlib import Path
from typing import NoReturn

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from verification.benchmarks.home_links import background, coded, connectivity, transfers
from verification.benchmarks.home_links.bench import Bench, Options, Scenario
from verification.benchmarks.home_links.network import Links

SCENARIOS: dict[str, Scenario] = {
    scenario.__name__.replace("_", "-"): scenario
    for scenario in (*transfers.SCENARIOS, *coded.SCENARIOS, *background.SCENARIOS, *connectivity.SCENARIOS)
}
# If packets are later than this on average, the emulated links are not the configured ones.
LATE_MAX_MS = 10


class Status(IntEnum):
    """The exit status of a scenario, and of the whole run."""

    PASSED = 0
    MISSED = 1
    BROKEN = 2
    BUSY = 3


def positive(text: str) -> float:
    if not float(text) > 0:
        raise argparse.ArgumentTypeError(f"{text} is not greater than 0")
    return float(text)


def setting(text: str) -> tuple[str, str]:
    key, _, value = text.partition("=")
    if not key.strip() or not value.strip():
        raise argparse.ArgumentTypeError(f"{text!r} does not have the form KEY=VALUE")
    return key.strip(), value.strip()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "home_links", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("binary", nargs="?", help="the server to measure")
    add("scenarios", nargs="*", help="the scenarios to run (all)")
    add("--list", action="store_true", help="describe the scenarios")
    add("--check", action="store_true", help="exit with 1 if a target is missed")
    add("--ignore-timing", action="store_true", help="require only successful requests and the byte counts")
    add("--garage", action="store_true", help="the binary is Garage")
    add("--jobs", type=int, default=3, help="scenarios that run concurrently (%(default)s)")
    add("--mbit", type=positive, default=20, help="uplink of each site (%(default)s)")
    add("--rtt-ms", type=positive, default=30, help="round trip between idle sites (%(default)s)")
    add("--queue-ms", type=positive, default=300, help="queue of each uplink (%(default)s)")
    add("--tcp", default="cubic", help="congestion control (%(default)s, as in most distributions)")
    add("--port", type=int, default=13100, help="first port inside the namespaces (%(default)s)")
    add("--set", type=setting, action="append", default=[], metavar="KEY=VALUE", help="a setting for every node")
    add("--cap-key", default="bandwidth.background_bytes_per_s", help="the setting that `cap` tests (%(default)s)")
    add("--child", help=argparse.SUPPRESS)
    arguments = parser.parse_intermixed_args()
    if unknown := sorted(set(arguments.scenarios) - set(SCENARIOS)):
        parser.error(f"unknown scenarios: {', '.join(unknown)}; --list shows the known ones")
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    if not arguments.list:
        if not arguments.binary or not (binary := shutil.which(arguments.binary)):
            parser.error("the first argument must be the path of the server, such as target/release/trellis")
        if os.geteuid() != 0 or not os.path.exists("/dev/net/tun") or not shutil.which("ip"):
            parser.error("the emulated network requires root, /dev/net/tun and the `ip` command")
        arguments.binary = os.path.abspath(binary)
    return arguments


def run_scenario(scenario: Scenario, options: Options) -> Status:
    """Moves this process into new network namespaces permanently, and removes the nodes and their files afterwards."""
    with tempfile.TemporaryDirectory(prefix="trellis-links-") as directory:
        bench = Bench(options, Path(directory))
        try:
            scenario(bench)
        finally:
            bench.close()
    late_ms = bench.network.late_ms()
    print(f"  (the emulator delivered packets {late_ms:.1f} ms late on average)")
    if late_ms > LATE_MAX_MS and (bench.has_missed or not options.ignores_timing):
        return Status.BUSY
    return Status.MISSED if bench.has_missed else Status.PASSED


def run_child(arguments: argparse.Namespace) -> NoReturn:
    options = Options(
        binary=arguments.binary,
        is_garage=arguments.garage,
        links=Links(arguments.mbit, arguments.rtt_ms, arguments.queue_ms, arguments.tcp),
        port=arguments.port,
        settings=dict(arguments.set),
        cap_key=arguments.cap_key,
        ignores_timing=arguments.ignore_timing,
    )
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(Status.BROKEN))
    status = Status.BROKEN
    try:
        status = run_scenario(SCENARIOS[arguments.child], options)
    except Exception:  # noqa: BLE001
        traceback.print_exc(limit=3, chain=False)
    finally:
        sys.stdout.flush()
        os._exit(status)  # Does not wait for the threads of an unfinished transfer.


def spawn(name: str) -> subprocess.CompletedProcess[str]:
    """Runs a scenario in a separate process, whose namespaces end with it."""
    # The clients have explicit credentials, and must not search for others.
    environment = os.environ | {"AWS_EC2_METADATA_DISABLED": "true"}
    command = [sys.executable, "-B", *sys.argv, "--child", name]
    return subprocess.run(
        command, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
    )


def main() -> Status:
    arguments = parse_arguments()
    if arguments.child:
        run_child(arguments)
    names: list[str] = arguments.scenarios or list(SCENARIOS)
    if arguments.list:
        print("\n".join(f"{name:<18}{SCENARIOS[name].__doc__}" for name in names))
        return Status.PASSED

    links = f"{arguments.mbit:g} Mbit/s, {arguments.rtt_ms:g} ms, queue of {arguments.queue_ms:g} ms, {arguments.tcp}"
    print(f"{links:<54}{'measured':>10}{'limit':>10}{'target':>10}", flush=True)
    by_status: dict[Status, list[str]] = {status: [] for status in Status}
    with ThreadPoolExecutor(arguments.jobs) as pool:
        for name, child in zip(names, pool.map(spawn, names), strict=True):
            print(f"{name}: {SCENARIOS[name].__doc__}\n{child.stdout}", end="", flush=True)
            by_status[Status(child.returncode) if child.returncode in by_status else Status.BROKEN].append(name)
    missed, broken, busy = (by_status[status] for status in (Status.MISSED, Status.BROKEN, Status.BUSY))
    print(f"Targets missed: {', '.join(missed) or 'none'}. Could not run: {', '.join(broken) or 'none'}.")
    if busy:
        print(f"Not valid, because the machine was too busy: {', '.join(busy)}. Try a lower --jobs.")
    if broken:
        return Status.BROKEN
    if missed and arguments.check:
        return Status.MISSED
    return Status.BUSY if busy else Status.PASSED


if __name__ == "__main__":
    sys.exit(main())
