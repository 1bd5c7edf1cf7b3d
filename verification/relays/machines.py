"""The node, the commands and the S3 client of one machine."""

import json
import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from verification.harness import Binary, Process, Trellis, kill, until

MANUAL = Path(__file__).parents[2] / "docs/deploy/relays.md"
# This limit only ends a step that hangs.
TIMEOUT_S = 300


class Failure(Exception):
    """The cluster did not behave as the manual states."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


def wait_until(description: str, condition: Callable[[], object]) -> None:
    start = time.monotonic()
    until(description, condition, timeout_s=TIMEOUT_S, interval_s=0.5)
    print(f"{description} (after {time.monotonic() - start:.1f} s)", flush=True)


def find(pattern: str, text: str) -> str:
    match = re.search(pattern, text)
    if not match:
        raise Failure(f"{pattern!r} is not in: {text}")
    return match[1]


def from_manual(command: str, values: dict[str, str] | None = None) -> list[str]:
    """The arguments of a command that the manual must contain, with values for its placeholders."""
    pattern = rf"^ *sudo trellis {re.escape(command)} *(#.*)?$"
    require(re.search(pattern, MANUAL.read_text(), re.MULTILINE), f"{MANUAL.name} has no `trellis {command}`")
    return [(values or {}).get(word, word) for word in command.split()]


class Machine:
    """A network namespace in which a node can run."""

    def __init__(self, binary: Path, directory: Path) -> None:
        self.name, self.directory, self.log = directory.name, directory, directory / "log"
        inside = ("ip", "netns", "exec", self.name)
        trellis = Binary(binary, inside, timeout_s=TIMEOUT_S)
        self.node = Trellis(trellis, directory / "data", config=directory / "trellis.toml", log=self.log)
        self._curl = Binary("curl", inside, timeout_s=TIMEOUT_S)
        self._process: Process | None = None
        directory.mkdir()

    def start(self, arguments: list[str]) -> str:
        """Runs `up` or `join` without systemd, and returns its output. The node keeps running."""
        self.log.unlink(missing_ok=True)
        process = self._process = self.node.set_up(*arguments)
        wait_until(f"{self.name} started", lambda: "Ctrl-C" in self.log.read_text() or process.poll() is not None)
        require("Press Ctrl-C" in self.log.read_text(), f"`trellis {arguments[0]}` failed on {self.name}")
        return self.log.read_text()

    def kill(self) -> None:
        kill(self._process)

    def status(self) -> Any:
        return json.loads(self.node.run("status", "--json"))

    def relayed_links(self) -> dict[str, tuple[set[str], set[str]]]:
        """The relays in use and on standby for each pair of nodes, such as `home-office`. Nodes are named by zone."""
        status = self.status()
        zones = {node["id"]: node["zone"] for node in status["nodes"]}
        return {
            "-".join(sorted(zones[node] for node in link["nodes"])): (
                {zones[node] for node in link["relays"]},
                {zones[node] for node in link["standby_relays"]},
            )
            for link in status["relayed_links"]
        }

    def request(self, key: str, path: str, *options: str | Path) -> bool:
        """Sends one S3 request to this machine's node, and returns whether it succeeded."""
        common = ["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*", "--user", key]
        signing = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256:UNSIGNED-PAYLOAD"]
        done = self._curl.attempt(*common, *signing, *options, f"http://127.0.0.1:3900/{path}")
        print(done.stderr, end="", flush=True)
        return done.returncode == 0
