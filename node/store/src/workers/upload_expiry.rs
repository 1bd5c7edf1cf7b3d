//! Aborts idle multipart uploads, and counts the unfinished ones for the status.
//!
//! Every node periodically scans the uploads whose rows it stores, at a limited rate. An upload that
//! [has expired](trellis_spec::upload::IdlePeriods) is aborted in the same way as by a client, with a compare-and-swap on
//! its row. A check lists all parts on a quorum, so an upload that receives no writes is checked less and less often.
//!
//! An upload for which a lifecycle rule sets a time is left to that rule, even while the rule is paused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::common::keyspace::PartitionEpoch;
use trellis_cluster::{Coordinator, Job, Permit, Removal, Runner};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::lifecycle::Lifecycle;
use trellis_spec::layout::Partition;
use trellis_spec::register::Cell;
use trellis_spec::row::{BucketId, BucketState, Row, RowKey, Upload, UploadId, bucket_of, successor};

use crate::buckets::{Buckets, info};
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::data::body::parts::stored_parts;
use crate::data::uploads::{StoredUpload, Uploads};

/// The interval between scans.
const SCAN_INTERVAL_S: u64 = 900;
/// A check is reused for this multiple of the time for which the upload had been idle, and for at most a day.
const REUSE_FACTOR: u64 = 4;
const REUSE_MAX_US: u64 = 24 * 3600 * 1_000_000;
/// The number of rows that one step of a scan reads.
const STEP_ROWS: usize = 256;
/// The key prefix of upload rows.
const UPLOADS: &[u8] = b"u";

/// Statistics of the multipart uploads whose rows this node stores, and that are neither completed nor aborted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnfinishedUploads {
    /// The number of uploads.
    pub count: u64,
    /// The total size of their parts.
    pub bytes: u64,
    /// When the oldest upload was initiated, in milliseconds since the Unix epoch.
    pub oldest_ms: Option<u64>,
    /// When the scan finished, in milliseconds since the Unix epoch.
    pub seen_ms: u64,
}

/// An upload that is unfinished according to this node's row, which may be stale.
struct Candidate {
    bucket: BucketId,
    key: ObjectKey,
    upload: UploadId,
}

/// A bucket according to a quorum.
struct ScannedBucket {
    info: BucketInfo,
    /// `None` if this release cannot read the rules.
    lifecycle: Option<Lifecycle>,
}

impl ScannedBucket {
    /// Whether the idle period applies to the uploads of `key`. Rules that cannot be read might keep any upload.
    fn has_idle_limit(&self, key: &ObjectKey) -> bool {
        let lifecycle = self.lifecycle.as_ref();
        lifecycle.is_some_and(|lifecycle| !lifecycle.aborts_uploads_of(key.as_str()))
    }
}

/// The state of an unfinished upload according to a quorum.
#[derive(Clone, Copy)]
struct Check {
    /// The time before the upload was read.
    at_us: u64,
    /// When its row and its newest part were written.
    row_us: u64,
    part_us: u64,
    initiated_ms: u64,
    bytes: u64,
}

/// The latest check of each upload that a scan has found.
type Checks = BTreeMap<(BucketId, UploadId), Check>;

/// The worker that counts unfinished uploads and aborts idle ones.
pub(crate) struct UploadExpiry {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub uploads: Arc<Uploads>,
    /// The result of the last complete scan.
    pub unfinished: Mutex<Option<UnfinishedUploads>>,
}

impl UploadExpiry {
    /// The result of this node's last scan; `None` before the first one has finished.
    pub(crate) fn unfinished_uploads(&self) -> Option<UnfinishedUploads> {
        *self.unfinished.lock()
    }

    /// Scans uploads and aborts idle ones until the node stops.
    #[boxed]
    pub(crate) async fn run(self: Arc<Self>) {
        self.coordinator.worker_progress().register(Job::UploadExpiry);
        let progress = self.coordinator.progress(Job::UploadExpiry);
        let mut runner = Runner::removing(&self.coordinator, Job::UploadExpiry);
        runner.after(Duration::from_millis(self.coordinator.limits.gc_interval_ms)).await;
        // This node's last commit before a scan that found no upload. The scan is not repeated until the next commit,
        // so that an idle disk can spin down.
        let mut empty_at = None;
        let mut checks = Checks::new();
        loop {
            progress.begin(0);
            let last_commit = self.coordinator.replica.last_commit();
            let result = if last_commit.is_some() && last_commit == empty_at {
                Ok(UnfinishedUploads::default())
            } else {
                self.scan_uploads(&mut checks).await
            };
            match result {
                Ok(mut totals) => {
                    (totals.seen_ms, empty_at) = (self.coordinator.now_ms(), last_commit.filter(|_| totals.count == 0));
                    *self.unfinished.lock() = Some(totals);
                }
                Err(error) => {
                    tracing::warn!(%error, "scan of incomplete multipart uploads failed; retrying in the next run");
                    progress.failed(&error);
                }
            }
            progress.end(None);
            runner.after(Duration::from_secs(SCAN_INTERVAL_S)).await;
        }
    }

    async fn scan_uploads(&self, checks: &mut Checks) -> Result<UnfinishedUploads, StoreError> {
        let mut found = Checks::new();
        let layouts = self.coordinator.layouts().now();
        let me = layouts.peer.me;
        let newest = layouts.newest_layout();
        let local_partitions = newest.into_iter().flat_map(|layout| {
            let partitions = layout.row_partitions();
            partitions.filter(move |partition| layout.holds(me, *partition))
        });
        for partition in local_partitions {
            for prefix in self.prefixes(partition).await {
                self.scan_prefix(partition, &prefix, checks, &mut found).await?;
            }
        }
        *checks = found;
        Ok(UnfinishedUploads {
            count: checks.len() as u64,
            bytes: checks.values().map(|check| check.bytes).sum(),
            oldest_ms: checks.values().map(|check| check.initiated_ms).min(),
            ..UnfinishedUploads::default()
        })
    }

    /// The key prefixes of the rows to scan. Shards that have only finished uploads are omitted.
    async fn prefixes(&self, partition: Partition) -> Vec<RowKey> {
        let replica = &self.coordinator.replica;
        let Some(epoch) = replica.epoch(partition) else {
            return Vec::new();
        };
        match replica.cells().shards_with_uploads(epoch).await {
            Some(shards) => shards.iter().map(|shard| shard.uploads_from(b"", None)).collect(),
            None => vec![UPLOADS.to_vec()],
        }
    }

    #[boxed]
    async fn scan_prefix(
        &self,
        partition: Partition,
        prefix: &[u8],
        previous: &Checks,
        found: &mut Checks,
    ) -> Result<(), StoreError> {
        let mut last_lookup: Option<(BucketId, Option<ScannedBucket>)> = None;
        let mut from = Some(prefix.to_vec());
        while let Some(start) = from {
            let permit = self.coordinator.replica.disk_permit().await;
            let (candidates, next) = self.candidates(partition, prefix, start).await?;
            drop(permit);
            for candidate in candidates {
                let id = candidate.bucket;
                // Candidates are ordered by bucket, so the last lookup can be reused.
                let bucket = match last_lookup.take().filter(|(last, _)| *last == id) {
                    Some((_, bucket)) => bucket,
                    None => self.existing_bucket(id).await?,
                };
                if let Some(bucket) = &bucket {
                    let has_idle_limit = bucket.has_idle_limit(&candidate.key);
                    let check = match previous.get(&(id, candidate.upload)) {
                        Some(check) if self.is_reusable(check, has_idle_limit) => Some(*check),
                        Some(_) | None => self.check_upload(&bucket.info, &candidate).await?,
                    };
                    found.extend(check.map(|check| ((id, candidate.upload), check)));
                    self.coordinator.progress(Job::UploadExpiry).step();
                }
                last_lookup = Some((id, bucket));
            }
            self.coordinator.throttle_steps(1).await;
            from = next;
        }
        Ok(())
    }

    /// Reads one step of rows. Returns the uploads that may be unfinished, and the start of the next step.
    async fn candidates(
        &self,
        partition: Partition,
        prefix: &[u8],
        from: RowKey,
    ) -> Result<(Vec<Candidate>, Option<RowKey>), StoreError> {
        let replica = &self.coordinator.replica;
        let Some(epoch) = replica.epoch(partition) else {
            return Ok((Vec::new(), None));
        };
        let Some(from) = skip_finished(&self.coordinator, epoch, prefix, from).await else {
            return Ok((Vec::new(), None));
        };
        let end = successor(prefix);
        let max_bytes = self.coordinator.limits.scan_max_bytes;
        let range = replica.cells().scan(epoch, &from, end.as_deref(), STEP_ROWS, max_bytes);
        let range = range.map_err(|error| StoreError::Internal(error.to_string()))?.value;
        let rows = range.cells.into_iter();
        let is_unfinished_upload = |cell: &Cell<Row>| {
            cell.accepted
                .as_ref()
                .and_then(|accepted| accepted.content.live()?.upload())
                .is_some_and(Upload::is_unfinished)
        };
        let unfinished = rows.filter(|(_, cell)| is_unfinished_upload(cell));
        let keys = unfinished.map(|(key, _)| self.coordinator.logical_key(partition, &key));
        let candidates = keys.filter_map(|key| candidate(&key)).collect();
        Ok((candidates, range.bound))
    }

    /// The bucket; `None` if it has been deleted, together with its uploads.
    async fn existing_bucket(&self, id: BucketId) -> Result<Option<ScannedBucket>, StoreError> {
        let stored = self.buckets.stored_bucket(id).await?;
        let Some(stored) = stored.filter(|stored| stored.row.bucket.state != BucketState::Deleted) else {
            return Ok(None);
        };
        let lifecycle = match stored.row.settings.get(Setting::Lifecycle) {
            Some(document) => Lifecycle::parse(document),
            None => Some(Lifecycle::default()),
        };
        Ok(info(&stored.row.bucket).map(|info| ScannedBucket { info, lifecycle }))
    }

    /// Whether the idle period applies to an upload now. A rule may have been added since the scan read the bucket.
    async fn has_idle_limit_now(&self, candidate: &Candidate) -> Result<bool, StoreError> {
        let bucket = self.existing_bucket(candidate.bucket).await?;
        Ok(bucket.is_some_and(|bucket| bucket.has_idle_limit(&candidate.key)))
    }

    /// Reusing a check affects only the reported size: it neither causes nor delays an abort.
    fn is_reusable(&self, check: &Check, has_idle_limit: bool) -> bool {
        let idle_us = check.at_us.saturating_sub(check.row_us.max(check.part_us));
        let now_us = self.coordinator.due_us();
        let reuse_us = idle_us.saturating_mul(REUSE_FACTOR);
        let is_due = has_idle_limit && self.has_expired(check, now_us);
        now_us.abs_diff(check.at_us) < reuse_us.min(REUSE_MAX_US) && !is_due
    }

    fn has_expired(&self, check: &Check, now_us: u64) -> bool {
        let periods = self.coordinator.limits.idle_periods();
        periods.is_some_and(|periods| periods.has_expired::<NodeRules>(now_us, check.row_us, check.part_us))
    }

    /// Aborts an upload if it is idle. Returns its state if it remains unfinished.
    async fn check_upload(&self, bucket: &BucketInfo, candidate: &Candidate) -> Result<Option<Check>, StoreError> {
        self.coordinator.throttle_steps(2).await;
        let now_us = self.coordinator.due_us();
        let upload = match self.uploads.stored_upload(bucket, &candidate.key, candidate.upload).await {
            Ok(upload) if upload.row.is_unfinished() => upload,
            Ok(_) | Err(StoreError::NoSuchUpload | StoreError::NoSuchBucket) => return Ok(None),
            Err(error) => return Err(error),
        };
        // The parts are listed after the row was read, so a part written before that read is either found now or never.
        let (parts, _) = stored_parts(&self.coordinator, candidate.upload, 0, usize::MAX).await?;
        let parts = || parts.values().flatten().map(|part| &part.info);
        let newest_ms = parts().map(|part| part.modified.ms()).max().unwrap_or_default();
        let check = Check {
            at_us: now_us,
            row_us: upload.written_us,
            part_us: newest_ms.saturating_mul(1000),
            initiated_ms: upload.row.initiated_ms,
            bytes: parts().map(|part| part.size).sum(),
        };
        let is_due = self.has_expired(&check, now_us) && self.has_idle_limit_now(candidate).await?;
        let is_aborted = match self.coordinator.permit(Job::UploadExpiry, Removal::Rows) {
            Some(permit) if is_due => self.abort_idle(&permit, bucket, &candidate.key, &upload).await,
            Some(_) | None => false,
        };
        Ok((!is_aborted).then_some(check))
    }

    /// Aborts an idle upload, and returns whether it no longer exists. The abort fails if the row has changed since it
    /// was read.
    async fn abort_idle(&self, permit: &Permit, bucket: &BucketInfo, key: &ObjectKey, upload: &StoredUpload) -> bool {
        match self.uploads.abort_due(permit, upload).await {
            Ok(()) => {
                let bucket = bucket.name.as_str();
                let key = key.as_str();
                tracing::info!(bucket, key, "aborted a multipart upload that was idle for limits.upload_idle_s");
                self.coordinator.progress(Job::UploadExpiry).add_rows(1);
                true
            }
            Err(StoreError::NoSuchUpload) => true,
            Err(error) => {
                tracing::debug!(%error, "failed to abort an idle multipart upload; retrying in the next run");
                false
            }
        }
    }
}

/// Advances a scan of the local upload rows with this prefix past finished uploads. Returns `None` at their end.
pub(crate) async fn skip_finished(
    coordinator: &Coordinator,
    epoch: PartitionEpoch,
    prefix: &[u8],
    from: RowKey,
) -> Option<RowKey> {
    let end = successor(prefix)?;
    let skipped = coordinator.replica.rows().skip_dead_rows(epoch, from.clone(), &end).await;
    // The scan reports an unreadable row when it reaches that row.
    Some(skipped.unwrap_or(from)).filter(|from| *from < end)
}

fn candidate(row: &RowKey) -> Option<Candidate> {
    let bucket = bucket_of(row)?;
    let (key, upload) = BucketIndex::from_id(bucket).upload_key(row)?;
    let key = ObjectKey::parse(String::from_utf8(key).ok()?).ok()?;
    Some(Candidate { bucket, key, upload })
}
