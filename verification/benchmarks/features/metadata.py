"""Workloads whose cost is in the metadata: listings, versions, tags, conditional writes and buckets."""

from verification.harness.system import KIB

from .bench import ROUNDS, Bench
from .client import Query
from .contents import new_keys
from .stores import Store

TAGS = "<Tagging><TagSet><Tag><Key>project</Key><Value>moon</Value></Tag></TagSet></Tagging>"
IF_ABSENT = {"if-none-match": "*"}


def trees(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    directories = bench.count(500)
    wide = [f"wide/{directory:05}/{file}" for directory in range(directories) for file in range(4)]
    deep = [f"deep/{directory}/a/b/c/{file:06}" for directory in range(10) for file in range(bench.count(300))]
    store.send_all(store.puts(bucket, wide + deep, 100), clients=32)

    def listing(row: str, query: Query, entries: int, requests: int = 5) -> None:
        bench.measure_listing(row, store, bucket, query, entries=entries, requests=requests)

    listing("LIST 500 directories of 4 keys", {"prefix": "wide/", "delimiter": "/"}, entries=directories)
    listing("LIST 10 directories of 300 keys", {"prefix": "deep/", "delimiter": "/"}, entries=10, requests=20)
    listing("LIST a directory of 4 keys", {"prefix": "wide/00001/", "delimiter": "/"}, entries=4, requests=200)
    query = {"prefix": "deep/", "delimiter": "/", "versions": ""}
    listing("ListObjectVersions, 10 directories of 300 keys", query, entries=10)
    listing("LIST with max-keys=1", {"prefix": "deep/", "max-keys": 1}, entries=1, requests=100)
    listing("LIST 1,000 keys", {"prefix": "deep/"}, entries=len(deep))

    # The last key remains, so that a listing has to pass all deleted ones.
    bench.measure("DeleteObjects, per key", store, store.deletes(bucket, deep[:-1]), units=len(deep) - 1, clients=1)
    listing("LIST after 3,000 deletions, first", {"prefix": "deep/"}, entries=1, requests=1)
    listing("LIST after 3,000 deletions, later", {"prefix": "deep/"}, entries=1, requests=20)
    bench.measure("DELETE", store, [store.request("DELETE", f"/{bucket}/{key}") for key in wide[: len(wide) // 2]])


def versions(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket(is_versioned=True)
    keys = new_keys(bench.count(1000), "many/")
    count = bench.count(300)

    def listing(row: str, query: Query, entries: int) -> None:
        bench.measure_listing(row, store, bucket, query, entries=entries)

    bench.measure("versioned PUT 1 KiB", store, store.puts(bucket, keys, KIB))
    bench.measure("versioned GET 1 KiB", store, store.gets(bucket, keys))
    listing("ListObjectVersions, 1,000 keys", {"prefix": "many/", "versions": ""}, entries=len(keys))
    listing("versioned LIST, 1,000 keys", {"prefix": "many/"}, entries=len(keys))
    bench.measure("versioned PUT of one key", store, store.puts(bucket, ["one/key"] * count, KIB), clients=1)
    if has_fast_key_locks(store):
        bench.measure("versioned PUT of one key, 16 clients", store, store.puts(bucket, ["busy/key"] * count, KIB))
    listing("ListObjectVersions, 300 versions", {"prefix": "one/", "versions": ""}, entries=count)
    deletes = store.deletes(bucket, keys[:-1])
    bench.measure("versioned DeleteObjects, per key", store, deletes, units=len(keys) - 1, clients=1)
    listing("LIST past 1,000 delete markers", {"prefix": "many/"}, entries=1)


def has_fast_key_locks(store: Store) -> bool:
    """The writers of SeaweedFS sleep while another has the key's lock, so contended writes would take minutes."""
    return store.name != "weed"


def attributes(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    keys = new_keys(bench.count(500))
    store.send_all(store.puts(bucket, keys, KIB) + store.puts(bucket, ["inline"], 60 * KIB))

    taggings = [store.document("PUT", f"/{bucket}/{key}", {"tagging": ""}, TAGS) for key in keys]
    bench.measure("PutObjectTagging", store, taggings)
    bench.measure("GetObjectTagging", store, store.gets(bucket, keys, {"tagging": ""}))
    bench.measure("HEAD 60 KiB", store, [store.request("HEAD", f"/{bucket}/inline")] * len(keys))
    has_conditions = store.name != "garage"  # Garage ignores them.
    if has_conditions:
        bench.measure("PUT If-None-Match", store, store.puts(bucket, new_keys(len(keys)), KIB, headers=IF_ABSENT))
    if not has_fast_key_locks(store):
        return
    bench.measure("PUT 1 KiB of one key, 16 clients", store, store.puts(bucket, ["busy"] * len(keys), KIB))
    if has_conditions:
        contended = [key for key in new_keys(bench.count(60)) for _ in range(8)]
        puts = store.puts(bucket, contended, KIB, headers=IF_ABSENT)
        # A store may close the connection after it has rejected an upload.
        row = "PUT If-None-Match, 8 clients for each key"
        bench.measure(row, store, puts, clients=8, ok=(200, 409, 412), reconnect=True)


def buckets(bench: Bench, store: Store) -> None:
    names = [f"many-{index:05}" for index in range(bench.count(1000))]
    bench.measure("CreateBucket", store, [store.request("PUT", f"/{name}") for name in names], clients=4)
    store.send_all([request for name in names for request in store.puts(name, ["key"], KIB)])
    bench.measure("ListBuckets, 1,000 buckets", store, [store.request("GET", "/")] * 3, clients=1)
    gets = [store.request("GET", f"/{name}/key") for name in names]
    bench.measure("GET from each of 1,000 buckets", store, gets, rounds=2)
    if store.name != "minio":  # Its commands are in a separate binary.
        for subcommand in ("status", "bucket list") * ROUNDS:
            with bench.measuring(f"{subcommand}, 1,000 buckets", store.name, [store], with_commands=True):
                store.cli(*subcommand.split(), ok=(0, 1))  # Status 1 reports a warning about the cluster's health.
    deleted = names[:100]
    deletes = [store.request("DELETE", path) for name in deleted for path in (f"/{name}/key", f"/{name}")]
    bench.measure("DeleteBucket", store, deletes, units=len(deleted), clients=1)
