"""Nodes of Trellis, and the files from which they form a cluster."""

import os
import subprocess
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import NamedTuple

from .node import START_TIMEOUT_S, Node
from .process import Binary, Process, Variables, until
from .signing import Credentials


class Trellis(Node):
    def configure(self, secrets: Path, *, s3: str, links: str, settings: str) -> None:
        """Writes a configuration without an admin port. `secrets` is the directory of `create_secrets`."""
        paths = {
            "data_dir": self.data,
            "cluster_secret_file": secrets / "secret",
            "first_access_key_file": secrets / "key",
        }
        lines = [f'{key} = "{os.path.relpath(path, self.config.parent)}"' for key, path in paths.items()]
        lines += ['admin.listen = "off"', f's3.listen = "{s3}"', f'links.listen = "{links}"']
        self.config.write_text("\n".join([*lines, settings, ""]))

    def add_settings(self, settings: str) -> None:
        self.config.write_text(f"{self.config.read_text()}\n{settings}\n")

    def start(self, variables: Variables | None = None) -> Process:
        return self._start("server", "--config", self.config, variables=variables)

    def start_dev(self, *options: object, variables: Variables | None = None) -> Process:
        """Starts a complete cluster in the data directory."""
        return self._start("dev", "--data", self.data, *options, variables=variables)

    def wait_for_dev(self, process: Process) -> None:
        """Waits for the first start of `trellis dev`. It has then written `credentials.env` and `endpoints.txt`."""
        until(
            "the cluster is ready",
            lambda: "Trellis is ready" in self.log.read_text(),
            process,
            timeout_s=START_TIMEOUT_S,
        )

    def set_up(self, *arguments: object) -> Process:
        """Runs `up` or `join` without systemd. The process continues as the node."""
        return self._start(*arguments, "--foreground", "--config", self.config, "--data", self.data)

    def attempt(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        return self.binary.attempt(*arguments, "--data", self.data)

    def run(self, *arguments: object, ok: Collection[int] = (0,)) -> str:
        return self.binary.run(*arguments, "--data", self.data, ok=ok)


class Member(NamedTuple):
    """A node of an initial layout."""

    id: str
    zone: str
    address: str
    capacity_bytes: int = 100_000_000_000


def initial_layout(members: Sequence[Member], partitions: int | None = None) -> str:
    """The tables of a layout in which each member stores every partition."""
    lines = ["[initial_layout]", f"replication_factor = {len(members)}"]
    if partitions:
        lines.append(f"partitions = {partitions}")
    for member in members:
        lines += [
            "[[initial_layout.nodes]]",
            f'id = "{member.id}"',
            f'zone = "{member.zone}"',
            f"capacity_bytes = {member.capacity_bytes}",
            f'address = "{member.address}"',
        ]
    return "\n".join([*lines, ""])


def create_secrets(binary: Binary, directory: Path, first_key: Credentials) -> None:
    """Writes the files that the nodes of a cluster share."""
    binary.run("config", "secret", directory / "secret")
    first_key.save(directory / "key")


def generate_cluster(
    binary: Binary, directory: Path, count: int, *options: object, first_key: Credentials | None = None
) -> list[Trellis]:
    """Runs `trellis config generate`, and returns its nodes. Their first access key is in `credentials.env`."""
    binary.run("config", "generate", "--nodes", count, "--folder", directory, *options)
    if first_key:
        first_key.save(directory / "credentials.env")
    return [Trellis(binary, directory / f"node-{number}") for number in range(1, count + 1)]
