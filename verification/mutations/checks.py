"""Runs tests and model sizes against the mutations that can affect them.

Each unit test and law first runs without a mutation, and records which mutations would have changed a value. Each
mutation then runs against those tests, the fastest first, until one fails or takes ten times as long. If unexplained
survivors remain, both steps are repeated with the trace tests and the model's small sizes. A changed state count of an
exhaustive search detects a mutation, because `check` then fails.
"""

import math
import os
import re
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

# A mutation can cause an endless loop. The limits are on CPU time, so the load of the machine does not matter.
BASELINE_CPU_S = 600
SLOWDOWN_MAX = 10
MARGIN_CPU_S = 3
MEMORY_MAX_KIB = 8 << 20
PROPTEST = {"PROPTEST_RNG_SEED": "1", "PROPTEST_MAX_SHRINK_ITERS": "0", "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1"}
# As for `trellis-model check --skip-above`.
STATES_PER_WALK = 50


class BaselineError(Exception):
    """A check fails without a mutation."""


@dataclass(frozen=True)
class Check:
    name: str
    command: list[str]
    directory: Path


@dataclass(frozen=True)
class Baseline:
    """The run of a check without a mutation."""

    check: Check
    cpu_s: float
    # The mutations that would have changed a value in this run. The check cannot detect any other.
    relevant: set[int]


def tests_of(executable: Path, directory: Path) -> list[Check]:
    """Returns a check for each test of a libtest executable."""
    listing = subprocess.check_output([executable, "--list", "--format", "terse"], text=True)
    names = re.findall(r"^(.*): test$", listing, re.MULTILINE)
    return [Check(name, [str(executable), "--include-ignored", "--exact", name], directory) for name in names]


def sizes_of(model: Path, directory: Path, states_max: int) -> list[Check]:
    """Returns a check for each small size of the model that has at most this many states."""
    checks, claim = [], ""
    for line in subprocess.check_output([model, "list"], text=True).splitlines():
        if not line.startswith(" "):
            claim = line.partition(":")[0]
        elif size := re.match(r" +small +(.*\)) (?:.* )?(\d+) (states|biased random walks)", line):
            states = int(size[2]) * (1 if size[3] == "states" else STATES_PER_WALK)
            if states <= states_max:
                checks.append(Check(f"{claim} {size[1]}", [str(model), "check", claim, "--size", size[1]], directory))
    return checks


def measure(check: Check) -> Baseline:
    with tempfile.NamedTemporaryFile("r") as log:
        has_passed, cpu_s, output = run(check, {"MUTATION_LOG": log.name}, BASELINE_CPU_S)
        if not has_passed:
            raise BaselineError(f"{output}\n{check.name} fails without a mutation; fix that first")
        return Baseline(check, cpu_s, {int(line) for line in log})


def find_detector(number: int, baselines: list[Baseline]) -> str | None:
    """Returns the name of the cheapest check that fails with the mutation, if there is one."""
    for baseline in sorted(baselines, key=lambda baseline: baseline.cpu_s):
        if number in baseline.relevant:
            limit_s = math.ceil(baseline.cpu_s * SLOWDOWN_MAX) + MARGIN_CPU_S
            has_passed, _, output = run(baseline.check, {"MUTATION": str(number)}, limit_s)
            if not has_passed:
                is_count = "the recorded number of states" in output
                return baseline.check.name + (", by its state count" if is_count else "")
    return None


def run(check: Check, variables: dict[str, str], limit_s: int) -> tuple[bool, float, str]:
    """Returns whether the check passed, its CPU time in seconds, and its output."""
    limits = f'ulimit -c 0 && ulimit -t {limit_s} && ulimit -v {MEMORY_MAX_KIB} && exec "$@"'
    with subprocess.Popen(
        ["sh", "-c", limits, "sh", *check.command],
        cwd=check.directory,
        env=os.environ | PROPTEST | {"RUST_BACKTRACE": "0"} | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
    ) as process:
        output = process.stdout.read() if process.stdout else ""
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    return process.returncode == 0, usage.ru_utime + usage.ru_stime, output
