"""The cost model of a hard disk, which counts and delays every request to the emulated drive.

    read     8.3 ms (120 per second), unless it starts at most 1 MiB after the end of the previous read
    write    goes to the drive's cache
    flush    10 ms, plus 4 ms for each further region in the cache, up to 30 ms; free if the cache is empty
    bytes    150 MB/s

Requests are served one at a time, in order of arrival.
"""

import ctypes
import itertools
import time
from typing import NamedTuple

from verification.harness.emulated_drive import Drive
from verification.harness.system import GIB, MIB

SEEK_S, BYTES_PER_S = 1 / 120, 150e6
FLUSH_MIN_S, FLUSH_REGION_S, FLUSH_MAX_S = 0.010, 0.004, 0.030
DISK_BYTES = 64 * GIB


class Usage(NamedTuple):
    """The work of a drive. `seconds` is the time for which it was busy."""

    reads: float = 0
    seeks: float = 0
    writes: float = 0
    flushes: float = 0
    bytes_read: float = 0
    bytes_written: float = 0
    seconds: float = 0


class Counters(ctypes.Structure):
    """The memory that the drive's process shares with the benchmark."""

    _fields_ = (*((name, ctypes.c_double) for name in Usage._fields), ("skip_delays", ctypes.c_bool))


class HardDrive(Drive):
    def __init__(self, image: int, counters: Counters) -> None:
        super().__init__(image)
        self.counters = counters
        self.head = -GIB
        self.cached_writes: list[tuple[int, int]] = []
        self.owed_s = 0.0

    def read(self, offset: int, size: int) -> bytes:
        gap, self.head = offset - self.head, offset + size
        is_seek = not 0 <= gap <= MIB
        self.counters.reads += 1
        self.counters.seeks += is_seek
        self.counters.bytes_read += size
        self.spend((SEEK_S if is_seek else gap / BYTES_PER_S) + size / BYTES_PER_S)
        return super().read(offset, size)

    def write(self, offset: int, data: memoryview) -> bool:
        size = len(data)
        self.cached_writes.append((offset, offset + size))
        self.counters.writes += 1
        self.counters.bytes_written += size
        self.spend(size / BYTES_PER_S)
        return super().write(offset, data)

    def flush(self) -> None:
        writes, self.cached_writes = sorted(self.cached_writes), []
        if writes:
            jumps = sum(start - end > MIB for (_, end), (start, _) in itertools.pairwise(writes))
            self.head = writes[-1][1]
            self.counters.flushes += 1
            self.spend(min(FLUSH_MAX_S, FLUSH_MIN_S + jumps * FLUSH_REGION_S))

    def spend(self, seconds: float) -> None:
        self.counters.seconds += seconds
        self.owed_s += 0 if self.counters.skip_delays else seconds
        if self.owed_s > 0.001:
            began = time.monotonic()
            time.sleep(self.owed_s)
            # A busy machine oversleeps. The next request makes up for it.
            self.owed_s = max(-SEEK_S, self.owed_s - (time.monotonic() - began))
