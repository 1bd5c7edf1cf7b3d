"""Changes a cluster at random between backups, kills and prunes, and compares each snapshot with the state of its time."""

import datetime
import functools
import hashlib
import json
import random
import signal
from collections.abc import Callable
from typing import Any

import boto3

from . import contents, snapshot
from .clients import CONFIG, Account, status_of
from .processes import TIMEOUT_S, Workspace, until
from .trellis import Cluster

BUCKETS = ["objects", "history", "locked", "blobs", "blocked"]
KEYS = ["plain", "plain/nested", "<a b+%20&", "x/../z", "\U0001f600", "sse-c", "sse-s3", "sse-kms"]
REPOSITORY = "./repository --key-file backup.key"
CREATE = f"backup create source {REPOSITORY} --sse-c-key-file customer.key"
ALLOW_ALL = {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}
# The rounds between two prunes, and the most changes in a round.
ROUNDS, CHANGES_MAX = 2, 60

# The buckets as clients see them, further attributes of their versions, and the exported configuration.
State = tuple[dict[str, snapshot.Bucket], list[object], set[str]]


class Workload:
    def __init__(self, cluster: Cluster, generator: random.Random) -> None:
        self.cluster, self.s3, self.random = cluster, cluster.account.s3, generator

    def change(self) -> None:
        """Makes one change. The cluster may reject it, for example because of a lock."""
        actions = [self.put, self.change_version, self.change_item, self.change_setting]
        (action,) = self.random.choices(actions, [6, 9, 2, 2])
        assert status_of(lambda: action(self.random.choice(BUCKETS[:4]))) < 500

    def put(self, bucket: str) -> None:
        body = self.random.randbytes(self.random.choice([0, 1, 100, 100, 70_000]))
        key = hashlib.sha256(body).hexdigest() if bucket == "blobs" else self.random.choice(KEYS)
        attributes = {"Tagging": contents.TAGS, "Metadata": {"n": "1"}, "StorageClass": "STANDARD_IA"} | contents.HEADERS
        encryption: dict[str, dict[str, str]] = {
            "sse-c": contents.CUSTOMER_KEY,
            "sse-s3": {"ServerSideEncryption": "AES256"},
            "sse-kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "office"},
        }
        options = dict(self.random.sample(list(attributes.items()), 2)) | encryption.get(key, {})
        if bucket in BUCKETS[:2] and key != "sse-c" and self.random.random() < 0.2:
            contents.upload_parts(self.s3, bucket, key, [len(body)], **options)
        else:
            algorithm = self.random.choice(["CRC32", "SHA256"])
            self.s3.put_object(Bucket=bucket, Key=key, Body=body, ChecksumAlgorithm=algorithm, **options)

    def change_version(self, bucket: str) -> None:
        s3, choose = self.s3, self.random.choice
        if not (versions := s3.list_object_versions(Bucket=bucket).get("Versions")):
            return
        version = choose(versions)
        target = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
        date = datetime.datetime(self.random.randint(2090, 2099), 1, 1, tzinfo=datetime.UTC)
        retention = {"Mode": choose(["GOVERNANCE", "COMPLIANCE"]), "RetainUntilDate": date}
        name, value = choose("ab"), choose("123")
        changes: list[Callable[[], object]] = [
            lambda: s3.delete_object(**target),
            lambda: s3.delete_object(Bucket=bucket, Key=version["Key"]),
            lambda: s3.put_object_tagging(**target, Tagging={"TagSet": [{"Key": name, "Value": value}]}),
            lambda: s3.delete_object_tagging(**target),
            lambda: s3.put_object_acl(**target, ACL=choose(["private", "public-read"])),
            lambda: s3.put_object_annotation(**target, AnnotationName=name, AnnotationPayload=value.encode()),
            lambda: s3.delete_object_annotation(**target, AnnotationName=name),
            lambda: s3.put_object_retention(**target, Retention=retention),
            lambda: s3.put_object_legal_hold(**target, LegalHold={"Status": choose(["ON", "OFF"])}),
        ]
        choose(changes if bucket == "locked" else changes[:-2])()

    def change_item(self, bucket: str) -> None:
        account, choose = self.cluster.account, self.random.choice
        partition, sort_key = choose(contents.PARTITIONS[:2]), choose("ab")
        tokens = [item["ct"] for item in account.read_partitions(bucket, [partition])[0] if item["sk"] == sort_key]
        account.insert_item(bucket, partition, sort_key, choose([None, b"", b"a", b"b"]), choose([None, *tokens]))

    def change_setting(self, bucket: str) -> None:
        s3, number = self.s3, self.random.randint(1000, 9999)
        denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/p*"}
        lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": number}}}
        versioning = {"Status": self.random.choice(["Enabled", "Suspended"])}
        changes: list[Callable[[], object]] = [
            lambda: s3.put_bucket_versioning(Bucket="history", VersioningConfiguration=versioning),
            lambda: s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock),
            lambda: s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration=contents.LIFECYCLE),
            lambda: s3.put_bucket_cors(Bucket=bucket, CORSConfiguration=contents.CORS),
            lambda: s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=contents.WEBSITE),
            lambda: s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=contents.ENCRYPTION),
            lambda: s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "n", "Value": str(number)}]}),
            lambda: s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [denial]})),
            lambda: s3.delete_bucket_policy(Bucket=bucket),
            lambda: self.cluster.run(f"bucket quota {bucket} --objects {number}"),
            lambda: self.cluster.run(f"key create application-{number}"),
        ]
        self.random.choice(changes)()


def add_blocked_bucket(s3: Any) -> None:
    """Adds a bucket that was public, and whose block would now reject its own policy and ACLs."""
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::blocked/*"}
    block = dict.fromkeys(["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"], True)
    s3.create_bucket(Bucket="blocked")
    s3.delete_public_access_block(Bucket="blocked")
    s3.put_object(Bucket="blocked", Key="acl", Body=b"public", ACL="public-read")
    s3.put_bucket_policy(Bucket="blocked", Policy=json.dumps({"Statement": [public]}))
    s3.put_public_access_block(Bucket="blocked", PublicAccessBlockConfiguration=block)


def read_attributes(s3: Any, target: dict[str, str]) -> object:
    head = s3.head_object(**target, ChecksumMode="ENABLED", **(contents.CUSTOMER_KEY if target["Key"] == "sse-c" else {}))
    names = [entry["AnnotationName"] for entry in s3.list_object_annotations(**target).get("Annotations", [])]
    return (
        target["Key"],
        [head.get(name) for name in ("StorageClass", "ChecksumCRC32", "ChecksumSHA256")],
        snapshot.normalise(s3.get_object_acl(**target)["Grants"]),
        {name: s3.get_object_annotation(**target, AnnotationName=name)["AnnotationPayload"].read() for name in names},
    )


def read_state(cluster: Cluster, owner: Account) -> State:
    buckets = snapshot.take(owner, BUCKETS)
    for history in buckets["locked"].histories.values():
        for version in filter(None, history):
            # A released legal hold is restored as no hold.
            version["locks"] = str(version["locks"]).replace("'OFF'", "None")
    attributes = [
        read_attributes(owner.s3, {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]})
        for bucket in BUCKETS
        for version in owner.s3.list_object_versions(Bucket=bucket).get("Versions", [])
    ]
    return buckets, attributes, set(cluster.run("export").strip().split("\n\n"))


def stop_backup(cluster: Cluster, number: signal.Signals) -> None:
    """Sends a signal to a backup that has written a file, and that needs minutes for an object in its last bucket."""
    workspace, slow = cluster.workspace, {"Bucket": "objects", "Key": "slow"}
    cluster.account.s3.put_object(**slow, Body=bytes(8 * contents.MIB))
    cluster.account.s3.put_object(Bucket="blobs", Key=hashlib.sha256(number.name.encode()).hexdigest(), Body=number.name)
    files = set(workspace.path.glob("repository/catalogue/*/*"))
    process = workspace.start("backup", "trellis", *CREATE.split(), "--rate-limit=100kB/s", variables=cluster.variables)
    until("it has written a file", lambda: set(workspace.path.glob("repository/catalogue/*/*")) - files, process)
    process.send_signal(number)
    assert process.wait(TIMEOUT_S) != 0
    cluster.account.s3.delete_object(**slow)


def assert_restores(source: Cluster, snapshot_id: str, expected: State) -> None:
    target = Cluster(source.workspace, f"new-{snapshot_id}")
    target.account.add_profile(source.workspace, target.name)
    target.run("policy set restore allow-all.json")
    target.run(f"policy attach restore --key {target.name}")
    target.run(f"backup restore {REPOSITORY} {target.name} --at {snapshot_id} --settings --sse-c-key-file customer.key")
    buckets, attributes, tables = read_state(target, target.account.with_key(source.account.key, source.account.secret))
    snapshot.assert_identical(expected[0], buckets)
    for original, copy in zip(expected[1], attributes, strict=True):
        assert original == copy, f"{copy} instead of {original}"
    assert expected[2] <= tables, f"{tables - expected[2]} instead of {expected[2] - tables}"
    target.destroy()


def assert_deleted_keys_cost_only_their_grants(cluster: Cluster) -> None:
    reader = cluster.json("key create reader")
    cluster.run("key create former-owner")
    cluster.run("bucket allow objects --key reader --read")
    cluster.run("bucket create inherited --owner former-owner")
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": "reader"}, "Action": "sts:AssumeRole"}}
    (cluster.workspace.path / "trust.json").write_text(json.dumps(trust))
    cluster.run("role create visitor --trust-policy trust.json")
    grant = {"Effect": "Allow", "Principal": {"AWS": "reader"}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::objects/*"}
    own_grant = {**grant, "Principal": {"AWS": "source"}}
    cluster.account.s3.put_bucket_policy(Bucket="objects", Policy=json.dumps({"Statement": [grant, own_grant]}))
    # The policy of an excluded bucket is only in the configuration. This one was saved with a byte order mark.
    cluster.run("bucket create excluded --owner source")
    excluded_policy = json.dumps({"Statement": [grant, own_grant]}).replace("objects", "excluded")
    cluster.account.s3.put_bucket_policy(Bucket="excluded", Policy="\ufeff" + excluded_policy)
    grantees = f'id="{reader["id"]}", uri="http://acs.amazonaws.com/groups/global/AllUsers"'
    cluster.account.s3.put_object(Bucket="objects", Key="shared", GrantRead=grantees)
    cluster.run(f"{CREATE} --exclude excluded")
    # A snapshot of one bucket has no access keys.
    single = "./single --key-file backup.key"
    cluster.run(f"backup init {single}")
    cluster.run(f"backup create source/objects {single} --sse-c-key-file customer.key")
    cluster.account.s3.delete_bucket_policy(Bucket="objects")
    restore = f"backup restore {REPOSITORY} source --settings --overwrite --sse-c-key-file customer.key"
    cluster.run("key delete reader")
    cluster.run("key create reader")
    # The policies and ACLs that still name the deleted key are not conflicts.
    assert cluster.json(restore.replace(" --overwrite", ""))["complete"]
    for bucket in ["objects", "excluded"]:
        cluster.account.s3.delete_bucket_policy(Bucket=bucket)
    for command in ["bucket delete inherited", "role delete visitor", "key delete former-owner"]:
        cluster.run(command)
    notes = " ".join(cluster.json(restore)["notes"])
    assert '"reader" and its grants are not restored' in notes, notes
    configuration = cluster.run("export")
    assert "inherited" in configuration and "visitor" in configuration, configuration
    # Only the declaration of the new key has the name.
    assert configuration.count("reader") == 1, configuration

    def statements(bucket: str) -> object:
        return json.loads(cluster.account.s3.get_bucket_policy(Bucket=bucket)["Policy"])["Statement"]

    assert statements("objects") == [own_grant]
    assert statements("excluded") == [{**own_grant, "Resource": "arn:aws:s3:::excluded/*"}]
    cluster.account.s3.delete_bucket_policy(Bucket="objects")
    notes = " ".join(cluster.json(restore.replace(REPOSITORY, single))["notes"])
    assert '"reader" with the ID' in notes, notes
    assert statements("objects") == [own_grant]


def assume_role(account: Account, role: str) -> Any:
    """An S3 client with a new session of a role."""
    settings = {"endpoint_url": account.url, "region_name": account.region, "config": CONFIG}
    sts = boto3.client("sts", aws_access_key_id=account.key, aws_secret_access_key=account.secret, **settings)
    session = sts.assume_role(RoleArn=f"arn:aws:iam::000000000000:role/{role}", RoleSessionName="test")["Credentials"]
    credentials = {"aws_access_key_id": session["AccessKeyId"], "aws_secret_access_key": session["SecretAccessKey"]}
    return boto3.client("s3", aws_session_token=session["SessionToken"], **credentials, **settings)


def assert_roles_keep_their_access(workspace: Workspace) -> None:
    """A role keeps its grants and its denials, which name it by ID, in a new cluster and after its deletion."""
    old, new = Cluster(workspace, "old"), Cluster(workspace, "new")
    for cluster in [old, new]:
        cluster.account.add_profile(workspace, cluster.name)
    role_id = old.json("role create editor --trust-key old")["id"]
    old.account.s3.create_bucket(Bucket="drafts")
    old.account.s3.put_object(Bucket="drafts", Key="by-acl", GrantRead=f'id="{role_id}"')
    for key in ["by-policy/open", "by-policy/secret"]:
        old.account.s3.put_object(Bucket="drafts", Key=key)
    grant = {"Effect": "Allow", "Principal": {"AWS": role_id}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::drafts/by-policy/*"}
    condition = {"StringLike": {"aws:userid": [role_id, f"{role_id}:*"]}}
    denial = grant | {"Effect": "Deny", "Principal": "*", "Resource": "arn:aws:s3:::drafts/*secret", "Condition": condition}
    old.account.s3.put_bucket_policy(Bucket="drafts", Policy=json.dumps({"Statement": [grant, denial]}))

    def statuses(s3: Any) -> list[int]:
        keys = ["by-acl", "by-policy/open", "by-policy/secret"]
        return [status_of(functools.partial(s3.get_object, Bucket="drafts", Key=key)) for key in keys]

    full, single = (f"./roles-{name} --key-file backup.key" for name in ["full", "single"])
    for source, repository in [("old", full), ("old/drafts", single)]:
        old.run(f"backup init {repository}")
        old.run(f"backup create {source} {repository}")
    old.run("export roles.toml --secrets")
    owner = new.account.with_key(old.account.key, old.account.secret)
    owner.add_profile(workspace, "owner")
    new.run("apply roles.toml --for-restore")
    new.run(f"backup restore {single} owner --settings")
    new.run("apply roles.toml")
    assert statuses(assume_role(owner, "editor")) == [200, 200, 403]
    new.destroy()

    # A missing bucket is only an addition.
    for key in ["by-acl", "by-policy/open", "by-policy/secret"]:
        old.account.s3.delete_object(Bucket="drafts", Key=key)
    old.run("bucket delete drafts")
    old.run(f"backup restore {full} old --settings")
    old.run("role delete editor")
    # The export's policy has the deleted ID, so a role with another one would escape its Deny.
    old.run("apply roles.toml", status=1)
    assert old.json("role list") == []
    old.run(f"backup restore {full} old --settings --overwrite")
    old.run("apply roles.toml", status=1)
    assert statuses(assume_role(old.account, "editor")) == [200, 200, 403]

    old.run("role delete editor")
    key = old.json("key create stranger")
    old.run("role create editor --trust-key stranger")
    session = assume_role(old.account.with_key(key["id"], key["secret"]), "editor")
    old.run(f"backup restore {full} old --settings --overwrite")
    assert 200 not in statuses(session)
    assert statuses(assume_role(old.account, "editor")) == [200, 200, 403]
    old.destroy()


def run(workspace: Workspace, seed: int = 1) -> None:
    source, generator = Cluster(workspace, "source"), random.Random(seed)
    source.account.add_profile(workspace, "source")
    (workspace.path / "customer.key").write_text(contents.CUSTOMER_KEY["SSECustomerKey"])
    (workspace.path / "allow-all.json").write_text(json.dumps(ALLOW_ALL))
    for bucket in BUCKETS[:3]:
        source.account.s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
    source.account.s3.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Enabled"})
    source.run("bucket create blobs --owner source --content-addressed")
    for bucket in BUCKETS[:4]:
        source.account.s3.delete_public_access_block(Bucket=bucket)
    add_blocked_bucket(source.account.s3)
    source.run("encryption-key create office")
    source.run(f"backup init {REPOSITORY}")

    workload = Workload(source, generator)
    states: dict[str, State] = {}
    for stop_signal in generator.sample([signal.SIGKILL, signal.SIGTERM], 2):
        for number in range(ROUNDS):
            for _ in range(generator.randint(CHANGES_MAX // 2, CHANGES_MAX)):
                workload.change()
            if number == 0:
                stop_backup(source, stop_signal)
                source.run(f"backup prune {REPOSITORY} --keep-daily 1")
            states[source.json(CREATE)["snapshot"]["id"]] = read_state(source, source.account)
        # Each snapshot is restored as late as possible: just before the prune that removes it.
        for removed in source.json(f"backup prune {REPOSITORY} --keep-daily 1 --dry-run")["removed"]:
            assert_restores(source, removed["id"], states.pop(removed["id"]))
        source.run(f"backup prune {REPOSITORY} --keep-daily 1")
    for snapshot_id, state in states.items():
        assert_restores(source, snapshot_id, state)
    assert source.json(CREATE)["snapshot"]["added_bytes"] == 0
    # Without --overwrite, a restore does not undo a later change to a key.
    source.run("policy set later allow-all.json")
    source.run("policy attach later --key source")
    configuration = source.run("export")
    source.run(f"backup restore {REPOSITORY} source --settings", status=1)
    assert source.run("export") == configuration
    source.run(f"backup check {REPOSITORY} --read-data 100")
    assert_deleted_keys_cost_only_their_grants(source)
    source.destroy()
    assert_roles_keep_their_access(workspace)
