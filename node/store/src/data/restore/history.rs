//! Reduces a listing of versions to the two versions of each key that a restore needs.

use std::ops::Bound;

use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{ObjectKey, Timestamp};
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
    /// Whether the oldest version that was listed is the null version.
    is_oldest_null: bool,
}

impl KeyHistory {
    /// Whether the key's state at that time is unknown. A null version replaces its predecessor without a trace, so a
    /// later one does not show that the key did not exist.
    pub(super) fn is_unknown(&self) -> bool {
        self.earlier.is_none() && self.is_oldest_null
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
    // The previous page may have ended within a key, and then had only versions of it that are too new.
    let resumed = match &from {
        VersionBound::After(key, last_listed) => {
            let current = current_version(store, bucket, prefix, key).await?;
            current.map(|current| (current, last_listed.clone()))
        }
        VersionBound::Key(_) => None,
    };
    let scan = VersionScan::new(prefix.to_owned(), from, limit);
    let Page { entries, mut resume } = store.objects.scan_readable_versions(bucket, scan).await?;
    let mut keys = Vec::new();
    if let Some((current, last_listed)) = resumed {
        let has_older = entries.first().is_some_and(|first| first.key == current.key);
        let is_oldest_null = !has_older && is_null_version(store, bucket, &current.key, &last_listed).await?;
        keys.push(KeyHistory {
            current,
            earlier: None,
            is_oldest_null,
        });
    }
    for version in entries {
        let last = keys.last_mut().filter(|last| last.current.key == version.key);
        if last.as_ref().is_some_and(|last| last.earlier.is_some()) {
            continue;
        }
        let has_existed = existed_at(store, bucket, &version, restore_time).await?;
        if restore_time.ms().is_multiple_of(1000)
            && version.modified > restore_time
            && existed_at(
                store,
                bucket,
                &version,
                Timestamp::from_ms(restore_time.ms().saturating_add(999)),
            )
            .await?
        {
            ambiguous.push(AmbiguousVersion {
                modified_ms: version.modified.ms(),
                key: version.key.to_string(),
            });
        }
        let earlier = has_existed.then(|| version.clone());
        let is_oldest_null = version.version.is_null();
        match last {
            Some(last) => {
                last.earlier = earlier;
                last.is_oldest_null = is_oldest_null;
            }
            None => keys.push(KeyHistory {
                current: version,
                earlier,
                is_oldest_null,
            }),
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
    let found = store
        .objects
        .versions
        .find(bucket, &version.key, Some(id), Fetch::Metadata);
    let found = found.await?;
    let object = found.as_ref().and_then(|found| found.body.object());
    Ok(object.is_none_or(|object| written_ms(object) <= time.ms()))
}

/// Whether the position at which a listing resumes is that of the null version. It is a stamp even then.
async fn is_null_version(
    store: &ClusterStore,
    bucket: &BucketInfo,
    key: &ObjectKey,
    position: &VersionId,
) -> Result<bool, StoreError> {
    let stamp = stored_id(position)?.stamp();
    let null_id = stored_id(&VersionId::null())?;
    let found = store.objects.versions.find(bucket, key, Some(null_id), Fetch::Metadata);
    Ok(found
        .await?
        .is_some_and(|null_version| Some(null_version.stamp) == stamp))
}

async fn current_version(
    store: &ClusterStore,
    bucket: &BucketInfo,
    prefix: &str,
    key: &str,
) -> Result<Option<ListedVersion>, StoreError> {
    let mut from = VersionBound::Key(Bound::Included(key.to_owned()));
    loop {
        let (prefix, limit) = (prefix.to_owned(), 1);
        let page = store
            .objects
            .scan_readable_versions(bucket, VersionScan::new(prefix, from, limit))
            .await?;
        match (page.entries.into_iter().next(), page.resume) {
            (None, Some(VersionBound::After(next, id))) if next == key => from = VersionBound::After(next, id),
            (first, _) => return Ok(first.filter(|first| first.key.as_str() == key)),
        }
    }
}
