"""Backups and restores of a cluster that has lost data, has changed, or has new IDs."""

import json
import os
import shutil
import subprocess
from typing import Any

from verification.harness import kill

from .clients import http, status_of
from .drill import created_key
from .processes import TIMEOUT_S, Workspace
from .trellis import INCOMPLETE, Cluster

NOBODY = 65534


def backup(cluster: Cluster, command: str, status: int = 0) -> Any:
    return json.loads(cluster.run(f"backup {command} --key-file backup.key --json", status))


def corrupt(cluster: Cluster, *contents: bytes) -> None:
    """Restarts the node, after overwriting these contents in its files."""
    cluster.process.terminate()
    cluster.process.wait()
    for path in filter(os.path.isfile, (cluster.directory / "data").rglob("*")):
        for content in contents:
            if (offset := path.read_bytes().find(content)) >= 0:
                with path.open("r+b") as file:
                    file.seek(offset)
                    file.write(bytes(len(content)))
    cluster.start()


def backup_problems(cluster: Cluster) -> list[str]:
    report = cluster.json("status")
    return [problem["summary"] for problem in report["overall"]["problems"] if "backup" in problem["code"]]


def check_failures_are_recorded(cluster: Cluster) -> None:
    """Also checks that a run as root leaves the repository to its owner."""
    disk = cluster.workspace.path / "disk"
    if os.geteuid() == 0:
        cluster.workspace.run("chown", "-R", f"{NOBODY}:{NOBODY}", "disk")
    backup(cluster, "create cluster ./disk --record nightly")
    assert {path.stat().st_uid for path in disk.rglob("*")} == {disk.stat().st_uid}
    unmounted = disk.rename(disk.with_name("unmounted"))
    cluster.run("backup create cluster ./disk --record nightly --key-file backup.key", 1)
    assert backup_problems(cluster) == ["the last run of backup nightly failed"]
    unmounted.rename(disk)
    backup(cluster, "create cluster ./disk --record nightly")
    assert backup_problems(cluster) == []
    shutil.rmtree(disk / "packs")
    backup(cluster, "prune ./disk --keep-daily 1", status=1)
    backup(cluster, "check ./disk", status=1)
    assert sorted(backup_problems(cluster)) == [
        "backup nightly is damaged, and its newest snapshot is not known to be intact",
        "the last prune of backup nightly failed",
    ]
    backup(cluster, "create cluster ./disk")
    (advice,) = backup(cluster, "check ./disk --read-data 100", status=1)["notes"]
    assert advice.startswith("the newest snapshot does not use the damaged files"), advice
    assert backup_problems(cluster) == ["the last prune of backup nightly failed"]
    assert cluster.json("status")["backups"][0]["old_damage"]
    backup(cluster, "prune ./disk --keep-daily 1")
    backup(cluster, "check ./disk")
    assert backup_problems(cluster) == []


def check_terminal_confirms_a_restore_without_keys(workspace: Workspace) -> None:
    empty = Cluster(workspace, "empty")
    command = ["trellis", "backup", "restore", "./disk", "--key-file=backup.key"]
    environment = workspace.variables | empty.variables
    keyboard, terminal = os.openpty()
    for reply, buckets in [(b"\n", []), (b"y\n", ["photos"])]:
        os.write(keyboard, reply)
        result = subprocess.run(
            command, cwd=workspace.path, env=environment, stdin=terminal, capture_output=True, timeout=TIMEOUT_S, check=False
        )
        assert b"Continue without them" in result.stderr, result
        assert [bucket["name"] for bucket in empty.json("bucket list")] == buckets, result
        assert "cluster" not in [key["id"] for key in empty.json("key list")]
    os.close(keyboard)
    os.close(terminal)
    empty.destroy()


def check_grants_follow_their_grantees(old: Cluster, role_id: str) -> None:
    new = Cluster(old.workspace, "new")
    new.account.add_profile(old.workspace, "new")
    policy = {"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}
    (old.workspace.path / "all.json").write_text(json.dumps(policy))
    new.run("policy set all all.json")
    new.run("policy attach all --key new")
    report = backup(new, "restore ./disk new --settings")
    assert any("does not exist" in note for note in report["notes"]), report

    def grantee_id() -> str:
        current_id: str = new.json("role show viewers")["id"]
        grants = new.account.s3.get_object_acl(Bucket="photos", Key="shared")["Grants"]
        assert {grant["Grantee"]["ID"] for grant in grants} == {current_id, "cluster"}
        restored = new.account.s3.get_bucket_policy(Bucket="photos")["Policy"]
        assert current_id in restored and "Deny" in restored and "aws:userid" not in restored, restored
        return current_id

    assert grantee_id() == role_id
    assert new.json("bucket show photos")["quota"]["objects"] == 100
    backup(new, "restore ./disk new --settings")
    # The ID of a deleted role cannot be reused.
    new.run("role delete viewers")
    backup(new, "restore ./disk new --settings --overwrite")
    assert grantee_id() != role_id


def run(workspace: Workspace) -> None:
    cluster = Cluster(workspace, "cluster")
    account, picture, value = cluster.account, os.urandom(300_000), os.urandom(30_000)
    account.add_profile(workspace, "cluster")
    s3 = account.s3
    s3.create_bucket(Bucket="photos")
    s3.delete_public_access_block(Bucket="photos")
    cluster.run("bucket quota photos --objects 100")
    former = created_key(cluster, cluster.run("key create former"))
    cluster.run("role create viewers --trust-key cluster")
    role_id = cluster.json("role show viewers")["id"]
    s3.put_object(Bucket="photos", Key="shared", Body=b"shared", GrantRead=f"id={role_id},id={former.key}")
    s3.put_object(Bucket="photos", Key="picture", Body=picture, ACL="public-read", Tagging="expire=yes")
    statements = [
        {"Effect": effect, "Principal": principal, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::photos/{path}"}
        for effect, principal, path in [("Allow", {"AWS": [role_id, "former"]}, "*"), ("Deny", "*", "secret/*")]
    ]
    s3.put_bucket_policy(Bucket="photos", Policy=json.dumps({"Statement": statements}))
    cluster.run("key delete former")
    for sort_key, content in [("a", b"first"), ('b"\n', value), ("c", b"last")]:
        account.insert_item("photos", "inbox", sort_key, content)
    backup(cluster, "init ./disk")
    check_failures_are_recorded(cluster)
    check_terminal_confirms_a_restore_without_keys(workspace)
    check_grants_follow_their_grantees(cluster, role_id)

    s3.put_object_acl(Bucket="photos", Key="picture", ACL="private")
    s3.delete_object_tagging(Bucket="photos", Key="picture")
    corrupt(cluster, picture[1000:5000], value[5000:25_000])
    report = backup(cluster, "restore ./disk cluster --only photos", status=INCOMPLETE)
    assert s3.get_object(Bucket="photos", Key="picture")["Body"].read() == picture
    assert s3.get_object_tagging(Bucket="photos", Key="picture")["TagSet"] == []
    assert status_of(lambda: http("GET", f"{account.url}/photos/picture")) == 403
    assert "unreadable K2V item" in json.dumps(report["losses"]), report

    intact = report["snapshot"]["id"]
    report = backup(cluster, "create cluster ./disk", status=1)
    assert (report["failure_count"], report["snapshot"]["objects"]) == (1, 5), report
    backup(cluster, f"restore ./disk cluster --only photos --overwrite --at {intact}")
    assert len(account.read_partitions("photos", ["inbox"])[0]) == 3
    kill(cluster.process)
