"""The features that keep or expire versions."""

import time
from dataclasses import dataclass

from .client import Client, Response
from .feature import Feature
from .nodes import LIFECYCLE_DAY_S, Node, Violation, until

ENABLE_VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
ENABLE_LOCK = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
RETENTION = {"x-amz-object-lock-mode": "COMPLIANCE", "x-amz-object-lock-retain-until-date": "2099-01-01T00:00:00Z"}
LEGAL_HOLD = {"x-amz-object-lock-legal-hold": "ON"}
LEGACY_CONTENT = b"written before versioning"


@dataclass
class Version:
    key: str
    id: str
    content: bytes


class Versions(Feature):
    """Overwrites, delete markers and deletions by ID, on top of an object from before versioning."""

    name = "versions"

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        # The versions that must exist, oldest first, and the IDs of those that must not.
        self.versions: list[Version] = []
        self.deleted: set[str] = set()

    def enable(self, node: Node) -> None:
        self.send(node, "PUT", "key-0", body=LEGACY_CONTENT).expect(200)
        self.versions.append(Version("key-0", "null", LEGACY_CONTENT))
        self.send(node, "PUT", query={"versioning": ""}, body=ENABLE_VERSIONING).expect(200, 204)

    def add_version(self, node: Node, key: str, headers: dict[str, str] | None = None) -> tuple[Version, Response]:
        _, content = self.new_object()
        response = self.send(node, "PUT", key, headers=headers, body=content).expect(200)
        if "x-amz-version-id" not in response.headers:
            raise Violation(f"{response} without a version ID")
        self.versions.append(Version(key, response.headers["x-amz-version-id"], content))
        return self.versions[-1], response

    def step(self, node: Node) -> None:
        key, other = f"key-{len(self.versions) % 3}", self.client.after(node)
        version, response = self.add_version(node, key)
        self.send(other, "GET", key).expect(200, body=version.content)
        marker = self.send(other, "DELETE", key).expect(204)
        self.send(node, "GET", key).expect(404)
        self.send(node, "DELETE", key, {"versionId": marker.headers["x-amz-version-id"]}).expect(204)
        if not marker.is_retry:
            self.send(other, "GET", key).expect(200, body=version.content)
        if next(self.numbers) % 3 == 0:
            self.send(other, "DELETE", key, {"versionId": version.id}).expect(204)
            self.send(node, "GET", key, {"versionId": version.id}).expect(404)
            self.deleted.add(self.versions.pop().id)
        self.record_use(response.is_old)

    def listed_ids(self, node: Node) -> list[str]:
        page = self.send(node, "GET", query={"versions": ""}).expect(200)
        ids = page.texts("Version/VersionId")
        while page.texts("IsTruncated") == ["true"]:
            markers = {
                "key-marker": page.texts("NextKeyMarker")[0],
                "version-id-marker": page.texts("NextVersionIdMarker")[0],
            }
            page = self.send(node, "GET", query={"versions": ""} | markers).expect(200)
            ids += page.texts("Version/VersionId")
        return ids

    def verify(self, node: Node) -> None:
        newest_first = self.versions[::-1]
        expected = [version.id for version in sorted(newest_first, key=lambda version: version.key)]
        listed = self.listed_ids(node)
        if [id for id in listed if id in expected] != expected or self.deleted.intersection(listed):
            raise Violation(f"{self.bucket} through {node} lists the versions {listed}, instead of {expected}")
        # Other IDs are allowed, because a client's retry is a second write.
        if len(listed) != len(set(listed)):
            raise Violation(f"{self.bucket} through {node} repeats a version: {listed}")
        for version in self.versions[node.number - 1 :: len(self.cluster.nodes)]:
            self.send(node, "GET", version.key, {"versionId": version.id}).expect(200, body=version.content)


class Locks(Versions):
    """Versions under retention or a legal hold, which no node may delete."""

    name = "locks"

    def enable(self, node: Node) -> None:
        super().enable(node)
        self.send(node, "PUT", query={"object-lock": ""}, body=ENABLE_LOCK).expect(200, 204)

    def step(self, node: Node) -> None:
        version, _ = self.add_version(node, "key-0", RETENTION if len(self.versions) % 2 else LEGAL_HOLD)
        other, bypass = self.client.after(node), {"x-amz-bypass-governance-retention": "true"}
        deletion = self.send(other, "DELETE", version.key, {"versionId": version.id}, bypass).expect(403)
        self.record_use(deletion.is_old)

    def verify(self, node: Node) -> None:
        self.send(node, "DELETE").expect(409)
        super().verify(node)


def rule(prefix: str, action: str) -> str:
    return f"<Rule><ID>{prefix}</ID><Status>Enabled</Status><Filter><Prefix>{prefix}</Prefix></Filter>{action}</Rule>"


class Lifecycle(Feature):
    """Objects that expire beside objects that must stay. Only the first node applies the rules."""

    name = "lifecycle"
    rules = rule("due/", "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>") + rule(
        "later/", "<Expiration><Days>1000</Days></Expiration>"
    )

    def enable(self, node: Node) -> None:
        document = f"<LifecycleConfiguration>{self.rules}</LifecycleConfiguration>".encode()
        self.send(node, "PUT", query={"lifecycle": ""}, body=document).expect(200, 204)

    def step(self, node: Node) -> None:
        self.put_and_get(node, "later/" if len(self.objects) % 2 else "unmatched/")
        key, content = self.new_object("due/")
        self.send(node, "PUT", key, body=content).expect(200)

    def list_keys(self, node: Node, prefix: str = "") -> list[str]:
        return [key for key in super().list_keys(node, prefix) if prefix or not key.startswith("due/")]

    def verify(self, node: Node) -> None:
        if node.number == 1:
            key, content = self.new_object("due/")
            self.send(node, "PUT", key, body=content).expect(200)
            until("the due objects have expired", lambda: not self.list_keys(node, "due/"))
            self.record_use(self.cluster.is_old(node))
        super().verify(node)


class VersionLifecycle(Locks):
    """Noncurrent versions that expire, unless they are locked. Only the first node applies the rules."""

    name = "lifecycle of versions"
    rules = rule(
        "key-", "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>"
    )

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        # The unlocked versions that have been replaced, with the time of that.
        self.noncurrent: dict[str, float] = {}

    def enable(self, node: Node) -> None:
        super().enable(node)
        legal_hold = b"<LegalHold><Status>ON</Status></LegalHold>"
        self.send(node, "PUT", "key-0", {"legal-hold": "", "versionId": "null"}, body=legal_hold).expect(200)
        document = f"<LifecycleConfiguration>{self.rules}</LifecycleConfiguration>".encode()
        self.send(node, "PUT", query={"lifecycle": ""}, body=document).expect(200, 204)

    def step(self, node: Node) -> None:
        """The versions are written by `advance`, so that the rules have little to scan."""

    def advance(self, node: Node) -> None:
        self.add_version(node, "key-0")
        unlocked = self.versions.pop()
        self.add_version(node, "key-0", RETENTION)
        self.noncurrent[unlocked.id] = time.monotonic()

    def verify(self, node: Node) -> None:
        if node.number == 1:
            listed = set(self.listed_ids(node))
            expired = set(self.noncurrent) - listed
            # A version is due after one day, rounded up to midnight.
            due = {id for id, since in self.noncurrent.items() if time.monotonic() - since > 2 * LIFECYCLE_DAY_S}
            until("the noncurrent versions have expired", lambda: not due.intersection(self.listed_ids(node)))
            for id in expired | due:
                del self.noncurrent[id]
                self.deleted.add(id)
                self.record_use(self.cluster.is_old(node))
        super().verify(node)
