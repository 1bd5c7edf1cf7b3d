//! Bytes in the parts of a bucket's open multipart uploads, which count against its quota.
//!
//! Parts are stored in the partitions of their uploads, so the usage counters of the bucket do not include them. A node
//! adds them up itself, caches the sum, and adds the parts that it accepts. Parts that other nodes accept appear with
//! the next count.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use trellis_cluster::Span;
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::bucket::{BucketId, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_spec::row::{UploadId, UploadState};

use super::quota::Quotas;
use crate::common::index::BucketIndex;
use crate::data::body::parts::{newest_part, stored_parts};
use crate::read_failed;

/// The number of uploads whose parts are listed concurrently.
const CONCURRENT_LISTINGS: usize = 16;
/// Writes to the bucket wait for a count, so it is abandoned after this time.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);
/// A count that takes longer is not repeated for each rejected write.
const SLOW_COUNT: Duration = Duration::from_millis(250);
/// A slow count stays valid for this multiple of its duration, which bounds the share of time spent counting.
const SLOW_COUNT_REUSE: u32 = 10;
/// How long an expired count is kept as a fallback for one that fails.
const RETENTION: Duration = Duration::from_secs(600);

/// The latest count for each bucket with a quota.
#[derive(Debug, Default)]
pub(super) struct PendingParts(Mutex<BTreeMap<BucketId, Count>>);

#[derive(Debug, Clone, Copy)]
struct Count {
    bytes: u64,
    /// The number of unfinished uploads at the time of the count.
    uploads: u64,
    was_slow: bool,
    /// When the count expires, on the monotonic clock that includes suspends.
    expires: Duration,
}

impl PendingParts {
    /// The cached sum, unless it has expired. It still includes uploads that were completed or aborted since the count.
    pub(super) fn estimate(&self, bucket: BucketId, now: Duration) -> Option<u64> {
        let count = self.counts().get(&bucket).copied();
        count.filter(|count| now < count.expires).map(|count| count.bytes)
    }

    /// The cached sum, even if it has expired.
    pub(super) fn last_count(&self, bucket: BucketId) -> u64 {
        self.counts().get(&bucket).map_or(0, |count| count.bytes)
    }

    /// Adds a part that this node is about to store.
    pub(super) fn add(&self, bucket: BucketId, bytes: u64) {
        if let Some(count) = self.counts().get_mut(&bucket) {
            count.bytes = count.bytes.saturating_add(bytes);
        }
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<BucketId, Count>> {
        self.0.lock()
    }
}

impl Quotas {
    /// Returns the total size of the parts in a bucket that has `uploads` unfinished uploads. No write that has passed
    /// the bucket's quota check may be in flight on this node, or the count could miss it.
    pub(super) async fn count_parts(&self, pending: &PendingParts, bucket: &BucketInfo, uploads: u64) -> u64 {
        let env = &self.coordinator.env;
        let started = env.clock.monotonic_with_suspend();
        let previous = pending.counts().get(&bucket.id).copied();
        let is_reusable = |count: &Count| count.was_slow && count.uploads == uploads && started < count.expires;
        if let Some(count) = previous.filter(is_reusable) {
            return count.bytes;
        }
        let mut bytes = 0;
        let result = env.timeout(COUNT_TIMEOUT, self.sum_parts(bucket, &mut bytes)).await;
        if !matches!(result, Ok(Ok(()))) {
            let name = bucket.name.as_str();
            tracing::warn!(bucket = name, uploads, "could not count all parts against the quota");
            bytes = bytes.max(previous.map_or(0, |count| count.bytes));
        }
        let now = env.clock.monotonic_with_suspend();
        let elapsed = now.saturating_sub(started);
        let lifetime =
            Duration::from_millis(self.coordinator.limits.metadata_cache_ttl_ms).max(elapsed * SLOW_COUNT_REUSE);
        let count = Count { bytes, uploads, was_slow: elapsed > SLOW_COUNT, expires: now + lifetime };
        let mut counts = pending.counts();
        counts.retain(|_, count| now < count.expires + RETENTION);
        counts.insert(bucket.id, count);
        bytes
    }

    /// Adds to `sum` as it goes, so that the caller keeps a partial result after an error.
    async fn sum_parts(&self, bucket: &BucketInfo, sum: &mut u64) -> Result<(), StoreError> {
        let index = BucketIndex::of(bucket);
        let mut span = Some(index.span(index.uploads_from(b"", None), self.coordinator.limits.scan_max_rows));
        while let Some(current) = span {
            let listing = self.coordinator.list_live_rows(&current).await;
            let page = listing.map_err(read_failed)?.page;
            // The parts of an upload that is being completed are skipped, because its object counts instead.
            let open_uploads = page.live().filter_map(|(key, row)| {
                let is_open = row.upload()?.state == UploadState::Open;
                index.upload_key(key).filter(|_| is_open).map(|(_, upload)| upload)
            });
            let open_uploads: Vec<UploadId> = open_uploads.collect();
            let listings =
                open_uploads.into_iter().map(|upload| stored_parts(&self.coordinator, upload, 0, usize::MAX));
            let mut listings = stream::iter(listings).buffer_unordered(CONCURRENT_LISTINGS);
            while let Some((parts, _)) = listings.try_next().await? {
                let current = parts.values().filter_map(|writes| newest_part(writes));
                *sum += current.map(|part| part.info.size).sum::<u64>();
            }
            span = page.bound.map(|from| Span { from, ..current });
        }
        Ok(())
    }
}
