"""Writers that race on one versioned key. No request takes effect twice, whichever version coordinates it."""

import hashlib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from .client import Response
from .feature import Feature
from .nodes import Node, Violation
from .versions import ENABLE_VERSIONING


class Races(Feature):
    """In each step, all nodes write a new key concurrently, while a listing makes their first attempts permanent."""

    name = "racing writers"

    def enable(self, node: Node) -> None:
        self.send(node, "PUT", query={"versioning": ""}, body=ENABLE_VERSIONING).expect(200, 204)

    def step(self, node: Node) -> None:
        key, _ = self.new_object()
        with ThreadPoolExecutor(len(self.cluster.nodes) + 1) as pool:
            listing = pool.submit(self.list_versions, node, key)
            writers = [pool.submit(self.write, writer, key) for writer in self.cluster.nodes]
        listing.result()
        writes = [write for writer in writers for write in writer.result()]
        self.check(writes, self.list_versions(node, key))

    def verify(self, node: Node) -> None:
        """Each step checks its own key."""

    def write(self, node: Node, key: str) -> list[Response]:
        """Sends each request once."""
        responses = []
        for method in ("PUT", "DELETE", "PUT"):
            body = self.new_object()[1] if method == "PUT" else b""
            response = self.client.send_once(node, self.request(method, key, body=body))
            responses.append(response.expect(200, 204, 503, 0))
        return responses

    def list_versions(self, node: Node, key: str) -> Response:
        return self.send(node, "GET", query={"versions": "", "prefix": key}).expect(200)

    def check(self, writes: list[Response], listing: Response) -> None:
        markers = listing.texts("DeleteMarker/VersionId")
        ids = listing.texts("Version/VersionId") + markers
        etags = Counter(etag.strip('"') for etag in listing.texts("Version/ETag"))
        for response in writes:
            if response.status in (200, 204):
                if response.headers["x-amz-version-id"] not in ids:
                    raise Violation(f"{response}, but its version is missing: {listing.body!r}")
                self.record_use(response.is_old)
            if etags[hashlib.md5(response.request.body).hexdigest()] > 1:
                raise Violation(f"{response}, and left several versions: {listing.body!r}")
        deletes = sum(response.request.method == "DELETE" for response in writes)
        if len(markers) > deletes:
            raise Violation(f"{deletes} deletes left {len(markers)} markers: {listing.body!r}")
