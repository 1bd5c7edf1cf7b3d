"""Moves a bucket out of SeaweedFS, whose ListObjectVersions omits keys."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import snapshot
from botocore.exceptions import BotoCoreError, ClientError
from clients import Account
from harness import reserve_ports
from processes import Workspace, until
from trellis import Cluster, mirror


class Seaweed:
    def __init__(self, workspace: Workspace) -> None:
        names = [f"{service}.port{kind}" for service in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        ports = dict(zip(names, reserve_ports(len(names)), strict=True))
        self.account = Account(f"http://127.0.0.1:{ports['s3.port']}", "root", "root-password")
        (workspace.path / "seaweed").mkdir()
        command = (
            "weed server -s3 -dir=seaweed -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -s3.port.iceberg=0 "
            "-filer.localSocket=filer.sock -s3.localSocket=s3.sock -volume.max=200 -master.volumeSizeLimitMB=64"
        )
        options = [f"-{name}={port}" for name, port in ports.items()]
        variables = {"AWS_ACCESS_KEY_ID": self.account.key, "AWS_SECRET_ACCESS_KEY": self.account.secret}
        until("it serves", self.serves, workspace.start("seaweed", *command.split(), *options, variables=variables))

    def serves(self) -> bool:
        """Whether a write succeeds. The S3 port responds before the volume server has joined."""
        s3 = self.account.s3
        with contextlib.suppress(BotoCoreError, ClientError):
            if not s3.list_buckets()["Buckets"]:
                s3.create_bucket(Bucket="probe")
            return bool(s3.put_object(Bucket="probe", Key="probe", Body=b"probe"))
        return False


def run(workspace: Workspace) -> None:
    old, new = Seaweed(workspace).account, Cluster(workspace, "new").account
    old.add_profile(workspace, "old")
    new.add_profile(workspace, "new")
    old.s3.create_bucket(Bucket="family")
    keys = ["photos-2019/omitted", *(f"photos/{number:04}" for number in range(1010))]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: old.s3.put_object(Bucket="family", Key=key, Body=b"photo"), keys))
    mirror(workspace, "old/family new --verify")
    assert [entry["Key"] for entry in snapshot.list_entries(new.s3, "family")] == keys

    # SeaweedFS lists a null version last, even if it is the latest.
    old.s3.create_bucket(Bucket="drafts")
    for status in ("Enabled", "Suspended"):
        old.s3.put_bucket_versioning(Bucket="drafts", VersioningConfiguration={"Status": status})
        old.s3.put_object(Bucket="drafts", Key="letter", Body=status.encode())
    mirror(workspace, "old/drafts new --verify")
    assert new.s3.get_object(Bucket="drafts", Key="letter")["Body"].read() == b"Suspended"
