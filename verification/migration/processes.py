"""The directory, environment and processes of one scenario."""

import contextlib
import functools
import os
import subprocess
from pathlib import Path

import harness
from harness import Process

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

    def run(self, *command: str, status: int = 0, variables: dict[str, str] | None = None) -> str:
        """Runs a command that must exit with this status, and returns its standard output."""
        return self.run_with_errors(*command, status=status, variables=variables)[0]

    def run_with_errors(
        self, *command: str, status: int = 0, variables: dict[str, str] | None = None
    ) -> tuple[str, str]:
        environment = self.variables | (variables or {})
        result = subprocess.run(
            command, cwd=self.path, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
        problem = f"{' '.join(command)} exited with {result.returncode}, not {status}"
        assert result.returncode == status, f"{problem}:\n{result.stdout}{result.stderr}"
        return result.stdout, result.stderr

    def start(self, name: str, *command: str, variables: dict[str, str] | None = None) -> Process:
        """Starts a process, which is killed at the end of the scenario."""
        environment = self.variables | (variables or {})
        return self.cleanup.enter_context(Process(command, self.path / f"{name}.log", environment, self.path))
