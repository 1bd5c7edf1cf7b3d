//! Ordered scans, the only listing primitive that a store has to implement.
//!
//! A store returns raw entries in key order. The S3 server implements delimiters, common prefixes, continuation tokens
//! and page limits on top of them, once for all stores.

use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::Rest;
use crate::bucket::{AccessKey, BucketInfo};
use crate::checksum::{Algorithm, ChecksumKind};
use crate::object::{Etag, ObjectKey, Timestamp};

/// Which buckets to list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketScan {
    /// Only names that start with this prefix.
    pub prefix: String,
    /// Only names that sort after this one.
    pub after: Option<String>,
    /// The maximum number of buckets.
    pub limit: usize,
}

/// A page of buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketPage {
    /// The buckets, ordered by name.
    pub buckets: Vec<BucketInfo>,
    /// Whether more buckets may follow. Only a full page has more, and the next page may then be empty.
    pub rest: Rest,
}

impl BucketScan {
    /// Selects the page from a complete list that is ordered by name.
    pub fn page_of(&self, mut buckets: Vec<BucketInfo>) -> BucketPage {
        buckets.retain(|bucket| {
            let name = bucket.name.as_str();
            name.starts_with(&self.prefix) && self.after.as_deref().is_none_or(|after| name > after)
        });
        let rest = if buckets.len() > self.limit { Rest::More } else { Rest::End };
        buckets.truncate(self.limit);
        BucketPage { buckets, rest }
    }
}

/// Which objects of a bucket to list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scan {
    /// Only keys that start with this prefix.
    pub prefix: String,
    /// The lower bound in byte order. It need not be an existing key.
    pub from: Bound<String>,
    /// The maximum number of entries.
    pub limit: usize,
    /// The key at which a concurrent scan starts. A store that reaches it without having found an entry should return
    /// an empty page, from which the scan can be resumed.
    pub until: Option<String>,
}

/// Whether a [guess](super::ObjectStore::guess_scan) includes the keys whose current version is a delete marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeleteMarkers {
    /// As in a listing of versions.
    Include,
    /// As in a listing of objects.
    Omit,
}

/// Which uploads of a bucket to list, ordered by key and then by upload ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadScan {
    /// Only keys that start with this prefix.
    pub prefix: String,
    /// Where to start.
    pub from: UploadBound,
    /// The maximum number of entries.
    pub limit: usize,
}

/// Where a scan of uploads starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UploadBound {
    /// At the first upload of the first key within the bound.
    Key(Bound<String>),
    /// After this upload.
    After(String, UploadId),
}

/// The ordered entries of one scan, and the position at which to resume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T, Position> {
    /// The entries. There may be fewer than the limit, or none, even if more follow.
    pub entries: Vec<T>,
    /// The position after which the next scan starts, or `None` if the scan is complete.
    pub resume: Option<Position>,
}

/// A page of objects. Continue with `Bound::Excluded(resume)`.
pub type ObjectPage = Page<ListedObject, String>;

/// A page of uploads. Continue with `UploadBound::After`.
pub type UploadPage = Page<UploadInfo, (String, UploadId)>;

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedObject {
    /// The key.
    pub key: ObjectKey,
    /// The size in bytes.
    pub size: u64,
    /// The ETag.
    pub etag: Etag,
    /// When the object was written.
    pub modified: Timestamp,
    /// The checksum algorithm and type.
    pub checksum: Option<(Algorithm, ChecksumKind)>,
    /// The storage class, unless it is [`STANDARD`](crate::object::STANDARD).
    pub storage_class: Option<String>,
}

/// The ID of a multipart upload. IDs are ordered, and opaque to clients.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UploadId(pub String);

/// A multipart upload that is in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadInfo {
    /// The key that the object will have.
    pub key: ObjectKey,
    /// The upload ID.
    pub id: UploadId,
    /// When the upload was initiated.
    pub initiated: Timestamp,
    /// The checksum algorithm and type with which the upload was initiated.
    pub checksum: Option<(Algorithm, ChecksumKind)>,
    /// The storage class that the object will have, unless it is [`STANDARD`](crate::object::STANDARD).
    pub storage_class: Option<String>,
    /// The access key that initiated the upload.
    #[serde(skip)]
    pub initiator: Option<AccessKey>,
    /// The owner of the resulting object, unless that is the bucket owner
    /// ([`access::owner_of`](crate::access::owner_of)).
    #[serde(skip)]
    pub owner: Option<AccessKey>,
}

impl Scan {
    /// A scan from the first key with this prefix.
    pub fn first_page(prefix: &str, limit: usize) -> Self {
        Scan { prefix: prefix.to_owned(), from: Bound::Unbounded, limit, until: None }
    }

    /// Whether `key` has the prefix and is within the bound.
    pub fn matches(&self, key: &str) -> bool {
        let after = match &self.from {
            Bound::Unbounded => true,
            Bound::Included(from) => key >= from.as_str(),
            Bound::Excluded(from) => key > from.as_str(),
        };
        after && key.starts_with(&self.prefix)
    }
}

impl UploadScan {
    /// A scan from the first key with this prefix.
    pub fn first_page(prefix: &str, limit: usize) -> Self {
        UploadScan { prefix: prefix.to_owned(), from: UploadBound::Key(Bound::Unbounded), limit }
    }

    /// Whether the upload `id` of `key` has the prefix and is within the bound.
    pub fn matches(&self, key: &str, id: &UploadId) -> bool {
        let after = match &self.from {
            UploadBound::Key(Bound::Unbounded) => true,
            UploadBound::Key(Bound::Included(from)) => key >= from.as_str(),
            UploadBound::Key(Bound::Excluded(from)) => key > from.as_str(),
            UploadBound::After(from, upload) => (key, id) > (from.as_str(), upload),
        };
        after && key.starts_with(&self.prefix)
    }
}
