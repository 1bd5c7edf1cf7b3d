"""The volatile write cache of the emulated drive.

A write is durable only after a later flush has completed. When the power fails, the drive stops responding, and any
part of its cache can be lost. Writes of 4 KiB are atomic, as on a drive with such sectors.
"""

import enum
import os
import random
import select
from multiprocessing.connection import Connection
from typing import NamedTuple

from verification.harness.emulated_drive import Drive
from verification.harness.system import KIB

SECTOR_BYTES = 4 * KIB
# The message with which a drive reports that it has paused at a flush.
PAUSED = "paused"


class Loss(enum.Enum):
    """The part of the cache that a power cut loses."""

    NOTHING = enum.auto()
    EVERYTHING = enum.auto()
    NEWEST = enum.auto()
    SOME_WRITES = enum.auto()
    SOME_SECTORS = enum.auto()


class Write(NamedTuple):
    offset: int
    before: bytes
    data: bytes

    def sectors(self) -> list["Write"]:
        parts = (slice(start, start + SECTOR_BYTES) for start in range(0, len(self.data), SECTOR_BYTES))
        return [Write(self.offset + part.start, self.before[part], self.data[part]) for part in parts]


def survivors(cache: list[Write], loss: Loss) -> list[Write]:
    match loss:
        case Loss.NOTHING:
            return cache
        case Loss.EVERYTHING:
            return []
        case Loss.NEWEST:
            return cache[: random.randint(0, len(cache))]
        case Loss.SOME_WRITES:
            return [write for write in cache if random.getrandbits(1)]
        case Loss.SOME_SECTORS:
            return [sector for write in cache for sector in write.sectors() if random.getrandbits(1)]


class VolatileDrive(Drive):
    """The test calls its methods through the control connection. Requests wait while the drive is paused."""

    def __init__(self, image: int, control: Connection) -> None:
        super().__init__(image)
        self.control = control
        self.cache: list[Write] = []
        # The writes after a cut. They let the kernel unmount the file system, and are then undone.
        self.after_cut: list[Write] | None = None
        self.flushes_until_pause = 0
        self.is_paused = False
        self.failing_writes = range(0)
        self.writes = 0

    def pause_at_flush(self, count: int) -> None:
        """Resumes, pauses again before the given flush completes, and reports that. 0 never pauses."""
        self.is_paused = False
        self.flushes_until_pause = count

    def pause(self) -> None:
        self.is_paused = True
        self.flushes_until_pause = 0

    def cut(self) -> None:
        self.after_cut = []
        self.pause_at_flush(0)

    def restore(self, loss: Loss) -> int:
        """Leaves the image as the cut did. Returns the number of bytes that it lost from the cache."""
        kept = survivors(self.cache, loss)
        for write in reversed(self.cache + (self.after_cut or [])):
            os.pwrite(self.image, write.before, write.offset)
        for write in kept:
            os.pwrite(self.image, write.data, write.offset)
        lost = sum(len(write.data) for write in self.cache) - sum(len(write.data) for write in kept)
        self.cache = []
        self.after_cut = None
        return lost

    def fail_writes(self, after: int, count: int) -> None:
        self.failing_writes = range(self.writes + after, self.writes + after + count)

    def has_failures_left(self) -> bool:
        return self.writes < self.failing_writes.stop

    def write(self, offset: int, data: memoryview) -> bool:
        self.writes += 1
        if self.writes - 1 in self.failing_writes:
            return False
        log = self.cache if self.after_cut is None else self.after_cut
        log.append(Write(offset, self.read(offset, len(data)), bytes(data)))
        return super().write(offset, data)

    def flush(self) -> None:
        self.flushes_until_pause -= 1
        if self.flushes_until_pause == 0:
            self.is_paused = True
            self.control.send(PAUSED)
            while self.is_paused:
                self._execute_command()
        if self.after_cut is None:
            self.cache = []

    def wait_for_request(self, fuse: int) -> None:
        control = self.control.fileno()
        while self.is_paused or control in select.select([fuse, control], [], [])[0]:
            self._execute_command()

    def descriptors(self) -> set[int]:
        return super().descriptors() | {self.control.fileno()}

    def _execute_command(self) -> None:
        method, *arguments = self.control.recv()
        self.control.send(method(self, *arguments))
