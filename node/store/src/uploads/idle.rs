//! Uploads that nobody finishes: they end by themselves, and the status says what they hold.
//!
//! Every node looks at the uploads whose rows it holds, round after round and at a limited pace. One is idle when neither
//! its row nor a part of it was written for `upload_idle_s`. It is given up as by a client, which changes its row only if
//! that is still as it was read.
//!
//! Parts are rows of their own, and one that is being written is not to be seen yet, for as long as `upload_valid_s`. So
//! who begins to write a part when the upload's row is older than half of `upload_idle_s` writes that row again, as it is
//! ([`Uploads::renew`]); and an upload ends only when every part is over that began before its row was that old.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use trellis_cluster::{Amount, Coordinator, Limits, Swapped, Worker};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_spec::layout::Partition;
use trellis_spec::register::{Accepted, Cell};
use trellis_spec::row::{BucketId, BucketState, Row, RowKey, Upload, UploadId, UploadState, bucket_of, successor};

use super::{StoredUpload, Uploads, is_unfinished};
use crate::body::parts::stored_parts;
use crate::buckets::{Buckets, info};
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;

/// From one look at the uploads to the next.
const LOOK_PAUSE_S: u64 = 900;
/// Rows of one step of a look.
const STEP_ROWS: usize = 256;
/// How an upload's row begins.
const UPLOADS: &[u8] = b"u";

/// What uploads hold that were neither completed nor given up, of those whose rows this node holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnfinishedUploads {
    /// How many there are.
    pub count: u64,
    /// Bytes of their parts.
    pub bytes: u64,
    /// When the oldest was begun, if there is any: milliseconds since the Unix epoch.
    pub oldest_ms: Option<u64>,
    /// When this was found out: milliseconds since the Unix epoch.
    pub seen_ms: u64,
}

/// An upload's row as this node holds it, which may be out of date.
struct Candidate {
    bucket: BucketId,
    key: ObjectKey,
    upload: UploadId,
}

/// When uploads end by themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Periods {
    /// Nothing was written for so long: the upload is idle.
    idle_us: u64,
    /// A part that begins when the upload's row is older than this writes it again.
    renewed_after_us: u64,
    /// When the row is older than this, no part is on its way that nobody sees.
    settled_after_us: u64,
}

impl Periods {
    /// Nothing if uploads never end by themselves.
    pub fn of(limits: &Limits) -> Option<Self> {
        /// One for the clock of the node that writes the part, one for its stamp, one for the clock of the node that looks.
        const SKEWS: u64 = 3;
        let idle_us = limits.upload_idle_s.saturating_mul(1_000_000);
        let renewed_after_us = idle_us / 2;
        let part_us = limits.upload_valid_s.saturating_mul(1_000_000);
        let skew_us = limits.clock_skew_max_ms.saturating_mul(1000 * SKEWS);
        (idle_us > 0).then_some(Periods {
            idle_us,
            renewed_after_us,
            settled_after_us: renewed_after_us.saturating_add(part_us).saturating_add(skew_us),
        })
    }

    /// Has the upload ended whose row and newest part were last written then?
    pub fn are_over(&self, now_us: u64, row_us: u64, part_us: u64) -> bool {
        let age_us = |since_us: u64| now_us.saturating_sub(since_us);
        age_us(row_us.max(part_us)) > self.idle_us && age_us(row_us) > self.settled_after_us
    }
}

/// The worker that counts unfinished uploads and aborts idle ones.
pub(crate) struct UploadExpiry {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub uploads: Arc<Uploads>,
    /// The result of the last complete scan.
    pub unfinished: Mutex<Option<UnfinishedUploads>>,
}

impl UploadExpiry {
    /// What uploads hold that nobody finished, as far as this node knows; nothing before its first look.
    pub fn unfinished_uploads(&self) -> Option<UnfinishedUploads> {
        *self.unfinished.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks at uploads, and ends idle ones, for as long as the node runs.
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        let (env, progress) = (&self.coordinator.env, self.coordinator.worker_progress());
        let clock = &env.clock;
        progress.register(Worker::UploadExpiry);
        clock
            .sleep(Duration::from_millis(self.coordinator.limits.collect_pause_ms))
            .await;
        loop {
            self.coordinator.pause_until_reconciled(Worker::UploadExpiry).await;
            self.coordinator.pause_until_date_known(Worker::UploadExpiry).await;
            progress.begin(env, Worker::UploadExpiry, 0);
            match self.look_at_uploads().await {
                Ok(seen) => *self.unfinished.lock().unwrap_or_else(PoisonError::into_inner) = Some(seen),
                Err(error) => {
                    tracing::warn!(%error, "scan of incomplete multipart uploads failed; retrying in the next run");
                    progress.failed(env, Worker::UploadExpiry, &error);
                }
            }
            progress.end(env, Worker::UploadExpiry);
            clock.sleep(Duration::from_secs(LOOK_PAUSE_S)).await;
        }
    }

    async fn look_at_uploads(&self) -> Result<UnfinishedUploads, StoreError> {
        let mut seen = UnfinishedUploads::default();
        let known = self.coordinator.layouts().now();
        let me = known.peer.me;
        let newest = known.peer.knowledge.newest();
        let held = newest.into_iter().flat_map(|layout| {
            let partitions = layout.row_partitions();
            partitions.filter(move |partition| layout.holds(me, *partition))
        });
        for partition in held {
            self.look_at_partition(partition, &mut seen).await?;
        }
        seen.seen_ms = self.coordinator.now_ms();
        Ok(seen)
    }

    #[boxed]
    async fn look_at_partition(&self, partition: Partition, seen: &mut UnfinishedUploads) -> Result<(), StoreError> {
        let mut bucket: Option<(BucketId, Option<BucketInfo>)> = None;
        let mut from = Some(UPLOADS.to_vec());
        while let Some(start) = from {
            let (candidates, next) = self.candidates(partition, &start)?;
            for candidate in candidates {
                let id = candidate.bucket;
                // They are in the order of their buckets.
                let found = match bucket.take().filter(|(last, _)| *last == id) {
                    Some((_, found)) => found,
                    None => self.bucket_in_use(id).await?,
                };
                if let Some(found) = &found {
                    self.look_at_upload(found, &candidate, seen).await?;
                    self.coordinator.worker_progress().step(Worker::UploadExpiry);
                }
                bucket = Some((id, found));
            }
            self.coordinator.rest(1).await;
            from = next;
        }
        Ok(())
    }

    /// Uploads that may be unfinished, of one step of rows, and where the next step begins.
    fn candidates(&self, partition: Partition, from: &RowKey) -> Result<(Vec<Candidate>, Option<RowKey>), StoreError> {
        let replica = &self.coordinator.replica;
        let Some(epoch) = replica.epoch(partition) else {
            return Ok((Vec::new(), None));
        };
        let (end, max_bytes) = (successor(UPLOADS), self.coordinator.limits.scan_max_bytes);
        let range = replica.cells().scan(epoch, from, end.as_deref(), STEP_ROWS, max_bytes);
        let range = range.map_err(|error| StoreError::Internal(error.to_string()))?.value;
        let rows = range.cells.into_iter();
        let upload = |cell: &Cell<Row>| cell.accepted.as_ref().and_then(upload_in).is_some_and(is_unfinished);
        let unfinished = rows.filter(|(_, cell)| upload(cell));
        let keys = unfinished.map(|(key, _)| self.coordinator.logical_key(partition, &key));
        let candidates = keys.filter_map(|key| candidate(&key)).collect();
        Ok((candidates, range.bound))
    }

    /// The bucket, unless it is deleted: then its uploads are over.
    async fn bucket_in_use(&self, id: BucketId) -> Result<Option<BucketInfo>, StoreError> {
        let stored = self.buckets.stored_bucket(id).await?;
        let bucket = stored.map(|stored| stored.row.bucket);
        let in_use = bucket.filter(|bucket| bucket.state != BucketState::Deleted);
        Ok(in_use.as_ref().and_then(info))
    }

    /// Counts an upload if it is unfinished, or ends it if it is idle.
    async fn look_at_upload(
        &self,
        bucket: &BucketInfo,
        candidate: &Candidate,
        seen: &mut UnfinishedUploads,
    ) -> Result<(), StoreError> {
        self.coordinator.rest(2).await;
        let now_us = self.coordinator.due_us();
        let upload = match self
            .uploads
            .stored_upload(bucket, &candidate.key, candidate.upload)
            .await
        {
            Ok(upload) if is_unfinished(&upload.row) => upload,
            Ok(_) | Err(StoreError::NoSuchUpload | StoreError::NoSuchBucket) => return Ok(()),
            Err(error) => return Err(error),
        };
        // After the row: what was written before that was read, and is not found now, never will be.
        let (parts, _) = stored_parts(&self.coordinator, candidate.upload, 0, usize::MAX).await?;
        let parts = || parts.values().flatten().map(|part| &part.info);
        let newest_ms = parts().map(|part| part.modified.ms()).max().unwrap_or_default();
        let periods = Periods::of(&self.coordinator.limits);
        let part_us = newest_ms.saturating_mul(1000);
        let is_idle = periods.is_some_and(|periods| periods.are_over(now_us, upload.written_us, part_us));
        if is_idle && self.coordinator.allows_deletion() && self.end_idle(bucket, &candidate.key, &upload).await {
            return Ok(());
        }
        seen.count += 1;
        seen.bytes += parts().map(|part| part.size).sum::<u64>();
        let began_ms = upload.row.initiated_ms;
        seen.oldest_ms = Some(seen.oldest_ms.map_or(began_ms, |oldest| oldest.min(began_ms)));
        Ok(())
    }

    /// Gives an idle upload up; says whether it is over. If somebody touched it meanwhile, it is not.
    async fn end_idle(&self, bucket: &BucketInfo, key: &ObjectKey, upload: &StoredUpload) -> bool {
        match self.uploads.give_up(bucket, key, upload).await {
            Ok(()) => {
                let (bucket, key) = (bucket.name.as_str(), key.as_str());
                tracing::info!(
                    bucket,
                    key,
                    "aborted a multipart upload that was idle for limits.upload_idle_s"
                );
                let done = Amount {
                    rows: 1,
                    ..Amount::default()
                };
                self.coordinator.worker_progress().did(Worker::UploadExpiry, done);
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

impl Uploads {
    /// Before a part is written: writes the upload's row again if it is old, so that nobody takes the upload for idle while
    /// the part is on its way. If that cannot be done, the part is written all the same.
    pub(crate) async fn renew(&self, upload: &StoredUpload) -> Result<(), StoreError> {
        let age_us = self.coordinator.creation_us().saturating_sub(upload.written_us);
        let periods = Periods::of(&self.coordinator.limits);
        if periods.is_none_or(|periods| age_us <= periods.renewed_after_us) {
            return Ok(());
        }
        let (op, swap) = (self.coordinator.fresh_op(), upload.moved_to(upload.row.state.clone()));
        // Seldom needed: its state is not to lie in that of every part.
        let swapping = Box::pin(self.coordinator.swap(&upload.target, op, swap, u64::MAX));
        match swapping.await {
            // Another part wrote it, or the upload takes no parts any more.
            Ok(Swapped::Refused(current)) => match current.as_ref().and_then(upload_in) {
                Some(current) if current.state == UploadState::Open => Ok(()),
                Some(_) | None => Err(StoreError::NoSuchUpload),
            },
            Ok(Swapped::Written(_)) | Err(_) => Ok(()),
        }
    }
}

fn upload_in(held: &Accepted<Row>) -> Option<&Upload> {
    held.content.live()?.upload()
}

fn candidate(row: &RowKey) -> Option<Candidate> {
    let bucket = bucket_of(row)?;
    let (key, upload) = BucketIndex::from_id(bucket).upload_key(row)?;
    let key = ObjectKey::parse(String::from_utf8(key).ok()?).ok()?;
    Some(Candidate { bucket, key, upload })
}
