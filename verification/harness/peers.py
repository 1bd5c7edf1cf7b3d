"""Nodes of the stores with which Trellis is compared. Any setting that affects a measurement comes from the caller."""

from collections.abc import Collection, Sequence

from .node import START_TIMEOUT_S, Node
from .process import CommandFailed, Process, Variables, until
from .signing import Credentials


class Garage(Node):
    def configure(
        self,
        *,
        s3: str,
        rpc: str,
        secret: str,
        advertised: str | None = None,
        website: str | None = None,
        k2v: str | None = None,
        replicas: int = 1,
        region: str = "us-east-1",
        blocks: str = "data",
        settings: str = "",
    ) -> None:
        """Writes the configuration. `blocks` names a subdirectory, and `settings` has additional lines of TOML."""
        lines = [
            f'metadata_dir = "{self.data}/meta"',
            f'data_dir = "{self.data}/{blocks}"',
            f"replication_factor = {replicas}",
            f'rpc_bind_addr = "{rpc}"',
            f'rpc_public_addr = "{advertised or rpc}"',
            f'rpc_secret = "{secret}"',
            f's3_api = {{ api_bind_addr = "{s3}", s3_region = "{region}" }}',
        ]
        if website:
            lines.append(f's3_web = {{ bind_addr = "{website}", root_domain = ".localhost" }}')
        if k2v:
            lines.append(f'k2v_api = {{ api_bind_addr = "{k2v}" }}')
        self.config.write_text("\n".join([*lines, settings, ""]))

    def start(self, variables: Variables | None = None) -> Process:
        return self._start("-c", self.config, "server", variables=variables)

    def run(self, *arguments: object, ok: Collection[int] = (0,)) -> str:
        return self.binary.run("-c", self.config, *arguments, ok=ok)

    def wait_for_id(self, process: Process) -> str:
        """Waits until the node accepts commands, and returns its ID."""
        until(
            "Garage accepts commands",
            lambda: self.run("status"),
            process,
            timeout_s=START_TIMEOUT_S,
            interval_s=0.05,
            ignoring=(CommandFailed,),
        )
        return self.run("node", "id", "-q").partition("@")[0]

    def create_layout(self, zones: dict[str, str], capacity: str) -> None:
        """Applies the first layout. `zones` has the zone of each node, by its ID."""
        for node, zone in zones.items():
            self.run("layout", "assign", "-z", zone, "-c", capacity, node)
        self.run("layout", "apply", "--version", 1)

    def import_key(self, credentials: Credentials, *, can_create_buckets: bool = True) -> None:
        self.run("key", "import", "--yes", credentials.key, credentials.secret)
        if can_create_buckets:
            self.run("key", "allow", "--create-bucket", credentials.key)


class Minio(Node):
    def start(
        self, address: str, root: Credentials, *options: object, drives: Sequence[object] = (), variables: Variables
    ) -> Process:
        """A cluster needs the URLs of all `drives`. A single node uses its data directory."""
        variables = {
            "MINIO_ROOT_USER": root.key,
            "MINIO_ROOT_PASSWORD": root.secret,
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
            **variables,
        }
        return self._start("server", *options, "--address", address, *(drives or [self.data]), variables=variables)


class Seaweed(Node):
    SERVERS = ("s3", "master", "volume", "filer")
    PORT_COUNT = 2 * len(SERVERS)

    def start(self, s3_port: int, *options: str, variables: Variables) -> Process:
        """Starts all servers in one process, on `PORT_COUNT` consecutive loopback ports."""
        common = ["-s3", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3.port.iceberg=0", "-master.telemetry=false"]
        for index, server in enumerate(self.SERVERS):
            port = s3_port + 2 * index
            common += [f"-{server}.port={port}", f"-{server}.port.grpc={port + 1}"]
        return self._start("server", f"-dir={self.data}", *common, *options, variables=variables)
