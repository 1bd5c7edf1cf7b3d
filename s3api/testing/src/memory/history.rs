//! The versions of each key in memory, and the operations that add, remove and lock them.

use std::ops::Bound;
use std::sync::Arc;

use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Lock, LockChange};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{InternalMetadataChange, ObjectInfo, ObjectKey, Timestamp, unhex};
use trellis_s3api::reads::SessionToken;
use trellis_s3api::settings::SettingsChange;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::reservation;
use trellis_s3api::store::scan::Page;
use trellis_s3api::store::versions::{
    DeleteObject, Deletion, ListedVersion, VersionBound, VersionPage, VersionScan, no_object_lock,
};

use super::VersionRef;
use super::state::{Bucket, Object, State};

/// The versions and delete markers of one key. A key without any has no history.
#[derive(Default)]
pub(super) struct History {
    /// The versions, oldest first.
    versions: Vec<Version>,
    /// The sequence number of the last null version, so that a scan can resume after it even if it was deleted.
    null_sequence: Option<u64>,
}

struct Version {
    id: VersionId,
    /// The sequence number, which orders the versions. An ID other than `null` is this number in hexadecimal.
    sequence: u64,
    modified: Timestamp,
    /// The object, or `None` for a delete marker.
    object: Option<Arc<Object>>,
}

impl Version {
    fn marker_error(&self) -> StoreError {
        StoreError::DeleteMarker { version: self.id.clone(), modified: self.modified }
    }
}

impl History {
    /// The current object, unless the current version is a delete marker.
    pub(super) fn current(&self) -> Option<&Arc<Object>> {
        self.versions.last()?.object.as_ref()
    }
}

/// The sequence number in a version ID; `None` for `null`.
fn sequence_of(id: &VersionId) -> Result<Option<u64>, StoreError> {
    match unhex(id.as_str()) {
        Some(bytes) => Ok(Some(u64::from_be_bytes(bytes))),
        None if id.is_null() => Ok(None),
        None => Err(StoreError::InvalidVersionId),
    }
}

fn id_of(sequence: u64) -> Option<VersionId> {
    VersionId::parse(&format!("{sequence:016x}"))
}

/// The version ID marker with which a listing resumes at `version` itself, rather than after it.
pub(super) fn marker_before(version: &VersionId) -> Option<VersionId> {
    id_of(sequence_of(version).ok()??.checked_add(1)?)
}

impl State {
    pub(super) fn reserve_version(&mut self) -> Option<VersionId> {
        id_of(self.allocate_id())
    }

    pub(super) fn write(
        &mut self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        condition: &WriteCondition,
        mut object: Object,
    ) -> Result<ObjectInfo, StoreError> {
        let reserved = reservation::take().and_then(|id| sequence_of(&id).ok().flatten());
        let sequence = reserved.unwrap_or_else(|| self.allocate_id());
        let bucket = self.bucket_mut(bucket)?;
        condition.holds(bucket.object((key, None)).ok().map(|object| &object.info.etag))?;
        if bucket.version((key, None)).is_ok_and(|current| current.sequence > sequence) {
            return Err(StoreError::OutcomeUnknown);
        }
        let id = bucket.new_id(sequence);
        let modified = object.info.modified;
        let metadata = &mut object.info.metadata;
        if bucket.is_versioned() {
            id.write_to(metadata);
        }
        let mut lock = Lock::from_metadata(metadata);
        match bucket.settings.object_lock() {
            Some(configuration) => {
                let default = configuration.default_retention;
                lock.retention = lock.retention.or(default.map(|default| default.starting_at(modified)));
                lock.write_to(metadata);
            }
            None if lock.is_none() => {}
            None => return Err(no_object_lock()),
        }
        let info = object.info.clone();
        bucket.push(key, Version { id, sequence, modified, object: Some(Arc::new(object)) });
        Ok(info)
    }

    pub(super) fn delete(
        &mut self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        delete: DeleteObject,
        now: Timestamp,
    ) -> Result<Deletion, StoreError> {
        let sequence = self.allocate_id();
        let bucket = self.bucket_mut(bucket)?;
        let addressed = match bucket.version((key, delete.version.as_ref())) {
            Err(StoreError::NoSuchKey | StoreError::NoSuchVersion) => None,
            addressed => Some(addressed?),
        };
        let object = addressed.and_then(|version| version.object.as_ref());
        delete.condition.holds(object.map(|object| &object.info.etag))?;
        if delete.version.is_none() && bucket.is_versioned() {
            let id = bucket.new_id(sequence);
            bucket.push(key, Version { id: id.clone(), sequence, modified: now, object: None });
            return Ok(Deletion { version: Some(id), is_delete_marker: true, token: SessionToken::Quorum });
        }
        if let Some(object) = object {
            Lock::from_metadata(&object.info.metadata).check_delete(now, delete.bypass)?;
        }
        let is_delete_marker = addressed.is_some() && object.is_none();
        if let Some(id) = addressed.map(|version| version.id.clone()) {
            bucket.remove(key, &id);
        }
        Ok(Deletion { version: delete.version, is_delete_marker, token: SessionToken::Quorum })
    }
}

impl Bucket {
    pub(super) fn change_settings(&mut self, change: &SettingsChange) -> Result<(), StoreError> {
        let changed = self.settings.changed(change).ok_or(StoreError::EntityTooLarge)?;
        self.settings.check_transition(&changed)?;
        if !self.is_versioned() && changed.versioning() != Versioning::Unversioned {
            let versions = self.objects.values_mut().flat_map(|history| &mut history.versions);
            for object in versions.filter_map(|version| version.object.as_mut()) {
                VersionId::null().write_to(&mut Arc::make_mut(object).info.metadata);
            }
        }
        self.settings = Arc::new(changed);
        Ok(())
    }

    pub(super) fn object(&self, target: VersionRef<'_>) -> Result<&Arc<Object>, StoreError> {
        let version = self.version(target)?;
        version.object.as_ref().ok_or_else(|| version.marker_error())
    }

    /// The addressed object, for modification. It is copied on write, so open readers keep the object as it was.
    pub(super) fn object_mut(&mut self, target: VersionRef<'_>) -> Result<&mut Object, StoreError> {
        let version = self.version(target)?;
        let sequence = version.sequence;
        let error = version.marker_error();
        let mut versions = self.objects.get_mut(target.0).into_iter().flat_map(|history| &mut history.versions);
        let version = versions.find(|version| version.sequence == sequence);
        version.and_then(|version| version.object.as_mut()).map(Arc::make_mut).ok_or(error)
    }

    pub(super) fn change_internal_metadata(
        &mut self,
        target: VersionRef<'_>,
        change: &InternalMetadataChange,
    ) -> Result<ObjectInfo, StoreError> {
        let info = &mut self.object_mut(target)?.info;
        info.metadata.change(change);
        Ok(info.clone())
    }

    pub(super) fn change_lock(
        &mut self,
        target: VersionRef<'_>,
        change: LockChange,
        now: Timestamp,
    ) -> Result<ObjectInfo, StoreError> {
        self.settings.object_lock().ok_or_else(no_object_lock)?;
        let info = &mut self.object_mut(target)?.info;
        Lock::from_metadata(&info.metadata).changed(change, now)?.write_to(&mut info.metadata);
        Ok(info.clone())
    }

    /// The keys that start with `prefix` and do not sort before `from`.
    pub(super) fn histories<'b>(
        &'b self,
        prefix: &'b str,
        from: &'b str,
    ) -> impl Iterator<Item = (&'b ObjectKey, &'b History)> {
        let range = (Bound::Included(from.max(prefix)), Bound::Unbounded);
        self.objects.range::<str, _>(range).take_while(move |(key, _)| key.as_str().starts_with(prefix))
    }

    pub(super) fn scan_versions(&self, scan: &VersionScan) -> Result<VersionPage, StoreError> {
        // Of the key `from`, only versions with a sequence number below `limit` are listed.
        let (from, limit) = match &scan.from {
            VersionBound::Key(Bound::Unbounded) => ("", u64::MAX),
            VersionBound::Key(Bound::Included(key)) => (key.as_str(), u64::MAX),
            VersionBound::Key(Bound::Excluded(key)) => (key.as_str(), 0),
            VersionBound::After(key, id) => {
                let null_sequence = || self.objects.get(key.as_str())?.null_sequence;
                (key.as_str(), sequence_of(id)?.or_else(null_sequence).unwrap_or(0))
            }
        };
        let mut listed = self.histories(&scan.prefix, from).flat_map(|(key, history)| {
            let newest_first = history.versions.iter().rev().enumerate();
            let remaining = newest_first.filter(move |(_, version)| key.as_str() != from || version.sequence < limit);
            remaining.map(move |(position, version)| ListedVersion {
                key: key.clone(),
                version: version.id.clone(),
                is_latest: position == 0,
                modified: version.modified,
                object: version.object.as_ref().map(|object| object.listed(key)),
                token: None,
            })
        });
        let entries: Vec<ListedVersion> = listed.by_ref().take(scan.limit).collect();
        let last = listed.next().and(entries.last());
        let resume = last.map(|last| VersionBound::After(last.key.to_string(), last.version.clone()));
        Ok(Page { entries, resume })
    }

    fn is_versioned(&self) -> bool {
        self.settings.versioning() != Versioning::Unversioned
    }

    fn new_id(&self, sequence: u64) -> VersionId {
        let is_enabled = self.settings.versioning() == Versioning::Enabled;
        id_of(sequence).filter(|_| is_enabled).unwrap_or_else(VersionId::null)
    }

    fn version(&self, (key, id): VersionRef<'_>) -> Result<&Version, StoreError> {
        let versions = self.objects.get(key).map_or(&[][..], |history| &history.versions);
        let Some(id) = id else {
            return versions.last().ok_or(StoreError::NoSuchKey);
        };
        sequence_of(id)?;
        versions.iter().find(|version| version.id == *id).ok_or(StoreError::NoSuchVersion)
    }

    /// Adds the current version. A null version replaces the previous one.
    fn push(&mut self, key: &ObjectKey, version: Version) {
        let history = self.objects.entry(key.clone()).or_default();
        if version.id.is_null() {
            history.versions.retain(|other| !other.id.is_null());
            history.null_sequence = Some(version.sequence);
        }
        history.versions.push(version);
    }

    fn remove(&mut self, key: &ObjectKey, id: &VersionId) {
        if let Some(history) = self.objects.get_mut(key) {
            history.versions.retain(|version| version.id != *id);
            if history.versions.is_empty() {
                self.objects.remove(key);
            }
        }
    }
}
