"""A process of Trellis, and the syncs that it is waiting for."""

import contextlib
import platform
import re
import time
from collections.abc import Callable
from pathlib import Path

from verification.harness import Binary, Process, Variables

from .client import Client
from .workload import Failure

START_TIMEOUT_S = 90
# The numbers of fsync and fdatasync.
SYNC_CALLS = {"x86_64": ("74", "75"), "aarch64": ("82", "83")}[platform.machine()]


class Program:
    """A command that can be started repeatedly. It exits with the test, even if that is killed."""

    def __init__(self, binary: Binary, log: Path, variables: Variables) -> None:
        self.binary = binary
        self.arguments: list[object] = []
        self.log = log
        self.variables = variables
        self.process: Process | None = None

    def start(self) -> None:
        self.log.write_bytes(b"")
        self.process = self.binary.isolated(self.variables).start(*self.arguments, log=self.log)

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def kill(self) -> None:
        """Does not wait, because a process that waits for a paused drive cannot exit."""
        if self.process:
            self.process.kill()

    def terminate(self) -> None:
        if self.process:
            self.process.terminate()

    def wait(self) -> int:
        return self.process.wait(600) if self.process else 0

    def log_tail(self) -> str:
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-4:])

    def pending_syncs(self, root: Path) -> list[str]:
        """Describes the files that threads are syncing, with wildcards for numbers and hashes."""
        assert self.process, "the program has been started"
        process = Path(f"/proc/{self.process.pid}")
        found = []
        for thread in process.glob("task/*"):
            with contextlib.suppress(OSError, ValueError):
                call, descriptor, *_ = (thread / "syscall").read_text().split()
                if call in SYNC_CALLS:
                    path = (process / "fd" / str(int(descriptor, 16))).readlink().relative_to(root)
                    name = (thread / "comm").read_text().strip()
                    origin = f" by {name}" if name.startswith("rows-") else ""
                    found.append(re.sub(r"(?<![a-z])[0-9a-f][0-9a-f-]*(?![a-z])", "*", str(path)) + origin)
        return found


class Node(Program):
    def __init__(self, binary: Binary, log: Path, variables: Variables, port: int) -> None:
        super().__init__(binary, log, variables)
        self.port = port

    def wait_until_ready(self, unless: Callable[[], bool] = lambda: False) -> bool:
        """Returns False as soon as `unless` holds."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while not unless():
            if Client(self.port, timeout_s=1).send("GET", "/").is_ok:
                return True
            if not self.is_running() or time.monotonic() > deadline:
                raise Failure(f"the node does not start:\n{self.log_tail()}")
            time.sleep(0.03)
        return False
