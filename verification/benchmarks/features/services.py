"""Workloads for policies, temporary credentials, websites and event notifications, and the start of a store."""

import contextlib
import functools
import http.server
import json
import random
import re
import threading
import time
from collections.abc import Iterator

from verification.harness import Credentials, canonical_query
from verification.harness.system import KIB

from .bench import ROUNDS, Bench, Usage
from .client import element
from .connection import HOST, Failure
from .contents import new_keys
from .results import Sample
from .stores import WEBSITE_PORT, Starter, Store, garage, minio, trellis, trellis_dev

POLICY_VERSION = "2012-10-17"
WEBSITE = (
    "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>"
    "<ErrorDocument><Key>404.html</Key></ErrorDocument></WebsiteConfiguration>"
)
NOTIFICATION = (
    "<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::hook:webhook</Queue>"
    "<Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>"
)


def policies(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    stored = new_keys(100, "public/")
    store.send_all(store.puts(bucket, stored, KIB))
    keys = random.choices(stored, k=bench.count(1000))
    # Only the last statement matches, so a store has to evaluate all of them.
    patterns = [*(f"team-{team}/*/report-*" for team in range(bench.size(90))), "public/*"]
    statements = [
        {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": [f"arn:aws:s3:::{bucket}/{pattern}"]}
        for pattern in patterns
    ]

    if store.name == "trellis":
        # A new bucket rejects public policies.
        store.send(store.request("DELETE", f"/{bucket}", {"publicAccessBlock": ""}))
    public = [{"Principal": {"AWS": ["*"]}, **statement} for statement in statements]
    policy = json.dumps({"Version": POLICY_VERSION, "Statement": public}, separators=(",", ":"))
    store.configure_bucket(bucket, "policy", policy)
    gets = [store.anonymous_get(f"/{bucket}/{key}") for key in keys]
    bench.measure("anonymous GET, policy of 90 statements", store, gets, rounds=ROUNDS)

    form = {
        "Action": "AssumeRole",
        "Version": "2011-06-15",
        "RoleArn": "arn:aws:iam:::role/self" if store.name == "trellis" else "",
        "RoleSessionName": "benchmark",
        "Policy": json.dumps({"Version": POLICY_VERSION, "Statement": statements[-10:]}),
    }
    headers = {"content-type": "application/x-www-form-urlencoded"}
    request = store.request("POST", "/", {}, headers, body=canonical_query(form.items()).encode(), service="sts")
    if sessions := bench.measure("AssumeRole", store, [request] * bench.count(100)):
        store.credentials = Credentials(element("AccessKeyId", sessions[0]), element("SecretAccessKey", sessions[0]))
        store.session_token = element("SessionToken", sessions[0])
        bench.measure("GET with a session policy", store, store.gets(bucket, keys), rounds=ROUNDS)


def websites(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    if store.name == "trellis":
        # A website serves only public objects.
        store.cli("bucket", "allow", bucket, "--everyone", "--read")
    else:
        # Garage finds a website by a global alias, and CreateBucket creates only an alias for the access key.
        bucket_id = re.search(rf"(\w{{16}}).*{bucket}", store.cli("bucket", "list"))
        if not bucket_id:
            raise Failure(f"`garage bucket list` does not show {bucket}")
        store.cli("bucket", "alias", bucket_id[1], bucket)
    store.send_all(store.puts(bucket, ["index.html", "page/index.html", "404.html"], 2 * KIB))
    store.configure_bucket(bucket, "website", WEBSITE)
    for row, path, status in [("website: page", "/page/", 200), ("website: missing page", "/missing", 404)]:
        gets = [store.anonymous_get(path, host=f"{bucket}.localhost")] * bench.count(1000)
        bench.measure(row, store, gets, rounds=ROUNDS, ok=(status,), port=store.port + WEBSITE_PORT)


@contextlib.contextmanager
def webhook(port: int) -> Iterator[list[bytes]]:
    """Serves a webhook, and yields a list that gains one item for each event. A request can carry several events."""
    received: list[bytes] = []

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def handle(self) -> None:
            with contextlib.suppress(ConnectionError):  # The store is killed with its connections open.
                super().handle()

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            received.extend(re.findall(b'"s3SchemaVersion"', body))
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")

        do_HEAD = do_POST

    with http.server.ThreadingHTTPServer((HOST, port), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield received
        finally:
            server.shutdown()


def events(bench: Bench) -> None:
    port = next(bench.workspace.ports)
    url = f"http://{HOST}:{port}/"
    count = bench.count(600)
    minio_settings = {
        "MINIO_NOTIFY_WEBHOOK_ENABLE_hook": "on",
        "MINIO_NOTIFY_WEBHOOK_ENDPOINT_hook": url,
        # With a directory, MinIO persists undelivered events, as Trellis does.
        "MINIO_NOTIFY_WEBHOOK_QUEUE_DIR_hook": str(bench.workspace.directory / "queue"),
    }
    starters = {
        "trellis": functools.partial(trellis, settings=f'[[webhook]]\nname = "hook"\nurl = "{url}"'),
        "minio": functools.partial(minio, settings=minio_settings),
    }
    with webhook(port) as received:
        for name, start_store in starters.items():
            if name not in bench.options.stores:
                continue
            with start_store(bench.workspace) as store:
                bucket = store.create_bucket()
                store.configure_bucket(bucket, "notification", NOTIFICATION)
                puts = store.puts(bucket, new_keys(count), KIB)
                received.clear()
                with bench.measuring("PUT 1 KiB and its event", name, [store], count):
                    store.send_all(puts)
                    store.until("all events have arrived", lambda: len(received) >= count)


def start(bench: Bench) -> None:
    """The cost includes the commands that set a store up."""
    starters: list[tuple[str, Starter]] = [("trellis", trellis_dev), ("minio", minio), ("garage", garage)]
    for name, start_store in starters * 2:
        if name not in bench.options.stores:
            continue
        before = Usage.of([], with_commands=True)
        with start_store(bench.workspace) as store:
            bench.result.add("start, until the first object", name, Usage.of([store], with_commands=True).since(before))
            time.sleep(2)  # The work that follows a start also allocates memory.
            memory_mib = store.resident_mib()
            bench.result.add("idle memory, MiB", name, Sample(memory_mib, memory_mib, 0))
