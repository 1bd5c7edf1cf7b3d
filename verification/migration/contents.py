"""Fills buckets with awkward keys and with every feature that a store has."""

import datetime
import random
from typing import Any

from .clients import Account, status_of

MIB = 1 << 20
AWKWARD_KEYS = [
    "plain",
    "directory/",
    "directory/file",
    "with space",
    " leading and trailing ",
    "plus+sign",
    "percent%20sign%",
    "question?hash#amp&eq=",
    "<xml>'quotes\"",
    "back\\slash",
    "tab\tand\nnewline\r",
    "control\x01",
    # These two differ only in their Unicode normalisation.
    "caf\u00e9",
    "cafe\u0301",
    # These two have different orders in UTF-8 and UTF-16.
    "\uff5e",
    "\U0001f600",
    "x/./y",
    "x/../z",
    "double//slash",
    "/leading-slash",
    "CASE",
    "case",
    "/".join(["k" * 200] * 5),
]
HEADERS = {
    "ContentType": "text/x-test; charset=utf-8",
    "CacheControl": "max-age=60, public",
    "ContentDisposition": 'attachment; filename="a b.txt"',
    "ContentEncoding": "gzip",
    "ContentLanguage": "de-CH",
    "Expires": datetime.datetime(2040, 1, 2, 3, 4, 5, tzinfo=datetime.UTC),
}
TAGS = "colour=dark%20red&empty=&path=a%2Fb%2Bc"
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
PARTITIONS = ["mailbox", "with space/and slash", "\u00fcn\u00efcode"]
LIFECYCLE = {"Rules": [{"ID": "tmp", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 30}}]}
CORS = {"CORSRules": [{"AllowedOrigins": ["https://app.example.org"], "AllowedMethods": ["GET"], "MaxAgeSeconds": 60}]}
WEBSITE = {"IndexDocument": {"Suffix": "index.html"}, "ErrorDocument": {"Key": "404.html"}}
ENCRYPTION = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}


def upload_parts(s3: Any, bucket: str, key: str, sizes: list[int], **options: object) -> None:
    upload = {"Bucket": bucket, "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **options)["UploadId"]
    parts = []
    for number, size in enumerate(sizes, 1):
        response = s3.upload_part(**upload, PartNumber=number, Body=random.Random(size).randbytes(size))
        parts.append({"PartNumber": number, "ETag": response["ETag"]})
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


def add_objects(s3: Any, bucket: str) -> list[str]:
    """Adds objects that need no optional feature. Returns the awkward keys that the store rejects."""
    s3.put_object(Bucket=bucket, Key="empty", Body=b"")
    s3.put_object(
        Bucket=bucket, Key="headers", Body=b"not gzip", Metadata={"author": "A. N. Other", "n": "1"}, **HEADERS
    )
    s3.put_object(Bucket=bucket, Key="blocks", Body=random.Random(0).randbytes(MIB + 1))
    upload_parts(s3, bucket, "multipart", [5 * MIB + 7, 1000], ContentType="video/mp4", Metadata={"parts": "2"})
    upload_parts(s3, bucket, "one-part", [10])

    def is_rejected(key: str) -> bool:
        body = b"" if key.endswith("/") else key.encode()
        return status_of(lambda: s3.put_object(Bucket=bucket, Key=key, Body=body)) != 200

    return [key for key in AWKWARD_KEYS if is_rejected(key)]


def add_tags_and_encryption(s3: Any, bucket: str, key_name: str) -> None:
    s3.put_object(Bucket=bucket, Key="tagged", Body=b"tagged", Tagging=TAGS)
    s3.put_object(Bucket=bucket, Key="sse-s3", Body=b"sse-s3", ServerSideEncryption="AES256")
    s3.put_object(Bucket=bucket, Key="sse-kms", Body=b"sse-kms", ServerSideEncryption="aws:kms", SSEKMSKeyId=key_name)
    upload_parts(s3, bucket, "sse-multipart", [100], ServerSideEncryption="AES256")
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "team", "Value": "storage"}]})
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=ENCRYPTION)


def add_history(s3: Any, bucket: str) -> None:
    """Enables versioning, and adds versions and delete markers in every kind of order."""
    s3.put_object(Bucket=bucket, Key="null-first", Body=b"before versioning")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    # A letter is the content of a version, and a hyphen is a delete marker.
    histories = {
        "null-first": "a",
        "edited": "abc",
        "identical": "aaa",
        "reverted": "aba",
        "deleted": "a-",
        "revived": "a-b",
    }
    for key, history in histories.items():
        for position, content in enumerate(history):
            if content == "-":
                s3.delete_object(Bucket=bucket, Key=key)
            else:
                tags = {"Tagging": f"position={position}"} if key == "edited" else {}
                s3.put_object(Bucket=bucket, Key=key, Body=content.encode(), **tags)


def add_locks(s3: Any, bucket: str) -> None:
    """Adds locks to a bucket with Object Lock. The default retention comes last, so one version has no lock."""
    until = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=30)
    locks: dict[str, dict[str, object]] = {
        "compliance": {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until},
        "governance": {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until},
        "held": {"ObjectLockLegalHoldStatus": "ON"},
        "unlocked": {},
    }
    for key, lock in locks.items():
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode(), ChecksumAlgorithm="CRC32", **lock)
    s3.delete_object(Bucket=bucket, Key="governance")
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 7}}
    s3.put_object_lock_configuration(
        Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    s3.put_object(Bucket=bucket, Key="by-default", Body=b"by default", ChecksumAlgorithm="CRC32")


def assert_locks_are_enforced(s3: Any, bucket: str) -> None:
    """Tries to delete each version from `add_locks`. Only the one without a lock may disappear."""
    for version in s3.list_object_versions(Bucket=bucket)["Versions"]:
        key = version["Key"]
        request = {"Bucket": bucket, "Key": key, "VersionId": version["VersionId"]}
        request["BypassGovernanceRetention"] = key in ("compliance", "held")
        status = status_of(lambda: s3.delete_object(**request))  # noqa: B023 - it is called at once
        assert status in ((200,) if key == "unlocked" else (400, 403)), f"deleting {key} returned {status}"
    remaining = [version["Key"] for version in s3.list_object_versions(Bucket=bucket)["Versions"]]
    assert remaining == ["by-default", "compliance", "governance", "held"], remaining


def add_items(account: Account, bucket: str) -> None:
    for partition in PARTITIONS:
        account.insert_item(bucket, partition, "single", bytes(range(256)))
    mailbox = PARTITIONS[0]
    values: dict[str, list[bytes | None]] = {
        "siblings": [b"a", b"b", b"c"],
        "with a tombstone": [b"a", None],
        "empty \U0001f600": [b""],
        "changing": [b"old"],
    }
    for sort_key, concurrent_values in values.items():
        for value in concurrent_values:
            account.insert_item(bucket, mailbox, sort_key, value)


def change_item(account: Account, bucket: str, value: bytes = b"new") -> None:
    """Replaces a value from `add_items`, which must not become a conflict in a copy."""
    (item,) = (item for item in account.read_partitions(bucket, PARTITIONS[:1])[0] if item["sk"] == "changing")
    account.insert_item(bucket, PARTITIONS[0], "changing", value, item["ct"])
