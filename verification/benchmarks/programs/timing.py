"""Two measures of a running program. Each waits until the program has exited, and returns seconds."""

import contextlib
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from verification.benchmarks.features.stores import cpu_s
from verification.harness import Process

# Short enough to notice a delayed acknowledgement of TCP, which takes 40 ms.
SAMPLE_INTERVAL_S = 0.015
# The timers of idle processes use a little CPU time.
IDLE_CPU_SHARE = 0.1

# Takes the program and the servers that it uses.
Measure = Callable[[Process, Sequence[Process]], float]


def elapsed_s(program: Process, _: Sequence[Process]) -> float:
    started = time.monotonic()
    program.wait()
    return time.monotonic() - started


def is_working(process: Process) -> bool:
    """Whether a thread is running, is ready to run, or waits for a disk."""
    for stat in Path(f"/proc/{process.pid}/task").glob("*/stat"):
        with contextlib.suppress(OSError):  # The thread has exited.
            if stat.read_text().rpartition(") ")[2][0] in "RD":
                return True
    return False


def idle_s(program: Process, servers: Sequence[Process]) -> float:
    """The time in which neither the program nor a server had work, so that all of them waited for a timer.

    Load on the machine does not add to it, because a thread that waits for a CPU or a disk counts as working.
    """
    processes = [program, *servers]
    total_s = 0.0
    while program.poll() is None:
        started = time.monotonic()
        cpu_before_s = cpu_s(processes)
        time.sleep(SAMPLE_INTERVAL_S)
        if any(map(is_working, processes)):
            continue
        # Work can pass between threads while they are read, but it then uses CPU time.
        is_idle = cpu_s(processes) - cpu_before_s < IDLE_CPU_SHARE * SAMPLE_INTERVAL_S
        # If this process was delayed, the program may have exited or waited for a CPU in the meantime.
        if is_idle and program.poll() is None:
            total_s += min(time.monotonic() - started, 2 * SAMPLE_INTERVAL_S)
    return total_s
