"""An ext4 file system on a loop device, which is backed by the emulated drive."""

import asyncio
import contextlib
import multiprocessing
import os
from collections.abc import Iterator
from pathlib import Path

from verification.harness.system import run

from .drive import DISK_BYTES, Counters, HardDrive, Usage

UNUSED = Usage()


class Disk:
    """The file system at `path`. It is fast and uncounted until `remount` is called."""

    def __init__(self, path: Path, outer_namespace: int) -> None:
        self.path, self.image, self.slow_image = path, path.with_suffix(".img"), path.with_suffix(".slow")
        self.is_emulated = False
        path.mkdir()
        run("truncate", "--size", DISK_BYTES, self.image)
        run("mkfs.ext4", "-q", "-J", "size=128", "-E", "lazy_journal_init=1", self.image)
        self.counters: Counters = multiprocessing.RawValue(Counters)
        with self.image.open("r+b") as image:
            HardDrive(image.fileno(), self.counters).attach(self.slow_image, outer_namespace)
        run("mount", "-t", "ext4", "-o", "loop,noinit_itable,nobarrier", self.image, path)

    def remount(self) -> None:
        """Mounts the disk as a hard disk, with nothing cached, as after a reboot."""
        with self.without_delays():
            run("umount", self.path)
            options = "loop,noatime,noinit_itable,no_prefetch_block_bitmaps"
            run("mount", "-t", "ext4", "-o", options, self.slow_image, self.path)
        self.is_emulated = True

    def close(self) -> None:
        self.counters.skip_delays = True
        run("umount", self.path)
        run("umount", "--lazy", self.slow_image)

    @contextlib.contextmanager
    def without_delays(self) -> Iterator[None]:
        """Requests are still counted, but complete at once."""
        before, self.counters.skip_delays = self.counters.skip_delays, True
        yield
        self.counters.skip_delays = before

    def sync(self) -> None:
        run("sync", "--file-system", self.path)

    def evict_directories(self) -> None:
        """Drops the cached directories and inodes, of which a full disk has too many for a small machine."""
        with self.without_delays():
            # Metadata cannot be dropped while it is only in the journal. Freezing writes it to its place.
            run("fsfreeze", "--freeze", self.path)
            run("fsfreeze", "--unfreeze", self.path)
            run("mount", "-o", "remount", self.path)
            with Path(run("findmnt", "--noheadings", "--output", "SOURCE", self.path)).open("rb") as device:
                os.posix_fadvise(device.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def usage(self, since: Usage = UNUSED) -> Usage:
        return Usage(*(getattr(self.counters, name) - value for name, value in since._asdict().items()))

    def inodes(self) -> int:
        numbers = os.statvfs(self.path)
        return numbers.f_files - numbers.f_ffree

    async def settle(self, limit_s: int = 60) -> None:
        """Lets background work finish at full speed."""
        with self.without_delays():
            for _ in range(limit_s // 2):
                before = self.usage()
                await asyncio.sleep(2)
                if self.usage(before).reads == 0 and self.usage(before).flushes <= 4:
                    break


def evict(directory: Path) -> None:
    """Drops these files from the page cache, as other traffic would on a machine with little memory."""
    for path in directory.rglob("*"):
        if path.is_file():
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
