"""The emulated drive: a FUSE file that counts and delays every request.

    read     8.3 ms (120 per second), unless it starts at most 1 MiB after the end of the previous read
    write    goes to the drive's cache
    flush    10 ms, plus 4 ms for each further region in the cache, up to 30 ms; free if the cache is empty
    bytes    150 MB/s

Requests are served one at a time, in order of arrival.
"""

import contextlib
import ctypes
import errno
import itertools
import os
import stat
import struct
import time
from pathlib import Path
from typing import NamedTuple

from system import CLONE_NEWNS, GIB, KIB, MIB, libc

SEEK_S, BYTES_PER_S = 1 / 120, 150e6
FLUSH_MIN_S, FLUSH_REGION_S, FLUSH_MAX_S = 0.010, 0.004, 0.030
DISK_BYTES = 64 * GIB

# The operations and flags of linux/fuse.h, which also defines the messages.
GETATTR, OPEN, READ, WRITE, RELEASE, FSYNC, INIT = 3, 14, 15, 16, 18, 20, 26
WITHOUT_REPLY = (2, 36, 42)
BIG_WRITES, MAX_PAGES, DIRECT_IO = 1 << 5, 1 << 22, 1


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


class Drive:
    """The cost model."""

    def __init__(self, counters: Counters) -> None:
        self.counters = counters
        self.head = -GIB
        self.cached_writes: list[tuple[int, int]] = []
        self.owed_s = 0.0

    def read(self, offset: int, size: int) -> None:
        gap, self.head = offset - self.head, offset + size
        is_seek = not 0 <= gap <= MIB
        self.counters.reads += 1
        self.counters.seeks += is_seek
        self.counters.bytes_read += size
        self.spend((SEEK_S if is_seek else gap / BYTES_PER_S) + size / BYTES_PER_S)

    def write(self, offset: int, size: int) -> None:
        self.cached_writes.append((offset, offset + size))
        self.counters.writes += 1
        self.counters.bytes_written += size
        self.spend(size / BYTES_PER_S)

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


def serve_fuse(fuse: int, image: Path, drive: Drive, outer_namespace: int) -> None:
    """Serves the image as a single uncached file until it is unmounted."""
    # Unmounting needs this process, so it must outlive the mounts even if the benchmark is killed.
    libc("setns", outer_namespace, CLONE_NEWNS)
    os.setsid()
    file, request = os.open(image, os.O_RDWR), memoryview(bytearray(MIB + 8 * KIB))
    with contextlib.suppress(OSError):
        while os.readv(fuse, [request]):
            operation, number, offset, size = struct.unpack_from("<4xIQ32xQI", request)
            reply, error = b"", 0
            if operation == READ:
                drive.read(offset, size)
                reply = os.pread(file, size, offset)
            elif operation == WRITE:
                drive.write(offset, size)
                reply = struct.pack("<I4x", os.pwrite(file, request[80 : 80 + size], offset))
            elif operation == FSYNC:
                drive.flush()
            elif operation == INIT:
                reply = struct.pack("<4I2H2IH34x", 7, 31, 0, BIG_WRITES | MAX_PAGES, 16, 12, MIB, 1, 256)
            elif operation == GETATTR:
                reply = struct.pack("<Q8x2Q44x2I20x", 3600, 1, DISK_BYTES, stat.S_IFREG | 0o600, 1)
            elif operation == OPEN:
                reply = struct.pack("<QI4x", 0, DIRECT_IO)
            elif operation in WITHOUT_REPLY:
                continue
            elif operation != RELEASE:
                error = -errno.ENOSYS
            os.writev(fuse, [struct.pack("<IiQ", 16 + len(reply), error, number), reply])
