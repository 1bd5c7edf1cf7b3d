//! The operations of K2V ([`crate::store::items`]), and how a request selects one.

use std::collections::BTreeSet;

use hyper::Method;

use super::input::{check_key, invalid};
use crate::bucket::BucketName;
use crate::http::error::{Code, S3Error};
use crate::http::uri::{Query, Target, decode};
use crate::object::ObjectKey;
use crate::routing::operation::{Operation, Scope, Support};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    ReadItem,
    PollItem,
    InsertItem,
    DeleteItem,
    ReadIndex,
    PollRange,
    InsertBatch,
    ReadBatch,
    DeleteBatch,
}

/// Parses `/BUCKET` or `/BUCKET/PARTITION_KEY`. The partition key takes the place of an object key. As in Garage,
/// unencoded slashes at its start are not part of it.
pub(super) fn target(path: &str) -> Result<Target, S3Error> {
    let path = path.trim_start_matches('/');
    let (bucket, partition) = path.split_once('/').unwrap_or((path, ""));
    if bucket.is_empty() {
        return Err(invalid("The path must start with the name of a bucket."));
    }
    let bucket = BucketName::parse(&decode(bucket)?).map_err(|_| Code::NoSuchBucket)?;
    match partition.trim_start_matches('/') {
        "" => Ok(Target::Bucket(bucket)),
        partition => Ok(Target::Object(bucket, partition_resource(&decode(partition)?)?)),
    }
}

/// Validates a partition key, and returns the object key that stands for it in a bucket policy.
pub(super) fn partition_resource(partition: &str) -> Result<ObjectKey, S3Error> {
    check_key("partition key", partition)?;
    ObjectKey::parse(partition).map_err(|_| Code::KeyTooLongError.into())
}

impl Route {
    pub(super) fn from_request(method: &Method, target: &Target, query: &Query) -> Result<Route, S3Error> {
        let mut names = BTreeSet::new();
        if let Some((name, _)) = query.iter().find(|(name, _)| !names.insert(*name)) {
            return Err(invalid(format!("The query parameter {name:?} must not be repeated.")));
        }
        let mut keywords = ["search", "delete", "poll_range"].into_iter().filter(|name| query.has(name));
        let keyword = keywords.next();
        if keywords.next().is_some() {
            return Err(invalid("A request can have only one of search, delete and poll_range."));
        }
        let has_partition = target.key().is_some();
        match (method.as_str(), has_partition, keyword) {
            ("GET", true, None) if query.text("causality_token").is_some() => Ok(Route::PollItem),
            ("GET", true, None) => Ok(Route::ReadItem),
            ("PUT", true, None) => Ok(Route::InsertItem),
            ("DELETE", true, None) => Ok(Route::DeleteItem),
            ("POST" | "SEARCH", true, Some("poll_range")) => Ok(Route::PollRange),
            ("GET", false, None) if !query.has("sort_key") => Ok(Route::ReadIndex),
            ("POST", false, None) => Ok(Route::InsertBatch),
            ("POST" | "SEARCH", false, Some("search")) | ("SEARCH", false, None) => Ok(Route::ReadBatch),
            ("POST", false, Some("delete")) => Ok(Route::DeleteBatch),
            _ => Err(invalid(format!(
                "No K2V operation matches this {method} request. The path of an item is /BUCKET/PARTITION_KEY?sort_key=SORT_KEY."
            ))),
        }
    }

    /// The operation as logs, metrics and policy conditions see it.
    pub(super) fn operation(self) -> &'static Operation {
        match self {
            Route::ReadItem => const { &operation("ReadItem", "GET", Scope::Object, &[]) },
            Route::PollItem => const { &operation("PollItem", "GET", Scope::Object, &[]) },
            Route::InsertItem => const { &operation("InsertItem", "PUT", Scope::Object, &[]) },
            Route::DeleteItem => const { &operation("DeleteItem", "DELETE", Scope::Object, &[]) },
            Route::ReadIndex => const { &operation("ReadIndex", "GET", Scope::Bucket, &["prefix"]) },
            Route::PollRange => const { &operation("PollRange", "POST", Scope::Object, &[]) },
            Route::InsertBatch => const { &operation("InsertBatch", "POST", Scope::Bucket, &[]) },
            Route::ReadBatch => const { &operation("ReadBatch", "POST", Scope::Bucket, &[]) },
            Route::DeleteBatch => const { &operation("DeleteBatch", "POST", Scope::Bucket, &[]) },
        }
    }
}

/// Describes a K2V operation. K2V acts on no header of S3, so no header can satisfy a policy condition. `parameters`
/// are the query parameters that a condition can test.
const fn operation(
    name: &'static str,
    method: &'static str,
    scope: Scope,
    parameters: &'static [&'static str],
) -> Operation {
    Operation {
        name,
        method,
        scope,
        selectors: &[],
        // The S3 handlers do not serve K2V operations.
        support: Support::Refused,
        parameters,
        headers: &[],
    }
}
