//! Finds the version of an object that a request addresses, in a bucket with or without versioning.

use trellis_cluster::ClusterError;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{ObjectInfo, ObjectKey};
use trellis_s3api::store::ObjectAddress;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Object};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::annotation::Protection;
use trellis_spec::version::lock::Lock;
use trellis_spec::version::{Body, Version, VersionId};

use super::{Objects, live_object};
use crate::common::index::BucketIndex;
use crate::data::versions::convert::{delete_marker, describe_version, stored_id};
use crate::read_failed;

/// The version that a request addresses.
#[derive(Clone, Copy)]
pub struct ObjectRef<'a> {
    pub bucket: &'a BucketInfo,
    pub key: &'a ObjectKey,
    /// `None` addresses the current version.
    pub id: Option<VersionId>,
}

impl<'a> ObjectRef<'a> {
    pub fn current(bucket: &'a BucketInfo, key: &'a ObjectKey) -> Self {
        ObjectRef { bucket, key, id: None }
    }

    /// Fails if this store could not have generated the version ID.
    pub fn parse(ObjectAddress { bucket, key, version }: ObjectAddress<'a>) -> Result<Self, StoreError> {
        let id = version.map(stored_id).transpose()?;
        Ok(ObjectRef { bucket, key, id })
    }

    /// The error if the version does not exist.
    pub(super) fn missing(self) -> StoreError {
        match self.id {
            Some(_) => StoreError::NoSuchVersion,
            None => StoreError::NoSuchKey,
        }
    }

    /// The row that stores a version of this key; `None` is the object in a bucket without versioning.
    pub(super) fn row(self, version: Option<(VersionId, Lock)>) -> Address {
        let id = version.map_or(VersionId::Null, |(id, _)| id);
        BucketIndex::of(self.bucket).versioned(self.key).version(id)
    }

    /// The key of the row to which the [envelopes](super::envelope) of all encrypted versions are bound.
    pub(super) fn envelope_row(self) -> Vec<u8> {
        BucketIndex::of(self.bucket).object(self.key).address.key
    }
}

/// A version that was read.
pub(crate) struct FoundVersion {
    pub object: Object,
    /// Its ID and lock; `None` in a bucket that has never had versioning.
    pub version: Option<(VersionId, Lock)>,
    /// The number of changes to the version since it was created.
    revision: u32,
}

impl FoundVersion {
    /// The result of a read in a bucket without versioning.
    pub(super) fn of_object(object_ref: ObjectRef<'_>, object: Option<Object>) -> Result<FoundVersion, StoreError> {
        object.map(FoundVersion::unversioned).ok_or_else(|| object_ref.missing())
    }

    pub(super) fn unversioned(object: Object) -> FoundVersion {
        let version = None;
        let revision = 0;
        FoundVersion { object, version, revision }
    }

    /// The result of a read in a versioned bucket. A delete marker is an error.
    pub(super) fn of_version(
        object_ref: ObjectRef<'_>,
        found: Option<Version<Object>>,
    ) -> Result<FoundVersion, StoreError> {
        let found = found.ok_or_else(|| object_ref.missing())?;
        let version = Some((found.id, found.lock));
        let revision = found.revision;
        match found.body {
            Body::Object(object) => Ok(FoundVersion { object, version, revision }),
            Body::DeleteMarker => Err(delete_marker(&found)),
        }
    }

    /// The state that protects the version's annotations.
    pub(super) fn protection(&self) -> Protection {
        let lock = self.version.map(|(_, lock)| lock).unwrap_or_default();
        let revision = self.revision;
        Protection { lock, revision }
    }

    /// The row that stores the version.
    pub(super) fn row(&self, object_ref: ObjectRef<'_>) -> Address {
        object_ref.row(self.version)
    }
}

/// Adds the ID and the lock of a version to its description.
pub(crate) fn with_version(mut info: ObjectInfo, version: Option<(VersionId, Lock)>) -> ObjectInfo {
    if let Some((id, lock)) = version {
        describe_version(&mut info.metadata, id, lock);
    }
    info
}

impl Objects {
    /// Reads an object version, in a bucket that existed when it was read. A delete marker is an error.
    pub(crate) async fn locate(&self, object_ref: ObjectRef<'_>, fetch: Fetch) -> Result<FoundVersion, StoreError> {
        self.locate_chosen(object_ref, fetch, &mut None).await
    }

    /// Like [`Self::locate`]. `chosen_row` receives the row and the ballot on which a quorum agreed, even if they show
    /// that the object is missing.
    pub(super) async fn locate_chosen(
        &self,
        object_ref: ObjectRef<'_>,
        fetch: Fetch,
        chosen_row: &mut Option<(Address, Stamp)>,
    ) -> Result<FoundVersion, StoreError> {
        if self.buckets.versioning(object_ref.bucket).await?.is_none()
            && let Some(found_version) = self.locate_unversioned(object_ref, fetch, chosen_row).await?
        {
            return Ok(found_version);
        }
        // The future is boxed, so that it does not enlarge the futures of reads in buckets without versioning.
        let (found, row) =
            Box::pin(self.versions.find_chosen(object_ref.bucket, object_ref.key, object_ref.id, fetch)).await?;
        *chosen_row =
            row.map(|(row, ballot)| (BucketIndex::of(object_ref.bucket).versioned(object_ref.key).row(row), ballot));
        FoundVersion::of_version(object_ref, found)
    }

    /// Returns `None` if the bucket turns out to have versioning.
    async fn locate_unversioned(
        &self,
        object_ref: ObjectRef<'_>,
        fetch: Fetch,
        chosen_row: &mut Option<(Address, Stamp)>,
    ) -> Result<Option<FoundVersion>, StoreError> {
        let target = BucketIndex::of(object_ref.bucket).object(object_ref.key);
        let to_store_error = |error| {
            if error != ClusterError::Overloaded && self.coordinator.is_corrupt_here(&target) {
                StoreError::Unavailable(
                    "the object is corrupt on this node, and no intact replica responded".to_owned(),
                )
            } else {
                read_failed(error)
            }
        };
        let found = self.coordinator.read_row(&target, fetch).await.map_err(to_store_error)?;
        if !self.buckets.check_unversioned_read(object_ref.bucket, found.gate).await? {
            return Ok(None);
        }
        let is_null = object_ref.id.is_none_or(|id| id == VersionId::Null);
        *chosen_row = found.accepted.as_ref().map(|row| (target.address, row.ballot));
        FoundVersion::of_object(object_ref, found.accepted.and_then(live_object).filter(|_| is_null)).map(Some)
    }
}
