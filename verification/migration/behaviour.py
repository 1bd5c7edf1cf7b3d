"""Sends the same requests to a store and to its migrated copy, and requires every difference to be reported."""

import dataclasses
import json
import re
import zipfile
from collections.abc import Iterator
from typing import Any

import urllib3
from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.utils import calculate_md5

from .clients import Account
from .garage import TOKEN, Garage
from .minio import Minio
from .processes import REPOSITORY, TIMEOUT_S, Workspace
from .trellis import Cluster, mirror

SECRET = "secret-of-a-user"
PUBLIC = {"x-amz-acl": "public-read"}
TAGGED = {"x-amz-tagging": "kind=photo"}
TAGS = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
ORIGIN = {"origin": "https://app.example.org"}
HTTP = urllib3.PoolManager(retries=False, timeout=TIMEOUT_S)
# The status or the content of each response, by "USER BUCKET: REQUEST".
Results = dict[str, object]


def statement(effect: str, actions: str, resource: str, principal: str = "") -> dict[str, object]:
    names = [f"s3:{action}" for action in actions.split()]
    principals = {"Principal": {"AWS": [principal]}} if principal else {}
    return {"Effect": effect, "Action": names, "Resource": [f"arn:aws:s3:::{resource}"], **principals}


USER_POLICIES = {
    "admin": [statement("Allow", "*", "*")],
    "writer": [statement("Allow", "ListBucket GetObject PutObject DeleteObject", "*")],
    "reader": [statement("Allow", "GetObject GetBucketPolicy", "*")],
    "home": [statement("Allow", "*", "private/${aws:username}*")],
    "limited": [
        statement("Allow", "GetObject PutObject", "*"),
        statement("Deny", "GetObject", "private/secret/*"),
        statement("Deny", "PutObjectTagging", "private/*"),
    ],
    "outsider": [statement("Allow", "*", "elsewhere/*")],
}
BUCKET_POLICIES = {
    "private": [statement("Allow", "GetObject", "private/*", "outsider")],
    "public": [statement("Allow", "GetObject", "public/*", "*")],
    "inbox": [
        statement("Allow", "GetObject PutObject", "inbox/*", "*"),
        statement("Deny", "GetObject", "inbox/secret/*", "*"),
    ],
}
PAGE = "docs/reference/migration.md"
# The differences that may occur, each with the words that describe it in the report, or in the page that it links to.
MINIO_DIFFERENCES = {
    r"(home|outsider) public: (get|head|read missing key).* 403 -> .*": "to everyone. This concerns bucket public.",
    r"anonymous \w+: get version .* -> 403": "An anonymous request for a version",
    r"limited private: (put with tags|copy) 200 -> 403": "a `Deny` of an action on tags",
    r"(reader|home) \w+: read \w+ ACL .*": "Reading or setting an ACL",
    r".*: set private ACL 403 -> 501": "gets `NotImplemented`, not `AccessDenied`",
    r"(?!anonymous)\w+: list buckets 403 -> 200": "Shows the buckets that the key may use",
    r".*: (abort|list parts of) own upload 403 -> 200": "Aborting your own multipart upload, or listing its parts",
    r".*: assume missing role 200 -> 403": "no role that does not exist",
    r".*: (delete if other|put if present) 200 -> 4..": "`If-Match` on a deletion or a missing object",
    r".*: put with empty segment 400 -> .*": "A key with the segments `//`",
    r".*: script reads metadata True -> False": "A script in a browser reads `x-amz-meta-*`",
    r"admin: preflight in new bucket True -> False": "A browser request to a new bucket",
}
GARAGE_DIFFERENCES = {
    r".*: (delete if other|put if present) 200 -> 4..": "A write with conditions",
    r".*: (copy|get after batch deletion) with slash .*": "a copy source or DeleteObjects",
    r".*: read bucket ACL 200 -> 403": "GetBucketAcl",
    r".*: get version .* -> 403": "A request with a `versionId`",
    r".*: list parts of own upload 403 -> 200": "Listing the parts of your own",
}


@dataclasses.dataclass(frozen=True)
class Client:
    """Sends requests exactly as they are written. They are anonymous if the account has no key."""

    account: Account

    def send(self, method: str, path: str, headers: dict[str, str] | None = None, body: str = "") -> Any:
        account, content = self.account, body.encode()
        request = AWSRequest(method, f"{account.url}/{path}", headers, content)
        if content:
            request.headers["content-md5"] = calculate_md5(content)
        if account.key:
            signer, service = (SigV4Auth, "sts") if (method, path) == ("POST", "") else (S3SigV4Auth, "s3")
            signer(Credentials(account.key, account.secret), service, account.region).add_auth(request)
        # MinIO can close a connection after it has rejected an upload.
        return HTTP.request(method, request.url, body=content, headers={**request.headers, "connection": "close"})

    def status(self, method: str, path: str, headers: dict[str, str] | None = None, body: str = "") -> int:
        status = int(self.send(method, path, headers, body).status)
        return 200 if status < 300 else status

    def get(self, path: str) -> object:
        response = self.send("GET", path)
        return response.data if response.status == 200 else response.status

    def passes_preflight(self, path: str) -> bool:
        headers = ORIGIN | {"access-control-request-method": "PUT", "access-control-request-headers": "x-amz-acl"}
        response = self.send("OPTIONS", path, headers)
        return bool(response.headers.get("access-control-allow-origin") == ORIGIN["origin"])


class Store:
    def __init__(self, owner: Account, users: dict[str, tuple[str, str]]) -> None:
        self.owner, self.anonymous = Client(owner), Client(owner.with_key("", ""))
        self.users = {name: Client(owner.with_key(*key)) for name, key in users.items()} | {"anonymous": self.anonymous}

    def fill(self, bucket: str) -> None:
        for name in [*self.users, "secret"]:
            headers = PUBLIC | TAGGED | {"x-amz-meta-colour": "red"}
            assert self.owner.status("PUT", f"{bucket}//{name}/old", headers, name) == 200

    def reads(self, name: str, bucket: str) -> Iterator[tuple[str, object]]:
        user, old = self.users[name], f"{bucket}/{name}/old"
        yield "get", user.get(old)
        yield "head", user.status("HEAD", old)
        yield "get version", user.get(f"{old}?versionId=null")
        yield "get with slash", user.get(f"{bucket}//{name}/old")
        yield "get secret", user.get(f"{bucket}/secret/old")
        yield "get secret with slash", user.get(f"{bucket}//secret/old")
        yield "read missing key", user.get(f"{bucket}/{name}/missing")
        yield "read tags", user.status("GET", f"{old}?tagging")
        yield "read object ACL", user.status("GET", f"{old}?acl")
        yield "read bucket ACL", user.status("GET", f"{bucket}?acl")
        yield "bucket exists", user.status("HEAD", bucket)
        for query in ("list-type=2", "versions", "uploads", "location", "versioning"):
            yield f"read {query}", user.status("GET", f"{bucket}?{query}")

    def writes(self, name: str, bucket: str) -> Iterator[tuple[str, object]]:
        user, outsider, home = self.users[name], self.users["outsider"], f"{bucket}/{name}"
        grant = {"x-amz-grant-read": f'id="{outsider.account.key}"'}
        for kind, headers in {"public": PUBLIC, "granted": grant}.items():
            yield f"put {kind}", user.status("PUT", f"{home}/{kind}", headers, "new")
            yield f"set {kind} ACL", user.status("PUT", f"{home}/{kind}?acl", headers) == 200
            readers = (self.anonymous, outsider)
            yield f"{kind} is exposed", any(reader.get(f"{home}/{kind}") == b"new" for reader in readers)
        yield "set private ACL", user.status("PUT", f"{home}/old?acl", {"x-amz-acl": "private"})
        yield "put private", user.status("PUT", f"{home}/private", {"x-amz-acl": "private"})
        yield "put with tags", user.status("PUT", f"{home}/tagged", TAGGED)
        yield "copy", user.status("PUT", f"{home}/copy", PUBLIC | {"x-amz-copy-source": f"{home}/old"})
        yield "set tags", user.status("PUT", f"{home}/old?tagging", body=TAGS)
        yield "set bucket tags", user.status("PUT", f"{bucket}?tagging", body=TAGS)
        yield "put with empty segment", user.status("PUT", f"{home}//empty")
        yield "put if present", user.status("PUT", f"{home}/absent", {"if-match": '"other"'})
        yield "delete if other", user.status("DELETE", f"{home}/old", {"if-match": '"other"'})

    def writes_with_slash(self, name: str, bucket: str) -> Iterator[tuple[str, object]]:
        user, path, stored = self.users[name], f"{bucket}//{name}/slash", f"{bucket}/{name}/slash"
        yield "put with slash", (user.status("PUT", path, body="slash"), self.owner.get(stored))
        yield "delete with slash", (user.status("DELETE", path), self.owner.get(stored))
        self.owner.send("PUT", stored)
        yield "copy with slash", user.status("PUT", f"{path}-copy", {"x-amz-copy-source": path})
        user.send("POST", f"{bucket}?delete", body=f"<Delete><Object><Key>/{name}/slash</Key></Object></Delete>")
        yield "get after batch deletion with slash", self.owner.get(stored)
        response = user.send("POST", f"{path}?uploads", PUBLIC)
        yield "create upload", response.status
        for upload in re.findall(r"<UploadId>(.*?)<", response.data.decode()):
            yield "put part", user.status("PUT", f"{path}?partNumber=1&uploadId={upload}", body="part")
            yield "list parts of own upload", user.status("GET", f"{path}?uploadId={upload}")
            yield "abort own upload", user.status("DELETE", f"{path}?uploadId={upload}")

    def global_requests(self, name: str) -> Iterator[tuple[str, object]]:
        user, bucket = self.users[name], f"new-{name}"
        yield "list buckets", user.status("GET", "")
        yield "create bucket", (status := user.status("PUT", bucket, PUBLIC))
        if status == 200:
            yield "put in new bucket", (user.status("PUT", f"{bucket}//a", PUBLIC, "a"), user.get(f"{bucket}/a"))
            yield "new bucket is exposed", [self.anonymous.status("GET", path) for path in (bucket, f"{bucket}/a")]
            yield "preflight in new bucket", self.anonymous.passes_preflight(f"{bucket}/a")

    def sessions(self) -> Results:
        results: Results = {}
        form = {"content-type": "application/x-www-form-urlencoded"}
        for kind, role in {"placeholder": "arn:xxx:xxx:xxx:xxxx", "missing": "arn:aws:iam:::role/none"}.items():
            body = f"Action=AssumeRole&Version=2011-06-15&RoleSessionName=job&RoleArn={role}"
            results[f"writer: assume {kind} role"] = self.users["writer"].status("POST", "", form, body)
        return results

    def results(self, buckets: list[str]) -> Results:
        results: Results = {}
        for bucket in buckets:
            results[f"browser {bucket}: preflight"] = self.anonymous.passes_preflight(f"{bucket}/a")
            headers = self.owner.send("GET", f"{bucket}/secret/old", ORIGIN).headers
            exposed = headers.get("access-control-expose-headers", "").lower().split(", ")
            for kind, header in {"ETag": "etag", "metadata": "x-amz-meta-colour"}.items():
                results[f"browser {bucket}: script reads {kind}"] = header in exposed or "*" in exposed
            for name in self.users:
                for requests in (self.reads, self.writes, self.writes_with_slash):
                    results |= {f"{name} {bucket}: {request}": result for request, result in requests(name, bucket)}
        for name in self.users:
            results |= {f"{name}: {request}": result for request, result in self.global_requests(name)}
        return results


def compare(before: Results, after: Results, report: Any, expected: dict[str, str]) -> None:
    assert (before["writer private: put public"], before["writer private: public is exposed"]) == (200, False)
    differences = [
        f"{name} {before.get(name)} -> {after.get(name)}"
        for name in before | after
        # A request that was not implemented, and is now denied, fails in both stores.
        if before.get(name) != after.get(name) and (before.get(name), after.get(name)) != (501, 403)
    ]
    notes = "\n".join(report["notes"])
    assert re.findall(r"docs/\S+\.md", notes) == [PAGE], notes
    section = (REPOSITORY / PAGE).read_text().split("\n## Remaining differences\n")[1].split("\n## ")[0]
    reported = [pattern for pattern, words in expected.items() if words in notes or words in section]
    unreported = [line for line in differences if not any(re.fullmatch(pattern, line) for pattern in reported)]
    assert not unreported, "\n".join(["unreported differences:", *unreported])
    unused = [pattern for pattern in expected if not any(re.fullmatch(pattern, line) for line in differences)]
    assert not unused, f"these differences no longer occur: {unused}"
    print(f"{len(before)} results, of which {len(differences)} differ as reported")


def migrate(workspace: Workspace, source: Account, name: str, arguments: str) -> tuple[Account, Any]:
    """Follows the manual, and returns the owner of the copy and the report."""
    cluster = Cluster(workspace, f"from-{name}")
    source.add_profile(workspace, name)
    cluster.account.add_profile(workspace, cluster.name)
    cluster.run(f"import {name} {arguments} {name}.toml")
    cluster.run(f"apply {name}.toml")
    command = f"{name} {cluster.name} --accept-loss unlisted-keys"
    preview, report = mirror(workspace, f"{command} --dry-run"), mirror(workspace, command)
    assert set(preview["notes"]) == set(report["notes"]), (preview["notes"], report["notes"])
    mirror(workspace, f"{command} --delete --verify")
    return cluster.account, report


def compare_with_minio(workspace: Workspace) -> None:
    def document(statements: object) -> str:
        return json.dumps({"Version": "2012-10-17", "Statement": statements})

    server, users, buckets = Minio(workspace), {name: (name, SECRET) for name in USER_POLICIES}, list(BUCKET_POLICIES)
    files = {
        "policies": {name: json.loads(document(statements)) for name, statements in USER_POLICIES.items()},
        "users": {name: {"secretKey": SECRET, "status": "enabled"} for name in users},
        "user_mappings": {name: {"version": 1, "policy": name} for name in users},
    }
    # One import is much cheaper than the commands that add users, each of which derives a key.
    with zipfile.ZipFile(workspace.path / "users.zip", "w") as archive:
        for name, content in files.items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(content))
    server.admin("cluster iam import", "users.zip")
    old = Store(server.account, users)
    for bucket, statements in BUCKET_POLICIES.items():
        server.account.s3.create_bucket(Bucket=bucket)
        server.account.s3.put_bucket_policy(Bucket=bucket, Policy=document(statements))
        old.fill(bucket)
    server.admin("cluster iam export")
    owner, report = migrate(workspace, server.account, "minio", "old-iam-info.zip")
    before, after = (store.results(buckets) | store.sessions() for store in (old, Store(owner, users)))
    compare(before, after, report, MINIO_DIFFERENCES)


def compare_with_garage(workspace: Workspace) -> None:
    server, users = Garage(workspace), {}
    server.create_bucket("private")
    permissions = {"admin": "read write owner", "writer": "write", "reader": "read", "creator": "", "outsider": ""}
    for name, granted in permissions.items():
        account = server.create_key(name, allow={"createBucket": name == "creator"})
        server.allow(account, "private", granted)
        users[name] = (account.key, account.secret)
    old = Store(server.account, users)
    old.fill("private")
    (workspace.path / "token").write_text(TOKEN)
    arguments = f"--token-file token --owner from-garage {server.admin_url}"
    owner, report = migrate(workspace, server.account, "garage", arguments)
    compare(old.results(["private"]), Store(owner, users).results(["private"]), report, GARAGE_DIFFERENCES)


def run(workspace: Workspace) -> None:
    compare_with_minio(workspace)
    compare_with_garage(workspace)
