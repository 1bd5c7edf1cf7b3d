"""Moves a bucket out of SeaweedFS, whose ListObjectVersions omits keys."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

from botocore.exceptions import BotoCoreError, ClientError

from verification import harness
from verification.harness import reserve_ports

from . import snapshot
from .clients import Account
from .processes import Workspace, until
from .trellis import Cluster, mirror


class Seaweed:
    def __init__(self, workspace: Workspace) -> None:
        port = reserve_ports(harness.Seaweed.PORT_COUNT).start
        self.account = Account(f"http://127.0.0.1:{port}", "root", "root-password")
        node = harness.Seaweed(workspace.binary("weed"), workspace.path / "seaweed")
        node.data.mkdir()
        options = "-filer.localSocket=filer.sock -s3.localSocket=s3.sock -volume.max=200 -master.volumeSizeLimitMB=64"
        variables = {"AWS_ACCESS_KEY_ID": self.account.key, "AWS_SECRET_ACCESS_KEY": self.account.secret}
        process = workspace.cleanup.enter_context(node.start(port, *options.split(), variables=variables))
        until("it serves", self.serves, process)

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
