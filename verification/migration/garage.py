"""Moves everything from Garage into Trellis, with the steps of docs/deploy/migrate.md, and back out."""

import datetime
import functools
import json
import re
import secrets
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from verification import harness
from verification.harness import reserve_ports

from . import contents, permissions, snapshot
from .clients import Account, http, status_of
from .processes import Workspace, until
from .trellis import INCOMPLETE, Cluster, assert_nothing_to_copy, kill_mirror, loss_names, mirror

TOKEN = "admin-token"
MIRROR = "old new --sse-c-key-file customer.key"


class Garage:
    def __init__(self, workspace: Workspace) -> None:
        rpc, s3, k2v, admin = (f"127.0.0.1:{port}" for port in reserve_ports(4))
        self.url, self.k2v_url, self.admin_url = (f"http://{address}" for address in (s3, k2v, admin))
        config = workspace.path / "garage.conf"
        self.node = harness.Garage(workspace.binary("garage"), workspace.path / "garage", config=config)
        settings = f'admin = {{ api_bind_addr = "{admin}", admin_token = "{TOKEN}" }}'
        self.node.configure(s3=s3, rpc=rpc, k2v=k2v, secret=secrets.token_hex(32), region="garage", settings=settings)
        process = workspace.cleanup.enter_context(self.node.start({"RUST_LOG": "warn"}))
        until("it serves", lambda: self.admin("GetClusterStatus"), process)
        (node,) = self.admin("GetClusterStatus")["nodes"]
        self.admin(
            "UpdateClusterLayout", {"roles": [{"id": node["id"], "zone": "zone", "capacity": 10**9, "tags": []}]}
        )
        self.admin("ApplyClusterLayout", {"version": 1})
        until("the layout is in use", lambda: self.admin("GetClusterHealth")["status"] == "healthy", process)
        self.buckets: dict[str, str] = {}
        self.account = self.create_key("mover", allow={"createBucket": True})

    def admin(self, operation: str, request: object = None) -> Any:
        method, body = ("GET", None) if request is None else ("POST", json.dumps(request).encode())
        return json.loads(http(method, f"{self.admin_url}/v2/{operation}", {"Authorization": f"Bearer {TOKEN}"}, body))

    def create_key(self, name: str, **settings: object) -> Account:
        key = self.admin("CreateKey", {"name": name, **settings})
        return Account(self.url, key["accessKeyId"], key["secretAccessKey"], "garage", self.k2v_url)

    def create_bucket(self, name: str) -> None:
        self.buckets[name] = self.admin("CreateBucket", {"globalAlias": name})["id"]
        self.allow(self.account, name, "read write owner")

    def allow(self, account: Account, bucket: str, names: str) -> None:
        granted = dict.fromkeys(names.split(), True)
        self.admin(
            "AllowBucketKey", {"bucketId": self.buckets[bucket], "accessKeyId": account.key, "permissions": granted}
        )

    def fill(self) -> None:
        s3 = self.account.s3
        for bucket in ("objects", "shared"):
            self.create_bucket(bucket)
        # Its database limits the length of a key.
        assert contents.add_objects(s3, "objects") == contents.AWKWARD_KEYS[-1:]
        s3.put_object(Bucket="objects", Key="sse-c", Body=b"customer", **contents.CUSTOMER_KEY)
        s3.put_object(Bucket="objects", Key="redirect", Body=b"", WebsiteRedirectLocation="/plain")
        s3.put_bucket_cors(Bucket="objects", CORSConfiguration=contents.CORS)
        s3.put_bucket_website(Bucket="objects", WebsiteConfiguration=contents.WEBSITE)
        s3.put_bucket_lifecycle_configuration(Bucket="objects", LifecycleConfiguration=contents.LIFECYCLE)
        contents.add_items(self.account, "objects")
        permissions.prepare(self.account, "shared")
        self.admin(f"UpdateBucket?id={self.buckets['shared']}", {"quotas": {"maxSize": 10**7, "maxObjects": 100}})
        self.admin("AddBucketAlias", {"bucketId": self.buckets["shared"], "globalAlias": "shared-alias"})

    def add_hidden_bucket(self) -> Account:
        """Creates a website that only its member can see through S3, and returns that member."""
        member = self.create_key("member")
        self.buckets["thesis"] = self.admin("CreateBucket", {"globalAlias": "thesis"})["id"]
        self.allow(member, "thesis", "read write owner")
        member.s3.put_object(Bucket="thesis", Key="draft", Body=b"the only copy")
        member.s3.put_bucket_website(Bucket="thesis", WebsiteConfiguration={"IndexDocument": {"Suffix": "draft"}})
        return member

    def add_keys(self) -> dict[str, Account]:
        """Creates keys with the same name, by their permissions in the bucket `shared`."""
        accounts = {names: self.create_key("app [1]") for names in ["", "read", "write", "read write", "owner"]}
        expiry = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=1)
        accounts["read write owner"] = self.create_key("expired", expiration=expiry.isoformat())
        for names, account in accounts.items():
            self.allow(account, "shared", names)
        self.admin(
            "AddBucketAlias",
            {"bucketId": self.buckets["shared"], "accessKeyId": accounts["read"].key, "localAlias": "mine"},
        )
        return accounts


def version_1_proxy(workspace: Workspace, admin_url: str) -> str:
    """Serves only the routes of Garage 1, which the real server still has, and returns the URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            is_known = self.path.startswith("/v1/")
            body = (
                http("GET", admin_url + self.path, {"Authorization": self.headers["Authorization"]})
                if is_known
                else b""
            )
            self.send_response_only(200 if is_known else 400)
            self.end_headers()
            self.wfile.write(body)

    server = workspace.cleanup.enter_context(HTTPServer(("127.0.0.1", 0), Handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    workspace.cleanup.callback(server.shutdown)
    return f"http://127.0.0.1:{server.server_port}"


def convert(
    workspace: Workspace, old: Garage, status: int = INCOMPLETE, url: str = "", file: str = "garage.toml"
) -> tuple[str, str]:
    """Runs the import, and returns its output and its warnings."""
    command = f"trellis import garage {url or old.admin_url} {file} --token-file token --owner migration"
    return workspace.run_with_errors(*command.split(), "--source-key", old.account.key, status=status)


def import_keys(workspace: Workspace, old: Garage, cluster: Cluster) -> None:
    file, final, token = (workspace.path / name for name in ("garage.toml", "garage.final.toml", "token"))
    token.write_text("wrong")
    assert "token" in convert(workspace, old, status=1)[1]
    token.write_text(TOKEN)
    assert "standard output" in convert(workspace, old, status=1, file="-")[1]
    final.write_text("# written by hand")
    assert final.name in convert(workspace, old, status=1)[1]
    assert final.read_text() == "# written by hand" and not file.exists()
    final.unlink()

    output, warnings = convert(workspace, old)
    (grant,) = re.findall(r"^  garage (.*)", output, re.MULTILINE)
    assert "permission in bucket thesis" in warnings, warnings
    cluster.apply_twice(f"{file.name} --for-restore")
    # The mirror notices the bucket even if the warning is ignored.
    assert "buckets" in loss_names(mirror(workspace, "old new --dry-run", status=INCOMPLETE))
    old.node.run(*grant.split())

    output, warnings = convert(workspace, old)
    texts = [file.read_text(), final.read_text()]
    assert "\n  garage " not in output and not any(old.account.key in text for text in texts), output
    assert len(warnings.splitlines()) == 2 and "local alias mine" in warnings, warnings
    assert "leaves bucket objects with the key migration" in warnings, warnings
    assert "publishes 2 websites (objects, thesis)" in output, output
    assert final.stat().st_mode & 0o777 == 0o600
    convert(workspace, old, url=version_1_proxy(workspace, old.admin_url))
    assert [file.read_text(), final.read_text()] == texts, "the two versions of the admin API give different files"
    cluster.run(f"apply {file.name} --for-restore --diff")
    assert not any(bucket["is_public"] for bucket in cluster.json("bucket list"))
    bucket = cluster.json("bucket show shared")
    assert bucket["aliases"] == ["shared-alias"] and not any(bucket["quota"].values()), bucket


def move_objects_in(workspace: Workspace, old: Garage, cluster: Cluster) -> None:
    s3, buckets = cluster.account.s3, list(old.buckets)
    kill_mirror(
        workspace,
        "old new",
        "a multipart upload is open",
        lambda: s3.list_multipart_uploads(Bucket="objects", Prefix="multipart").get("Uploads"),
    )
    report = mirror(workspace, "old new", status=INCOMPLETE)
    assert loss_names(report) == {"customer-keys"}, report["losses"]
    (note,) = (note for note in report["notes"] if "website" in note)
    assert "2 buckets: objects, thesis" in note, note
    snapshot.assert_no_unreported_difference(
        snapshot.take(old.account, buckets), snapshot.take(cluster.account, buckets), report
    )

    contents.change_item(old.account, "objects")
    old.account.s3.put_object(Bucket="objects", Key="plain", Body=b"other")
    (workspace.path / "customer.key").write_text(contents.CUSTOMER_KEY["SSECustomerKey"])
    report = mirror(workspace, MIRROR)
    assert (report["counts"]["versions"], report["counts"]["items"]) == (2, 1), report["counts"]
    snapshot.assert_identical(snapshot.take(old.account, buckets), snapshot.take(cluster.account, buckets))
    assert_nothing_to_copy(workspace, MIRROR, report)
    report = mirror(workspace, f"{MIRROR} --verify --dry-run --delete")
    assert "shared-alias" in report["buckets"] and report["counts"]["buckets"] == len(buckets), report

    # What a client has written to the new store survives a run, even if the old store has changed since.
    contents.change_item(cluster.account, "objects", b"live")
    s3.put_object(Bucket="objects", Key="plain", Body=b"live")
    old.account.s3.put_object(Bucket="objects", Key="plain", Body=b"later")
    live = snapshot.take(cluster.account, buckets)
    (loss,) = mirror(workspace, MIRROR, status=INCOMPLETE)["losses"]
    assert (loss["name"], loss["count"]) == ("conflicts", 2), loss
    snapshot.assert_identical(live, snapshot.take(cluster.account, buckets))
    mirror(workspace, f"{MIRROR} --overwrite")
    snapshot.assert_identical(snapshot.take(old.account, buckets), snapshot.take(cluster.account, buckets))


def copy_last_changes(workspace: Workspace, old: Garage, member: Account, cluster: Cluster) -> None:
    """Garage has a new alias, which sorts before the name of its bucket, and a key has a new name."""
    old.admin("AddBucketAlias", {"bucketId": old.buckets["thesis"], "globalAlias": "anna.example.org"})
    old.admin(f"UpdateKey?id={member.key}", {"name": "anna"})
    member.s3.put_object(Bucket="thesis", Key="draft", Body=b"the last draft")
    (failure,) = mirror(workspace, MIRROR, status=1)["failures"]
    assert "repeat `trellis import garage`" in failure["detail"], failure
    convert(workspace, old)
    cluster.run("apply garage.toml --for-restore")
    mirror(workspace, f"{MIRROR} --delete --verify")


def hand_over(workspace: Workspace, old: Garage, member: Account, reader: Account, cluster: Cluster) -> None:
    def visit(host: str, path: str = "") -> bytes:
        return http("GET", f"{cluster.website_url}/{path}", {"Host": host})

    s3 = cluster.account.with_key(member.key, member.secret).s3
    assert status_of(lambda: visit("anna.example.org")) == 403
    assert status_of(lambda: s3.get_bucket_acl(Bucket="thesis")) == 403
    # This site is closed after the last mirror.
    old.account.s3.delete_bucket_website(Bucket="objects")
    # The website that remains is no omission.
    alias = {"bucketId": old.buckets["shared"], "accessKeyId": reader.key, "localAlias": "mine"}
    old.admin("RemoveBucketAlias", alias)
    convert(workspace, old, status=0)
    cluster.apply_twice("garage.final.toml")

    assert visit("anna.example.org") == b"the last draft"
    assert status_of(lambda: visit("objects", "plain")) == 403
    for path in ("objects/plain", f"shared/{permissions.KEYS[0]}"):
        assert status_of(functools.partial(http, "GET", f"{cluster.account.url}/{path}")) == 403
    assert s3.get_bucket_acl(Bucket="thesis")["Owner"]["ID"] == member.key
    s3.put_object(Bucket="thesis", Key="draft", Body=b"published")
    assert status_of(lambda: s3.list_objects_v2(Bucket="shared")) == 403
    assert cluster.account.with_key(reader.key, reader.secret).s3.list_objects_v2(Bucket="shared")["Contents"]
    assert cluster.json("bucket show shared")["quota"] == {"objects": 100, "bytes": 10**7}
    assert status_of(lambda: cluster.account.s3.put_object(Bucket="thesis", Key="late", Body=b"")) == 403

    # No key of Garage evidently owns this bucket.
    cluster.run("key delete migration", status=1)
    cluster.run(f"bucket allow objects --key {cluster.name} --owner")
    cluster.run("bucket deny objects --key migration")
    cluster.run("key delete migration")
    assert not any(bucket["rights"] for bucket in cluster.json("bucket list"))
    assert status_of(cluster.account.s3.list_buckets) == 403
    assert visit("anna.example.org") == b"published"


def check_keys(old: Garage, accounts: dict[str, Account], cluster: Cluster) -> None:
    for names, account in accounts.items():
        allowed = permissions.assert_same_permissions(
            old.account, cluster.account, account.key, account.secret, "shared-alias"
        )
        assert bool(allowed) == (names in ("read", "write", "read write")), f"{names}: {allowed}"
        s3 = cluster.account.with_key(account.key, account.secret).s3
        statuses = [
            status_of(lambda: s3.put_bucket_cors(Bucket="shared", CORSConfiguration=contents.CORS)),  # noqa: B023
            status_of(lambda: s3.put_object_acl(Bucket="shared", Key=permissions.KEYS[0], ACL="public-read")),  # noqa: B023
            status_of(lambda: s3.create_bucket(Bucket="another")),  # noqa: B023
            status_of(lambda: s3.list_objects_v2(Bucket="objects")),  # noqa: B023
        ]
        # As in Garage, a writer's PutObjectAcl is not implemented.
        acl_status = 501 if names in ("write", "read write") else 403
        assert statuses == [200 if names == "owner" else 403, acl_status, 403, 403], f"{names}: {statuses}"


def move_out(workspace: Workspace, old: Garage, cluster: Cluster) -> None:
    """Copies to a new bucket in Garage, with what only Trellis can store."""
    s3 = cluster.account.s3
    s3.delete_object(Bucket="objects", Key="sse-c")
    cluster.end_compatibility_mode("objects")
    # Garage would store this key without its slash, over another object.
    rejected_keys = {"/plain"}
    for key in rejected_keys:
        s3.put_object(Bucket="objects", Key=key, Body=b"not for Garage")
    contents.add_history(s3, "objects")
    old.create_bucket("out")
    arguments = "operator/objects old/out"
    report = mirror(workspace, arguments, status=INCOMPLETE)
    assert loss_names(report) == {"modification-times", "versions", "tags", "keys", "bucket-settings"}, report["losses"]
    assert not old.admin(f"UpdateBucket?id={old.buckets['out']}", {})["websiteAccess"], "the private site is published"
    source, copy = snapshot.take(cluster.account, ["objects"]), snapshot.read_bucket(old.account, "out")
    snapshot.assert_no_unreported_difference(source, {"objects": copy}, report)
    current_keys = {key for key, history in source["objects"].histories.items() if history[-1]} - rejected_keys
    assert copy.histories.keys() == current_keys, copy.histories.keys() ^ current_keys
    assert_nothing_to_copy(workspace, arguments, report)


def run(workspace: Workspace) -> None:
    old, cluster = Garage(workspace), Cluster(workspace, "new")
    operator = cluster.account
    cluster.use_migration_key()
    for name, account in {"old": old.account, "new": cluster.account, "operator": operator}.items():
        account.add_profile(workspace, name)
    old.fill()
    member = old.add_hidden_bucket()
    accounts = old.add_keys()
    import_keys(workspace, old, cluster)
    move_objects_in(workspace, old, cluster)
    copy_last_changes(workspace, old, member, cluster)
    check_keys(old, accounts, cluster)
    hand_over(workspace, old, member, accounts["read"], cluster)
    cluster.account = operator
    move_out(workspace, old, cluster)
