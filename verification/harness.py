"""Processes, polling, ports and request signatures for the Python scripts. It uses only the standard library.

Each directory whose scripts import this module has a symbolic link to it, so that no search path has to be set.
"""

import collections
import contextlib
import hashlib
import hmac
import random
import re
import socket
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, TypeVar
from urllib.parse import quote

LOG_TAIL_CHARACTERS = 2_000
# Below the range from which Linux assigns the ports of outgoing connections.
PORTS = range(12_000, 20_000)
UNSIGNED_PAYLOAD = "UNSIGNED-PAYLOAD"

T = TypeVar("T")

# Each reservation uses a file descriptor, so only the most recent ones are kept.
_reservations: collections.deque[socket.socket] = collections.deque(maxlen=256)


class Stuck(RuntimeError):
    """A state that the run depends on was not reached."""


class Process(subprocess.Popen[bytes]):
    """A background process that appends its output to a log. At the end of a `with` block, it is killed."""

    def __init__(
        self, command: Sequence[str | Path], log: Path, env: Mapping[str, str] | None = None, cwd: Path | None = None
    ) -> None:
        self.log = log
        with log.open("ab") as output:
            super().__init__(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=env, cwd=cwd)

    def __exit__(self, *_: object) -> None:
        kill(self)


def kill(process: subprocess.Popen[bytes] | None) -> None:
    """Kills a process, if one was started, and waits until it has exited."""
    if process:
        process.kill()
        process.wait()


def _log_tail(process: subprocess.Popen[bytes]) -> str:
    if not isinstance(process, Process):
        return ""
    text = process.log.read_text(errors="replace")
    return f"\n--- the end of {process.log}\n{text[-LOG_TAIL_CHARACTERS:]}"


def check_running(processes: Iterable[subprocess.Popen[bytes]], when: str) -> None:
    """Raises `Stuck` if a process has exited. `when` completes the message, as in "during the upload"."""
    for process in processes:
        if process.poll() is not None:
            raise Stuck(f"{process.args!r} exited with status {process.returncode} {when}{_log_tail(process)}")


def until(
    description: str,
    condition: Callable[[], T | None],
    *processes: subprocess.Popen[bytes],
    timeout_s: float,
    interval_s: float = 0.1,
    ignoring: tuple[type[Exception], ...] = (),
) -> T:
    """Polls until the condition returns a true value, and returns that value. An ignored exception counts as false.

    Raises `Stuck` if one of the processes exits, or after the timeout, with the log of the last process.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        with contextlib.suppress(*ignoring):
            if value := condition():
                return value
        check_running(processes, f"before {description}")
        if time.monotonic() > deadline:
            log = _log_tail(processes[-1]) if processes else ""
            raise Stuck(f"timed out after {timeout_s} s waiting until {description}{log}")
        time.sleep(interval_s)


def reserve_ports(count: int, within: range = PORTS) -> range:
    """Consecutive free loopback ports, which other tests avoid even while nothing listens on them.

    A reservation is a socket in Linux's abstract namespace, named as in node/support/testkit/src/ports.rs.
    """
    candidates = range(within.start, within.stop - count)
    for first in random.sample(candidates, len(candidates)):
        ports = range(first, first + count)
        with contextlib.suppress(OSError):
            for port in ports:
                reservation = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
                reservation.bind(f"\0trellis-test-port-{port}")
                socket.create_server(("127.0.0.1", port)).close()
                _reservations.append(reservation)
            return ports
    raise Stuck(f"there are no {count} consecutive free ports from {within.start} to {within.stop}")


def read_variables(path: Path) -> dict[str, str]:
    """The variables of a file such as `credentials.env`."""
    return dict(re.findall(r"(\w+)=(\S+)", path.read_text()))


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def canonical_query(parameters: Iterable[tuple[str, str]]) -> str:
    """The query string in the order and with the escaping that a signature requires."""
    pairs = sorted((quote(name, safe=""), quote(value, safe="")) for name, value in parameters)
    return "&".join(f"{name}={value}" for name, value in pairs)


class Credentials(NamedTuple):
    key: str
    secret: str
    region: str = "us-east-1"

    @staticmethod
    def from_variables(variables: Mapping[str, str]) -> "Credentials":
        return Credentials(variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"], variables["AWS_REGION"])

    def sign(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str],
        payload_hash: str,
        *,
        query: str = "",
        service: str = "s3",
        age_s: float = 0,
    ) -> dict[str, str]:
        """Returns the headers together with those of Signature Version 4, dated `age_s` seconds ago.

        The path and the query must be in canonical form. The headers must have lowercase names, and include `host`.
        """
        date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(time.time() - age_s))
        signed = dict(sorted({**headers, "x-amz-content-sha256": payload_hash, "x-amz-date": date}.items()))
        names = ";".join(signed)
        lines = "".join(f"{name}:{value}\n" for name, value in signed.items())
        request = f"{method}\n{path}\n{query}\n{lines}\n{names}\n{payload_hash}"
        scope = f"{date[:8]}/{self.region}/{service}/aws4_request"
        text = f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{sha256(request.encode())}"
        signature = f"AWS4{self.secret}".encode()
        for part in [*scope.split("/"), text]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        fields = f"Credential={self.key}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        return signed | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}
