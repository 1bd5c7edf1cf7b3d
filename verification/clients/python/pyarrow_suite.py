"""pyarrow, over the AWS SDK for C++: a dataset in partitions, a stream of many parts, folders, and what is not there."""

import hashlib
import os
import sys
import traceback

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.dataset as ds
import pyarrow.parquet as pq
from pyarrow import fs

BUCKET = f"pyarrow-{os.environ['RUN']}"
MIB = 1024 * 1024
SCHEME, ADDRESS = os.environ["AWS_ENDPOINT_URL"].split("://")

s3 = fs.S3FileSystem(
    access_key=os.environ["AWS_ACCESS_KEY_ID"],
    secret_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    region=os.environ["AWS_REGION"],
    endpoint_override=ADDRESS,
    scheme=SCHEME,
    allow_bucket_creation=True,
    allow_bucket_deletion=True,
)


def bucket():
    s3.create_dir(BUCKET)
    assert s3.get_file_info(BUCKET).type == fs.FileType.Directory
    assert BUCKET in [info.path for info in s3.get_file_info(fs.FileSelector(""))]


def dataset():
    numbers = list(range(100_000))
    table = pa.table({"n": numbers, "city": [("Oslo", "Lima", "Pune")[n % 3] for n in numbers]})
    place = f"{BUCKET}/cities"
    ds.write_dataset(table, place, format="parquet", partitioning=["city"], partitioning_flavor="hive", filesystem=s3)
    found = ds.dataset(place, format="parquet", partitioning="hive", filesystem=s3)
    assert found.count_rows() == len(numbers)
    lima = found.to_table(filter=pc.field("city") == "Lima")
    assert sorted(lima["n"].to_pylist()) == numbers[1::3]
    one_column = pq.read_table(place, columns=["n"], filesystem=s3)
    assert pc.sum(one_column["n"]).as_py() == sum(numbers)


def stream():
    """Far more than fits into one part, written and read piece by piece."""
    path, piece, pieces = f"{BUCKET}/big.bin", os.urandom(3 * MIB), 40
    written, read = hashlib.sha256(), hashlib.sha256()
    with s3.open_output_stream(path, metadata={"Content-Type": "application/x-numbers"}) as out:
        for _ in range(pieces):
            out.write(piece)
            written.update(piece)
    assert s3.get_file_info(path).size == pieces * len(piece)
    with s3.open_input_stream(path) as source:
        while data := source.read(MIB):
            read.update(data)
    assert read.digest() == written.digest()
    with s3.open_input_file(path) as file:
        file.seek(len(piece) - 5)
        assert file.read(10) == piece[-5:] + piece[:5]


def copy_and_move():
    s3.copy_file(f"{BUCKET}/big.bin", f"{BUCKET}/copy.bin")
    s3.move(f"{BUCKET}/copy.bin", f"{BUCKET}/moved.bin")
    assert s3.get_file_info(f"{BUCKET}/copy.bin").type == fs.FileType.NotFound
    assert s3.get_file_info(f"{BUCKET}/moved.bin").size == s3.get_file_info(f"{BUCKET}/big.bin").size


def missing():
    assert s3.get_file_info(f"{BUCKET}/none").type == fs.FileType.NotFound
    try:
        s3.open_input_file(f"{BUCKET}/none")
    except FileNotFoundError:
        return
    raise AssertionError("a file that is not there was opened")


def clean_up():
    s3.create_dir(f"{BUCKET}/empty/folder", recursive=True)
    s3.delete_dir(f"{BUCKET}/cities")
    s3.delete_dir(BUCKET)
    assert s3.get_file_info(BUCKET).type == fs.FileType.NotFound


CHECKS = {
    "create and list a bucket": bucket,
    "write and read a dataset in partitions": dataset,
    "write and read a stream of 120 MiB": stream,
    "copy and move a file": copy_and_move,
    "tell what is not there": missing,
    "delete folders and the bucket": clean_up,
}


def main():
    failed = 0
    for name, run in list(CHECKS.items())[: 2 if os.environ.get("BRIEF") else None]:
        try:
            run()
            print(f"PASS pyarrow: {name}", flush=True)
        except (AssertionError, OSError, pa.ArrowException):
            failed += 1
            print(f"FAIL pyarrow: {name}", flush=True)
            traceback.print_exc(limit=4)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
