"""Cuts the power of real file systems under Trellis, and checks every acknowledged write and every block file.

It prints one JSON line for each scenario and file system, and exits with status 1 if any has failed. See
docs/development/verification/power-cuts.md.
"""

import argparse
import inspect
import itertools
import json
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.harness import Binary
from verification.harness.system import CLONE_NEWNET, libc, run, unshare_mounts
from verification.power.bench import Bench, Options
from verification.power.controls import CONTROL_CUTS_MAX, CONTROLS
from verification.power.disk import FILE_SYSTEMS
from verification.power.scenarios import SCENARIOS
from verification.power.workload import Failure


class Result(NamedTuple):
    failure: Failure | None
    cuts: int


def describe_scenarios() -> str:
    summaries = {name: (inspect.getdoc(scenario) or "").partition("\n")[0] for name, scenario in SCENARIOS.items()}
    return "scenarios:\n" + "\n".join(f"  {name:14}{summary}" for name, summary in summaries.items())


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=describe_scenarios(), formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("trellis", type=Path)
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=["load"], metavar="SCENARIO", help="see below")
    parser.add_argument("--on", nargs="+", choices=FILE_SYSTEMS, default=["ext4", "xfs", "btrfs"])
    parser.add_argument("--cuts", type=int, default=30, help="for each scenario and file system")
    parser.add_argument("--previous", type=Path, help="the release from which `upgrade` starts")
    parser.add_argument("--default-settings", action="store_true", help="keep the sizes and intervals of a real node")
    parser.add_argument("--keep", type=Path, help="a directory for the files of failed scenarios")
    parser.add_argument("--controls", nargs="*", choices=CONTROLS, help="instead run these controls, or all, on ext4")
    arguments = parser.parse_args()
    if "upgrade" in arguments.only and not arguments.previous:
        parser.error("`upgrade` needs --previous")
    return arguments


def cpu_seconds() -> float:
    return sum(os.times()[:4])


def run_scenario(scenario: str, file_system: str, options: Options, outer_namespace: int, keep: Path | None) -> Result:
    """Runs a scenario on new disks, and prints its result."""
    began = cpu_seconds()
    failure = None
    with tempfile.TemporaryDirectory() as work:
        bench = Bench(options, Path(work), FILE_SYSTEMS[file_system], outer_namespace)
        with bench:
            try:
                SCENARIOS[scenario](bench)
            except Failure as error:
                failure = error
                if keep:
                    bench.stop_everything()
                    ignored = shutil.ignore_patterns("*.drive", "*.sock")
                    shutil.copytree(work, keep / f"{scenario}-{file_system}", symlinks=True, ignore=ignored)
    report: dict[str, object] = {"scenario": scenario, "file system": file_system, "failure": failure and str(failure)}
    report |= bench.counts + bench.workload.counts()
    report |= {"CPU seconds": round(cpu_seconds() - began), "interrupted syncs": bench.syncs_cut}
    print(json.dumps(report), flush=True)
    return Result(failure, bench.counts["cuts"])


def run_controls(names: list[str], trellis: Path, outer_namespace: int) -> bool:
    """Returns whether the test has detected the fault of every control."""
    are_all_detected = True
    with tempfile.TemporaryDirectory() as work:
        library = Path(work) / "omit_syncs.so"
        run("cc", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("omit_syncs.c"))
        for name in names:
            control = CONTROLS[name]
            options = Options(
                Binary(trellis, ("env", f"LD_PRELOAD={library}", f"OMIT_SYNCS={control.pattern}")),
                previous=None,
                cuts=CONTROL_CUTS_MAX,
                has_default_settings=False,
                checks_block_files=control.block_failure is not None,
            )
            result = run_scenario(control.scenario, "ext4", options, outer_namespace, keep=None)
            # A failure before the first cut has another cause.
            is_detected = isinstance(result.failure, control.block_failure or Failure) and result.cuts > 0
            verdict = "ok: detected" if is_detected else "FAIL: did not detect"
            print(f"{verdict} the fault of the control `{name}` in {result.cuts} cuts", flush=True)
            are_all_detected &= is_detected
    return are_all_detected


def main() -> int:
    arguments = parse_arguments()
    trellis = arguments.trellis.resolve()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    outer_namespace = unshare_mounts()
    # The nodes use their default ports, on a private loopback interface.
    libc("unshare", CLONE_NEWNET)
    run("ip", "link", "set", "lo", "up")
    if arguments.controls is not None:
        return 0 if run_controls(arguments.controls or list(CONTROLS), trellis, outer_namespace) else 1
    options = Options(Binary(trellis), arguments.previous, arguments.cuts, arguments.default_settings)
    results = [
        run_scenario(scenario, file_system, options, outer_namespace, arguments.keep)
        for scenario, file_system in itertools.product(arguments.only, arguments.on)
        # On Btrfs, Trellis syncs a file before it renames it.
        if (scenario, file_system) != ("write-back", "btrfs")
    ]
    return 1 if any(result.failure for result in results) else 0


if __name__ == "__main__":
    sys.exit(main())
