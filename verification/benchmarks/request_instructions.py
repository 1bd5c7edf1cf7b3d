#!/usr/bin/env python3
"""Counts the instructions that a server executes for one S3 request of 1 KiB, on one node and on three.

Unlike CPU time, the count hardly depends on the load of the machine, so it shows small regressions. It excludes the
kernel. The cheapest of several rounds is reported, because the others also contain background work. Use optimised
binaries that were built in the same way. Requires valgrind.

With --cache-misses, it counts the misses of simulated first-level caches instead, which explain CPU time better. With
--session, it measures each binary a second time with temporary credentials that have a session policy.

The counts include SHA-256 without hardware support.
"""

import argparse
import contextlib
import itertools
import json
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.parse
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.harness import Binary, Client, Credentials, Trellis

BODY = bytes(range(256)) * 4
OPERATIONS = ("PUT", "GET", "HEAD", "DELETE")
SESSION_ACTIONS = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"]
SESSION_POLICY = {
    "Version": "2012-10-17",
    "Statement": [{"Effect": "Allow", "Action": SESSION_ACTIONS, "Resource": "arn:aws:s3:::cost/key-*"}],
}
# Fixed cache sizes make the counts independent of the machine.
CACHE_OPTIONS = ("--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=524288,8,64")
CACHE_MISS_EVENTS = ("I1mr", "D1mr", "D1mw")


class Workload:
    """Sends signed requests over one connection."""

    def __init__(self, port: int, credentials: Path) -> None:
        self.client = Client(f"127.0.0.1:{port}", Credentials.load(credentials))
        self.session_headers: dict[str, str] = {}

    def send(self, method: str, path: str, body: bytes | None = None, service: str = "s3") -> bytes:
        self.client.service = service
        self.client.signs_body = service != "s3"
        response = self.client.send(method, path, body, self.session_headers)
        if response.status >= 300:
            sys.exit(f"{method} {path} returned {response.status}: {response.body.decode(errors='replace')}")
        return response.body

    def start_session(self) -> None:
        form = urllib.parse.urlencode({"Action": "AssumeRole", "Policy": json.dumps(SESSION_POLICY)})
        fields = dict(re.findall(r"<(\w+)>([^<]+)", self.send("POST", "/", form.encode(), "sts").decode()))
        self.client.credentials = Credentials(fields["AccessKeyId"], fields["SecretAccessKey"])
        self.session_headers = {"x-amz-security-token": fields["SessionToken"]}

    def repeat(self, method: str, prefix: str, count: int) -> None:
        for number in range(count):
            self.send(method, f"/cost/{prefix}-{number}", BODY if method == "PUT" else None)


@contextlib.contextmanager
def cluster(binary: str, nodes: int, options: argparse.Namespace, directory: Path) -> Iterator[tuple[int, Workload]]:
    """Runs `trellis dev` under callgrind, and yields its process ID and a client."""
    valgrind = ["valgrind", "--quiet", "--tool=callgrind", f"--callgrind-out-file={directory}/profile"]
    valgrind += CACHE_OPTIONS if options.cache_misses else ()
    node = Trellis(Binary(binary, tuple(valgrind)), directory / "data")
    port = options.port
    with node.start_dev("--nodes", nodes, "--s3", f"127.0.0.1:{port}", "--admin", f"127.0.0.1:{port + 10}") as server:
        node.wait_for_dev(server)
        yield server.pid, Workload(port, node.data / "credentials.env")


def total(profile: Path) -> int:
    """The cache misses in a profile if it has them, and otherwise its instructions."""
    text = profile.read_text()
    names, counts = (re.findall(rf"^{field}: (.*)", text, re.MULTILINE)[0].split() for field in ("events", "totals"))
    totals = dict(zip(names, map(int, counts), strict=False))
    return sum(totals.get(event, 0) for event in CACHE_MISS_EVENTS) or totals["Ir"]


def label(binary: str, has_session: bool) -> str:
    return Path(binary).name + ("-session" if has_session else "")


def measure(binary: str, nodes: int, has_session: bool, options: argparse.Namespace) -> dict[str, float]:
    """The count per request of each operation."""
    profiles: dict[str, list[Path]] = {method: [] for method in OPERATIONS}
    with tempfile.TemporaryDirectory() as name, cluster(binary, nodes, options, Path(name)) as (pid, client):
        client.send("PUT", "/cost")
        if has_session:
            client.start_session()
        # A dump resets the counters, so the first round also contains the startup.
        for number, (round_, method) in enumerate(itertools.product(range(options.rounds), OPERATIONS), 1):
            client.repeat(method, f"key-{round_}", options.requests)
            subprocess.run(["callgrind_control", "--dump", str(pid)], check=True, capture_output=True)
            profiles[method].append(Path(name) / f"profile.{number}")
        cheapest = {method: min(rounds, key=total) for method, rounds in profiles.items()}
        if options.profiles:
            for method, profile in cheapest.items():
                shutil.copy(profile, options.profiles / f"{label(binary, has_session)}-{nodes}-{method}")
        return {method: total(profile) / options.requests for method, profile in cheapest.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="+", metavar="BINARY", help="later binaries are compared with the first")
    parser.add_argument("--nodes", type=int, action="append", help="a cluster size (default: 1 and 3)")
    parser.add_argument("--requests", type=int, default=100, help="requests per round (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=8, help="rounds per operation (default: %(default)s)")
    parser.add_argument("--port", type=int, default=27300, help="the first of 20 ports (default: %(default)s)")
    parser.add_argument("--profiles", type=Path, help="an existing directory for the input of callgrind_annotate")
    parser.add_argument("--cache-misses", action="store_true", help="count cache misses instead of instructions")
    parser.add_argument("--session", action="store_true", help="also measure requests with temporary credentials")
    options = parser.parse_args()
    if not shutil.which("valgrind"):
        sys.exit("valgrind is not installed; install it with your package manager")
    title = "cache misses per request" if options.cache_misses else "instructions per request"
    print(f"{title:<40}" + "".join(f"{method:>18}" for method in OPERATIONS))
    for nodes in options.nodes or [1, 3]:
        first: dict[str, float] = {}
        for binary, has_session in itertools.product(options.binaries, [False, True] if options.session else [False]):
            counts = measure(binary, nodes, has_session, options)
            first = first or counts
            cells = (f"{counts[method]:,.0f} ({counts[method] / first[method]:.2f})" for method in OPERATIONS)
            name = f"{label(binary, has_session)}, {nodes} node(s)"
            print(f"{name:<40}" + "".join(f"{cell:>18}" for cell in cells), flush=True)


if __name__ == "__main__":
    main()
