//! Rejects the extensions of MinIO that are not implemented.
//!
//! Input that S3 does not define is normally ignored. That is not safe for these extensions: a client would get a
//! success for a prefix that was not deleted or an archive that was not extracted.

use hyper::header::HeaderMap;

use super::operation::Scope;
use crate::http::error::{Code, S3Error};
use crate::http::uri::{Query, Target};

/// The prefix of MinIO's own headers and form fields.
pub(crate) const HEADER_PREFIX: &str = "x-minio-";
const FORCE_DELETE: &str = "x-minio-force-delete";
const AUTO_EXTRACT: &str = "x-amz-meta-snowball-auto-extract";

const REPLICATION: &str = "Copy buckets with `trellis mirror`.";
const METRICS: &str = "Trellis serves its own metrics at /metrics on the metrics port.";

/// The advice for the headers with these prefixes.
const HEADERS: [(&str, &str); 6] = [
    (FORCE_DELETE, "List the objects, and delete each of them."),
    ("x-minio-extract", "Download the archive, and extract it on the client."),
    ("x-minio-fanout-list", "Upload the object once, and copy it."),
    ("x-minio-source-", REPLICATION),
    ("x-minio-meta-", "Use x-amz-meta- for user metadata."),
    (AUTO_EXTRACT, "Upload the files of the archive one by one."),
];

/// The parameters that select an operation of MinIO on a bucket or on all buckets, with advice.
const BUCKET_PARAMETERS: [(&str, &str); 9] = [
    ("events", "Send event notifications to a webhook instead."),
    ("minio-inventory", "List the bucket instead."),
    ("qos", "Set rate limits on access keys instead."),
    ("qos-metrics", METRICS),
    ("replication-check", REPLICATION),
    ("replication-metrics", REPLICATION),
    ("replication-reset", REPLICATION),
    ("replication-reset-cancel", REPLICATION),
    ("replication-reset-status", REPLICATION),
];
const OBJECT_PARAMETERS: [(&str, &str); 1] = [("lambdaArn", "Transform the object on the client.")];

/// An API that MinIO serves below `/minio/`.
pub(crate) struct Service {
    /// The prefixes of its paths, after `/minio/`.
    paths: &'static [&'static str],
    name: &'static str,
    advice: &'static str,
}

const SERVICES: &[Service] = &[
    Service {
        paths: &["admin/"],
        name: "admin API",
        advice: "Manage users, keys and policies with the `trellis` command or in the console.",
    },
    Service { paths: &["kms/"], name: "KMS API", advice: "Manage keys with `trellis encryption-key`." },
    Service { paths: &["v2/metrics/", "metrics/v3", "prometheus/metrics"], name: "metrics API", advice: METRICS },
    Service {
        paths: &["health/"],
        name: "health check with a signature or a parameter such as `maintenance`",
        advice: "Use the plain health check, and run `trellis status` before you stop a node.",
    },
];

/// The API of MinIO that this path belongs to, unless it addresses an object.
pub(crate) fn service(path: &str) -> Option<&'static Service> {
    let rest = path.strip_prefix("/minio/")?;
    let serves = |service: &&Service| service.paths.iter().any(|prefix| rest.starts_with(prefix));
    SERVICES.iter().find(serves)
}

impl Service {
    pub(crate) fn error(&self) -> S3Error {
        unsupported(self.name, self.advice)
    }
}

/// Rejects the headers and parameters that request an extension from this operation.
pub(super) fn check(operation: &str, scope: Scope, query: &Query, headers: &HeaderMap) -> Result<(), S3Error> {
    check_parameters(scope, query)?;
    if operation == "ListObjectVersions" && wants_metadata(query) {
        let advice = "List the current objects with it, or read each version with HeadObject.";
        return Err(unsupported("parameter metadata of ListObjectVersions", advice));
    }
    let is_extension = |name: &str| match name {
        AUTO_EXTRACT => operation == "PutObject",
        // The deletion of an empty bucket has the requested effect.
        FORCE_DELETE => operation != "DeleteBucket",
        _ => name.starts_with(HEADER_PREFIX),
    };
    let mut extensions = headers.iter().filter(|(name, _)| is_extension(name.as_str()));
    match extensions.find(|(_, value)| is_enabled(value.as_bytes())) {
        Some((name, _)) => Err(unsupported_header(name.as_str())),
        None => Ok(()),
    }
}

/// Rejects the parameters that select an operation of MinIO.
pub(super) fn check_parameters(scope: Scope, query: &Query) -> Result<(), S3Error> {
    let parameters = match scope {
        Scope::Service | Scope::Bucket => &BUCKET_PARAMETERS[..],
        Scope::Object => &OBJECT_PARAMETERS[..],
    };
    match parameters.iter().find(|(name, _)| query.has(name)) {
        Some((name, advice)) => Err(unsupported(&format!("parameter {name}"), advice)),
        None => Ok(()),
    }
}

/// Rejects `mc watch` before authentication. It signs its repeated parameter in an order that S3 does not allow, and would
/// otherwise get an error about its secret.
pub(crate) fn check_event_stream(target: &Target, query: &Query) -> Result<(), S3Error> {
    match target {
        Target::Service | Target::Bucket(_) if query.has("events") => check_parameters(Scope::Bucket, query),
        Target::Service | Target::Bucket(_) | Target::Object(..) => Ok(()),
    }
}

/// Whether a listing is to include the metadata and tags of each object.
pub(crate) fn wants_metadata(query: &Query) -> bool {
    query.get("metadata") == Some("true")
}

/// Names the extension in the error of a DeleteBucket that relied on it to delete the objects.
pub(crate) fn explain_forced_deletion(error: S3Error, headers: &HeaderMap) -> S3Error {
    let is_forced = headers.get(FORCE_DELETE).is_some_and(|value| is_enabled(value.as_bytes()));
    if is_forced && error.code == Code::BucketNotEmpty {
        S3Error::with(error.code, unsupported_header(FORCE_DELETE).message)
    } else {
        error
    }
}

/// The error for a header or a form field.
pub(crate) fn unsupported_header(name: &str) -> S3Error {
    let found = HEADERS.iter().find(|(prefix, _)| name.starts_with(prefix));
    let advice = found.map_or("Send the request without it.", |(_, advice)| advice);
    unsupported(&format!("extension {name}"), advice)
}

fn is_enabled(value: &[u8]) -> bool {
    !value.is_empty() && !value.eq_ignore_ascii_case(b"false")
}

fn unsupported(feature: &str, advice: &str) -> S3Error {
    S3Error::with(Code::NotImplemented, format!("MinIO's {feature} is not implemented. {advice}"))
}
