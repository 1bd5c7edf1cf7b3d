"""The directory, environment and processes of one scenario."""

import contextlib
import functools
import os
from pathlib import Path

from verification import harness
from verification.harness import Binary, Process

REPOSITORY = Path(__file__).resolve().parents[2]
TIMEOUT_S = 300

until = functools.partial(harness.until, timeout_s=TIMEOUT_S, ignoring=(OSError,))


class Workspace:
    def __init__(self, path: Path, binary: Path, cleanup: contextlib.ExitStack) -> None:
        self.path, self.cleanup = path, cleanup
        self.bin = path / "bin"
        self.bin.mkdir()
        (self.bin / "trellis").symlink_to(binary)
        self.profiles = path / "profiles.conf"
        self.variables = os.environ | {
            "PATH": f"{self.bin}:{os.environ['PATH']}",
            "HOME": str(path),
            "TMPDIR": str(path),
            "AWS_CONFIG_FILE": str(self.profiles),
        }

    def binary(self, name: str, variables: dict[str, str] | None = None) -> Binary:
        return Binary(name, env=self.variables | (variables or {}), cwd=self.path, timeout_s=TIMEOUT_S)

    def run(self, *command: str, status: int = 0, variables: dict[str, str] | None = None) -> str:
        """Runs a command that must exit with this status, and returns its standard output."""
        return self.run_with_errors(*command, status=status, variables=variables)[0]

    def run_with_errors(
        self, *command: str, status: int = 0, variables: dict[str, str] | None = None
    ) -> tuple[str, str]:
        result = self.binary(command[0], variables).attempt(*command[1:])
        problem = f"{' '.join(command)} exited with {result.returncode}, not {status}"
        assert result.returncode == status, f"{problem}:\n{result.stdout}{result.stderr}"
        return result.stdout, result.stderr

    def start(self, name: str, *command: str, variables: dict[str, str] | None = None) -> Process:
        """Starts a process, which is killed at the end of the scenario."""
        process = self.binary(command[0], variables).start(*command[1:], log=self.path / f"{name}.log")
        return self.cleanup.enter_context(process)
