//! ListObjects and ListObjectVersions in a versioned bucket.
//!
//! The versions of a key are ordered by their [stamps](trellis_spec::stamp), the unique timestamps from which their IDs
//! are derived.

use std::ops::Bound;

use trellis_cluster::{ClusterError, KeyPage, OnCorruption};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{ObjectKey, Timestamp};
use trellis_s3api::store::scan::{ObjectPage, Page, Scan};
use trellis_s3api::store::versions::{ListedVersion, VersionBound, VersionScan};
use trellis_spec::peer::KeyRange;
use trellis_spec::register::Fetch;
use trellis_spec::row::{RowKey, Summary};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::skip::Position;
use trellis_spec::version::{Listed, Version, VersionId};

use super::Versions;
use super::convert::{client_id, is_delete_marker, modified, stored_id};
use crate::common::index::BucketIndex;
use crate::data::listing::scan::{SCAN_MIN_ROWS, just_after, listed_object};
use crate::data::listing::tokens::{Revision, RevisionPage};
use crate::encryption::etags::EtagKeys;
use crate::read_failed;

impl Versions {
    /// A page of current objects. Reads or skips deleted keys until it finds an object or the range ends.
    #[boxed]
    pub(crate) async fn scan_current(
        &self,
        bucket: &BucketInfo,
        scan: &Scan,
        etags: &EtagKeys,
    ) -> Result<ObjectPage, StoreError> {
        let gate = self.state(bucket).await?.gate;
        let limit = scan.limit.max(1);
        let mut range = BucketIndex::of(bucket).keys(gate, &scan.prefix, first_key(&scan.from), first_page_rows(limit));
        let mut can_skip = true;
        let page = loop {
            let page = self.coordinator.list_current(&range).await.map_err(read_failed)?;
            self.buckets.check_gate(bucket, page.gate).await?;
            let objects = page.keys.iter().filter(|(_, summary)| summary.is_some());
            if lengthen(&mut range) && page.bound.is_some() && objects.count() < limit {
                continue;
            }
            // A page is resumed after its last key, so only a page with keys may end the scan early.
            if page.keys.last().is_some_and(|(last, _)| has_reached(last, scan.until.as_deref())) {
                break page;
            }
            match &page.bound {
                Some(bound) if page.keys.iter().all(|(_, summary)| summary.is_none()) => range.from = bound.clone(),
                Some(_) | None => break page,
            }
            if can_skip {
                match self.coordinator.skip_deleted_keys(&range).await {
                    Some(Some(key)) if key != range.from => range.from = key,
                    // Replicas can skip tombstones but not delete markers, so read ordinary pages from here on.
                    Some(Some(_)) => can_skip = false,
                    None => {}
                    Some(None) => return Ok(empty_page()),
                }
            }
        };

        let last_examined = page.bound.and(page.keys.last()).map(|(key, _)| key.clone());
        let mut objects = page.keys.into_iter().filter_map(|(key, summary)| listed_object(text(key)?, summary?, etags));
        let entries: Vec<_> = objects.by_ref().take(limit).collect();
        let resume = match objects.next() {
            Some(_) => entries.last().map(|last| last.key.to_string()),
            None => last_examined.and_then(text),
        };
        Ok(ObjectPage { entries, resume })
    }

    /// A page of versions and delete markers. Skips deleted versions until it finds a version or the range ends.
    #[boxed]
    pub(crate) async fn scan_versions(
        &self,
        bucket: &BucketInfo,
        scan: &VersionScan,
        etags: &EtagKeys,
        on_corruption: OnCorruption,
    ) -> Result<RevisionPage, StoreError> {
        let (from, mut below) = self.start_of(bucket, scan).await?;
        let start = position(&from, below);
        let gate = self.state(bucket).await?.gate;
        let limit = scan.limit.max(1);
        let mut range = BucketIndex::of(bucket).keys(gate, &scan.prefix, from, first_page_rows(limit));
        let page = loop {
            let page = self.coordinator.list_versions(&range, below, on_corruption).await;
            let page = page.map_err(read_failed)?;
            self.buckets.check_gate(bucket, page.gate).await?;
            let history = page.keys.first().filter(|(key, _)| *key == range.from);
            let current = history.and_then(|(_, history)| history.current);
            if position(&range.from, below).requires_restart::<NodeRules>(&start, current) {
                below = None;
                continue;
            }
            let versions: usize = page.keys.iter().map(|(_, history)| history.versions.len()).sum();
            if lengthen(&mut range) && versions < limit && end_of(&page).is_some() {
                continue;
            }
            let should_skip = |end: &Position| versions == 0 && !has_reached(&end.key, scan.until.as_deref());
            let Some(end) = end_of(&page).filter(should_skip) else {
                break page;
            };
            range.from = end.key;
            (range.from, below) = match self.coordinator.skip_deleted_versions(&range, end.below).await {
                Some(Some(next)) => (next.key, next.below),
                Some(None) => return Ok(empty_page()),
                None => break page,
            };
        };

        let resume = end_of(&page).and_then(|Position { key, below }| {
            Some(match below {
                Some(below) => VersionBound::After(text(key)?, client_id(VersionId::Stamped(below))),
                None => VersionBound::Key(Bound::Included(text(key)?)),
            })
        });
        let mut entries = Vec::new();
        let mut last_stamp = Stamp::ZERO;
        for (key, history) in page.keys {
            let Some(key) = text(key).and_then(|key| ObjectKey::parse(key).ok()) else {
                continue;
            };
            let mut newer = match (&scan.from, history.versions.first()) {
                (VersionBound::After(previous, id), Some(first))
                    if previous == key.as_str() && is_delete_marker(first) =>
                {
                    // The newer version is on the previous page.
                    let newer = self.find(bucket, &key, Some(stored_id(id)?), Fetch::Metadata).await;
                    newer.ok().flatten().map(|newer| modified(&newer, |object| object.modified_ms))
                }
                (VersionBound::After(..) | VersionBound::Key(_), _) => None,
            };
            for version in history.versions {
                if entries.len() == limit {
                    return Ok(truncated(entries, last_stamp));
                }
                last_stamp = version.stamp;
                let is_latest = history.current == Some(version.stamp);
                let revision = Revision::Versioned(version.stamp, version.revision);
                let entry = listed_version(&key, version, is_latest, newer, etags);
                newer = Some(entry.modified);
                entries.push((entry, revision));
            }
        }
        Ok(Page { entries, resume })
    }

    /// The first key of a scan, and the stamp below which its versions are listed.
    async fn start_of(&self, bucket: &BucketInfo, scan: &VersionScan) -> Result<(RowKey, Option<Stamp>), StoreError> {
        let (key, id) = match &scan.from {
            VersionBound::Key(bound) => return Ok((first_key(bound), None)),
            VersionBound::After(key, id) => (key, stored_id(id)?),
        };
        let below = match (id.stamp(), ObjectKey::parse(key.clone())) {
            _ if !key.starts_with(&scan.prefix) => None,
            (Some(stamp), _) => Some(stamp),
            (None, Ok(name)) => match self.find(bucket, &name, Some(id), Fetch::Metadata).await {
                Ok(Some(null_version)) => Some(null_version.stamp),
                Err(error) if error != read_failed(ClusterError::Corrupt) => return Err(error),
                // A listing returns `null` as its version ID marker only for the oldest version of a key.
                Ok(None) | Err(_) => return Ok((just_after(key.clone().into_bytes()), None)),
            },
            (None, Err(_)) => None,
        };
        Ok((key.clone().into_bytes(), below))
    }
}

/// The number of rows to request for the first `limit` entries. It allows for a few deleted keys.
fn first_page_rows(limit: usize) -> usize {
    limit.saturating_mul(4).min(SCAN_MIN_ROWS).max(limit)
}

/// Raises the limit of a short page for the further ones, and returns whether it was short.
fn lengthen(range: &mut KeyRange) -> bool {
    let min_rows = u32::try_from(SCAN_MIN_ROWS).expect("a page is small");
    let was_short = range.limit < min_rows;
    range.limit = range.limit.max(min_rows);
    was_short
}

/// Whether a scan that is at `key` has reached its [`Scan::until`].
fn has_reached(key: &[u8], until: Option<&str>) -> bool {
    until.is_some_and(|until| key >= until.as_bytes())
}

fn position(key: &RowKey, below: Option<Stamp>) -> Position {
    let key = key.clone();
    Position { key, below }
}

/// The position after a page of versions, or `None` at the end of the range.
fn end_of(page: &KeyPage<Listed<Summary>>) -> Option<Position> {
    let within_key = (page.keys.last()).and_then(|(key, history)| Some(Position::at(key.clone(), history.bound?)));
    within_key.or_else(|| page.bound.clone().map(|key| Position { key, below: None }))
}

fn empty_page<T, P>() -> Page<T, P> {
    let entries = Vec::new();
    let resume = None;
    Page { entries, resume }
}

/// Builds a full page. Even after a null version, the listing resumes at a stamp (or at the next key), because the null
/// version's place among the key's versions would otherwise have to be looked up.
fn truncated(entries: Vec<(ListedVersion, Revision)>, last_stamp: Stamp) -> RevisionPage {
    let resume = entries.last().map(|(last, _)| match last_stamp {
        Stamp::ZERO => VersionBound::Key(Bound::Excluded(last.key.to_string())),
        stamp => VersionBound::After(last.key.to_string(), client_id(VersionId::Stamped(stamp))),
    });
    Page { entries, resume }
}

/// Converts a version into an entry of a listing. `newer` is the time of the next newer version, if it is known.
fn listed_version(
    key: &ObjectKey,
    version: Version<Summary>,
    is_latest: bool,
    newer: Option<Timestamp>,
    etags: &EtagKeys,
) -> ListedVersion {
    let object = version.body.object().cloned();
    let mut modified = modified(&version, |summary| summary.modified_ms);
    // The time of a delete marker is that of its stamp, which follows the fastest clock in the cluster. Clients sort
    // delete markers and versions by time, so a delete marker must not appear newer than the version that replaced it.
    if let (None, Some(newer)) = (&object, newer) {
        modified = modified.min(Timestamp::from_ms(newer.ms().saturating_sub(1)));
    }
    ListedVersion {
        key: key.clone(),
        version: client_id(version.id),
        is_latest,
        modified,
        object: object.and_then(|summary| listed_object(key.to_string(), summary, etags)),
        token: None,
    }
}

fn first_key(from: &Bound<String>) -> RowKey {
    match from {
        Bound::Unbounded => RowKey::new(),
        Bound::Included(key) => key.clone().into_bytes(),
        Bound::Excluded(key) => just_after(key.clone().into_bytes()),
    }
}

fn text(key: RowKey) -> Option<String> {
    String::from_utf8(key).ok()
}
