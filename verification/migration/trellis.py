"""A Trellis cluster, and runs of `trellis mirror`."""

import json
import shutil
from collections.abc import Callable
from typing import Any

from verification.harness import kill, reserve_ports

from .clients import Account, http
from .processes import Workspace, until

# The exit code of a mirror or an import that could not preserve everything.
INCOMPLETE = 3


class Cluster:
    def __init__(self, workspace: Workspace, name: str) -> None:
        """Creates a cluster of one node, whose operator key has the ID `name`."""
        self.workspace, self.name, self.directory = workspace, name, workspace.path / name
        s3, k2v, links, admin, metrics, website = (f"127.0.0.1:{port}" for port in reserve_ports(6))
        self.account = Account(f"http://{s3}", name, f"secret-of-{name}", k2v_url=f"http://{k2v}")
        self.admin_url, self.metrics_url = f"http://{admin}", f"http://{metrics}/metrics"
        self.website_url = f"http://{website}"
        self.variables = {"TRELLIS_CONFIG": str(self.directory / "trellis.toml")}
        self.server_variables = self.variables | {
            "TRELLIS_ACCESS_KEY_ID": name,
            "TRELLIS_SECRET_ACCESS_KEY": self.account.secret,
            "TRELLIS_K2V_LISTEN": k2v,
            "TRELLIS_WEBSITE_LISTEN": website,
            "TRELLIS_LOG_FILTER": "warn",
        }
        self.directory.mkdir()
        self.start(
            f"up --machines 1 --foreground --zone home --partitions 16 --config {name}/trellis.toml --data {name}/data "
            f"--s3 {s3} --links {links} --address {links} --admin {admin} --metrics {metrics}"
        )
        self.run(f"key allow {name} --operator")

    def start(self, command: str = "server") -> None:
        self.process = self.workspace.start(self.name, "trellis", *command.split(), variables=self.server_variables)
        until("it is ready", lambda: http("GET", f"{self.account.url}/health/ready") is not None, self.process)

    def metric(self, name: str) -> float:
        samples = dict(line.rpartition(" ")[::2] for line in http("GET", self.metrics_url).decode().splitlines())
        return float(samples[name])

    def run(self, command: str, status: int = 0) -> str:
        return self.workspace.run("trellis", *command.split(), status=status, variables=self.variables)

    def json(self, command: str) -> Any:
        return json.loads(self.run(f"{command} --json"))

    def use_migration_key(self) -> None:
        """Creates the key that the manual uses for a migration, and makes it the account."""
        key = self.json("key create migration --operator")
        self.account = self.account.with_key(key["id"], key["secret"])

    def end_compatibility_mode(self, bucket: str) -> None:
        """Gives a migrated bucket the behaviour of S3, as the manual describes."""
        s3 = self.account.s3
        tags = [
            tag | {"Value": "off"} if tag["Key"] == "trellis-compatibility" else tag
            for tag in s3.get_bucket_tagging(Bucket=bucket)["TagSet"]
        ]
        s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": tags})
        s3.delete_bucket_ownership_controls(Bucket=bucket)
        s3.delete_public_access_block(Bucket=bucket)

    def destroy(self) -> None:
        kill(self.process)
        shutil.rmtree(self.directory)

    def apply_twice(self, file: str) -> None:
        """Checks that a preview changes nothing, and that nothing is left to change after the file is applied."""
        keys = self.json("key list")
        self.run(f"apply {file} --diff", status=2)
        assert self.json("key list") == keys
        self.run(f"apply {file}")
        self.run(f"apply {file} --diff")


def mirror(workspace: Workspace, arguments: str, status: int = 0) -> Any:
    """Runs `trellis mirror`, and returns its report."""
    report = json.loads(workspace.run("trellis", "mirror", "--json", *arguments.split(), status=status))
    assert report["complete"] == (status == 0), report
    return report


def loss_names(report: Any) -> set[str]:
    return {loss["name"] for loss in report["losses"]}


def kill_mirror(workspace: Workspace, arguments: str, condition: str, holds: Callable[[], object]) -> None:
    """Kills a run as soon as a condition holds. At its rate limit, a large object takes minutes."""
    process = workspace.start("mirror", "trellis", "mirror", "--rate-limit", "30kB/s", *arguments.split())
    until(condition, holds, process)
    assert process.poll() is None, "the run ended before it was killed"
    kill(process)


def assert_nothing_to_copy(workspace: Workspace, arguments: str, report: Any) -> None:
    """Accepts the losses of an earlier run by name, and checks that the next one is complete without a change."""
    accepted = "".join(f" --accept-loss {name}" for name in loss_names(report))
    counts = mirror(workspace, f"{arguments} --verify{accepted}")["counts"]
    changes = {name: counts[name] for name in ("versions", "delete_markers", "updated", "deleted", "items")}
    assert not any(changes.values()), f"a second run made changes: {changes}"
