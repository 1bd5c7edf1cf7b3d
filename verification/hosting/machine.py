"""A cluster of three nodes on loopback addresses, a shell for the manual's commands, and Caddy."""

import contextlib
import os
import pty
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from verification.harness import Binary, Client, Credentials, Process, Response, Trellis, Variables, until
from verification.harness.system import run
from verification.relays.machines import TIMEOUT_S, require

NODES = {"home": "127.0.0.1", "office": "127.0.0.2", "garden": "127.0.0.3"}
# The names that lead to the proxy.
DOMAINS = [
    "localhost",
    *(f"{name}.example.org" for name in ("s3", "www", "console")),
    *(f"{name}.example" for name in ("anna", "www.anna", "ben", "moved", "private", "files", "unknown")),
]
# Caddy issues the certificates itself, and leaves the machine's trust store alone.
CADDY_OPTIONS = "admin off\nlocal_certs\nskip_install_trust\nocsp_stapling off\n"
SHELL_FUNCTIONS = 'sudo() { "$@"; }; trellis() { "$BINARY" "$@"; }'


def set_up_network(directory: Path) -> None:
    """Call this only in the script's own namespaces."""
    lines = [f"{address} {name}\n" for name, address in NODES.items()] + [f"127.0.0.1 {name}\n" for name in DOMAINS]
    (directory / "hosts").write_text("".join(lines))
    run("mount", "--bind", directory / "hosts", "/etc/hosts")
    run("ip", "link", "set", "lo", "up")


def unroutable_attempts() -> int:
    """Counts connections to addresses outside the namespace, and datagrams to a name server on its loopback interface."""
    names_and_values = [line.split() for line in Path("/proc/net/snmp").read_text().splitlines()]
    counters = {
        f"{names[0]}{name}": value
        for names, values in zip(names_and_values[::2], names_and_values[1::2], strict=True)
        for name, value in zip(names, values, strict=True)
    }
    return int(counters["Ip:OutNoRoutes"]) + int(counters["Udp:NoPorts"])


def send(
    host: str, request: str, key: Credentials | None = None, body: bytes = b"", *, has_tls: bool = True
) -> Response:
    """Sends a request such as `GET /` over a new connection. A failure to connect returns status 0."""
    method, target = request.split()
    with Client(host, key, has_tls=has_tls) as client:
        return client.attempt(method, target, body)


def expect(response: Response, status: int, text: bytes = b"") -> None:
    require(response.status == status and text in response.body, f"expected {status} with {text!r}, but got {response}")


class Machine:
    """The nodes have the default ports. Commands run in `directory`, and reach the first node."""

    def __init__(self, binary: Path, directory: Path) -> None:
        self.directory = directory
        cluster = directory / "cluster"
        trellis = Binary(binary).isolated({})
        trellis.run("config", "generate", "--folder", cluster, "--hosts", ",".join(NODES.values()), "--partitions", 16)
        self.nodes = {name: Trellis(trellis, cluster / f"node-{number}") for number, name in enumerate(NODES, 1)}
        for name, node in self.nodes.items():
            node.config.write_text(node.config.read_text().replace("0.0.0.0", NODES[name]))
        self.operator = Credentials.load(cluster / "credentials.env")
        self.variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "BINARY": str(binary),
            "TRELLIS_DATA": str(self.nodes["home"].data),
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        self.processes: dict[str, Process] = {}
        self._cleanup = contextlib.ExitStack()

    def close(self) -> None:
        self._cleanup.close()

    def start_nodes(self, variables: Variables | None = None) -> None:
        for name, node in self.nodes.items():
            self.processes[name] = self._cleanup.enter_context(node.start(variables))
        self.wait(
            "the nodes are ready",
            lambda: all(send(f"{name}:3900", "GET /health", has_tls=False).is_ok for name in NODES),
        )

    def start_caddy(self, configuration: str) -> None:
        """Starts Caddy with its local authority, which all later requests and commands trust."""
        rest = configuration.removeprefix("{\n") if configuration.startswith("{\n") else "}\n" + configuration
        file = self.save("Caddyfile", "{\n" + CADDY_OPTIONS + rest)
        caddy = Binary("caddy").isolated({"HOME": str(self.directory), "XDG_DATA_HOME": str(self.directory)})
        process = caddy.start("run", "--config", file, log=self.directory / "caddy.log")
        self.processes["caddy"] = self._cleanup.enter_context(process)
        self.trust(self.directory / "caddy/pki/authorities/local/root.crt")
        self.wait("Caddy serves S3", lambda: send("s3.example.org", "GET /health").is_ok)

    def trust(self, certificate: Path) -> None:
        os.environ["SSL_CERT_FILE"] = str(certificate)
        self.variables |= dict.fromkeys(["CURL_CA_BUNDLE", "AWS_CA_BUNDLE"], str(certificate))

    def sign_commands_with(self, key: Credentials) -> None:
        self.variables |= {"AWS_ACCESS_KEY_ID": key.key, "AWS_SECRET_ACCESS_KEY": key.secret}

    def wait(self, description: str, condition: Callable[[], object], interval_s: float = 0.1) -> None:
        until(description, condition, *self.processes.values(), timeout_s=TIMEOUT_S, interval_s=interval_s)

    def save(self, name: str, text: str) -> Path:
        file = self.directory / name
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)
        return file

    def run(self, script: str, typed: str = "", status: int = 0) -> str:
        """Runs a script, with a terminal as its standard input."""
        print(f"$ {script.strip()}", flush=True)
        start = time.monotonic()
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, f"{typed}\n".encode())
            done = subprocess.run(
                ["bash", "-euo", "pipefail", "-c", f"{SHELL_FUNCTIONS}\n{script}"],
                cwd=self.directory,
                env=self.variables,
                stdin=terminal,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=TIMEOUT_S,
                check=False,
            )
        finally:
            os.close(keyboard)
            os.close(terminal)
        print(f"{done.stdout}(after {time.monotonic() - start:.1f} s)", flush=True)
        require(done.returncode == status, f"`{script.strip()}` exited with {done.returncode}, not {status}")
        return done.stdout
