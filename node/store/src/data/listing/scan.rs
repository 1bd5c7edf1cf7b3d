//! Lists objects and uploads by reading ranges of rows from a quorum.
//!
//! The rows include tombstones, which record deletions and are skipped. Replicas report the bucket's
//! [gate](trellis_spec::gate) with each page; it shows whether the bucket has been deleted or has versioning.

use std::ops::Bound;
use std::time::Duration;

use trellis_cluster::{Coordinator, Listable, OnCorruption, Span, checksum_of};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::access::owner_of;
use trellis_s3api::bucket::{AccessKey, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{ObjectKey, Timestamp};
use trellis_s3api::store::scan::{ListedObject, ObjectPage, Scan, UploadBound, UploadInfo, UploadPage, UploadScan};
use trellis_s3api::store::versions::{ListedVersion, VersionBound, VersionPage, VersionScan};
use trellis_spec::listing::Page;
use trellis_spec::register::{Content, OpId, Value};
use trellis_spec::row::{Gate, Row, RowKey, Summary, Upload};

use super::tokens::{Revision, RevisionPage, without_revisions};
use crate::buckets::Buckets;
use crate::common::ids::{format_upload_id, parse_upload_id};
use crate::common::index::BucketIndex;
use crate::data::object::{Objects, attributes};
use crate::data::uploads::Uploads;
use crate::data::versions::convert::stored_id;
use crate::encryption::etags::EtagKeys;
use crate::read_failed;

/// The minimum number of rows to request if deleted ones count towards the limit. Even a short page may need many.
pub(crate) const SCAN_MIN_ROWS: usize = 128;

/// A page of the objects in a bucket without versioning.
type UnversionedPage = trellis_s3api::store::scan::Page<(ListedObject, Revision), String>;

impl Objects {
    /// Objects in key order.
    #[boxed]
    pub(crate) async fn scan_objects(&self, bucket: &BucketInfo, scan: &Scan) -> Result<ObjectPage, StoreError> {
        if self.buckets.versioning(bucket).await?.is_none()
            && let Some(page) = self.scan_unversioned(bucket, scan).await?
        {
            return Ok(without_revisions(page));
        }
        self.versions.scan_current(bucket, scan, &self.envelopes.etags).await
    }

    /// Versions and delete markers in key order, newest first within a key.
    #[boxed]
    pub async fn scan_versions(&self, bucket: &BucketInfo, scan: &VersionScan) -> Result<VersionPage, StoreError> {
        self.scan_revisions(bucket, scan).await.map(without_revisions)
    }

    pub(super) async fn scan_revisions(
        &self,
        bucket: &BucketInfo,
        scan: &VersionScan,
    ) -> Result<RevisionPage, StoreError> {
        if self.buckets.versioning(bucket).await?.is_none() {
            let from = match &scan.from {
                VersionBound::Key(bound) => bound.clone(),
                VersionBound::After(key, id) => stored_id(id).map(|_| Bound::Excluded(key.clone()))?,
            };
            let objects = Scan { prefix: scan.prefix.clone(), from, limit: scan.limit, until: scan.until.clone() };
            if let Some(page) = self.scan_unversioned(bucket, &objects).await? {
                return Ok(null_versions(page));
            }
        }
        self.versions.scan_versions(bucket, scan, &self.envelopes.etags, OnCorruption::ShowPlaceholders).await
    }

    /// Like [`Self::scan_versions`] in a versioned bucket, but fails if corruption makes a key unreadable.
    pub(crate) async fn scan_readable_versions(
        &self,
        bucket: &BucketInfo,
        scan: VersionScan,
    ) -> Result<VersionPage, StoreError> {
        self.versions
            .scan_versions(bucket, &scan, &self.envelopes.etags, OnCorruption::Fail)
            .await
            .map(without_revisions)
    }

    /// Returns `None` if the bucket turns out to have versioning.
    async fn scan_unversioned(&self, bucket: &BucketInfo, scan: &Scan) -> Result<Option<UnversionedPage>, StoreError> {
        let index = BucketIndex::of(bucket);
        let prefix = index.objects_from(scan.prefix.as_bytes());
        let from = match &scan.from {
            Bound::Unbounded => prefix.clone(),
            Bound::Included(from) => index.objects_from(from.as_bytes()).max(prefix.clone()),
            Bound::Excluded(from) => just_after(index.objects_from(from.as_bytes())).max(prefix.clone()),
        };
        let until = scan.until.as_ref().map(|key| index.objects_from(key.as_bytes()));
        let live_page =
            first_live_rows::<Summary>(&self.coordinator, &self.buckets, bucket, from, &prefix, scan.limit, until)
                .await?;
        if live_page.gate.effect_on_read::<NodeRules>().needs_versioning {
            return Ok(None);
        }
        let key = |mut row_key: RowKey| {
            let prefix_bytes = row_key.len() - index.object_key(&row_key)?.len();
            row_key.drain(..prefix_bytes);
            String::from_utf8(row_key).ok()
        };
        let entries = live_page.rows.into_iter();
        Ok(Some(UnversionedPage {
            entries: entries
                .filter_map(|(row_key, summary, op)| {
                    let object = listed_object(key(row_key)?, summary, &self.envelopes.etags)?;
                    Some((object, Revision::Unversioned(op)))
                })
                .collect(),
            resume: live_page.resume.and_then(key),
        }))
    }
}

impl Uploads {
    /// Unfinished uploads in the order of key and upload id.
    #[boxed]
    pub(crate) async fn scan_open_uploads(
        &self,
        bucket: &BucketInfo,
        scan: &UploadScan,
    ) -> Result<UploadPage, StoreError> {
        let index = BucketIndex::of(bucket);
        let prefix = index.uploads_from(scan.prefix.as_bytes(), None);
        let start = uploads_start(index, &scan.from).max(prefix.clone());
        let live_page =
            first_live_rows::<Row>(&self.coordinator, &self.buckets, bucket, start, &prefix, scan.limit, None).await?;
        let key = |row_key: &[u8]| {
            let (key, upload) = index.upload_key(row_key)?;
            Some((String::from_utf8(key).ok()?, format_upload_id(upload)))
        };
        let entry = |(row_key, value, _): &(RowKey, Row, OpId)| {
            let (key, id) = key(row_key)?;
            let upload = open_upload(value)?;
            let initiated = Timestamp::from_ms(upload.initiated_ms);
            let checksum = attributes::upload_checksum(&upload.headers);
            Some(UploadInfo {
                key: ObjectKey::parse(key).ok()?,
                id,
                initiated,
                checksum,
                storage_class: attributes::storage_class(&upload.headers),
                initiator: Some(AccessKey(upload.initiator.clone())),
                owner: owner_of(&attributes::to_metadata(&upload.headers)),
            })
        };
        let entries = live_page.rows.iter().filter_map(entry).collect();
        Ok(UploadPage { entries, resume: live_page.resume.and_then(|row_key| key(&row_key)) })
    }
}

/// The first live rows at or after `from`. Reads or skips tombstones until it finds a live row, the range ends, or
/// it has passed `until`.
async fn first_live_rows<V: Listable>(
    coordinator: &Coordinator,
    buckets: &Buckets,
    bucket: &BucketInfo,
    from: RowKey,
    prefix: &RowKey,
    limit: usize,
    until: Option<RowKey>,
) -> Result<LivePage<V>, StoreError> {
    let limits = &coordinator.limits;
    let scan = scan_until_live(coordinator, buckets, bucket, from, prefix, limit.clamp(1, limits.scan_max_rows), until);
    let deadline = Duration::from_millis(limits.scan_deadline_ms);
    let result = coordinator.env.timeout(deadline, scan).await;
    result.map_err(|_| StoreError::Unavailable("the listing timed out".to_owned()))?
}

async fn scan_until_live<V: Listable>(
    coordinator: &Coordinator,
    buckets: &Buckets,
    bucket: &BucketInfo,
    mut from: RowKey,
    prefix: &RowKey,
    limit: usize,
    until: Option<RowKey>,
) -> Result<LivePage<V>, StoreError> {
    let max_rows = coordinator.limits.scan_max_rows;
    let min_rows = if V::UNCOUNTED_MAX_ROWS > 0 { 1 } else { SCAN_MIN_ROWS };
    let mut row_limit = limit.max(min_rows).min(max_rows);
    let mut gate = Gate::Open;
    loop {
        let span = Span { from, ..BucketIndex::of(bucket).span(prefix.clone(), row_limit) };
        let listing = coordinator.list_live::<V>(&span).await;
        let listing = listing.map_err(read_failed)?;
        buckets.check_gate(bucket, listing.gate).await?;
        gate = gate.combined(listing.gate);
        // A page is resumed after its last row, so only a page with rows may end the scan early.
        let last = listing.page.rows.keys().next_back();
        let has_passed = last.zip(until.as_ref()).is_some_and(|(last, until)| last >= until);
        match listing.page.bound.clone() {
            Some(bound) if listing.page.live().next().is_none() && !has_passed => from = bound,
            Some(_) | None => return Ok(LivePage::first(listing.page, limit, gate)),
        }
        // The page can have fewer rows than were requested, because a slow disk shortens it.
        if max_rows >= SCAN_MIN_ROWS && !listing.page.rows.is_empty() {
            let rest = Span { from: from.clone(), ..span };
            match coordinator.skip_deleted(&rest).await {
                Some(skipped_to) if skipped_to == rest.to => {
                    return Ok(LivePage { rows: Vec::new(), resume: None, gate });
                }
                Some(skipped_to) => from = skipped_to,
                // Replicas cache the runs that they have read, so after a timeout the next skip gets further.
                None => {}
            }
        }
        row_limit = (row_limit * 2).max(SCAN_MIN_ROWS).min(max_rows);
    }
}

/// A page of live rows. If more may follow, `resume` is the last row key that the page covers.
struct LivePage<V> {
    /// Each row with the operation that wrote it.
    rows: Vec<(RowKey, V, OpId)>,
    resume: Option<RowKey>,
    /// The gate, as the replicas reported it.
    gate: Gate,
}

impl<V: Value> LivePage<V> {
    fn first(page: Page<RowKey, V>, limit: usize, gate: Gate) -> Self {
        let last_scanned = page.bound.and_then(|_| page.rows.keys().next_back().cloned());
        let live = page.rows.into_iter().filter_map(|(key, accepted)| match accepted.content {
            Content::Value(value) => Some((key, value, accepted.op)),
            Content::Tombstone => None,
        });
        let mut live = live.fuse();
        let rows: Vec<(RowKey, V, OpId)> = live.by_ref().take(limit).collect();
        let last_returned = rows.last().map(|(key, ..)| key.clone());
        let resume = live.next().map_or(last_scanned, |_| last_returned);
        LivePage { rows, resume, gate }
    }
}

fn uploads_start(index: BucketIndex, from: &UploadBound) -> RowKey {
    match from {
        UploadBound::Key(Bound::Unbounded) => index.uploads_from(b"", None),
        UploadBound::Key(Bound::Included(key)) => index.uploads_from(key.as_bytes(), None),
        UploadBound::Key(Bound::Excluded(key)) => index.uploads_after(key.as_bytes()),
        UploadBound::After(key, upload) => match parse_upload_id(upload) {
            Some(upload) => just_after(index.uploads_from(key.as_bytes(), Some(upload))),
            // Clients can send any `upload-id-marker`. An invalid one sorts before all uploads of the key.
            None => index.uploads_from(key.as_bytes(), None),
        },
    }
}

/// The objects of a bucket without versioning, as versions.
fn null_versions(page: UnversionedPage) -> RevisionPage {
    let version = |object: ListedObject| ListedVersion {
        key: object.key.clone(),
        version: VersionId::null(),
        is_latest: true,
        modified: object.modified,
        object: Some(object),
        token: None,
    };
    RevisionPage {
        entries: page.entries.into_iter().map(|(object, revision)| (version(object), revision)).collect(),
        resume: page.resume.map(|key| VersionBound::Key(Bound::Excluded(key))),
    }
}

/// The lowest key that is greater than `key`.
pub(crate) fn just_after(mut key: RowKey) -> RowKey {
    key.push(0);
    key
}

pub(crate) fn listed_object(key: String, summary: Summary, etags: &EtagKeys) -> Option<ListedObject> {
    Some(ListedObject {
        key: ObjectKey::parse(key).ok()?,
        size: summary.size,
        etag: etags.decrypt(&summary.etag),
        modified: Timestamp::from_ms(summary.modified_ms),
        checksum: checksum_of(&summary),
        storage_class: summary.storage_class,
    })
}

fn open_upload(row: &Row) -> Option<&Upload> {
    row.upload().filter(|upload| upload.is_unfinished())
}
