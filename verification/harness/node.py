"""What the nodes of all stores have in common."""

from pathlib import Path

from .process import Binary, Process, Variables

START_TIMEOUT_S = 300


class Node:
    """The binary and the files of one node. The caller owns each process that it starts."""

    def __init__(self, binary: Binary, data: Path, *, config: Path | None = None, log: Path | None = None) -> None:
        """By default, the configuration and the log are beside the data directory, and have its name."""
        self.binary = binary
        self.data = data
        self.config = config or data.with_suffix(".toml")
        self.log = log or data.with_suffix(".log")

    def _start(self, *arguments: object, variables: Variables | None = None) -> Process:
        return self.binary.start(*arguments, log=self.log, variables=variables)
