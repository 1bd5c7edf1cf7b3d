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

from client import Client
from connection import HOST, Failure
from harness import Process, kill, until
from signing import b64
from system import KIB
from workspace import Variables, Workspace, command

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
        # The words before and after the arguments of an administrative command.
        self.cli_prefix: list[object] = []
        self.cli_suffix: list[object] = []
        self._workspace = workspace
        self.processes: list[Process] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        while self.processes:
            self.kill_last_node()
        shutil.rmtree(self.directory, ignore_errors=True)

    def spawn(self, *arguments: object, variables: Variables | None = None) -> None:
        self.processes.append(self._workspace.spawn(arguments, self.directory, variables))

    def kill_last_node(self) -> None:
        kill(self.processes.pop())

    def cli(self, *arguments: object, ok: Collection[int] = (0,)) -> str:
        return command(*self.cli_prefix, *arguments, *self.cli_suffix, ok=ok)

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
    binary = workspace.options.trellis
    cluster = store.directory / "cluster"
    command(binary, "config", "generate", "--nodes", nodes, "--folder", cluster, "--s3", store.host)
    (cluster / "credentials.env").write_text(
        f"AWS_ACCESS_KEY_ID={store.credentials.key}\nAWS_SECRET_ACCESS_KEY={store.credentials.secret}\n"
    )
    variables = {}
    if tls:
        certificate, key = workspace.certificate
        variables = {"TRELLIS_CERTIFICATE_FILE": str(certificate), "TRELLIS_CERTIFICATE_KEY": str(key)}
    for number in range(1, nodes + 1):
        config = cluster / f"node-{number}.toml"
        config.write_text(f"{config.read_text()}\n{settings.format(website_port=store.port + WEBSITE_PORT)}")
        store.spawn(binary, "server", "--config", config, variables=variables)
    store.cli_prefix = [binary]
    store.cli_suffix = ["--data", cluster / "node-1"]
    return store.wait_until_ready()


def trellis_dev(workspace: Workspace, *arguments: object) -> Store:
    store = Store(workspace, "trellis")
    variables = {"TRELLIS_ACCESS_KEY_ID": store.credentials.key, "TRELLIS_SECRET_ACCESS_KEY": store.credentials.secret}
    options = ["--data", store.directory / "data", "--s3", store.host, *arguments]
    store.spawn(workspace.options.trellis, "dev", *options, variables=variables)
    return store.wait_until_ready()


def minio(workspace: Workspace, *, nodes: int = 1, tls: bool = False, settings: Variables | None = None) -> Store:
    store = Store(workspace, "minio", tls)
    variables = {
        "MINIO_ROOT_USER": store.credentials.key,
        "MINIO_ROOT_PASSWORD": store.credentials.secret,
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
        "MINIO_CI_CD": "on",  # Allows drives on the root file system.
        "MINIO_SCANNER_SPEED": "slowest",  # Keeps background work out of the rows.
        "MINIO_KMS_SECRET_KEY": f"default:{b64(bytes(range(32)))}",  # SSE-S3 requires a key.
        **(settings or {}),
    }
    certificates = workspace.certificate[0].parent if tls else store.directory / "certificates"
    if nodes == 1:
        addresses = [store.host]
        drives = [f"{store.directory}/0"]
    else:
        # The client and the other nodes reach a node at different addresses.
        addresses = [f":{store.port + node}" for node in range(nodes)]
        host = workspace.options.minio_host
        drives = [f"http://{host}{address}{store.directory}/{node}" for node, address in enumerate(addresses)]
    for address in addresses:
        store.spawn("minio", "server", "--certs-dir", certificates, "--address", address, *drives, variables=variables)
    return store.wait_until_ready()


def garage(workspace: Workspace, *, compression_level: int | str = "none") -> Store:
    store = Store(workspace, "garage")
    config = store.directory / "garage.toml"
    config.write_text(f"""
        metadata_dir = "{store.directory}/meta"
        data_dir = "{store.directory}/data"
        replication_factor = 1
        compression_level = {json.dumps(compression_level)}
        rpc_bind_addr = "{HOST}:{store.port + 1}"
        rpc_public_addr = "{HOST}:{store.port + 1}"
        rpc_secret = "{store.credentials.secret}"
        [s3_api]
        s3_region = "{store.credentials.region}"
        api_bind_addr = "{store.host}"
        [s3_web]
        bind_addr = "{HOST}:{store.port + WEBSITE_PORT}"
        root_domain = ".localhost"
    """)
    store.cli_prefix = ["garage", "-c", config]
    store.spawn(*store.cli_prefix, "server", variables={"RUST_LOG": "garage=warn"})
    store.until("Garage accepts commands", lambda: store.cli("status"))
    node = store.cli("node", "id", "-q").partition("@")[0]
    store.cli("layout", "assign", "-z", "home", "-c", "100G", node)
    store.cli("layout", "apply", "--version", 1)
    store.cli("key", "import", "--yes", store.credentials.key, store.credentials.secret)
    store.cli("key", "allow", "--create-bucket", store.credentials.key)
    return store.wait_until_ready()


def weed(workspace: Workspace, *, tls: bool = False) -> Store:
    store = Store(workspace, "weed", tls)
    identity = {
        "name": "a",
        "credentials": [{"accessKey": store.credentials.key, "secretKey": store.credentials.secret}],
        "actions": ["Admin", "Read", "Write", "List", "Tagging"],
    }
    (store.directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    options = [
        f"-dir={store.directory}",
        f"-ip={HOST}",
        f"-ip.bind={HOST}",
        "-s3",
        "-s3.config=s3.json",
        "-s3.port.iceberg=0",
        "-master.telemetry=false",
        "-volume.max=500",
        "-master.volumeSizeLimitMB=1024",
    ]
    for index, server in enumerate(["s3", "master", "volume", "filer"]):
        port = store.port + 2 * index
        options += [f"-{server}.port={port}", f"-{server}.port.grpc={port + 1}"]
    if tls:
        certificate, key = workspace.certificate
        options += [f"-s3.cert.file={certificate}", f"-s3.key.file={key}"]
    # SeaweedFS writes its logs to TMPDIR.
    store.spawn("weed", "server", *options, variables={"TMPDIR": str(store.directory)})
    return store.wait_until_ready()
