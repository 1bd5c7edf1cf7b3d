"""Protects a restic repository as the manual describes, and attacks it a year later with its own key."""

import contextlib
import datetime
import os
import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

from verification.harness import reserve_ports

from .clients import Account, http, status_of
from .drill import created_key, follow, manual_blocks
from .processes import Workspace, until
from .trellis import Cluster

BUCKET = "restic"
YEAR = datetime.timedelta(days=365)


def versions(account: Account) -> list[Any]:
    page = account.s3.list_object_versions(Bucket=BUCKET)
    assert not page["IsTruncated"]
    return [*page.get("Versions", []), *page.get("DeleteMarkers", [])]


class Node(Cluster):
    """A node of `trellis dev`, because a server applies lifecycle rules only after an hour."""

    def __init__(self, workspace: Workspace) -> None:
        self.workspace = workspace
        self.name = "first"
        self.address = f"127.0.0.1:{reserve_ports(1)[0]}"
        self.account = Account(f"http://{self.address}", self.name, "secret-of-first")
        self.variables = {"TRELLIS_DATA": str(workspace.path / "data")}
        credentials = {"TRELLIS_ACCESS_KEY_ID": self.name, "TRELLIS_SECRET_ACCESS_KEY": self.account.secret}
        self.server_variables = self.variables | credentials
        self.start(f"dev --partitions 16 --s3 {self.address}")

    def restart_a_year_later(self) -> None:
        self.process.terminate()
        self.process.wait()
        libraries = Path(shutil.which("restic") or "").parents[1] / "lib"
        variables = {
            "LD_PRELOAD": str(next(libraries.glob("*/faketime/libfaketimeMT.so.1"))),
            "FAKETIME": f"+{YEAR.days}d",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }
        self.variables |= variables
        self.server_variables |= variables
        # The rules run every five seconds, and the history lasts for an hour.
        command = ["trellis", "dev", "--s3", self.address, "--lifecycle-day", "120"]
        self.process = self.workspace.start(self.name, *command, variables=self.server_variables)
        until("it runs", lambda: http("GET", f"{self.account.url}/health/live") is not None, self.process)
        self.run(f"node confirm-date {(datetime.datetime.now(datetime.UTC) + YEAR).date()}")


def attack(thief: Account) -> None:
    s3 = thief.s3
    rule = {"ID": "all", "Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
    changes: list[Callable[[], object]] = [
        lambda: s3.delete_bucket_policy(Bucket=BUCKET),
        lambda: s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Suspended"}),
        lambda: s3.put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration={"Rules": [rule]}),
        lambda: s3.delete_bucket(Bucket=BUCKET),
    ]
    assert [status_of(change) for change in changes] == [403] * len(changes)
    for key in {version["Key"] for version in versions(thief)}:
        s3.put_object(Bucket=BUCKET, Key=key, Body=b"encrypted")
        s3.delete_object(Bucket=BUCKET, Key=key)
    targets = [{"Key": version["Key"], "VersionId": version["VersionId"]} for version in versions(thief)]
    assert {status_of(lambda: s3.delete_object(Bucket=BUCKET, **target)) for target in targets} == {403}  # noqa: B023
    assert len(s3.delete_objects(Bucket=BUCKET, Delete={"Objects": targets})["Errors"]) == len(targets)
    assert s3.list_objects_v2(Bucket=BUCKET)["KeyCount"] == 0


def run(workspace: Workspace) -> None:
    cluster = Node(workspace)
    laptop = created_key(cluster, cluster.run("key create laptop --no-buckets"))
    cluster.run(f"bucket create {BUCKET} --owner laptop")
    (recipe,) = manual_blocks("Before an attack", "ransomware")
    follow(cluster, re.sub(r"\bapp\b", BUCKET, recipe))
    assert cluster.json(f"bucket show {BUCKET}")["access"]["history_destroyers"] == ["first"]

    def restic(command: str, repository: str = f"s3:{laptop.url}/{BUCKET}") -> None:
        keys = {"AWS_ACCESS_KEY_ID": laptop.key, "AWS_SECRET_ACCESS_KEY": laptop.secret, "RESTIC_PASSWORD": "secret"}
        workspace.run("restic", "--no-cache", "--repo", repository, *command.split(), variables=keys)

    documents, letter = workspace.path / "documents", os.urandom(100_000)
    documents.mkdir()
    (documents / "letter").write_bytes(letter)
    (documents / "temporary").write_bytes(os.urandom(3 << 20))
    restic("init")
    restic("backup documents")
    (documents / "temporary").unlink()
    restic("backup documents")
    restic("forget --keep-last 1 --prune")

    def stored_bytes() -> int:
        return sum(version.get("Size", 0) for version in versions(cluster.account))

    assert stored_bytes() > 3 << 20

    def next_year(remove_tzinfo: bool = True) -> datetime.datetime:
        now = datetime.datetime.now(datetime.UTC) + YEAR
        return now.replace(tzinfo=None) if remove_tzinfo else now

    cluster.restart_a_year_later()
    with contextlib.ExitStack() as patches:
        for signer in {"botocore.auth", "botocore.crt.auth"} & set(sys.modules):
            patches.enter_context(mock.patch(f"{signer}.get_current_datetime", next_year))
        until("it serves", lambda: status_of(lambda: versions(laptop)) == 200, cluster.process)
        until("the pruned data has expired", lambda: stored_bytes() < 1 << 20, cluster.process)
        before = next_year().replace(microsecond=0) - datetime.timedelta(seconds=1)
        attack(laptop)
        cluster.run(f"bucket restore {BUCKET} --to {before.isoformat()}Z --yes")
        # restic does not use the C library, so its clock cannot be moved, and it reads a copy of the bucket instead.
        for entry in laptop.s3.list_objects_v2(Bucket=BUCKET)["Contents"]:
            file = workspace.path / "repository" / entry["Key"]
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(laptop.s3.get_object(Bucket=BUCKET, Key=entry["Key"])["Body"].read())
    restic("check --read-data --no-lock", "repository")
    restic("restore latest --no-lock --target restored", "repository")
    assert (workspace.path / "restored/documents/letter").read_bytes() == letter
