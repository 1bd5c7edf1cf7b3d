"""A direct check of the rule on which Trellis relies when it renames a block file before syncing it."""

import ctypes
import os
import random
import shutil
from pathlib import Path

from verification.harness import Binary
from verification.harness.system import KIB, LIBC, MIB, run

from .bench import Bench
from .block_files import TornBlock, is_intact, name_of
from .program import Program
from .workload import Failure, content

# SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER
WRITE_AND_WAIT = 7
# About half of the cuts follow the commit of the renames, and so tear the control.
EXTRA_CUTS_MAX = 50


def write_back(bench: Bench) -> None:
    """Checks without Trellis that ext4 and XFS never commit a rename before data that was written back.

    As a control, it also renames files without their write-back. A cut must tear one of those.
    """
    disk = bench.add_disk()
    files = disk.path / "files"
    incoming = files / "incoming"
    written_back = files / "written-back"
    cached = files / "cached"
    sync = Program(Binary("sync"), bench.work / "sync.log", {})
    sync.arguments = [written_back]
    bench.programs.append(sync)
    while bench.counts["cuts"] < bench.options.cuts or not bench.counts["files torn without write-back"]:
        if bench.counts["cuts"] > bench.options.cuts + EXTRA_CUTS_MAX:
            raise Failure("no cut has torn a file that was renamed without its write-back")
        for directory in incoming, written_back, cached:
            directory.mkdir(parents=True)
        run("sync", "--file-system", disk.path)
        for _ in range(3):
            write_file(incoming, cached, is_written_back=False)
            write_file(incoming, written_back, is_written_back=True)
        # A commit has at most two flushes, so the third stands for a cut after the sync.
        disk.pause_at_flush(random.randint(1, 3))
        sync.start()
        while sync.is_running() and not disk.has_paused(0.01):
            pass
        bench.cut([(disk, sync)])
        for path in written_back.iterdir():
            if not is_intact(path):
                raise TornBlock(f"a file that was written back is torn, and has {path.stat().st_size} bytes")
            bench.counts["files intact with write-back"] += 1
        bench.counts["files torn without write-back"] += sum(not is_intact(path) for path in cached.iterdir())
        shutil.rmtree(files)


def write_file(incoming: Path, destination: Path, *, is_written_back: bool) -> None:
    data = content(65 * KIB, MIB)
    path = incoming / name_of(data)
    with path.open("wb") as file:
        file.write(data)
        file.flush()
        if is_written_back and LIBC.sync_file_range(file.fileno(), ctypes.c_int64(), ctypes.c_int64(), WRITE_AND_WAIT):
            raise OSError(ctypes.get_errno(), f"sync_file_range: {os.strerror(ctypes.get_errno())}")
    path.rename(destination / path.name)
