//! The requests and results of operations on object versions.
//!
//! - A read without a version ID addresses the current version. If that is a delete marker, the read fails with
//!   [`StoreError::DeleteMarker`], and so does a read of a delete marker by its ID. Write conditions and
//!   [`ObjectStore::scan`] treat such a key as missing.
//! - A version ID that the store could not have generated fails with [`StoreError::InvalidVersionId`]. Any other ID
//!   that the key does not have fails with [`StoreError::NoSuchVersion`], except that deleting it succeeds.
//! - A bucket that has any version or delete marker is not empty.

use std::ops::Bound;

use super::ObjectStore;
use super::listing::{Entry, Guesses, Listed, Listing, ListingBuilder, Query};
use super::scan::{DeleteMarkers, ListedObject, Page, UploadBound, UploadId, UploadScan};
use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::object::lock::Bypass;
use crate::object::version::VersionId;
use crate::object::{ObjectKey, Timestamp};
use crate::reads::SessionToken;

/// A request to delete an object or one of its versions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteObject {
    /// The version or delete marker to remove permanently. Without it, a bucket that has ever had versioning gets a
    /// delete marker, even if the key does not exist. While versioning is suspended, that marker replaces the null
    /// version.
    pub version: Option<VersionId>,
    /// The precondition, which is evaluated on the addressed version: the one with the ID, or else the current one. A
    /// delete marker counts as missing.
    pub condition: WriteCondition,
    /// The retention that the request overrides.
    pub bypass: Bypass,
}

impl DeleteObject {
    /// A request to delete the current version if it meets the condition.
    pub fn current(condition: WriteCondition) -> Self {
        DeleteObject { condition, ..DeleteObject::default() }
    }
}

/// The result of a delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deletion {
    /// The ID in the request, or else the ID of the new delete marker.
    pub version: Option<VersionId>,
    /// Whether a delete marker was created or removed.
    pub is_delete_marker: bool,
    /// The session token with which the client's later reads are sure to see the delete.
    pub token: SessionToken,
}

/// A version or a delete marker in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedVersion {
    /// The key.
    pub key: ObjectKey,
    /// The version ID.
    pub version: VersionId,
    /// Whether this is the current version of the key.
    pub is_latest: bool,
    /// When the version was written.
    pub modified: Timestamp,
    /// The object; `None` for a delete marker.
    pub object: Option<ListedObject>,
    /// The change token: an opaque value that changes with the version's content, headers, tags, ACL, lock or
    /// annotations, and possibly at other times. `None` without [`VersionScan::with_tokens`], or if the store cannot
    /// determine one.
    pub token: Option<u128>,
}

/// Which versions of a bucket to list. They are ordered by key, and newest first within a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionScan {
    /// Only keys that start with this prefix.
    pub prefix: String,
    /// Where to start.
    pub from: VersionBound,
    /// The maximum number of entries.
    pub limit: usize,
    /// Whether to determine the [change token](ListedVersion::token) of each version.
    pub with_tokens: bool,
    /// As [`Scan::until`](super::scan::Scan::until).
    pub until: Option<String>,
}

impl VersionScan {
    /// A scan without change tokens.
    pub fn new(prefix: String, from: VersionBound, limit: usize) -> Self {
        VersionScan { prefix, from, limit, with_tokens: false, until: None }
    }
}

/// Where a scan of versions starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionBound {
    /// At the newest version of the first key within the bound.
    Key(Bound<String>),
    /// After this version of this key. The version may have been deleted since it was listed, because clients empty a
    /// bucket page by page; the scan must then neither skip older versions of the key nor repeat newer ones. The ID
    /// `null` does not contain a position, so a store that no longer knows the position continues with the next key.
    /// [`list_version_page`] avoids that case.
    After(String, VersionId),
}

/// A page of versions. It may be short or empty and still have a position at which to resume.
pub type VersionPage = Page<ListedVersion, VersionBound>;

/// Lists versions and delete markers with [`Query::delimiter`] applied. Build [`Query::from`] from a [`VersionBound`]
/// with `into`.
pub async fn list_versions(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    query: Query,
) -> Result<Listing<ListedVersion>, StoreError> {
    Ok(list_version_page(store, bucket, query).await?.0)
}

/// Like [`list_versions`]. Also returns the position after a truncated page, which stays valid if versions on the page
/// are deleted or replaced.
pub async fn list_version_page(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    query: Query,
) -> Result<(Listing<ListedVersion>, Option<VersionBound>), StoreError> {
    list_version_page_until(store, bucket, query, false, || false).await
}

/// Like [`list_version_page`], but truncates the page early once `is_late` returns true.
pub(crate) async fn list_version_page_until(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    query: Query,
    with_tokens: bool,
    is_late: impl Fn() -> bool,
) -> Result<(Listing<ListedVersion>, Option<VersionBound>), StoreError> {
    let scan = |UploadScan { prefix, from, limit }, until| async move {
        let from = match from {
            UploadBound::Key(bound) => VersionBound::Key(bound),
            UploadBound::After(key, UploadId(id)) => {
                VersionBound::After(key, VersionId::parse(&id).ok_or(StoreError::InvalidVersionId)?)
            }
        };
        let scan = VersionScan { prefix, from, limit, with_tokens, until };
        let Page { entries, resume } = store.scan_versions(bucket, scan).await?;
        let resume = resume.map(UploadBound::from);
        Ok(Page { entries, resume })
    };
    let mut builder = ListingBuilder::new(query);
    let guesses = Guesses { store, bucket, markers: DeleteMarkers::Include };
    builder.fill(Some(guesses), scan, is_late).await?;
    let next = builder.boundary().map(|(last, following)| position_between(store, last, following));
    Ok((builder.finish(), next))
}

fn position_between(
    store: &dyn ObjectStore,
    last: &Entry<ListedVersion>,
    following: &Entry<ListedVersion>,
) -> VersionBound {
    let name = last.name().to_owned();
    let Some(last) = last.item() else {
        return VersionBound::Key(Bound::Excluded(name));
    };
    let following = following.item();
    let older = following.filter(|following| following.key == last.key);
    match older {
        Some(older) if last.version.is_null() => {
            VersionBound::After(name, store.marker_before(&older.version).unwrap_or_else(VersionId::null))
        }
        // Skip to the next key, because a write can move the null version above those that were already listed.
        None if last.version.is_null() && !last.is_latest => VersionBound::Key(Bound::Excluded(name)),
        Some(_) | None => VersionBound::After(name, last.version.clone()),
    }
}

/// A [`Query`] expresses every position as a key with an optional opaque ID.
impl From<VersionBound> for UploadBound {
    fn from(bound: VersionBound) -> UploadBound {
        match bound {
            VersionBound::Key(bound) => UploadBound::Key(bound),
            VersionBound::After(key, version) => UploadBound::After(key, UploadId(version.to_string())),
        }
    }
}

impl Listed for ListedVersion {
    fn key(&self) -> &str {
        self.key.as_str()
    }
}

/// The error for an Object Lock operation in a bucket without Object Lock.
pub fn no_object_lock() -> StoreError {
    StoreError::InvalidRequest("Bucket is missing Object Lock Configuration".to_owned())
}
