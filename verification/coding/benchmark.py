"""Measures the space and the read throughput of erasure-coded objects, beside MinIO with the same code.

    sudo PYTHONPATH=verification/upgrades python3 verification/coding/benchmark.py TRELLIS MINIO 2+1 4+2

Each store has one process for each fragment, on the loopback interface of a new network namespace. The stores take
turns, first with all nodes and then with one killed. Reads come from the page cache.
"""

import argparse
import contextlib
import ctypes
import functools
import os
import random
import re
import signal
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from pathlib import Path

from client import Client, Request
from contents import BUCKET, MIB
from nodes import TIMEOUT_S, Binary, Node, Violation, until
from sites import CODES, Sites

OBJECTS, OBJECT_BYTES = 12, 32 * MIB
CLIENTS = (1, 4)
# In a container, MinIO rejects peers in 127.0.0.0/8.
MINIO_HOST = "10.77.0.1"
CLONE_NEWNET = 0x40000000


class MinioNode(Node):
    drives: tuple[str, ...] = ()

    def server_arguments(self) -> list[str]:
        certificates = str(self.directory / "certificates")
        return ["server", "--certs-dir", certificates, "--address", f":{self.s3_port}", *self.drives]


def create_certificate(directory: Path) -> ssl.SSLContext:
    """Creates the certificate of all nodes, with the file names that MinIO expects, and a context that trusts it."""
    directory.mkdir()
    certificate, key = directory / "public.crt", directory / "private.key"
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=benchmark "
        f"-addext subjectAltName=IP:127.0.0.1,IP:{MINIO_HOST} -addext basicConstraints=CA:FALSE"
    )
    subprocess.run([*command.split(), "-out", certificate, "-keyout", key], check=True, capture_output=True)
    os.environ.update(TRELLIS_CERTIFICATE_FILE=str(certificate), TRELLIS_CERTIFICATE_KEY=str(key))
    return ssl.create_default_context(cafile=certificate)


def path_of(number: int) -> str:
    return f"/{BUCKET}/{number}"


@functools.cache
def body_of(number: int) -> bytes:
    return random.Random(number).randbytes(OBJECT_BYTES)


@dataclass
class Store:
    name: str
    client: Client
    nodes: list[Node]
    tls: ssl.SSLContext | None

    @contextlib.contextmanager
    def send(self, node: Node, request: Request) -> Iterator[HTTPResponse]:
        host = f"127.0.0.1:{node.s3_port}"
        connection = HTTPSConnection(host, context=self.tls) if self.tls else HTTPConnection(host)
        with contextlib.closing(connection):
            connection.request(
                request.method, request.path, request.body, self.client.signed_headers(request, host, "")
            )
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise Violation(f"{self.name} returned {response.status} for {request}: {response.read(400)!r}")
            yield response

    def call(self, node: Node, request: Request) -> bytes:
        with self.send(node, request) as response:
            return response.read()

    def serves(self) -> bool:
        with contextlib.suppress(OSError, Violation):
            return all(self.call(node, Request("GET", "/")) for node in self.nodes)
        return False

    def fill(self) -> None:
        until(f"{self.name} serves", self.serves)
        self.call(self.nodes[0], Request("PUT", f"/{BUCKET}"))
        for number in range(OBJECTS):
            self.call(self.nodes[0], Request("PUT", path_of(number), body=body_of(number)))

    def verify(self) -> None:
        """Reads every object, which also loads the page cache."""
        for number in range(OBJECTS):
            node = self.nodes[number % len(self.nodes)]
            if self.call(node, Request("GET", path_of(number))) != body_of(number):
                raise Violation(f"{self.name} returned wrong data for {path_of(number)}")

    def space(self, directory: str) -> float:
        """The allocated size of this directory on all nodes, as a multiple of the data's size."""
        files = [path for node in self.nodes for path in (node.data / directory).rglob("*") if path.is_file()]
        return sum(path.stat().st_blocks for path in files) * 512 / (OBJECTS * OBJECT_BYTES)

    def process_files(self, name: str) -> list[Path]:
        return [Path(f"/proc/{node.process.pid}/{name}") for node in self.nodes if node.process]

    def cpu_s(self) -> float:
        fields = [path.read_text().rpartition(")")[2].split() for path in self.process_files("stat")]
        return sum(int(ticks) for each in fields for ticks in each[11:13]) / os.sysconf("SC_CLK_TCK")

    def peak_mib(self) -> float:
        return (
            max(int(re.findall(r"VmHWM:\s+(\d+)", path.read_text())[0]) for path in self.process_files("status")) / 1024
        )

    def download_until(self, deadline: float, seed: int) -> int:
        """Downloads random objects through random nodes, and returns the number of bytes."""
        total, buffer, choices = 0, bytearray(MIB), random.Random(seed)
        while time.monotonic() < deadline:
            with self.send(choices.choice(self.nodes), Request("GET", path_of(choices.randrange(OBJECTS)))) as response:
                while count := response.readinto(buffer):
                    total += count
                if response.length:
                    raise Violation(f"{self.name} ended a response {response.length} bytes early")
        return total

    def measure(self, clients: int, seconds: float) -> tuple[float, float, float]:
        """Returns the throughput in MB/s, the CPU seconds of all nodes per GB, and the largest node's memory in MiB."""
        for path in self.process_files("clear_refs"):
            path.write_text("5")  # Resets the peak of the resident size.
        start, cpu_s = time.monotonic(), self.cpu_s()
        with ThreadPoolExecutor(clients) as pool:
            total = sum(pool.map(self.download_until, [start + seconds] * clients, range(clients)))
        return total / 1e6 / (time.monotonic() - start), (self.cpu_s() - cpu_s) / (total / 1e9), self.peak_mib()


def fill_trellis(sites: Sites, code: str, tls: ssl.SSLContext | None) -> Store:
    sites.apply("--erasure-code", code)
    store = Store("Trellis", Client(sites), list(sites.nodes), tls)
    store.fill()
    sites.nodes[0].must("bucket", "redundancy", BUCKET, "coded", "--yes")
    until("the conversion has finished", sites.is_coded)
    return store


def start_minio(sites: Sites, binary: Binary, code: str, tls: ssl.SSLContext | None) -> Store:
    """Starts as many nodes as `sites` has, with the same access key."""
    os.environ.update(
        MINIO_ROOT_USER=sites.credentials["AWS_ACCESS_KEY_ID"],
        MINIO_ROOT_PASSWORD=sites.credentials["AWS_SECRET_ACCESS_KEY"],
        MINIO_STORAGE_CLASS_STANDARD=f"EC:{code.partition('+')[2]}",
        MINIO_CI_CD="on",  # Allows drives on the root file system.
        MINIO_UPDATE="off",
        MINIO_BROWSER="off",
        MINIO_CALLHOME_ENABLE="off",
    )
    scheme = "https" if tls else "http"
    nodes = [MinioNode(sites.directory.parent, node.number, binary, sites.resources) for node in sites.nodes]
    for node in nodes:
        node.drives = tuple(f"{scheme}://{MINIO_HOST}:{each.s3_port}{each.data}" for each in nodes)
        node.start(binary)
    return Store("MinIO", Client(sites), list(nodes), tls)


def compare(stores: list[Store], case: str, rounds: int, seconds: float) -> None:
    for store in stores:
        store.verify()
    for clients in CLIENTS:
        results = [[store.measure(clients, seconds) for store in stores] for _ in range(rounds)]
        for store, figures in zip(stores, zip(*results, strict=True), strict=True):
            rates, cpu_s, memory_mib = zip(*figures, strict=True)
            print(
                f"{case}, clients: {clients}, {store.name:<8}{statistics.median(rates):5.0f} MB/s "
                f"({min(rates):.0f} to {max(rates):.0f}), {statistics.median(cpu_s):.2f} CPU s/GB, "
                f"{max(memory_mib):.0f} MiB",
                flush=True,
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("trellis", type=Path)
    parser.add_argument("minio", type=Path)
    parser.add_argument("codes", nargs="+", choices=CODES)
    parser.add_argument("--tls", action="store_true", help="use HTTPS, which also encrypts the links of MinIO")
    parser.add_argument("--rounds", type=int, default=3, help="the number of measurements (%(default)s)")
    parser.add_argument("--seconds", type=float, default=2, help="the duration of each (%(default)s)")
    arguments = parser.parse_args()
    if arguments.rounds < 1 or not arguments.seconds > 0:
        parser.error("--rounds and --seconds must be greater than 0")
    if ctypes.CDLL(None).unshare(CLONE_NEWNET):
        parser.error("a network namespace requires root")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "add", f"{MINIO_HOST}/32", "dev", "lo"], check=True)
    socket.setdefaulttimeout(TIMEOUT_S)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    for code in arguments.codes:
        with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as resources:
            sites = Sites(Path(directory, "sites"), Binary(arguments.trellis.resolve()), resources)
            tls = create_certificate(Path(directory, "certificates")) if arguments.tls else None
            sites.create(sum(map(int, code.split("+"))))
            # MinIO responds before all its drives are ready, so it starts first and is filled last.
            minio = start_minio(sites, Binary(arguments.minio.resolve()), code, tls)
            trellis = fill_trellis(sites, code, tls)
            minio.fill()
            print(f"{code}, space: Trellis {trellis.space('blocks'):.3f}, MinIO {minio.space(BUCKET):.3f}", flush=True)
            compare([trellis, minio], f"{code}, all nodes", arguments.rounds, arguments.seconds)
            for store in (trellis, minio):
                store.nodes.pop().kill()
            compare([trellis, minio], f"{code}, one node down", arguments.rounds, arguments.seconds)


if __name__ == "__main__":
    main()
