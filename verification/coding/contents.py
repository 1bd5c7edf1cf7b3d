"""Objects of every kind, and the reads that verify them. No request is retried."""

import base64
import hashlib
import random
from dataclasses import dataclass, field, replace

from verification.upgrades.client import Client, Request, Response
from verification.upgrades.nodes import Node
from verification.upgrades.objects import SSE_C, SSE_S3

from .sites import Sites

BUCKET = "data"
MIB = 1 << 20
BLOCK_BYTES = 4 * MIB
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


@dataclass
class Version:
    path: str
    body: bytes
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)


class Contents:
    def __init__(self, sites: Sites) -> None:
        self.client, self.random = Client(sites), random.Random(0)
        self.versions: list[Version] = []
        # The size of all uploads. Copies share the blocks of their sources.
        self.uploaded_bytes = 0

    def send(self, node: Node, request: Request) -> Response:
        return self.client.send_once(node, request).expect(200)

    def new_body(self, size: int) -> bytes:
        self.uploaded_bytes += size
        return self.random.randbytes(size)

    def record(self, version: Version, response: Response) -> Version:
        version_id = response.headers.get("x-amz-version-id")
        self.versions.append(replace(version, query={"versionId": version_id} if version_id else {}))
        return version

    def put(self, node: Node, key: str, size: int, headers: dict[str, str] | None = None) -> Version:
        version = Version(f"/{BUCKET}/{key}", self.new_body(size), headers=SSE_C if headers == SSE_C else {})
        return self.record(version, self.send(node, Request("PUT", version.path, {}, headers or {}, version.body)))

    def copy(self, node: Node, source: Version, path: str) -> None:
        response = self.send(node, Request("PUT", path, headers={"x-amz-copy-source": source.path}))
        self.record(Version(path, source.body), response)

    def upload(self, node: Node, key: str, sizes: list[int]) -> None:
        path, parts, listed = f"/{BUCKET}/{key}", [self.new_body(size) for size in sizes], ""
        upload = {"uploadId": self.send(node, Request("POST", path, {"uploads": ""})).texts("UploadId")[0]}
        for number, part in enumerate(parts, 1):
            response = self.send(node, Request("PUT", path, upload | {"partNumber": str(number)}, body=part))
            listed += f"<Part><PartNumber>{number}</PartNumber><ETag>{response.headers['etag']}</ETag></Part>"
        document = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
        self.record(Version(path, b"".join(parts)), self.send(node, Request("POST", path, upload, body=document)))

    def fill(self, node: Node) -> Version:
        """Creates the bucket and its objects, and returns one that consists of a single small block."""
        self.send(node, Request("PUT", f"/{BUCKET}"))
        checksum = {"content-md5": base64.b64encode(hashlib.md5(VERSIONING).digest()).decode()}
        self.send(node, Request("PUT", f"/{BUCKET}", {"versioning": ""}, checksum, VERSIONING))
        # These sizes need every amount of padding.
        for extra in range(12):
            self.put(node, "versions", MIB // 2 + 1_001 * extra)
        self.put(node, "inline", 1_000)
        self.put(node, "sse-s3", MIB + 1, SSE_S3)
        self.put(node, "sse-c", MIB + 2, SSE_C)
        # The last block has fewer bytes than a code has fragments.
        self.copy(node, self.put(node, "large", BLOCK_BYTES + 1), f"/{BUCKET}/early-copy")
        self.upload(node, "multipart", [5 * MIB, 300_000])
        return self.put(node, "small", 70_000)

    def verify(self, nodes: list[Node]) -> None:
        """Reads every version through one of these nodes, completely and in ranges."""
        for version in self.versions:
            node, size = self.random.choice(nodes), len(version.body)
            request = Request("GET", version.path, version.query, version.headers)
            self.client.send_once(node, request).expect(200, body=version.body)
            # These ranges cross the boundaries of fragments and of the first block, or are within one fragment.
            offsets = [min(size, BLOCK_BYTES) // divisor for divisor in (1, 2, 3)] + [self.random.randrange(size)]
            for offset in offsets:
                start, end = max(offset - 100, 0), min(offset + 100, size)
                ranged = replace(request, headers=version.headers | {"range": f"bytes={start}-{end - 1}"})
                self.client.send_once(node, ranged).expect(206, body=version.body[start:end])
