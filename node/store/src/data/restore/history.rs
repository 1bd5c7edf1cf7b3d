//! Reduces a listing of versions to the two versions of each key that a restore needs.

use std::ops::Bound;

use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::Timestamp;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::store::scan::Page;
use trellis_s3api::store::versions::{ListedVersion, VersionBound, VersionScan};
use trellis_spec::register::Fetch;

use super::ambiguity::AmbiguousVersion;
use crate::ClusterStore;
use crate::data::object::import::written_ms;
use crate::data::versions::convert::stored_id;

/// A key now and at an earlier time. Either version can be a delete marker.
pub(super) struct KeyHistory {
    pub(super) current: ListedVersion,
    /// The newest existing version that was written at or before that time.
    pub(super) earlier: Option<ListedVersion>,
    /// Whether the key has a null version. It is valid only if there is no `earlier` version.
    has_null_version: bool,
}

impl KeyHistory {
    /// Whether the key's state at that time is unknown. A null version replaces its predecessor without a trace, so a
    /// later one does not show that the key did not exist.
    pub(super) fn is_unknown(&self) -> bool {
        self.earlier.is_none() && self.has_null_version
    }
}

/// Lists one page of versions, and returns each key for which that page shows the version at `restore_time`.
/// Adds the versions that make this time [ambiguous](super::ambiguity) to `ambiguous`.
pub(super) async fn scan(
    store: &ClusterStore,
    bucket: &BucketInfo,
    prefix: &str,
    from: VersionBound,
    restore_time: Timestamp,
    limit: usize,
    ambiguous: &mut Vec<AmbiguousVersion>,
) -> Result<Page<KeyHistory, VersionBound>, StoreError> {
    let mut keys = Vec::new();
    if let VersionBound::After(key, _) = &from
        && let Some(current) = current_version(store, bucket, prefix, key).await?
    {
        // The previous page ended within this key, and had only versions that are too new.
        let null_id = Some(stored_id(&VersionId::null())?);
        let versions = &store.objects.versions;
        let null_version = versions.find(bucket, &current.key, null_id, Fetch::Metadata).await?;
        keys.push(KeyHistory { current, earlier: None, has_null_version: null_version.is_some() });
    }
    let scan = VersionScan::new(prefix.to_owned(), from, limit);
    let Page { entries, mut resume } = store.objects.scan_readable_versions(bucket, scan).await?;
    for version in entries {
        let last = keys.last_mut().filter(|last| last.current.key == version.key);
        if last.as_ref().is_some_and(|last| last.earlier.is_some()) {
            continue;
        }
        let has_existed = existed_at(store, bucket, &version, restore_time).await?;
        if restore_time.ms().is_multiple_of(1000)
            && version.modified > restore_time
            && existed_at(store, bucket, &version, Timestamp::from_ms(restore_time.ms().saturating_add(999))).await?
        {
            ambiguous.push(AmbiguousVersion { modified_ms: version.modified.ms(), key: version.key.to_string() });
        }
        let earlier = has_existed.then(|| version.clone());
        let is_null = version.version.is_null();
        match last {
            Some(last) => {
                last.earlier = earlier;
                last.has_null_version |= is_null;
            }
            None => keys.push(KeyHistory { current: version, earlier, has_null_version: is_null }),
        }
    }
    if let Some(VersionBound::After(key, _)) = &resume
        && let Some(last) = keys.last().filter(|last| last.current.key.as_str() == key)
    {
        match last.earlier {
            // The key's older versions are irrelevant.
            Some(_) => resume = Some(VersionBound::Key(Bound::Excluded(key.clone()))),
            None => drop(keys.pop()),
        }
    }
    Ok(Page { entries: keys, resume })
}

/// Whether a version had been written at `time`.
///
/// An imported version has the modification time of its source, which counts only for times before the bucket's creation.
/// Otherwise, an import could replace an object in a way that no restore undoes.
async fn existed_at(
    store: &ClusterStore,
    bucket: &BucketInfo,
    version: &ListedVersion,
    time: Timestamp,
) -> Result<bool, StoreError> {
    let id = stored_id(&version.version)?;
    let has_later_stamp = id.stamp().is_some_and(|stamp| stamp.time / 1000 > time.ms());
    if version.modified > time || time < bucket.created || !has_later_stamp {
        return Ok(version.modified <= time);
    }
    if version.object.is_none() {
        // A delete marker is listed as older than the version above it, which may be an imported one.
        return Ok(version.modified == time);
    }
    let found = store.objects.versions.find(bucket, &version.key, Some(id), Fetch::Metadata);
    let found = found.await?;
    let object = found.as_ref().and_then(|found| found.body.object());
    Ok(object.is_none_or(|object| written_ms(object) <= time.ms()))
}

async fn current_version(
    store: &ClusterStore,
    bucket: &BucketInfo,
    prefix: &str,
    key: &str,
) -> Result<Option<ListedVersion>, StoreError> {
    let mut from = VersionBound::Key(Bound::Included(key.to_owned()));
    loop {
        let prefix = prefix.to_owned();
        let limit = 1;
        let page = store.objects.scan_readable_versions(bucket, VersionScan::new(prefix, from, limit)).await?;
        match (page.entries.into_iter().next(), page.resume) {
            (None, Some(VersionBound::After(next, id))) if next == key => from = VersionBound::After(next, id),
            (first, _) => return Ok(first.filter(|first| first.key.as_str() == key)),
        }
    }
}
