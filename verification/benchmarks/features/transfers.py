"""Workloads that move the contents of objects."""

import functools
import importlib.util
import random
import shutil
import sys
import time

from verification.harness.system import KIB, MIB

from .bench import ROUNDS, Bench
from .client import Headers, element
from .connection import Failure, Request
from .contents import new_body, new_keys
from .signing import Payload, b64, crc32, md5
from .stores import Store
from .workspace import command

# The default of the AWS CLI and boto3.
PART_BYTES = 8 * MIB


def measure_puts(bench: Bench, store: Store, bucket: str, label: str, size: int, count: int, clients: int) -> None:
    """Measures one size of object with each encoding that clients use."""

    def puts(payload: Payload) -> list[Request]:
        return store.puts(bucket, new_keys(count), size, payload)

    def forms() -> list[Request]:
        return [store.form(bucket, key, new_body(size)) for key in new_keys(count)]

    for payload in (Payload.SIGNED, Payload.CHUNKS, Payload.CRC32):
        bench.measure_writes(f"PUT {label}, {payload.value}", store, functools.partial(puts, payload), clients)
    bench.measure_writes(f"POST form {label}", store, forms, clients)


def measure_multipart(bench: Bench, store: Store, row: str, bucket: str, payload: Payload, clients: int) -> None:
    """The cost of a part includes its share of the completion, where a store may copy data."""
    has_checksums = payload is Payload.CRC32
    for key in new_keys(ROUNDS):
        path = f"/{bucket}/{key}"
        upload = store.initiate_upload(path, {"x-amz-checksum-algorithm": "CRC32"} if has_checksums else {})
        bodies = [new_body(PART_BYTES) for _ in range(bench.count(12))]
        checksums = [crc32(body) for body in bodies] if has_checksums else []
        requests = [
            store.request("PUT", path, {"uploadId": upload, "partNumber": number}, body=body, payload=payload)
            for number, body in enumerate(bodies, 1)
        ]
        with bench.measuring(row, store.name, [store], len(requests)):
            etags = [response.headers["etag"] for response in store.send_all(requests, clients=clients)]
            store.send(store.completion(path, upload, etags, checksums))


def uploads(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    # The first uploads also pay for new memory and files.
    store.send_all(store.puts(bucket, new_keys(200), KIB) + store.puts(bucket, new_keys(4), 8 * MIB))
    size = bench.size(8 * MIB)
    count = bench.count(4)
    measure_puts(bench, store, bucket, "1 KiB", bench.size(KIB), bench.count(300), clients=16)
    measure_puts(bench, store, bucket, "256 KiB", bench.size(256 * KIB), bench.count(40), clients=8)
    measure_puts(bench, store, bucket, "8 MiB", size, count, clients=4)

    def large_puts(payload: Payload) -> list[Request]:
        return store.puts(bucket, new_keys(count), size, payload)

    bench.measure_writes("PUT 8 MiB, CRC32 trailer, one client", store, lambda: large_puts(Payload.CRC32), clients=1)
    if importlib.util.find_spec("awscrt"):
        bench.measure_writes("PUT 8 MiB, CRC64NVME trailer", store, lambda: large_puts(Payload.CRC64NVME), clients=4)
    else:
        print(f"  {store.name}: skipped CRC64NVME, which requires the module awscrt", file=sys.stderr)
    row = "multipart upload, per part of 8 MiB"
    measure_multipart(bench, store, row, bucket, Payload.CRC32, clients=10)


def downloads(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    small = new_keys(200)
    medium = new_keys(20)
    large_size = bench.size(64 * MIB)
    store.send_all(
        store.puts(bucket, small, KIB)
        + store.puts(bucket, medium, bench.size(256 * KIB))
        + store.puts(bucket, ["large"], large_size)
    )
    store.send_all(store.gets(bucket, [*small, *medium, "large"]))  # Loads the page cache.

    keys = random.choices(small, k=bench.count(1000))
    bench.measure("GET 1 KiB", store, store.gets(bucket, keys), rounds=ROUNDS)
    bench.measure("GET 1 KiB, new connection", store, store.gets(bucket, keys), reconnect=True)
    presigned = [store.anonymous_get(store.presign(f"/{bucket}/{key}")) for key in keys]
    bench.measure("GET 1 KiB, presigned", store, presigned, rounds=ROUNDS)
    bench.measure("GET of a missing key", store, store.gets(bucket, new_keys(len(keys))), rounds=ROUNDS, ok=(404,))
    bench.measure("GET 256 KiB", store, store.gets(bucket, medium * 10), rounds=ROUNDS, clients=8)
    bench.measure("GET 64 MiB", store, store.gets(bucket, ["large"] * 4), rounds=ROUNDS, clients=4)
    ranges = store.ranges(f"/{bucket}/large", large_size, 8 * MIB, bench.count(30))
    bench.measure("GET 8 MiB ranges", store, ranges, rounds=ROUNDS, clients=10)


def measure_http2(bench: Bench, store: Store, row: str, path: str, count: int) -> None:
    url = f"https://{store.host}{store.presign(path)}"
    with bench.measuring(row, store.name, [store], count):
        output = command("h2load", "--npn-list=h2", "-n", count, "-c", 2, "-m", 4, url)
        # h2load exits with 0 even if requests fail.
        if f" {count} 2xx" not in output or "protocol: h2" not in output:
            raise Failure(output[-600:])


def https(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    small = new_keys(100)
    store.send_all(store.puts(bucket, small, KIB) + store.puts(bucket, ["large"], bench.size(32 * MIB)))
    store.send_all(store.gets(bucket, [*small, "large"]))  # Loads the page cache.

    def small_gets(count: int) -> list[Request]:
        return store.gets(bucket, random.choices(small, k=bench.count(count)))

    def large_puts() -> list[Request]:
        return store.puts(bucket, new_keys(bench.count(4)), 8 * MIB, Payload.CRC32)

    bench.measure("HTTPS: GET 1 KiB", store, small_gets(1000), rounds=2)
    bench.measure("HTTPS: GET 1 KiB, new connection", store, small_gets(200), reconnect=True)
    bench.measure("HTTPS: GET 32 MiB", store, store.gets(bucket, ["large"] * 4), rounds=ROUNDS, clients=4)
    bench.measure_writes("HTTPS: PUT 8 MiB, CRC32 trailer", store, large_puts, clients=4)
    if shutil.which("h2load"):
        measure_http2(bench, store, "HTTP/2: GET 1 KiB", f"/{bucket}/{small[0]}", bench.count(2000))
        measure_http2(bench, store, "HTTP/2: GET 32 MiB", f"/{bucket}/large", bench.count(8))
    else:
        print(f"  {store.name}: skipped HTTP/2, which requires h2load", file=sys.stderr)

    # SDKs upload large files in this way.
    for payload in (Payload.SIGNED, Payload.CRC32):
        for label, clients in [("one client", 1), ("ten clients", 10)]:
            row = f"HTTPS: part of 8 MiB, {payload.value}, {label}"
            measure_multipart(bench, store, row, bucket, payload, clients)


def measure_encryption(bench: Bench, store: Store, bucket: str, mode: str, writing: Headers, reading: Headers) -> None:
    def put_and_get(label: str, size: int, count: int, clients: int) -> list[str]:
        keys = new_keys(count)
        puts = functools.partial(store.puts, bucket, keys, size, headers=writing)
        bench.measure_writes(f"{mode}: PUT {label}", store, puts, clients)
        gets = store.gets(bucket, keys, headers=reading)
        bench.measure(f"{mode}: GET {label}", store, gets, rounds=ROUNDS, clients=clients)
        return keys

    large_size = bench.size(8 * MIB)
    put_and_get("1 KiB", bench.size(KIB), bench.count(200), clients=16)
    large = put_and_get("8 MiB", large_size, bench.count(4), clients=4)
    ranges = store.ranges(f"/{bucket}/{large[0]}", large_size, 4 * KIB, bench.count(300), reading)
    bench.measure(f"{mode}: GET 4 KiB ranges", store, ranges)


def encryption(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    key = bytes(range(32))
    customer_key = {
        "x-amz-server-side-encryption-customer-algorithm": "AES256",
        "x-amz-server-side-encryption-customer-key": b64(key),
        "x-amz-server-side-encryption-customer-key-md5": md5(key),
    }
    measure_encryption(bench, store, bucket, "SSE-S3", writing={"x-amz-server-side-encryption": "AES256"}, reading={})
    measure_encryption(bench, store, bucket, "SSE-C", writing=customer_key, reading=customer_key)


def compression(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    size = bench.size(8 * MIB)
    for label, is_text in [("text", True), ("random data", False)]:
        # MinIO selects the objects to compress by their extension.
        keys = [f"{key}.txt" for key in new_keys(bench.count(4))]
        puts = functools.partial(store.puts, bucket, keys, size, is_text=is_text)
        bench.measure_writes(f"compression: PUT 8 MiB of {label}", store, puts, clients=4)
        bench.measure(f"compression: GET 8 MiB of {label}", store, store.gets(bucket, keys), rounds=ROUNDS, clients=4)
        ranges = store.ranges(f"/{bucket}/{keys[0]}", size, 64 * KIB, bench.count(100))
        bench.measure(f"compression: GET 64 KiB ranges of {label}", store, ranges, clients=4)


def copies(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    store.send_all(
        store.puts(bucket, ["small"], KIB)
        + store.puts(bucket, ["medium"], 256 * KIB)
        + store.puts(bucket, ["large"], bench.size(32 * MIB))
    )

    def object_copies(source: str, count: int) -> list[Request]:
        headers = {"x-amz-copy-source": f"/{bucket}/{source}"}
        return [store.request("PUT", f"/{bucket}/{key}", headers=headers) for key in new_keys(count)]

    for label, source, count in [("1 KiB", "small", 200), ("256 KiB", "medium", 50), ("32 MiB", "large", 2)]:
        requests = functools.partial(object_copies, source, bench.count(count))
        bench.measure_writes(f"CopyObject {label}", store, requests, clients=4)

    path = f"/{bucket}/parts"

    def part_copy(upload: str, index: int) -> Request:
        start = index % 3 * PART_BYTES  # With every seed, the source has three complete parts.
        headers = {
            "x-amz-copy-source": f"/{bucket}/large",
            "x-amz-copy-source-range": f"bytes={start}-{start + PART_BYTES - 1}",
        }
        return store.request("PUT", path, {"uploadId": upload, "partNumber": index + 1}, headers)

    for _ in range(2):
        upload = store.initiate_upload(path)
        parts = [part_copy(upload, index) for index in range(10)]
        if responses := bench.measure("UploadPartCopy 8 MiB", store, parts, clients=4):
            etags = [element("ETag", response) for response in responses]
            bench.measure("CompleteMultipartUpload, 10 parts", store, [store.completion(path, upload, etags)])


def coding(bench: Bench, store: Store) -> None:
    """Both stores have three nodes, and use two data fragments and one parity fragment."""
    bucket = store.create_bucket()
    keys = new_keys(bench.count(6))
    size = bench.size(16 * MIB)
    if store.name == "trellis":
        store.cli("layout", "config", "--erasure-code", "2+1")
        store.cli("layout", "apply", "--wait")
        store.cli("bucket", "redundancy", bucket, "coded", "--yes")
    store.until("all nodes accept writes", lambda: store.send_all(store.puts(bucket, new_keys(20), KIB)), interval_s=1)
    time.sleep(3)  # The background work after a layout change is not part of an upload.

    def has_only_fragments() -> bool:
        files = [path for path in store.directory.glob("cluster/node-*/blocks/**/*") if path.is_file()]
        overhead = sum(path.stat().st_size for path in files) / (size * len(keys))
        return 1.49 < overhead < 1.55

    def measure_reads(state: str) -> None:
        bench.measure(f"coded GET 16 MiB{state}", store, store.gets(bucket, keys * 2), rounds=ROUNDS, clients=4)
        # The cost depends on which fragment of a block is missing, so the ranges cover the blocks of all objects.
        ranges = [each for key in keys for each in store.ranges(f"/{bucket}/{key}", size, 4 * KIB, bench.count(40))]
        bench.measure(f"coded GET 4 KiB ranges{state}", store, ranges, clients=4)

    puts = store.puts(bucket, keys, size)
    with bench.measuring("coded PUT 16 MiB, with its conversion", store.name, [store], len(keys)):
        store.send_all(puts, clients=4)
        if store.name == "trellis":
            store.until("the conversion has finished", has_only_fragments, interval_s=0.5)
    store.send_all(store.gets(bucket, keys))  # Loads the page cache.
    measure_reads("")
    store.kill_last_node()
    measure_reads(", one node down")
