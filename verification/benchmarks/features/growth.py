"""Workloads that run at two sizes, to detect a cost per unit that grows with the size."""

from verification.harness.system import KIB, MIB

from .bench import ROUNDS, Bench
from .client import element
from .connection import Request
from .contents import new_keys
from .stores import FIRST_BUCKET, Store, trellis, trellis_dev

# The smallest size that S3 allows.
PART_BYTES = 5 * MIB
# Parts are signed in batches, so that no signature expires while a slow store copies them.
BATCH_PARTS = 100
EXPIRY = (
    "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>"
    "<Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>"
)


def at(row: str, factor: int) -> str:
    """The temporary name of a row at one of its sizes, which have the factors 1 and 10."""
    return f"{row} ×{factor}"


def combine_sizes(bench: Bench) -> None:
    """Replaces each pair of rows that `at` has named with one row."""
    rows = {row.rpartition(" ×")[0] for row in bench.result.rows if " ×" in row}
    for row in sorted(rows):
        bench.compare_sizes(row, at(row, 1), at(row, 10))


def copy_parts(store: Store, source: str, path: str, count: int) -> Request:
    """Returns the request that completes the upload. The parts are copies of one object, so they need no space."""
    upload = store.initiate_upload(path)
    numbers = range(1, count + 1)
    etags = []
    for start in range(0, count, BATCH_PARTS):
        copies = [
            store.request("PUT", path, {"uploadId": upload, "partNumber": number}, {"x-amz-copy-source": source})
            for number in numbers[start : start + BATCH_PARTS]
        ]
        etags += [element("ETag", response) for response in store.send_all(copies)]
    return store.completion(path, upload, etags)


def parts(bench: Bench, store: Store) -> None:
    bucket = store.create_bucket()
    source = f"/{bucket}/part"
    store.send_all(store.puts(bucket, ["part"], PART_BYTES))

    def measure_reads(path: str, count: int, factor: int) -> None:
        heads = [store.request("HEAD", path)] * 200
        bench.measure(at("HEAD of an object with many parts", factor), store, heads, rounds=ROUNDS, clients=4)
        ranges = store.ranges(path, count * PART_BYTES, 4 * KIB, 200)
        bench.measure(at("4 KiB range of an object with many parts", factor), store, ranges, rounds=ROUNDS, clients=4)

    few_parts = bench.options.parts // 10
    completion = copy_parts(store, source, f"/{bucket}/small", few_parts)
    bench.measure("CompleteMultipartUpload, 200 parts", store, [completion])
    if store.name == "trellis":
        measure_reads(f"/{bucket}/small", few_parts, 1)
        store.send(copy_parts(store, source, f"/{bucket}/large", bench.options.parts))
        measure_reads(f"/{bucket}/large", bench.options.parts, 10)
        combine_sizes(bench)


def many_objects(bench: Bench, store: Store, factor: int) -> None:
    bucket = store.create_bucket()
    count = bench.count(2000) * factor
    keys = [f"{index % 10}/{index:07}" for index in range(count)]
    store.send_all(store.puts(bucket, keys, 100), clients=32)
    directories = {"delimiter": "/"}
    bench.measure_listing(at("LIST 10 directories", factor), store, bucket, directories, entries=10, requests=20)
    with bench.measuring(at("find, per object", factor), store.name, [store], count, with_commands=True):
        store.cli("find", bucket, 'tags.project = "moon"')
    bench.measure(at("DeleteObjects, per key", factor), store, store.deletes(bucket, keys[:-1]), units=count, clients=1)
    # Only the first listing has to read all tombstones. The group `trees` measures that one.
    store.send(store.request("GET", f"/{bucket}", {"list-type": 2}))
    for row, query in [("LIST after a mass deletion", {}), ("LIST directories after a mass deletion", directories)]:
        bench.measure_listing(at(row, factor), store, bucket, query, entries=1, requests=10)


def many_versions(bench: Bench, store: Store, factor: int) -> None:
    bucket = store.create_bucket(is_versioned=True)
    count = bench.count(300) * factor
    store.send_all(store.puts(bucket, ["key"] * count, 100))
    puts = store.puts(bucket, ["key"] * 100, 100)
    bench.measure(at("PUT of a key with many versions", factor), store, puts, clients=1)
    bench.measure(at("GET of a key with many versions", factor), store, store.gets(bucket, ["key"] * 300))
    bench.measure_listing(at("LIST of a key with many versions", factor), store, bucket, {}, entries=1, requests=20)
    keys = new_keys(count, "deleted/")
    store.send_all(store.puts(bucket, keys, 100), clients=32)
    store.send_all(store.deletes(bucket, keys), clients=1)
    bench.measure_listing(at("LIST past delete markers", factor), store, bucket, {}, entries=1)


def many_deleted_directories(bench: Bench, store: Store, factor: int) -> None:
    """One pass over the delete markers has a constant cost per marker, unlike one pass for each directory."""
    bucket = store.create_bucket(is_versioned=True)
    keys = [f"{directory:04}/{file:02}" for directory in range(bench.count(10) * factor) for file in range(60)]
    # A listing reads only the delete marker of each key, so the files need not have existed.
    store.send_all(store.deletes(bucket, keys), clients=1)
    store.send_all(store.puts(bucket, ["last"], 100))
    row = at("deleted directories in a LIST, per marker", factor)
    bench.measure_listing(row, store, bucket, {"delimiter": "/"}, entries=1, units=len(keys))


def many_buckets(bench: Bench, store: Store, factor: int) -> None:
    count = bench.count(100) * factor
    file = store.directory / "cluster.toml"
    buckets = "".join(f'[[bucket]]\nname = "applied-{index}"\nowner = "owner"\n' for index in range(count))
    file.write_text(f'[[key]]\nname = "owner"\n{buckets}')
    for step in ("first", "unchanged"):
        with bench.measuring(at(f"apply, {step}, per bucket", factor), store.name, [store], count, with_commands=True):
            store.cli("apply", file)
    creations = [store.request("PUT", f"/extra-{index}") for index in range(50)]
    bench.measure(at("CreateBucket", factor), store, creations, clients=1)


def many_expiries(bench: Bench, store: Store, factor: int) -> None:
    count = bench.count(500) * factor
    store.send_all(store.puts(FIRST_BUCKET, new_keys(count), 100), clients=32)

    def is_empty() -> bool:
        listing = store.request("GET", f"/{FIRST_BUCKET}", {"list-type": 2, "max-keys": 1})
        return b"<Key>" not in store.send(listing).body

    with bench.measuring(at("lifecycle expiry, per object", factor), store.name, [store], count):
        store.configure_bucket(FIRST_BUCKET, "lifecycle", EXPIRY)
        # The polls are rare, because they add to the cost.
        store.until("all objects have expired", is_empty, interval_s=2)


def sizes(bench: Bench) -> None:
    for factor in (1, 10):
        with trellis(bench.workspace) as store:
            many_objects(bench, store, factor)
            many_versions(bench, store, factor)
            many_deleted_directories(bench, store, factor)
        with trellis(bench.workspace) as store:
            many_buckets(bench, store, factor)
        with trellis_dev(bench.workspace, "--lifecycle-day", 1) as store:
            many_expiries(bench, store, factor)
    combine_sizes(bench)
