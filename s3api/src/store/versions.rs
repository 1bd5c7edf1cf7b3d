//! The requests and results of operations on object versions.
//!
//! - A read without a version ID addresses the current version. If that is a delete marker, the read fails with
//!   [`StoreError::DeleteMarker`], and so does a read of a delete marker by its ID. Write conditions and
//!   [`ObjectStore::scan`] treat such a key as missing.
//! - A version ID that the store could not have generated fails with [`StoreError::InvalidVersionId`]. Any other ID
//!   that the key does not have fails with [`StoreError::NoSuchVersion`], except that deleting it succeeds.
//! - A bucket that has any version or delete marker is not empty.

use std::future::Future;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::listing::{Entry, Listed, Listing, ListingBuilder, Query};
use super::scan::{ListedObject, Page, Scan, UploadBound, UploadId};
use super::{ObjectStore, Origin};
use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::object::lock::Bypass;
use crate::object::version::VersionId;
use crate::object::{ObjectInfo, ObjectKey, Timestamp};

/// One version of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectVersion<'a> {
    /// The key.
    pub key: &'a ObjectKey,
    /// The version ID.
    pub version: &'a VersionId,
}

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

/// The result of a delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deletion {
    /// The ID in the request, or else the ID of the new delete marker.
    pub version: Option<VersionId>,
    /// Whether a delete marker was created or removed.
    pub is_delete_marker: bool,
}

/// A version or a delete marker in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// A listed version with its change token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrackedVersion {
    /// The version.
    pub listed: ListedVersion,
    /// An opaque value that changes with the version's content, headers, tags, ACL, lock or annotations, and possibly at
    /// other times. `None` if the store cannot determine one.
    pub token: Option<u128>,
}

/// A [`VersionPage`] with change tokens.
pub type TrackedPage = Page<TrackedVersion, VersionBound>;

pub(super) fn without_tokens(Page { entries, resume }: VersionPage) -> TrackedPage {
    let entries = entries.into_iter().map(|listed| TrackedVersion { listed, token: None });
    let entries = entries.collect();
    Page { entries, resume }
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
pub async fn list_versions<S: ObjectStore>(
    store: &S,
    bucket: &BucketInfo,
    query: Query,
) -> Result<Listing<ListedVersion>, StoreError> {
    Ok(list_version_page(store, bucket, query).await?.0)
}

/// Like [`list_versions`]. Also returns the position after a truncated page, which stays valid if versions on the page
/// are deleted or replaced.
pub async fn list_version_page<S: ObjectStore>(
    store: &S,
    bucket: &BucketInfo,
    query: Query,
) -> Result<(Listing<ListedVersion>, Option<VersionBound>), StoreError> {
    let (Listing { entries, truncated }, next) = list_version_page_until(store, bucket, query, false, || false).await?;
    let entries = entries.into_iter().map(|entry| match entry {
        Entry::Item(version) => Entry::Item(version.listed),
        Entry::Prefix(prefix) => Entry::Prefix(prefix),
    });
    let entries = entries.collect();
    Ok((Listing { entries, truncated }, next))
}

/// Like [`list_version_page`], but truncates the page early once `is_late` returns true.
pub(crate) async fn list_version_page_until<S: ObjectStore>(
    store: &S,
    bucket: &BucketInfo,
    query: Query,
    with_tokens: bool,
    is_late: impl Fn() -> bool,
) -> Result<(Listing<TrackedVersion>, Option<VersionBound>), StoreError> {
    let mut builder = ListingBuilder::new(query);
    while let Some((prefix, from, limit)) = builder.next_scan() {
        let from = match from {
            UploadBound::Key(bound) => VersionBound::Key(bound),
            UploadBound::After(key, UploadId(id)) => {
                VersionBound::After(key, VersionId::parse(&id).ok_or(StoreError::InvalidVersionId)?)
            }
        };
        let scan = VersionScan { prefix, from, limit };
        let page = match with_tokens {
            true => store.scan_tracked_versions(bucket, scan).await?,
            false => without_tokens(store.scan_versions(bucket, scan).await?),
        };
        builder.add_page(Page {
            entries: page.entries,
            resume: page.resume.map(UploadBound::from),
        });
        builder.shorten_if(is_late());
    }
    let next = builder
        .boundary()
        .map(|(last, following)| position_between(store, last, following));
    Ok((builder.finish(), next))
}

fn position_between<S: ObjectStore>(
    store: &S,
    last: &Entry<TrackedVersion>,
    following: &Entry<TrackedVersion>,
) -> VersionBound {
    let name = last.name().to_owned();
    let Some(last) = last.item().map(|last| &last.listed) else {
        return VersionBound::Key(Bound::Excluded(name));
    };
    let following = following.item().map(|following| &following.listed);
    let older = following.filter(|following| following.key == last.key);
    match older {
        Some(older) if last.version.is_null() => VersionBound::After(
            name,
            store.marker_before(&older.version).unwrap_or_else(VersionId::null),
        ),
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

impl Listed for TrackedVersion {
    fn key(&self) -> &str {
        self.listed.key()
    }
}

// The rest of this file implements the trait's defaults, for stores in which every object is a null version.

pub(super) async fn if_null<T, F: Future<Output = Result<T, StoreError>>>(
    object: ObjectVersion<'_>,
    on_current: impl FnOnce() -> F,
) -> Result<T, StoreError> {
    if !object.version.is_null() {
        return Err(StoreError::InvalidVersionId);
    }
    match on_current().await {
        Err(StoreError::NoSuchKey) => Err(StoreError::NoSuchVersion),
        result => result,
    }
}

pub(super) async fn delete_null<S: ObjectStore + ?Sized>(
    store: &S,
    origin: &Origin,
    bucket: &BucketInfo,
    key: &ObjectKey,
    delete: DeleteObject,
) -> Result<Deletion, StoreError> {
    if delete.version.as_ref().is_some_and(|version| !version.is_null()) {
        return Err(StoreError::InvalidVersionId);
    }
    store.delete_object(origin, bucket, key, delete.condition).await?;
    Ok(Deletion {
        version: delete.version,
        is_delete_marker: false,
    })
}

/// Restores the null version. It is already current, so only the condition has an effect.
pub(super) async fn restore_null<S: ObjectStore + ?Sized>(
    store: &S,
    bucket: &BucketInfo,
    object: ObjectVersion<'_>,
    condition: WriteCondition,
) -> Result<ObjectInfo, StoreError> {
    let info = store.head_version(bucket, object, None).await?;
    condition.holds(Some(&info.etag))?;
    Ok(info)
}

pub(super) async fn scan_null<S: ObjectStore + ?Sized>(
    store: &S,
    bucket: &BucketInfo,
    VersionScan { prefix, from, limit }: VersionScan,
) -> Result<VersionPage, StoreError> {
    let from = match from {
        VersionBound::Key(bound) => bound,
        VersionBound::After(key, version) if version.is_null() => Bound::Excluded(key),
        VersionBound::After(..) => return Err(StoreError::InvalidVersionId),
    };
    let page = store.scan(bucket, Scan { prefix, from, limit }).await?;
    let entries = page.entries.into_iter().map(|object| ListedVersion {
        key: object.key.clone(),
        version: VersionId::null(),
        is_latest: true,
        modified: object.modified,
        object: Some(object),
    });
    Ok(Page {
        entries: entries.collect(),
        resume: page.resume.map(|key| VersionBound::Key(Bound::Excluded(key))),
    })
}

/// The error for an Object Lock operation in a bucket without Object Lock.
pub fn no_object_lock() -> StoreError {
    StoreError::InvalidRequest("Bucket is missing Object Lock Configuration".to_owned())
}
