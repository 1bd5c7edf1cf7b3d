"""A committed repository stays usable, and the documented format suffices to read both it and a new snapshot.

Never regenerate the archive. It holds a repository with two snapshots and a cancelled run, its key, and `expected.json`,
which is the result of `visible_state` for the cluster that was backed up.
"""

import dataclasses
import hashlib
import json
from collections import defaultdict
from typing import Any

from . import contents, snapshot
from .clients import Account
from .drill import SECRET, created_key
from .processes import REPOSITORY, Workspace
from .read_backup import Repository
from .trellis import Cluster

ARCHIVE = REPOSITORY / "verification/tests/formats/backup-1.tar.gz"
BUCKETS = ["objects", "history", "locked"]
KEY_FILE = "--key-file backup.key"


def visible_state(owner: Account) -> Any:
    buckets = snapshot.take(owner, BUCKETS).items()
    state = {name: dataclasses.asdict(bucket) | {"items": sorted(bucket.items.items())} for name, bucket in buckets}
    return json.loads(json.dumps(state, default=str))


def assert_reader_finds(workspace: Workspace, state: Any) -> None:
    repository = Repository(workspace.path / "disk", workspace.path / "backup.key")
    histories: Any = {name: defaultdict(list) for name in BUCKETS}
    items = defaultdict(list)
    for bucket, entry in repository.entries(repository.newest_snapshot()):
        if "partition" in entry:
            items[bucket].append([[entry["partition"], entry["sort_key"]], sorted(map(str, entry["values"]))])
        else:
            digest = hashlib.sha256(b"".join(repository.body(entry))).hexdigest()
            histories[bucket][entry["key"]].append(digest if "etag" in entry else None)
    for name, bucket in state.items():
        expected = {key: [version.get("content") for version in history] for key, history in bucket["histories"].items()}
        assert (histories[name], items[name]) == (expected, bucket["items"]), name


def assert_listing_matches(cluster: Cluster, state: Any) -> None:
    current = [
        (name, key)
        for name, bucket in state.items()
        for key, history in bucket["histories"].items()
        if history[-1].get("content")
    ]
    listed = json.loads(cluster.run(f"backup ls ./disk --json {KEY_FILE}"))
    assert [(entry["bucket"], entry["key"]) for entry in listed if entry["bucket"] in state] == sorted(current), listed
    header, *rows = cluster.run(f"backup ls ./disk history/two --all {KEY_FILE}").splitlines()
    assert header.split()[:2] == ["MODIFIED", "SIZE"] and len(rows) == 1, rows
    assert rows[0].endswith(f"9.0 MiB  {listed[0]['snapshot']}  history/two packs"), rows
    cluster.run(f"backup ls ./disk history/absent {KEY_FILE}", status=1)
    found = json.loads(cluster.run(f"backup ls ./disk --name PACK --json {KEY_FILE}"))
    assert [entry["key"] for entry in found] == ["two packs"], found
    cluster.run(f"backup ls ./disk objects --name packs --all {KEY_FILE}", status=1)


def assert_bodies_are_shared(workspace: Workspace, original: Any) -> None:
    """The copy of an entry without a hash has its extents, and every new entry has a hash."""
    repository = Repository(workspace.path / "disk", workspace.path / "backup.key")
    entries = {entry.get("key"): entry for _, entry in repository.entries(repository.newest_snapshot())}
    assert "sha256" not in original and entries["copy"]["body"] == original["body"], entries["copy"]
    assert all("sha256" in entries[key] for key in ("copy", "two packs")), entries


def add_operator(cluster: Cluster, name: str, *actions: str) -> None:
    """Creates a key and a profile that may perform these actions in all buckets."""
    policy = {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": actions, "Resource": "*"}}
    (cluster.workspace.path / "policy.json").write_text(json.dumps(policy))
    cluster.run(f"policy set {name} policy.json")
    created_key(cluster, cluster.run(f"key create {name} --operator")).add_profile(cluster.workspace, name)
    cluster.run(f"policy attach {name} --key {name}")


def run(workspace: Workspace) -> None:
    workspace.run("tar", "--extract", "--file", str(ARCHIVE))
    expected = json.loads((workspace.path / "expected.json").read_text())
    assert_reader_finds(workspace, expected)

    cluster = Cluster(workspace, "new")
    add_operator(cluster, "restore", "s3:*")
    cluster.run(f"backup restore ./disk restore --settings {KEY_FILE}")
    owner = cluster.account.with_key("owner", SECRET)
    assert visible_state(owner) == expected

    contents.upload_parts(owner.s3, "history", "two packs", [9 * contents.MIB, 1000])
    repository = Repository(workspace.path / "disk", workspace.path / "backup.key")
    stored = (entry for bucket, entry in repository.entries(repository.newest_snapshot()) if bucket == "objects")
    original = next(entry for entry in stored if entry.get("size") and "parts" not in entry)
    owner.s3.put_object(Bucket="history", Key="copy", Body=b"".join(repository.body(original)))
    owner.add_profile(workspace, "cluster")
    for command in ("create cluster ./disk", "prune ./disk", "prune ./disk --keep-daily 1", "check ./disk --read-data 100"):
        cluster.run(f"backup {command} {KEY_FILE}")
    state = visible_state(owner)
    assert_reader_finds(workspace, state)
    assert_bodies_are_shared(workspace, original)
    assert_listing_matches(cluster, state)

    # Only a prune needs the permission to delete.
    add_operator(cluster, "append", "s3:GetObject", "s3:PutObject", "s3:ListBucket")
    cluster.run(f"backup init restore/vault {KEY_FILE}")
    assert "nothing can be restored" in cluster.run(f"backup check restore/vault {KEY_FILE}", status=1)
    for _ in range(2):
        cluster.run(f"backup create cluster/locked append/vault {KEY_FILE}")
    cluster.run(f"backup prune append/vault --keep-daily 1 {KEY_FILE}", status=1)
    cluster.run(f"backup prune restore/vault --keep-daily 1 {KEY_FILE}")
    assert cluster.json(f"backup check append/vault --read-data 100 {KEY_FILE}")["snapshots"] == 1
