//! Generates the S3 compatibility page from the routing table, so that the two cannot disagree.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::operation::{Operation, Scope, Support, no_op_values};
use super::service_model;
use super::table::TABLE;

const INTRODUCTION: &str = "\
# S3 compatibility

<!-- Generated from s3api/src/routing/surface.rs. -->

This page lists every operation of the S3 API. The tables are generated from the server's routing table.

| Support | Meaning |
|---|---|
| yes | Works as AWS documents it. |
| constant | The feature cannot be enabled, and the response reports that it is disabled or absent. |
| no-op only | Succeeds if the request would change nothing, and returns `501 NotImplemented` otherwise. |
| no | Returns `501 NotImplemented`. |

## Headers and parameters

- Headers and parameters that S3 does not define are ignored, whether or not they are signed. Examples are
  `x-amz-api-version`, or your own `customer=7` in a presigned URL. [MinIO's extensions](#minios-extensions) are not.
- Those that S3 defines but Trellis does not support are rejected with `501 NotImplemented`. See
  [Rejected headers](#rejected-headers).
- S3 selects operations by query parameters without a value. A write with an unknown one (`PUT /bucket/key?name`) is
  rejected, so that a client that is newer than the server cannot overwrite or delete an object by mistake.

A node logs each kind of 501 response once after it starts, at level `warn`, with the client's user agent.

The definitions of S3 come from the service model of the AWS SDK for Python (`s3api/src/routing/service-model.txt`).
";

const CLOSING: &str = "\
## General behaviour

- **Signatures.** Signature Version 4 works in headers and in presigned URLs (up to 7 days), with every payload mode:
  signed, unsigned, and signed or unsigned chunks with or without trailers. Version 2 also works in both places, because
  boto3 and `aws s3 presign` can generate such URLs by default, and older clients use it. Version 4A is rejected.
- **Identity policies.** Access keys, groups and roles can have [policies](../use/key-policies.md). Unlike on AWS, a key
  also has access to the buckets that it owns or has a grant for, and can list them, without any policy.
- **STS.** `AssumeRole`, `AssumeRoleWithWebIdentity`, `GetSessionToken` and `GetCallerIdentity` are served on the S3 port.
  [Temporary credentials](../use/temporary-credentials.md) work with both signature versions and in POST forms.
- **IAM.** Operators can call [the actions](identity.md#iam-api) for users, access keys, policies, groups, roles and
  providers on the S3 port.
- **Signed headers.** The signature must cover `host`, and every `x-amz-` header except `x-amz-content-sha256` and
  `x-amz-cf-id`. It must also cover the header of a [search](../use/search.md). A
  [proxy](../deploy/reverse-proxy.md#signature-errors) may change `Accept-Encoding` and remove `Expect`.
- **Response headers** are spelled as on AWS over HTTP/1.1: `ETag` and `Content-Length`, but `x-amz-` names in lower case.
- **Non-ASCII metadata** is returned as it was sent, in UTF-8, whereas AWS encodes it according to RFC 2047. Some clients,
  such as Rust's `object_store`, cannot read such an object. An unsigned value that is not UTF-8, such as a browser's
  `Content-Disposition`, is converted from ISO 8859-1.
- **Regions.** Unless `s3.region` is set, requests can be signed for any region, and responses name `us-east-1`.
- **Addressing.** Path-style requests always work. Virtual-hosted-style requests work for `BUCKET.localhost`,
  `BUCKET.s3.localhost` and subdomains of `s3.domain`. For [other domains](../use/clients.md#addressing-style), errors name
  that setting.
- **Slow operations.** As on AWS, a slow copy or multipart completion starts its response with `200` and white space. A
  later failure appears as an `<Error>` document in that response. Its headers are complete, including the [version
  ID](../use/versioning.md#slow-copies-and-completions).
- **Checksums.** CRC32, CRC32C, CRC64NVME, SHA1, SHA256, SHA512, MD5, XXHASH64, XXHASH3 and XXHASH128 are supported in
  headers and trailers. For multipart objects, the CRCs can be `FULL_OBJECT`, and all but CRC64NVME can be `COMPOSITE`.
  The default is CRC64NVME. A mismatch fails with `BadDigest`, and nothing is stored.
- **Storage classes** are recorded and reported, but all objects are stored in the same way. `GLACIER` and
  `DEEP_ARCHIVE` objects are readable immediately, although `aws s3 cp` and `aws s3 sync` skip them unless you pass
  `--force-glacier-transfer`.
- **Ownership.** By default, the bucket owner owns every object, and ACLs apply, although a new bucket
  [rejects public ones](../use/sharing.md#make-individual-objects-public). Listings never show another owner. See
  [Object ownership](../use/policies.md#object-ownership).
- **Object keys** are stored byte for byte. As on AWS, a listing with control characters needs `encoding-type=url` to be
  readable by every XML parser. The SDKs request this automatically.
- **Versions.** As on AWS, a request with a version ID requires the version action, such as `s3:GetObjectVersion`. The
  write permission of an access key includes setting retention and placing legal holds. Only the bucket owner, or a key
  that a policy allows, can delete versions and delete markers, remove legal holds, bypass governance retention, or
  configure versioning and Object Lock.
  A public bucket and a website serve only current versions.
- **Multipart uploads** are ordered by their completion, not by their initiation as on AWS. A completion therefore
  replaces an object that was written during the upload, unless it has a condition.
- **Object Lock.** Unlike AWS, Trellis does not require `Content-MD5` or a checksum on writes with a lock. Event holds are
  not supported.

## MinIO's extensions

An extension either works, or is rejected with `501 NotImplemented` and a message that names it.

| Extension | Support |
|---|---|
| `/minio/health/live`, `ready`, `cluster` and `cluster/read` | Work, without parameters such as `maintenance`. |
| `metadata=true` (`mc find --tags`, `mc diff`, `mc mirror --preserve`) | Works in ListObjectsV2, at the cost of one read per object. The listing has the attributes that the caller may read, except metadata whose name XML does not allow. Rejected in ListObjectVersions. |
| Lifecycle rules | [Accepted as MinIO exports them](../use/lifecycle.md#rules-from-minio-and-garage), except for remote tiers and the expiration of all versions at once. |
| Policy actions and webhook ARNs | Work. See [Policies](../use/policies.md) and [Event notifications](../use/event-notifications.md). |
| `unsorted`, `withUpdatedAt` | Accepted. Listings are always sorted, and no time of the last update is returned. |
| `x-minio-force-delete` | Deletes an empty bucket, and returns `BucketNotEmpty` for others. Rejected for objects and prefixes. |
| All other `x-minio-` headers and form fields, such as `x-minio-extract`, `x-minio-source-mtime` and `x-minio-fanout-list` | Rejected, unless a header is `false`. |
| `x-amz-meta-snowball-auto-extract` | Rejected. |
| `events` (`mc watch`), `lambdaArn`, `minio-inventory`, `qos`, `replication-metrics`, `replication-check`, `replication-reset` and their variants | Rejected. |
| `ExcludedPrefixes` and `ExcludeFolders` of versioning | Rejected with `400 MalformedXML`, which names the element. |
| The admin API (`mc admin`), the KMS API and the metrics below `/minio/` | Rejected. If a bucket named `minio` exists, these paths address its objects for clients other than `mc admin`. |

## Ceph's S3 tests

`verification/clients/ceph/run` runs the Ceph project's S3 test suite against Trellis, including its 45 tests of STS
and IAM that need no accounts, session tags or delegated administration. It removes the public access block of each bucket
that an S3 test creates, as it would have to on AWS.
[failing.txt](../../verification/clients/ceph/failing.txt) lists the tests that fail, grouped by reason. The failing tests
of policies, ACLs and forms expect behaviour that AWS does not have either:

- The uploader owns an object, even in a bucket without ownership controls. In new AWS buckets, the bucket owner does.
- A bucket without a policy has a policy status. AWS returns `NoSuchBucketPolicy`.
- The conditions of an `Allow` statement for other principals also restrict the bucket owner.
- A policy can name an action that matches none of its resources, and a form can omit a field that its policy requires.
- Permission to write an object includes permission to set its tags.
- In `us-east-1`, an existing bucket cannot be created again with a different ACL.
- Access keys have tenants and email addresses.
";

/// Notes on individual operations.
const NOTES: &[(&str, &str)] = &[
    (
        "CreateBucket",
        "Recreating your own bucket succeeds in `us-east-1`, and returns `BucketAlreadyOwnedByYou` in other regions.",
    ),
    (
        "GetObject",
        "Single, open-ended and suffix ranges; `If-Range`; `partNumber`. Conditions are evaluated in the order of RFC 9110.",
    ),
    ("HeadObject", "Same as GetObject."),
    ("PutObject", "`If-Match` and `If-None-Match`, with `*` or ETags. A `Content-Range` must cover the whole file."),
    ("CopyObject", "Conditions on the source and the destination. The source can be up to 5 GiB."),
    (
        "DeleteObject",
        "`If-Match` with `*` or an ETag, which returns `NoSuchKey` if the object does not exist and \
         `PreconditionFailed` for a delete marker. Conditions on size and modification time, which AWS offers only in directory buckets.",
    ),
    ("PostObject", "Signed or anonymous browser forms."),
    (
        "DeleteObjects",
        "Up to 1,000 keys, deleted in parallel; quiet mode; conditions on ETag, size and modification time per key.",
    ),
    (
        "CompleteMultipartUpload",
        "Conditions, checksum and size. A retry returns the same response as the first request.",
    ),
    ("UploadPartCopy", "Entire objects and ranges."),
    (
        "ListObjectsV2",
        "`max-keys` from 0 to 1,000, `start-after`, `delimiter`, `encoding-type=url` and `fetch-owner`. As an extension, `x-trellis-query` makes it a [search](../use/search.md).",
    ),
    ("GetObjectLegalHold", "Returns `OFF` for a version that never had a legal hold."),
    (
        "GetBucketOwnershipControls",
        "Returns `OwnershipControlsNotFoundError` if none are set, in which case ACLs apply.",
    ),
    ("PutBucketAccelerateConfiguration", "Accepts `Suspended`."),
    (
        "PutBucketLifecycleConfiguration",
        "Transitions change only the reported storage class, and have no minimum number of days. See [Lifecycle rules](../use/lifecycle.md).",
    ),
    ("PutBucketLogging", "Accepts a request that disables logging."),
    (
        "PutBucketNotificationConfiguration",
        "Webhooks, addressed as queues. See [Event notifications](../use/event-notifications.md).",
    ),
    ("PutBucketPolicy", "Unsupported elements are rejected. See [Bucket policies](../use/policies.md)."),
    ("PutBucketRequestPayment", "Accepts `BucketOwner`."),
    ("PutBucketTagging", "Up to 50 tags."),
    ("PutObjectAnnotation", "See [Annotations](../use/annotations.md)."),
    ("PutBucketVersioning", "MFA delete is rejected."),
    ("PutObjectTagging", "Up to 10 tags."),
];

/// Generates the content of `docs/reference/s3-compatibility.md`.
pub fn surface() -> String {
    let mut text = INTRODUCTION.to_owned();
    for (scope, title) in [(Scope::Service, "Service"), (Scope::Bucket, "Buckets"), (Scope::Object, "Objects")] {
        text.push_str(&section(scope, title));
    }
    text.push_str(&rejected_headers());
    text.push('\n');
    text.push_str(CLOSING);
    text
}

fn section(scope: Scope, title: &str) -> String {
    let mut rows: Vec<&Operation> = TABLE.iter().filter(|row| row.scope == scope).collect();
    rows.sort_by_key(|row| (rank(row.support), row.name));
    let mut text = format!("\n## {title}\n\n| Operation | Support | Parameters | Notes |\n|---|---|---|---|\n");
    for row in rows {
        let supported = ["yes", "constant", "no-op only", "no"][rank(row.support)];
        let parameters: Vec<String> = row.parameters.iter().map(|name| format!("`{name}`")).collect();
        let note = NOTES.iter().find(|(name, _)| *name == row.name).map_or("", |(_, note)| note);
        // Writing to a string cannot fail.
        let _ = writeln!(text, "| {} | {supported} | {} | {note} |", row.name, parameters.join(", "));
    }
    text
}

fn rank(support: Support) -> usize {
    match support {
        Support::Full(_) => 0,
        Support::Fixed => 1,
        Support::AsIs => 2,
        Support::Refused => 3,
    }
}

/// The table of the headers that S3 defines but that implemented operations reject.
fn rejected_headers() -> String {
    let mut rejecting: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for row in TABLE.iter().filter(|row| matches!(row.support, Support::Full(_))) {
        for name in service_model::headers_for(row.name).filter(|name| !row.honours_header(name)) {
            rejecting.entry(name).or_default().push(row.name);
        }
    }
    let mut text = "\n## Rejected headers\n\n| Header | Accepted values | Operations |\n|---|---|---|\n".to_owned();
    for (name, mut operations) in rejecting {
        operations.sort_unstable();
        let accepted: Vec<String> = no_op_values(name).iter().map(|value| format!("`{value}`")).collect();
        // Writing to a string cannot fail.
        let _ = writeln!(text, "| `{name}` | {} | {} |", accepted.join(", "), operations.join(", "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_note_names_an_operation_in_the_table() {
        for (name, _) in NOTES {
            assert!(TABLE.iter().any(|row| row.name == *name), "{name}");
        }
    }
}
