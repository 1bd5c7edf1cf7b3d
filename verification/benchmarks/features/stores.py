"""The processes of Trellis, MinIO, Garage and SeaweedFS. Each function returns a store that is ready for requests."""

import json
import random
import re
import shutil
import ssl
import tempfile
import time
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Self

from verification.harness import (
    Binary,
    Garage,
    Minio,
    Process,
    Seaweed,
    Trellis,
    Variables,
    generate_cluster,
    kill,
    until,
)
from verification.harness.system import KIB

from .client import Client
from .connection import HOST, TIMEOUT_S, Failure
from .signing import b64
from .workspace import Workspace, environment

WAIT_TIMEOUT_S = 300
# The offset of the port for websites from the S3 port.
WEBSITE_PORT = 9
# The bucket that every store has once it is ready.
FIRST_BUCKET = "first"
VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


def cpu_s(processes: Iterable[Process]) -> float:
    """The total CPU time. It comes from the CPU clocks, because /proc counts only ticks of 10 ms."""
    # This is the ID that clock_getcpuclockid(3) returns on Linux. Python has no binding for that function.
    return sum(time.clock_gettime(~process.pid << 3 | 2) for process in processes)


class Store(Client):
    """The processes of one store, and a client for its first node. The end of a `with` block removes the store."""

    def __init__(self, workspace: Workspace, name: str, tls: bool = False) -> None:
        context = ssl.create_default_context(cafile=workspace.certificate[0]) if tls else None
        super().__init__(next(workspace.ports), workspace.credentials, context)
        self.name = name
        self.directory = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=workspace.directory))
        self.log = self.directory / "log"
        # The node that runs administrative commands.
        self.first_node: Trellis | Garage | None = None
        self._workspace = workspace
        self.processes: list[Process] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        while self.processes:
            self.kill_last_node()
        shutil.rmtree(self.directory, ignore_errors=True)

    def binary(self, path: str | Path) -> Binary:
        return Binary(path, env=environment(None), cwd=self.directory, timeout_s=TIMEOUT_S)

    def add(self, process: Process) -> None:
        self.processes.append(self._workspace.stack.enter_context(process))

    def kill_last_node(self) -> None:
        kill(self.processes.pop())

    def cli(self, *arguments: object, ok: Collection[int] = (0,)) -> str:
        assert self.first_node, f"{self.name} has no commands"
        return self.first_node.run(*arguments, ok=ok)

    def until(self, description: str, condition: Callable[[], object], interval_s: float = 0.05) -> None:
        """Polls until the condition is true. A failed request counts as false."""
        until(
            description,
            condition,
            *self.processes,
            timeout_s=WAIT_TIMEOUT_S,
            interval_s=interval_s,
            ignoring=(OSError, Failure),
        )

    def wait_until_ready(self) -> Self:
        def stores_object() -> object:
            self.send(self.request("PUT", f"/{FIRST_BUCKET}"), ok=(200, 409))
            return self.send(self.request("PUT", f"/{FIRST_BUCKET}/key", body=bytes(KIB)))

        self.until(f"{self.name} stores an object", stores_object, interval_s=0.01)
        return self

    def create_bucket(self, *, is_versioned: bool = False) -> str:
        bucket = f"bucket-{random.getrandbits(40):x}"
        self.send(self.request("PUT", f"/{bucket}"))
        if self.name == "weed":
            # SeaweedFS fails concurrent writes until it has assigned volumes to the bucket.
            self.until("SeaweedFS has volumes", lambda: self.send_all(self.puts(bucket, ["first"], KIB)))
            self.send(self.request("DELETE", f"/{bucket}/first"))
        if is_versioned:
            self.configure_bucket(bucket, "versioning", VERSIONING)
        return bucket

    def cpu_s(self) -> float:
        return cpu_s(self.processes)

    def written_bytes(self) -> int:
        return self._sum_of_field("io", "write_bytes")

    def resident_mib(self) -> float:
        return self._sum_of_field("status", "VmRSS") / KIB

    def _sum_of_field(self, file: str, field: str) -> int:
        texts = (Path(f"/proc/{process.pid}/{file}").read_text() for process in self.processes)
        return sum(int(value) for text in texts for value in re.findall(rf"^{field}:\s+(\d+)", text, re.MULTILINE))


Starter = Callable[[Workspace], Store]


def trellis(workspace: Workspace, *, nodes: int = 1, tls: bool = False, settings: str = "") -> Store:
    """`settings` is appended to each node's configuration, with the port in place of `{website_port}`."""
    store = Store(workspace, "trellis", tls)
    binary = store.binary(workspace.options.trellis)
    directory = store.directory / "cluster"
    cluster = generate_cluster(binary, directory, nodes, "--s3", store.host, first_key=store.credentials)
    variables = {}
    if tls:
        certificate, key = workspace.certificate
        variables = {"TRELLIS_CERTIFICATE_FILE": str(certificate), "TRELLIS_CERTIFICATE_KEY": str(key)}
    for node in cluster:
        node.add_settings(settings.format(website_port=store.port + WEBSITE_PORT))
        store.add(node.start(variables))
    store.first_node = cluster[0]
    return store.wait_until_ready()


def trellis_dev(workspace: Workspace, *arguments: object) -> Store:
    store = Store(workspace, "trellis")
    node = Trellis(store.binary(workspace.options.trellis), store.directory / "data")
    store.add(node.start_dev("--s3", store.host, *arguments, variables=store.credentials.as_first_key()))
    return store.wait_until_ready()


def minio(workspace: Workspace, *, nodes: int = 1, tls: bool = False, settings: Variables | None = None) -> Store:
    store = Store(workspace, "minio", tls)
    variables = {
        "MINIO_CI_CD": "on",  # Allows drives on the root file system.
        "MINIO_SCANNER_SPEED": "slowest",  # Keeps background work out of the rows.
        "MINIO_KMS_SECRET_KEY": f"default:{b64(bytes(range(32)))}",  # SSE-S3 requires a key.
        **(settings or {}),
    }
    certificates = workspace.certificate[0].parent if tls else store.directory / "certificates"
    if nodes == 1:
        addresses = [store.host]
        drives = []
    else:
        # The client and the other nodes reach a node at different addresses.
        addresses = [f":{store.port + node}" for node in range(nodes)]
        host = workspace.options.minio_host
        drives = [f"http://{host}{address}{store.directory}/{node}" for node, address in enumerate(addresses)]
    options = ("--certs-dir", certificates)
    for number, address in enumerate(addresses):
        server = Minio(store.binary("minio"), store.directory / str(number))
        store.add(server.start(address, store.credentials, *options, drives=drives, variables=variables))
    return store.wait_until_ready()


def garage(workspace: Workspace, *, compression_level: int | str = "none") -> Store:
    store = Store(workspace, "garage")
    node = Garage(store.binary("garage"), store.directory, config=store.directory / "garage.toml", log=store.log)
    node.configure(
        s3=store.host,
        rpc=f"{HOST}:{store.port + 1}",
        secret=store.credentials.secret,
        website=f"{HOST}:{store.port + WEBSITE_PORT}",
        settings=f"compression_level = {json.dumps(compression_level)}",
    )
    store.add(node.start({"RUST_LOG": "garage=warn"}))
    node.create_layout({node.wait_for_id(store.processes[0]): "home"}, "100G")
    node.import_key(store.credentials)
    store.first_node = node
    return store.wait_until_ready()


def weed(workspace: Workspace, *, tls: bool = False) -> Store:
    store = Store(workspace, "weed", tls)
    identity = {
        "name": "a",
        "credentials": [{"accessKey": store.credentials.key, "secretKey": store.credentials.secret}],
        "actions": ["Admin", "Read", "Write", "List", "Tagging"],
    }
    (store.directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    options = ["-s3.config=s3.json", "-volume.max=500", "-master.volumeSizeLimitMB=1024"]
    if tls:
        certificate, key = workspace.certificate
        options += [f"-s3.cert.file={certificate}", f"-s3.key.file={key}"]
    node = Seaweed(store.binary("weed"), store.directory, log=store.log)
    # SeaweedFS writes its logs to TMPDIR.
    store.add(node.start(store.port, *options, variables={"TMPDIR": str(store.directory)}))
    return store.wait_until_ready()
