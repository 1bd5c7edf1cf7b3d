"""The round trips of single S3 requests."""

import json
import os
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from botocore.exceptions import ClientError

from .delay import ROUND_TRIP_S
from .stores import NODES, Store, Trellis, concurrently

SMALL, LARGE = 1_000, 200_000
# Replies that a request did not wait for, and work that it left to the background, must not slow down the next one.
SETTLE_S = 0.3
READ_ONLY = {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}}


def read(s3: Any, **parameters: str) -> None:
    s3.get_object(**parameters)["Body"].read()


class Operations:
    """Measures one store. `counts` has the lowest count of each operation."""

    def __init__(self, store: Store, pause_s: float, is_brief: bool) -> None:
        self.counts: dict[str, float] = {}
        self._store, self._s3, self._pause_s, self._is_brief = store, store.s3[0], pause_s, is_brief
        self._runs = range(1 if is_brief else 3)

    def measure(self) -> None:
        self._s3.create_bucket(Bucket="plain")
        self._repeat(self._objects, self._multipart_object)
        self._buckets()
        self._store.put("plain", "kept", SMALL)
        paused = self._common_paused_requests()
        if isinstance(self._store, Trellis):
            self._create_feature_buckets(self._store)
            self._repeat(self._conditions_and_tags, self._sse_s3, self._sse_kms, self._versions)
            self._repeat(self._quotas, self._quota_upload, self._quota_clients)
            paused |= self._paused_requests_of_features(self._store)
        self._after_pauses(paused)
        self._many_objects()

    def _repeat(self, *groups: Callable[[str], None]) -> None:
        """Gives each run a new key. The runs of a group are consecutive, so that they measure a busy node."""
        for group in groups:
            for run in self._runs:
                group(f"{group.__name__}-{run}")

    def _record(self, name: str, seconds: float) -> None:
        count = seconds / ROUND_TRIP_S
        self.counts[name] = min(count, self.counts.get(name, count))

    def _time(self, name: str, request: Callable[..., Any], *arguments: object, **parameters: object) -> Any:
        time.sleep(SETTLE_S)
        start = time.monotonic()
        response = request(*arguments, **parameters)
        self._record(name, time.monotonic() - start)
        return response

    def _time_put(self, name: str, bucket: str, key: str, size: int, **options: str) -> Any:
        return self._time(name, self._store.put, bucket, key, size, **options)

    def _time_copy(self, name: str, key: str) -> None:
        self._time(name, self._s3.copy_object, Bucket="plain", Key=f"copy-{key}", CopySource=f"plain/{key}")

    def _head_missing(self, key: str) -> None:
        try:
            self._s3.head_object(Bucket="plain", Key=f"missing-{key}")
        except ClientError as error:
            if error.response["Error"]["Code"] != "404":
                raise

    def _objects(self, key: str) -> None:
        self._time_put("PUT", "plain", key, SMALL)
        self._time("GET", read, self._s3, Bucket="plain", Key=key)
        self._time("HEAD of a missing key", self._head_missing, key)
        self._time("LIST", self._s3.list_objects_v2, Bucket="plain")
        self._time_copy("CopyObject 1 KB", key)
        self._time("DELETE", self._s3.delete_object, Bucket="plain", Key=key)
        self._time_put("PUT 200 KB", "plain", f"large-{key}", LARGE)
        self._time("GET 200 KB", read, self._s3, Bucket="plain", Key=f"large-{key}")
        self._time_copy("CopyObject 200 KB", f"large-{key}")

    def _buckets(self) -> None:
        for run in self._runs:
            self._time("CreateBucket", self._s3.create_bucket, Bucket=f"new-{run}")
            self._time("DeleteBucket", self._s3.delete_bucket, Bucket=f"new-{run}")
        for run in self._runs:
            self._s3.create_bucket(Bucket=f"listed-{run}")
        for _ in self._runs:
            self._time("ListBuckets", self._s3.list_buckets)

    def _upload(self, bucket: str, key: str, names: tuple[str, str, str]) -> None:
        """Times the three requests of a multipart upload, under these names. An empty name is not reported."""
        upload = {"Bucket": bucket, "Key": key}
        upload["UploadId"] = self._time(names[0], self._s3.create_multipart_upload, **upload)["UploadId"]
        part = self._time(names[1], self._s3.upload_part, **upload, PartNumber=1, Body=os.urandom(LARGE))
        parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
        self._time(names[2], self._s3.complete_multipart_upload, **upload, MultipartUpload=parts)
        self.counts.pop("", None)

    def _multipart_object(self, key: str) -> None:
        self._upload("plain", key, ("CreateMultipartUpload", "UploadPart 200 KB", "CompleteMultipartUpload"))
        self._time("HEAD of a multipart object", self._s3.head_object, Bucket="plain", Key=key)
        self._time("GET of a multipart object", read, self._s3, Bucket="plain", Key=key)
        self._time("Range of a multipart object", read, self._s3, Bucket="plain", Key=key, Range="bytes=100000-100999")
        self._time_copy("CopyObject of a multipart object", key)

    def _create_feature_buckets(self, store: Trellis) -> None:
        for bucket in "versioned", "sse-s3", "sse-kms", "quota":
            self._s3.create_bucket(Bucket=bucket)
        self._s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
        store.command("bucket", "quota", "quota", "--bytes", "1TB")
        store.command("encryption-key", "create", "named")
        encryption = {
            "sse-s3": {"SSEAlgorithm": "AES256"},
            "sse-kms": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "named"},
        }
        for bucket, default in encryption.items():
            rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": default}]}
            self._s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=rules)
            store.put(bucket, "kept", SMALL)

    def _conditions_and_tags(self, key: str) -> None:
        self._time_put("Conditional PUT", "plain", key, SMALL, IfNoneMatch="*")
        tags = {"TagSet": [{"Key": "colour", "Value": "green"}]}
        self._time("PutObjectTagging", self._s3.put_object_tagging, Bucket="plain", Key=key, Tagging=tags)

    def _sse_s3(self, key: str) -> None:
        self._time_put("SSE-S3 PUT", "sse-s3", key, SMALL)
        self._time("SSE-S3 GET", read, self._s3, Bucket="sse-s3", Key=key)

    def _sse_kms(self, key: str) -> None:
        self._time_put("SSE-KMS PUT", "sse-kms", key, SMALL)
        self._time_put("SSE-KMS PUT 200 KB", "sse-kms", f"large-{key}", LARGE)

    def _versions(self, key: str) -> None:
        version = self._time_put("Versioned PUT", "versioned", key, SMALL)["VersionId"]
        self._time("Versioned GET", read, self._s3, Bucket="versioned", Key=key)
        self._time("Versioned DELETE", self._s3.delete_object, Bucket="versioned", Key=key)
        self._time("Versioned DELETE by ID", self._s3.delete_object, Bucket="versioned", Key=key, VersionId=version)
        self._time_put("Versioned PUT 200 KB", "versioned", f"large-{key}", LARGE)
        self._upload("versioned", f"multipart-{key}", ("", "", "Versioned CompleteMultipartUpload"))

    def _quotas(self, key: str) -> None:
        self._time_put("Quota PUT", "quota", key, SMALL)
        self._time_put("Quota PUT 200 KB", "quota", f"large-{key}", LARGE)

    def _quota_upload(self, key: str) -> None:
        self._upload("quota", key, ("", "Quota UploadPart 200 KB", ""))

    def _quota_clients(self, key: str) -> None:
        averages, uploads = [], range(5)

        def client(number: int) -> None:
            # With staggered starts, the replicas never agree on the bucket's usage.
            time.sleep(0.03 * number)
            start = time.monotonic()
            for upload in uploads:
                self._store.put("quota", f"{key}/{number}/{upload}", SMALL)
            averages.append((time.monotonic() - start) / len(uploads))

        concurrently(client, range(8), 8)
        self._record("Quota PUT, slowest of 8 clients", max(averages))

    def _common_paused_requests(self) -> dict[str, Callable[[int], object]]:
        store = self._store
        store.create_website("page")
        store.put("page", "index.html", SMALL)
        return {
            "GET after a pause": lambda node: read(store.s3[node], Bucket="plain", Key="kept"),
            "LIST after a pause": lambda node: store.s3[node].list_objects_v2(Bucket="plain", Prefix="kept"),
            "Website GET after a pause": lambda node: store.visit(node, "page", "/"),
            "PUT after a pause": partial(store.put, "plain", "paused", SMALL),
        }

    def _paused_requests_of_features(self, store: Trellis) -> dict[str, Callable[[int], object]]:
        policy = store.directory / "policy.json"
        policy.write_text(json.dumps(READ_ONLY))
        store.command("policy", "set", "read", policy)
        store.command("group", "create", "readers", "--policy", "read")
        key = json.loads(store.command("key", "create", "reader", "--no-buckets", "--json"))
        store.command("group", "add", "readers", "reader")
        members = [store.client(node, key["id"], key["secret"]) for node in NODES]
        sts = store.client(0, key["id"], key["secret"], service="sts")
        issued = sts.assume_role(RoleArn="arn:aws:iam:::role/self", RoleSessionName="latency")["Credentials"]
        credentials = issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"]
        sessions = [store.client(node, *credentials) for node in NODES]
        return {
            "GET after a pause, key in a group": lambda node: read(members[node], Bucket="plain", Key="kept"),
            "GET after a pause, session of that key": lambda node: read(sessions[node], Bucket="plain", Key="kept"),
            "GET after a pause, SSE-KMS": lambda node: read(store.s3[node], Bucket="sse-kms", Key="kept"),
            "PUT after a pause, SSE-S3": partial(store.put, "sse-s3", "paused", SMALL),
        }

    def _after_pauses(self, requests: dict[str, Callable[[int], object]]) -> None:
        # Every node serves each request once, so that its caches are expired after the pause, and not empty.
        for node in NODES:
            for request in requests.values():
                request(node)
        self._store.mark_used()
        for _ in self._runs[:2]:
            for name, request in requests.items():
                self._record(name, self._store.time_after_pause(self._pause_s, request))

    def _fill(self, keys: list[str]) -> None:
        concurrently(lambda key: self._store.put("plain", key, 1), keys, 32)

    def _many_objects(self) -> None:
        for folders, size in [(3, 4)] if self._is_brief else [(30, 40), (4, 1010)]:
            prefix = f"folders-{folders}/"
            self._fill([f"{prefix}{folder}/{number}" for folder in range(folders) for number in range(size)])
            # The stores index and replicate the new objects in the background.
            time.sleep(self._pause_s / 4)
            name = f"LIST of {folders} folders of {size:,} objects"
            for _ in self._runs:
                self._time(name, self._s3.list_objects_v2, Bucket="plain", Prefix=prefix, Delimiter="/")
        for run in self._runs:
            keys = [f"deleted-{run}/{number}" for number in range(5 if self._is_brief else 50)]
            self._fill(keys)
            batch = {"Objects": [{"Key": key} for key in keys]}
            self._time(f"DeleteObjects, {len(keys)} keys", self._s3.delete_objects, Bucket="plain", Delete=batch)
