"""The options of a run, and the directory, ports, key and processes of one group of rows."""

import contextlib
import functools
import os
import subprocess
import tempfile
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

from verification.harness import Credentials, Variables

from .connection import HOST, TIMEOUT_S, Failure

# The caller's variables with these prefixes could change a store's settings, or direct a tool to a real account.
FOREIGN_PREFIXES = ("AWS_", "GARAGE_", "MINIO_", "RCLONE_", "RESTIC_", "TRELLIS_", "WEED_")


@dataclass(frozen=True)
class Options:
    """The options that affect the workloads. `--help` describes them."""

    trellis: Path
    stores: Collection[str] = ()
    seed: int = 0
    scale: float = 1
    objects: int = 10_000
    parts: int = 2000
    minio_host: str = HOST


def environment(variables: Variables | None) -> dict[str, str]:
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(FOREIGN_PREFIXES) and not name.lower().endswith("_proxy")
    }
    return {**inherited, "AWS_EC2_METADATA_DISABLED": "true", **(variables or {})}


def command(*arguments: object, variables: Variables | None = None, ok: Collection[int] = (0,)) -> str:
    """Returns the output of a command, or raises `Failure` unless its exit status is in `ok`."""
    words = [str(argument) for argument in arguments]
    done = subprocess.run(
        words, env=environment(variables), capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    if done.returncode not in ok:
        raise Failure(f"{' '.join(words)} failed: {(done.stderr + done.stdout)[-400:]}")
    return done.stdout


class Workspace:
    """Closing `stack` kills all processes and removes all files, even if a workload has failed."""

    def __init__(self, options: Options, ports: Iterator[int], stack: contextlib.ExitStack) -> None:
        self.options = options
        # Each item is the first of ten free ports.
        self.ports = ports
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="trellis-features-")))
        self.credentials = Credentials.random()
        self.stack = stack

    @functools.cached_property
    def certificate(self) -> tuple[Path, Path]:
        """A self-signed certificate and its key, with the file names that MinIO expects."""
        directory = self.directory / "certificates"
        directory.mkdir()
        certificate = directory / "public.crt"
        key = directory / "private.key"
        request = (
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=benchmark "
            f"-addext subjectAltName=IP:{HOST},DNS:localhost -addext basicConstraints=CA:FALSE"
        )
        command("openssl", *request.split(), "-out", certificate, "-keyout", key)
        return certificate, key
