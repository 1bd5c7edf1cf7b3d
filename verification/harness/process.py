"""Commands, background processes and polling."""

import contextlib
import os
import subprocess
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeVar

LOG_TAIL_CHARACTERS = 2_000

T = TypeVar("T")
Variables = Mapping[str, str]


class Stuck(RuntimeError):
    """A state that the run depends on was not reached."""


class CommandFailed(Stuck):
    """A command exited with an unexpected status."""


class Process(subprocess.Popen[bytes]):
    """A background process that appends its output to a log. At the end of a `with` block, it is killed."""

    def __init__(
        self, command: Sequence[str | Path], log: Path, env: Variables | None = None, cwd: Path | None = None
    ) -> None:
        self.log = log
        with log.open("ab") as output:
            super().__init__(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=env, cwd=cwd)

    def __exit__(self, *_: object) -> None:
        kill(self)


@dataclass(frozen=True)
class Binary:
    """A program, and how it is run."""

    path: str | Path
    # The words before the path, such as `ip netns exec NAME`.
    wrapper: tuple[str, ...] = ()
    # The complete environment. By default, it is inherited.
    env: Variables | None = None
    cwd: Path | None = None
    # The time limit of a command. It does not apply to background processes.
    timeout_s: float = 600

    def isolated(self, variables: Variables) -> "Binary":
        """The binary with only PATH and these variables. It exits with the script, even if that is killed."""
        wrapper = ("setpriv", "--pdeathsig=KILL", *self.wrapper)
        return replace(self, wrapper=wrapper, env={"PATH": os.environ["PATH"], **variables})

    def start(self, *arguments: object, log: Path, variables: Variables | None = None) -> Process:
        """Starts a background process, with these additional variables."""
        env = os.environ if self.env is None else self.env
        return Process(self._words(arguments), log, {**env, **(variables or {})}, self.cwd)

    def attempt(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self._words(arguments),
            env=self.env,
            cwd=self.cwd,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            timeout=self.timeout_s,
            check=False,
        )

    def run(self, *arguments: object, ok: Collection[int] = (0,)) -> str:
        """Returns the output without surrounding whitespace. Raises `CommandFailed` unless the status is in `ok`."""
        done = self.attempt(*arguments)
        if done.returncode not in ok:
            raise CommandFailed(f"`{' '.join(done.args)}` exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def _words(self, arguments: Iterable[object]) -> list[str]:
        return [str(word) for word in (*self.wrapper, self.path, *arguments)]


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
