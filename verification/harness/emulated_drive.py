"""An emulated drive: a FUSE file that backs a loop device, and is served by a dedicated process.

The hard disk benchmark adds the delays of a hard disk to it, and the power cut test a volatile write cache.
"""

import contextlib
import errno
import multiprocessing
import os
import stat
import struct
from multiprocessing.process import BaseProcess
from pathlib import Path

from .system import CLONE_NEWNS, KIB, MIB, libc

# The operations and flags of linux/fuse.h, which also defines the messages.
GETATTR, OPEN, READ, WRITE, RELEASE, FSYNC, INIT = 3, 14, 15, 16, 18, 20, 26
WITHOUT_REPLY = (2, 36, 42)
BIG_WRITES, MAX_PAGES, DIRECT_IO = 1 << 5, 1 << 22, 1


class Drive:
    """Serves the open file `image`, one request at a time. Subclasses extend the requests."""

    def __init__(self, image: int) -> None:
        self.image = image

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self.image, size, offset)

    def write(self, offset: int, data: memoryview) -> bool:
        """Returns whether the write has succeeded."""
        return os.pwrite(self.image, data, offset) == len(data)

    def flush(self) -> None:
        """The image need not survive the test, so it is never synced."""

    def wait_for_request(self, fuse: int) -> None:
        """Called before each request is read from `fuse`."""

    def descriptors(self) -> set[int]:
        """The file descriptors that the drive's process needs."""
        return {self.image}

    def attach(self, path: Path, outer_namespace: int) -> BaseProcess:
        """Creates the uncached file `path`, and starts a process that serves it until it is unmounted."""
        path.touch()
        fuse = os.open("/dev/fuse", os.O_RDWR)
        options = f"fd={fuse},rootmode=100000,user_id=0,group_id=0"
        libc("mount", b"emulated-drive", bytes(path), b"fuse", 0, options.encode())
        process = multiprocessing.get_context("fork").Process(target=self._serve, args=(fuse, outer_namespace))
        process.start()
        os.close(fuse)
        return process

    def _serve(self, fuse: int, outer_namespace: int) -> None:
        # Unmounting needs this process, so it must outlive the mounts even if its parent is killed.
        libc("setns", outer_namespace, CLONE_NEWNS)
        os.setsid()
        # An inherited end of a pipe would hide from a drive that the parent has exited.
        inherited = {int(entry.name) for entry in Path("/proc/self/fd").iterdir()}
        for descriptor in inherited - {0, 1, 2, fuse} - self.descriptors():
            with contextlib.suppress(OSError):
                os.close(descriptor)
        request = memoryview(bytearray(MIB + 8 * KIB))
        with contextlib.suppress(OSError, EOFError):
            while True:
                self.wait_for_request(fuse)
                os.readv(fuse, [request])
                self._reply(fuse, request)
        os._exit(0)

    def _reply(self, fuse: int, request: memoryview) -> None:
        operation, number, offset, size = struct.unpack_from("<4xIQ32xQI", request)
        reply = b""
        error = 0
        if operation == READ:
            reply = self.read(offset, size)
        elif operation == WRITE:
            if self.write(offset, request[80 : 80 + size]):
                reply = struct.pack("<I4x", size)
            else:
                error = errno.EIO
        elif operation == FSYNC:
            self.flush()
        elif operation == INIT:
            reply = struct.pack("<4I2H2IH34x", 7, 31, 0, BIG_WRITES | MAX_PAGES, 16, 12, MIB, 1, 256)
        elif operation == GETATTR:
            reply = struct.pack("<Q8x2Q44x2I20x", 3600, 1, os.fstat(self.image).st_size, stat.S_IFREG | 0o600, 1)
        elif operation == OPEN:
            reply = struct.pack("<QI4x", 0, DIRECT_IO)
        elif operation in WITHOUT_REPLY:
            return
        elif operation != RELEASE:
            error = errno.ENOSYS
        os.writev(fuse, [struct.pack("<IiQ", 16 + len(reply), -error, number), reply])
