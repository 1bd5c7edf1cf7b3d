"""Moves everything from MinIO into Trellis, with the steps of docs/deploy/migrate.md, and back out."""

import base64
import datetime
import json

from verification import harness
from verification.harness import Credentials, reserve_ports

from . import contents, permissions, snapshot
from .clients import Account, http, status_of
from .processes import Workspace, until
from .trellis import INCOMPLETE, Cluster, assert_nothing_to_copy, kill_mirror, loss_names, mirror

BUCKETS = ["objects", "history", "locked"]
KMS_KEY = "office"
ARN = "arn:aws:s3:::shared"
POLICIES = {
    "home": [
        {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": [ARN + "/users/${aws:username}/*"]}
    ],
    # MinIO applies this resource to the bucket too, and these actions to versions.
    "no secrets": [
        {"Effect": "Allow", "Action": ["s3:*"], "Resource": [f"{ARN}/*"]},
        {"Effect": "Deny", "Action": ["s3:GetObject", "s3:DeleteObject"], "Resource": [f"{ARN}/secret/*"]},
    ],
    "uploads": [{"Effect": "Allow", "Action": ["s3:PutObject*"], "Resource": [f"{ARN}/public/*"]}],
    "public": [{"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": [f"{ARN}/public/*", f"{ARN}/users/*"]}],
}
# The secret of each user and service account, and whether it can do anything.
CREDENTIALS = {
    "anna": ('a pass phrase with "\u00fc"', True),
    "app:v2!$%~": ("x" * 200, True),
    "uploader": ("uploader-secret", True),
    "member": ("member-secret", True),
    "of-disabled-group": ("other-secret", False),
    "disabled": ("disabled-secret", False),
    "of-anna": ("of-anna-secret", True),
    "limited": ("limited-secret", True),
    "of-root": ("of-root-secret", True),
    "of-disabled": ("of-disabled-secret", False),
    "switched-off": ("switched-off-secret", False),
}


class Minio:
    def __init__(self, workspace: Workspace) -> None:
        self.workspace = workspace
        (port,) = reserve_ports(1)
        self.account = Account(f"http://127.0.0.1:{port}", "root", "root-password")
        node = harness.Minio(workspace.binary("minio"), workspace.path / "minio")
        root = Credentials(self.account.key, self.account.secret)
        variables = {"MINIO_KMS_SECRET_KEY": f"{KMS_KEY}:{base64.b64encode(bytes(32)).decode()}"}
        process = workspace.cleanup.enter_context(node.start(f"127.0.0.1:{port}", root, "--quiet", variables=variables))
        until("it serves", lambda: http("GET", f"{self.account.url}/minio/health/cluster") is not None, process)

    def admin(self, command: str, *arguments: str) -> None:
        alias = self.account.url.replace("//", f"//{self.account.key}:{self.account.secret}@")
        self.workspace.run("mc", "admin", *command.split(), "old", *arguments, variables={"MC_HOST_old": alias})

    def fill(self) -> None:
        s3 = self.account.s3
        for bucket in [*BUCKETS, "shared"]:
            s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
        rejected = contents.add_objects(s3, "objects")
        assert len(rejected) <= 4, rejected
        contents.add_tags_and_encryption(s3, "objects", KMS_KEY)
        contents.add_history(s3, "history")
        contents.add_locks(s3, "locked")
        s3.put_bucket_lifecycle_configuration(Bucket="history", LifecycleConfiguration=contents.LIFECYCLE)
        public = {"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": ["s3:GetObject"]}
        policy = {"Version": "2012-10-17", "Statement": [public | {"Resource": ["arn:aws:s3:::objects/plain"]}]}
        s3.put_bucket_policy(Bucket="objects", Policy=json.dumps(policy))
        permissions.prepare(self.account, "shared")
        s3.put_bucket_versioning(Bucket="shared", VersioningConfiguration={"Status": "Enabled"})

    def add_users(self) -> None:
        for name, statements in POLICIES.items():
            (self.workspace.path / name).write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        self.admin("policy create", "home", "home")
        self.admin("policy create", "no secrets", "no secrets")
        self.admin("policy create", "uploads", "uploads")
        users = {"anna": "home", "app:v2!$%~": "no secrets", "disabled": "readwrite", "uploader": "uploads"}
        for user, policy in users.items():
            self.admin("user add", user, CREDENTIALS[user][0])
            self.admin("policy attach", policy, "--user", user)
        for user, group in {"member": "readers", "of-disabled-group": "former"}.items():
            self.admin("user add", user, CREDENTIALS[user][0])
            self.admin("group add", group, user)
            self.admin("policy attach", "readonly", "--group", group)
        # A disabled group also suspends the other policies of its members.
        self.admin("policy attach", "readwrite", "--user", "of-disabled-group")
        expiry = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=30)).strftime("%Y-%m-%d")
        accounts = {
            "of-anna": ["anna"],
            "limited": ["anna", "--policy", "public", "--expiry", expiry],
            "of-root": ["root", "--policy", "public"],
            "of-disabled": ["disabled"],
            "switched-off": ["root"],
        }
        for key, arguments in accounts.items():
            self.admin("user svcacct add", *arguments, "--access-key", key, "--secret-key", CREDENTIALS[key][0])
        self.admin("user add", "with/slash", "slash-secret")
        self.admin("user svcacct disable", "switched-off")
        self.admin("group disable", "former")


def move_objects_in(workspace: Workspace, old: Minio, cluster: Cluster) -> None:
    s3 = cluster.account.s3
    source = snapshot.take(old.account, BUCKETS)
    assert sum(len(history) for bucket in source.values() for history in bucket.histories.values()) > 45
    cluster.run(f"encryption-key create {KMS_KEY}")
    assert loss_names(mirror(workspace, "old new --dry-run", status=INCOMPLETE)) == {"unlisted-keys"}
    assert not s3.list_buckets()["Buckets"], "the dry run created buckets"

    def has_upload() -> bool:
        has_bucket = status_of(lambda: s3.head_bucket(Bucket="objects")) == 200
        return has_bucket and bool(s3.list_multipart_uploads(Bucket="objects", Prefix="multipart").get("Uploads"))

    def has_versions() -> bool:
        has_bucket = status_of(lambda: s3.head_bucket(Bucket="history")) == 200
        return has_bucket and bool(s3.list_object_versions(Bucket="history").get("Versions"))

    kill_mirror(workspace, "old/objects new", "a multipart upload is open", has_upload)
    kill_mirror(workspace, "old new", "a version is copied", has_versions)
    report = mirror(workspace, "old new --accept-loss unlisted-keys")
    copy = snapshot.take(cluster.account, BUCKETS)
    for bucket in copy.values():
        # MinIO allows every origin without a rule. The scenario `behaviour` compares the effects.
        assert bucket.settings["get_bucket_cors"]
        bucket.settings["get_bucket_cors"] = {}
    snapshot.assert_identical(source, copy)
    assert not s3.list_multipart_uploads(Bucket="objects").get("Uploads"), "an interrupted upload was left behind"
    assert_nothing_to_copy(workspace, "old new", report)
    assert http("GET", f"{cluster.account.url}/objects/plain") == b"plain"


def move_hidden_keys_in(workspace: Workspace, old: Minio) -> None:
    """Copies the keys that MinIO omits from listings, and does not delete them."""
    keys = ["p/x", "p/x/d/z", "p/x/y", "p/x/y/z"]
    old.account.s3.create_bucket(Bucket="hidden")
    for key in reversed(keys):
        old.account.s3.put_object(Bucket="hidden", Key=key, Body=key.encode())
    (workspace.path / "hidden-keys").write_text("".join(f"hidden/{key}\n" for key in keys[1:]))
    assert mirror(workspace, "old/hidden new --extra-keys hidden-keys --verify")["counts"]["verified"] == len(keys)
    counts = mirror(workspace, "old/hidden new --delete --accept-loss unlisted-keys")["counts"]
    assert counts["unchanged"] == len(keys) and not counts["deleted"], counts


def move_hidden_keys_out(workspace: Workspace, cluster: Cluster) -> None:
    """A second run does not duplicate the keys that MinIO omits from listings."""
    make_ordinary(cluster, "hidden")
    cluster.account.s3.put_bucket_versioning(Bucket="hidden", VersioningConfiguration={"Status": "Enabled"})
    report = mirror(workspace, "new/hidden old/hidden-out", status=INCOMPLETE)
    assert loss_names(report) == {"modification-times", "keys"}, report["losses"]
    assert_nothing_to_copy(workspace, "new/hidden old/hidden-out", report)


def import_users(workspace: Workspace, old: Minio, cluster: Cluster) -> None:
    old.admin("cluster iam export")
    command = ["trellis", "import", "minio", "old-iam-info.zip", "minio.toml", "--root-user", "root"]
    output, warnings = workspace.run_with_errors(*command, status=INCOMPLETE)
    assert len(warnings.splitlines()) == 2 and "with/slash" in warnings and "group former" in warnings, warnings
    text = (workspace.path / "minio.toml").read_text()
    assert not any(secret in output + warnings + text for secret, _ in CREDENTIALS.values())
    cluster.apply_twice("minio.toml")


def switch_over(workspace: Workspace, old: Minio, cluster: Cluster) -> None:
    old.admin("user disable", "disabled")
    old.account.s3.put_object(Bucket="objects", Key="plain", Body=b"last")
    import_users(workspace, old, cluster)
    mirror(workspace, "old new --delete --verify --extra-keys hidden-keys")
    cluster.run("key deny migration --operator")
    (key,) = (key for key in cluster.json("key list") if key["id"] == cluster.account.key)
    assert not key["operator"], key
    assert {bucket["owner"] for bucket in cluster.json("bucket list")} == {key["id"]}
    assert http("GET", f"{cluster.account.url}/objects/plain") == b"last"


def check_users(old: Minio, cluster: Cluster) -> None:
    for key, (secret, has_access) in CREDENTIALS.items():
        allowed = permissions.assert_same_permissions(old.account, without_k2v(cluster), key, secret, "shared")
        assert bool(allowed) == has_access, f"{key}: {allowed}"
    # MinIO ignores the ACL of an upload, so no key may gain a way to publish objects.
    s3 = cluster.account.with_key("uploader", CREDENTIALS["uploader"][0]).s3
    upload = {"Bucket": "shared", "Key": "public/upload", "Body": b""}
    for acl in ("private", "bucket-owner-full-control", "public-read"):
        s3.put_object(**upload, ACL=acl)
        assert status_of(lambda: http("GET", f"{cluster.account.url}/shared/public/upload")) == 403
    expiring = [key["id"] for key in cluster.json("key list") if key.get("ends_ms")]
    assert expiring == ["limited"], expiring


def make_ordinary(cluster: Cluster, bucket: str) -> None:
    cluster.end_compatibility_mode(bucket)
    cluster.account.s3.delete_bucket_cors(Bucket=bucket)


def without_k2v(cluster: Cluster) -> Account:
    return Account(cluster.account.url, cluster.account.key, cluster.account.secret)


def move_out(workspace: Workspace, old: Minio, cluster: Cluster) -> None:
    """Copies to new buckets in MinIO, with what only Trellis can store."""
    s3 = cluster.account.s3
    for bucket in BUCKETS:
        make_ordinary(cluster, bucket)
    for key in ["x/./y", "double//slash"]:
        s3.put_object(Bucket="history", Key=key, Body=b"rejected by MinIO")
    s3.put_object(Bucket="history", Key="acl", Body=b"public", ACL="public-read")
    s3.put_bucket_cors(Bucket="history", CORSConfiguration=contents.CORS)
    contents.add_items(cluster.account, "history")
    expected_losses = {"history": {"keys", "acls", "bucket-settings", "k2v"}}
    for bucket in BUCKETS:
        arguments, copy = f"new/{bucket} old/{bucket}-out", f"{bucket}-out"
        if bucket == "objects":
            # The policy names its bucket, so it cannot move to another one.
            s3.delete_bucket_policy(Bucket=bucket)
        report = mirror(workspace, arguments, status=INCOMPLETE)
        assert loss_names(report) == {"modification-times"} | expected_losses.get(bucket, set()), report["losses"]
        snapshot.assert_no_unreported_difference(
            snapshot.take(cluster.account, [bucket]), {bucket: snapshot.read_bucket(old.account, copy)}, report
        )
        assert_nothing_to_copy(workspace, arguments, report)
    contents.assert_locks_are_enforced(old.account.s3, "locked-out")


def run(workspace: Workspace) -> None:
    old, cluster = Minio(workspace), Cluster(workspace, "new")
    cluster.use_migration_key()
    old.account.add_profile(workspace, "old")
    cluster.account.add_profile(workspace, "new")
    old.fill()
    old.add_users()
    import_users(workspace, old, cluster)
    move_objects_in(workspace, old, cluster)
    move_hidden_keys_in(workspace, old)
    switch_over(workspace, old, cluster)
    check_users(old, cluster)
    move_hidden_keys_out(workspace, cluster)
    move_out(workspace, old, cluster)
    contents.assert_locks_are_enforced(cluster.account.s3, "locked")
