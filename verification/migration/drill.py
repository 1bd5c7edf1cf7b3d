"""The restore drill: backs up a cluster, destroys it, and restores it with the commands of the manual."""

import hashlib
import json
import re
import textwrap

from verification.harness import kill

from . import contents, permissions, snapshot
from .clients import Account, status_of
from .garage import Garage
from .minio import Minio
from .processes import REPOSITORY, Workspace
from .seaweed import Seaweed
from .trellis import INCOMPLETE, Cluster

BUCKETS = ["objects", "history", "locked", "blobs"]
COMPLETED = 'trellis_backup_completed{backup="offsite"}'
AGE = 'trellis_backup_age_seconds{backup="offsite"}'
CONFIGURATION = """
key = [
  { name = "owner", id = "owner", secret_file = "app.secret" },
  { name = "reader", id = "reader", secret_file = "app.secret", create_buckets = false },
  { name = "gallery", id = "child", secret_file = "app.secret", bucket = "history" },
  { name = "former", id = "disabled", secret_file = "app.secret", disabled = true },
]
encryption_key = [{ name = "office" }]
bucket = [
  { name = "objects", owner = "owner", aliases = ["www.example.org"], block_public_access = false },
  { name = "history", owner = "owner", read = ["reader"], write = ["child", "disabled"], quota = { objects = 1000 } },
  { name = "locked", owner = "owner", object_lock = true },
  { name = "blobs", owner = "owner", content_addressed = true },
]
"""
SECRET = "the secret of an application"


def manual_blocks(heading: str, name: str = "backup") -> list[str]:
    """The shell commands in a section of the manual."""
    page = (REPOSITORY / f"docs/operate/{name}.md").read_text()
    section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]


def follow(cluster: Cluster, commands: str, status: int = 0) -> str:
    script = f'sudo() {{ "$@"; }}\n{commands}'
    return cluster.workspace.run("bash", "-euc", script, status=status, variables=cluster.variables)


def created_key(cluster: Cluster, output: str) -> Account:
    (credentials,) = re.findall(r"access key +(\S+)\nsecret +(\S+)", output)
    return cluster.account.with_key(*credentials)


def run_service(cluster: Cluster, name: str = "backup", overrides: str = "", status: int = 0) -> str:
    """Runs the commands of a systemd unit, with its variables."""
    unit = (REPOSITORY / f"deploy/trellis-{name}.service").read_text().replace("/usr/local/bin/", "")
    unit = unit.replace("/etc/trellis/trellis.toml", cluster.variables["TRELLIS_CONFIG"]).replace("/etc/trellis/", "")
    variables = " ".join(re.findall(r"^Environment=(.*)", unit, re.MULTILINE))
    commands = re.findall(r"^ExecStart(?:Post)?=(.*)", unit, re.MULTILINE)
    return follow(cluster, "\n".join([f"export {variables} {overrides}", "exec 2>&1", *commands]), status)


def fill(cluster: Cluster) -> Account:
    (cluster.workspace.path / "app.secret").write_text(SECRET)
    (cluster.workspace.path / "original.toml").write_text(CONFIGURATION)
    cluster.apply_twice("original.toml")
    owner = cluster.account.with_key("owner", SECRET)
    s3 = owner.s3
    assert not contents.add_objects(s3, "objects")
    s3.put_object(Bucket="objects", Key="acl", Body=b"public", ACL="public-read")
    contents.add_tags_and_encryption(s3, "objects", "office")
    contents.add_items(owner, "objects")
    s3.put_bucket_cors(Bucket="objects", CORSConfiguration=contents.CORS)
    s3.put_bucket_website(Bucket="objects", WebsiteConfiguration=contents.WEBSITE)
    permissions.prepare(owner, "history")
    contents.add_history(s3, "history")
    s3.put_bucket_lifecycle_configuration(Bucket="history", LifecycleConfiguration=contents.LIFECYCLE)
    denial = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:PutObject",
        "Resource": "arn:aws:s3:::history/secret/*.other",
    }
    s3.put_bucket_policy(Bucket="history", Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    contents.add_locks(s3, "locked")
    s3.put_object(Bucket="blobs", Key=hashlib.sha256(b"blob").hexdigest(), Body=b"blob")
    return owner


def permissions_of_applications(owner: Account) -> dict[str, set[str]]:
    return {key: permissions.allowed_requests(owner, key, SECRET, "history") for key in ("reader", "child", "disabled")}


def back_up_with_mirror(workspace: Workspace, cluster: Cluster, owner: Account) -> None:
    offsite = Cluster(workspace, "offsite")
    offsite.run("encryption-key create office")
    (dry_run,) = manual_blocks("Run the backup", "mirror-backup")
    offsite.account.add_profile(workspace, "offsite")
    follow(cluster, dry_run)
    assert cluster.metric("trellis_backups") == 0

    # Neither a loss nor a bucket that the key cannot see leaves a complete backup.
    owner.s3.put_object(Bucket="objects", Key="sse-c", Body=b"customer", **contents.CUSTOMER_KEY)
    assert "customer-keys" in run_service(cluster, status=INCOMPLETE)
    owner.s3.delete_object(Bucket="objects", Key="sse-c")
    cluster.account.add_profile(workspace, "first")
    cluster.account.s3.create_bucket(Bucket="visible")
    output = follow(cluster, "trellis mirror first offsite --record offsite 2>&1", status=1)
    assert "cannot see these buckets" in output, output
    for account in (cluster.account, offsite.account):
        account.s3.delete_bucket(Bucket="visible")
    assert cluster.metric(COMPLETED) == 0 and cluster.metric(AGE) >= 0

    owner.s3.put_object(Bucket="history", Key="edited", Body=b"after the first run")
    contents.change_item(owner, "objects")
    run_service(cluster)
    (record,) = cluster.json("backup list")
    assert record["first_started_ms"] < record["last_started_ms"] == record["complete_as_of_ms"], record
    kill(cluster.process)
    cluster.start()
    assert cluster.metric(COMPLETED) == 1 and cluster.json("backup list") == [record]
    cluster.run("backup forget offsite")
    assert cluster.metric("trellis_backups") == 0


class Drill:
    """A cluster that uses every feature, and the profile `cluster` with its backup key."""

    def __init__(self, workspace: Workspace) -> None:
        workspace.profiles = workspace.path / "backup.conf"
        workspace.variables["AWS_CONFIG_FILE"] = str(workspace.profiles)
        self.workspace, self.cluster = workspace, Cluster(workspace, "original")
        self.owner = fill(self.cluster)
        self.allowed = allowed = permissions_of_applications(self.owner)
        assert allowed["disabled"] < allowed["reader"] < allowed["child"], allowed
        (create_key,) = manual_blocks("Create the backup key", "backup-schedule")
        backup = created_key(self.cluster, follow(self.cluster, create_key))
        assert status_of(lambda: backup.s3.delete_object(Bucket="objects", Key="plain")) == 403
        backup.add_profile(workspace, "cluster")

    def back_up_and_destroy(self, repositories: list[str]) -> None:
        """Takes two snapshots in each repository. Only a tag changes between them."""
        for repository in repositories:
            self.cluster.run(f"backup init {repository} --key-file backup.key")
        tags = self.owner.s3.get_object_tagging(Bucket="objects", Key="plain")["TagSet"]
        for tag_set in ([{"Key": "night", "Value": "first"}], tags):
            self.owner.s3.put_object_tagging(Bucket="objects", Key="plain", Tagging={"TagSet": tag_set})
            for repository in repositories:
                run_service(self.cluster, "snapshot", f"REPOSITORY={repository}")
        assert self.cluster.metric('trellis_backup_completed{backup="snapshots"}') == 1
        (export,) = manual_blocks("Back up secrets and configuration")
        follow(self.cluster, export)
        self.original = snapshot.take(self.owner, BUCKETS)
        self.cluster.destroy()

    def restore(self, page: str, repository: str = "") -> None:
        cluster = Cluster(self.workspace, "new")
        for block in manual_blocks("Restore a cluster", page):
            if "--nightly" in block:  # The guide resumes the schedule.
                continue
            output = follow(cluster, block.replace("/mnt/usb/trellis", repository))
            if "key create" in block:
                created_key(cluster, output).add_profile(self.workspace, "new")

        owner = cluster.account.with_key("owner", SECRET)
        snapshot.assert_identical(self.original, snapshot.take(owner, BUCKETS))
        cluster.run("apply cluster.toml --diff")
        assert owner.s3.get_object(Bucket="www.example.org", Key="plain")["Body"].read() == b"plain"
        assert permissions_of_applications(owner) == self.allowed
        contents.assert_locks_are_enforced(owner.s3, "locked")
        cluster.destroy()


def run(workspace: Workspace) -> None:
    drill = Drill(workspace)
    back_up_with_mirror(workspace, drill.cluster, drill.owner)
    drill.back_up_and_destroy(["./disk"])
    drill.restore("mirror-backup")
    drill.restore("backup", "./disk")


def run_with_providers(workspace: Workspace) -> None:
    drill = Drill(workspace)
    accounts = {
        "minio": Minio(workspace).account,
        "garage": Garage(workspace).account,
        "seaweed": Seaweed(workspace).account,
    }
    for name, account in accounts.items():
        account.add_profile(workspace, name)
        account.s3.create_bucket(Bucket="backups")
    repositories = [f"{name}/backups/home" for name in accounts]
    drill.back_up_and_destroy(repositories)
    for repository in repositories:
        workspace.run("trellis", "backup", "check", repository, "--key-file=backup.key", "--read-data=100")
        drill.restore("backup", repository)
