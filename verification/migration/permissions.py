"""Tries requests with an application's credentials, to compare its permissions in two stores."""

import functools
from collections.abc import Callable

from .clients import Account, status_of

# `prepare` creates these objects, and the requests leave them unchanged.
KEYS = ["public/file", "users/anna/file", "secret/file"]
# Deleting a version that does not exist is authorised like any other deletion of a version.
ABSENT_VERSION = "null"


def prepare(account: Account, bucket: str) -> None:
    for key in KEYS:
        account.s3.put_object(Bucket=bucket, Key=key, Body=b"content")


@functools.cache
def version_id(owner: Account, bucket: str, key: str) -> str | None:
    if owner.s3.get_bucket_versioning(Bucket=bucket).get("Status"):
        return str(owner.s3.head_object(Bucket=bucket, Key=key).get("VersionId", "null"))
    return None


def allowed_requests(owner: Account, key: str, secret: str, bucket: str) -> set[str]:
    """The requests that a key may send to the store of `owner`."""
    account = owner.with_key(key, secret)
    s3 = account.s3
    requests: dict[str, Callable[[], object]] = {"list": lambda: s3.list_objects_v2(Bucket=bucket, MaxKeys=1)}

    def add_object_requests(key: str) -> None:
        target, other = {"Bucket": bucket, "Key": key}, {"Bucket": bucket, "Key": f"{key}.other"}
        requests[f"get {key}"] = lambda: s3.get_object(**target)["Body"].read()
        requests[f"put {key}"] = lambda: s3.put_object(**other, Body=b"")
        requests[f"delete {key}"] = lambda: s3.delete_object(**other)
        if version := version_id(owner, bucket, key):
            requests[f"get version {key}"] = lambda: s3.get_object(**target, VersionId=version)["Body"].read()
            requests[f"delete version {key}"] = lambda: s3.delete_object(**other, VersionId=ABSENT_VERSION)

    for object_key in KEYS:
        add_object_requests(object_key)
    if account.k2v_url:
        requests["read items"] = lambda: account.read_partitions(bucket, ["probe"])
        requests["write item"] = lambda: account.insert_item(bucket, "probe", "probe", b"")
    statuses = {name: status_of(request) for name, request in requests.items()}
    assert set(statuses.values()) <= {200, 403}, f"{account.key}: {statuses}"
    return {name for name, status in statuses.items() if status == 200}


def assert_same_permissions(old: Account, new: Account, key: str, secret: str, bucket: str) -> set[str]:
    """Compares what a key may do in the stores of two owners, and returns it."""
    before, after = (allowed_requests(owner, key, secret, bucket) for owner in (old, new))
    assert before == after, f"{key} gained {sorted(after - before)} and lost {sorted(before - after)}"
    return after
