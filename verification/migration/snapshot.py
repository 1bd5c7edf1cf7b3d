"""Reads everything that clients can see in a store, and compares two stores with each other and with a report."""

import dataclasses
import hashlib
import json
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any

from botocore.exceptions import ClientError

from .clients import Account
from .contents import CUSTOMER_KEY, HEADERS, PARTITIONS

# The properties of a version, under the names that `trellis mirror` uses for their loss.
Version = dict[str, object]

SETTINGS = [
    "get_bucket_versioning",
    "get_object_lock_configuration",
    "get_bucket_lifecycle_configuration",
    "get_bucket_cors",
    "get_bucket_website",
    "get_bucket_encryption",
    "get_bucket_tagging",
    "get_bucket_policy",
]
# A migration adds one of these bucket tags. The scenario `behaviour` tests their effect.
MIGRATION_TAGS = [{"Key": "trellis-compatibility", "Value": store} for store in ("minio", "garage")]
# The losses that explain a missing key, a different history or a different setting.
EXPLANATIONS = {
    "keys": {"keys", "customer-keys", "versions"},
    "versions": {"versions"},
    "get_bucket_versioning": {"versions", "bucket-settings"},
    "get_object_lock_configuration": {"locks", "bucket-settings"},
    **{setting: {"bucket-settings"} for setting in SETTINGS[2:]},
}


@dataclasses.dataclass(frozen=True)
class Bucket:
    settings: dict[str, object]
    # The versions of each key, oldest first. A delete marker is empty.
    histories: dict[str, list[Version]]
    items: dict[tuple[str, str], list[str]]


@dataclasses.dataclass(frozen=True)
class Difference:
    bucket: str
    key: str | None
    aspect: str
    detail: str


def unless_absent(request: Callable[[], Any]) -> Any:
    """The fields of a response, or none if the store does not have the setting or the feature."""
    try:
        response = request()
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] not in (404, 501):
            raise
        return {}
    return {name: value for name, value in response.items() if name != "ResponseMetadata"}


def normalise(value: Any) -> Any:
    """Removes differences that have no meaning: the order of lists, empty fields, and a list of one element."""
    if isinstance(value, dict):
        fields = {name: normalise(json.loads(field) if name == "Policy" else field) for name, field in value.items()}
        fields.pop("TransitionDefaultMinimumObjectSize", None)
        return {name: field for name, field in fields.items() if field}
    if isinstance(value, list):
        value = [item for item in value if item not in MIGRATION_TAGS]
        items = sorted(map(normalise, value), key=lambda item: json.dumps(item, sort_keys=True, default=str))
        return items[0] if len(items) == 1 else items
    return value


def list_entries(s3: Any, bucket: str) -> list[Any]:
    """The versions and delete markers of a bucket. Those of each key are ordered from oldest to newest."""
    if not unless_absent(lambda: s3.get_bucket_versioning(Bucket=bucket)).get("Status"):
        pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
        return [{"Key": entry["Key"]} for page in pages for entry in page.get("Contents", [])]
    # The SDK separates markers from versions, so only pages of one entry show their order.
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1})
    entries = []
    for page in pages:
        entries += [{"Key": entry["Key"], "VersionId": entry["VersionId"]} for entry in page.get("Versions", [])]
        entries += [{"Key": entry["Key"], "IsMarker": True} for entry in page.get("DeleteMarkers", [])]
    return entries[::-1]


def read_version(s3: Any, bucket: str, entry: Any) -> Version:
    if entry.get("IsMarker"):
        return {}
    target = {"Bucket": bucket, **entry}
    customer_key = CUSTOMER_KEY if entry["Key"] == "sse-c" else {}
    response = s3.get_object(**target, **customer_key)
    etag, encryption = response["ETag"], response.get("ServerSideEncryption") or response.get("SSECustomerAlgorithm")
    numbers = range(1, int(etag.strip('"').partition("-")[2] or 0) + 1)
    sizes = [s3.head_object(**target, PartNumber=number)["ContentLength"] for number in numbers]
    grants = unless_absent(lambda: s3.get_object_acl(**target)).get("Grants", []) if "acl" in entry["Key"] else []
    # Garage returns no type where S3 returns this default.
    response.setdefault("ContentType", "binary/octet-stream")
    has_tags = response.get("TagCount")
    return {
        "content": hashlib.sha256(response["Body"].read()).hexdigest(),
        "headers": {name: response.get(name) for name in [*HEADERS, "WebsiteRedirectLocation"]},
        "metadata": {name.lower(): value for name, value in response["Metadata"].items()},
        "tags": normalise(s3.get_object_tagging(**target)["TagSet"]) if has_tags else None,
        "acls": sorted((grant["Grantee"]["URI"], grant["Permission"]) for grant in grants if "URI" in grant["Grantee"]),
        # The ETag of an encrypted object depends on the store.
        "parts": (sizes, None if entry["Key"].startswith("sse-") else etag),
        "encryption": (encryption, response.get("SSEKMSKeyId", "").replace("/", ":").rpartition(":")[2]),
        "locks": [response.get(f"ObjectLock{name}") for name in ("Mode", "RetainUntilDate", "LegalHoldStatus")],
        "modification-times": response["LastModified"],
    }


def read_bucket(account: Account, bucket: str) -> Bucket:
    s3 = account.s3
    settings = {name: normalise(unless_absent(lambda: getattr(s3, name)(Bucket=bucket))) for name in SETTINGS}  # noqa: B023
    histories = defaultdict(list)
    for entry in list_entries(s3, bucket):
        histories[entry["Key"]].append(read_version(s3, bucket, entry))
    partitions = zip(PARTITIONS, account.read_partitions(bucket, PARTITIONS), strict=True) if account.k2v_url else []
    items = {(partition, item["sk"]): sorted(map(str, item["v"])) for partition, page in partitions for item in page}
    return Bucket(settings, dict(histories), items)


def take(account: Account, buckets: list[str]) -> dict[str, Bucket]:
    return {bucket: read_bucket(account, bucket) for bucket in buckets}


def compare_history(source: list[Version], copy: list[Version]) -> Iterator[tuple[str, str]]:
    """Yields the aspects in which a copy differs. The aspects `content` and `extra` are never an acceptable loss."""
    if len(copy) > len(source):
        yield "extra", f"{len(copy)} versions instead of {len(source)}"
    elif not copy:
        yield "keys", "missing"
    elif len(copy) < len(source):
        yield "versions", f"{len(copy)} versions instead of {len(source)}"
    for expected, actual in zip(reversed(source), reversed(copy), strict=False):
        if bool(expected) != bool(actual):
            yield "content", "a delete marker and a version have changed places"
        for aspect in expected.keys() & actual.keys():
            if expected[aspect] != actual[aspect]:
                yield aspect, f"{actual[aspect]} instead of {expected[aspect]}"


def differences(source: dict[str, Bucket], copy: dict[str, Bucket]) -> Iterator[Difference]:
    for name, expected in source.items():
        actual = copy[name]
        for setting, value in expected.settings.items():
            if value != actual.settings[setting]:
                yield Difference(name, None, setting, f"{actual.settings[setting]} instead of {value}")
        for key in expected.histories.keys() | actual.histories.keys():
            for aspect, detail in compare_history(expected.histories.get(key, []), actual.histories.get(key, [])):
                yield Difference(name, key, aspect, detail)
        if expected.items != actual.items:
            yield Difference(
                name, None, "content" if actual.items else "k2v", f"{actual.items} instead of {expected.items}"
            )


def is_reported(difference: Difference, report: Any) -> bool:
    """Whether a loss of the right kind names the key or its whole bucket."""
    is_postponed = any("are applied only once all objects" in note for note in report["notes"])
    if difference.aspect == "get_bucket_lifecycle_configuration" and is_postponed:
        return True
    names = EXPLANATIONS.get(difference.aspect, {difference.aspect})
    examples = [example for loss in report["losses"] if loss["name"] in names for example in loss["examples"]]
    return any(
        example["bucket"] == difference.bucket and example["key"] in (None, difference.key) for example in examples
    )


def assert_no_unreported_difference(source: dict[str, Bucket], copy: dict[str, Bucket], report: Any) -> None:
    unreported = [difference for difference in differences(source, copy) if not is_reported(difference, report)]
    assert not unreported, "\n".join(["unreported differences:", *map(str, unreported[:20])])


def assert_identical(source: dict[str, Bucket], copy: dict[str, Bucket]) -> None:
    assert_no_unreported_difference(source, copy, {"losses": [], "notes": []})
