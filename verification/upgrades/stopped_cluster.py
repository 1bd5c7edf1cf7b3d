"""Stops all nodes of an old release during a layout change, with queued events, and starts them with the new binary.

    python3 verification/upgrades/stopped_cluster.py OLD-TRELLIS NEW-TRELLIS

The change must finish, every object must be whole, and every event must be delivered. The exit status is 1 if the
cluster broke a guarantee, and 2 if it got stuck.
"""

import contextlib
import json
import os
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from verification.harness import Stuck
from verification.upgrades.client import Client, Request
from verification.upgrades.feature import Feature
from verification.upgrades.nodes import Node, Violation, run_check, until
from verification.upgrades.old_cluster import OldCluster

NOTIFICATIONS = (
    b"<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::receiver:webhook</Queue>"
    b"<Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>"
)
# Objects that are stored inline, in one block and in several.
SIZES = [0, 100, 3_000, 70_000, 300_000] * 5 + [5_000_000]
# While clients are served, a node with this limit copies next to nothing.
SLOW_SYNC = "[limits]\nsync_busy_bytes_per_s = 1024\n"
READ_INTERVAL_S = 0.1


class Webhook(ThreadingHTTPServer):
    """Fails the delivery of events until it is opened, and then records their keys."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Delivery)
        self.is_open = False
        self.keys: set[str] = set()


class Delivery(BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["content-length"])))
        keys = [record["s3"]["object"]["key"] for record in message.get("Records", [])]
        is_accepted = self.server.is_open or not keys
        if is_accepted:
            self.server.keys.update(keys)
        self.send_response(200 if is_accepted else 503)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Objects(Feature):
    name = "objects"

    def step(self, node: Node) -> None:
        for size in SIZES:
            key = f"{next(self.numbers):05}"
            self.objects[key] = os.urandom(size)
            self.send(node, "PUT", key, body=self.objects[key]).expect(200)

    def verify(self, node: Node) -> None:
        self.verify_listing(node)
        for key, content in self.objects.items():
            self.send(node, "GET", key).expect(200, body=content)

    @contextlib.contextmanager
    def being_read(self, node: Node) -> Iterator[None]:
        """Keeps the node busy with reads. They are not checked, because the cluster loses its quorum meanwhile."""
        request = Request("GET", f"{self.bucket}/{next(iter(self.objects))}")
        is_done = threading.Event()

        def read() -> None:
            while not is_done.wait(READ_INTERVAL_S):
                self.client.send_once(node, request)

        with ThreadPoolExecutor(1) as pool:
            reader = pool.submit(read)
            try:
                yield
            finally:
                is_done.set()
            reader.result()


def check(cluster: OldCluster) -> None:
    webhook = cluster.resources.enter_context(Webhook())
    threading.Thread(target=webhook.serve_forever, daemon=True).start()
    cluster.resources.callback(webhook.shutdown)
    cluster.create(f'[[webhook]]\nname = "receiver"\nurl = "http://127.0.0.1:{webhook.server_port}/"\n')
    first, second, third = cluster.nodes
    objects = Objects(Client(cluster))
    objects.send(first, "PUT").expect(200)
    objects.send(first, "PUT", query={"notification": ""}, body=NOTIFICATIONS).expect(200)
    objects.step(first)

    with objects.being_read(first):
        replacements = [cluster.join(SLOW_SYNC), cluster.join(SLOW_SYNC)]
        for node, replacement in zip((second, third), replacements, strict=True):
            first.must("layout", "assign", replacement.id, "--zone", f"zone-{node.number}", "--capacity", "1TB")
            first.must("layout", "remove", node.id)
        first.must("layout", "apply")
        objects.step(second)
        # They are the majority of the new layout, so the change cannot finish once they have stopped.
        for replacement in replacements:
            replacement.stop()
    layout = first.query("layout", "show")
    if layout["state"] == "settled":
        raise Stuck("the layout change has finished before the nodes were stopped")
    for node in cluster.nodes:
        node.stop()

    webhook.is_open = True
    for node in cluster.nodes:
        node.settings = first.settings
        node.start(cluster.new)
    cluster.wait_until_settled()
    if first.query("layout", "show")["version"] != layout["version"]:
        raise Violation(f"the cluster has not settled on layout {layout['version']}")
    until("every event is delivered", lambda: webhook.keys == set(objects.objects))
    first.must("wait")
    for node in (first, second, third):
        node.stop()
    cluster.nodes = replacements
    for node in cluster.nodes:
        objects.verify(node)


if __name__ == "__main__":
    sys.exit(run_check(OldCluster, check, __doc__, "a cluster that was stopped during a layout change keeps its objects and events"))
