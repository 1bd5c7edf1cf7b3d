//! The configurable limits of the cluster layer. Each name includes its unit.

use serde::{Deserialize, Serialize};
use trellis_s3api::store::multipart::PART_MIN_BYTES;
use trellis_spec::block::GracePeriods;
use trellis_spec::causal::MarkerLifetime;
use trellis_spec::upload::IdlePeriods;
use trellis_storage::BLOCK_MAX_BYTES;

/// The limits of one node. The defaults suit a few nodes on ordinary networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The maximum time that an operation on a row waits for replicas.
    pub request_deadline_ms: u64,
    /// How long to wait for a replica whose reply is useful but not required.
    pub straggler_timeout_ms: u64,
    /// How long a replica may deliver no data before a block read also queries the next.
    pub hedge_ms: u64,
    /// The delay before a request is resent after a lost or rejected connection, within one operation.
    pub resend_delay_ms: u64,
    /// How long requests are still delivered to replicas that were not needed for the acknowledgement.
    pub linger_ms: u64,
    /// The maximum backoff between two attempts of competing conditional writes.
    pub contention_backoff_max_ms: u64,
    /// The time without progress after which storing or fetching a block fails.
    pub block_deadline_ms: u64,
    /// The interval at which nodes exchange their log positions and clock readings.
    pub status_interval_ms: u64,
    /// The interval at which nodes exchange layouts. A node also starts an exchange as soon as it learns something.
    pub gossip_interval_ms: u64,
    /// The number of partitions that are synced concurrently.
    pub sync_parallelism: usize,
    /// The delay before an interrupted sync is retried.
    pub sync_retry_delay_ms: u64,
    /// The rate limit for copying rows and blocks under client load, shared by all syncs of a node.
    pub sync_busy_bytes_per_s: u64,
    /// The interval of anti-entropy repair for blocks; rows are compared ten times as often. Detected corruption also
    /// triggers a repair.
    pub repair_interval_ms: u64,
    /// A node that has been unreachable for this long stores no data in a newly applied layout.
    pub absent_after_s: u64,
    /// The delay between the end of a scrub, which verifies the hash of every block, and the start of the next.
    pub scrub_interval_s: u64,
    /// The maximum read rate of a scrub under client load. A scrub is faster on an idle node, or if an operator requested it.
    pub scrub_bytes_per_s: u64,
    /// How far a stamp may be ahead of a replica's clock. A node with more clock skew cannot coordinate requests.
    pub clock_skew_max_ms: u64,
    /// Objects up to this size are stored inline in their row.
    pub inline_max_bytes: usize,
    /// The maximum size of the blocks into which larger objects are split.
    pub block_bytes: usize,
    /// The number of blocks of one upload that are sent to replicas concurrently. A block above 1 MiB counts twice.
    pub upload_window_blocks: usize,
    /// The number of blocks that one download prefetches. Each MiB of a larger block counts as one.
    pub download_window_blocks: usize,
    /// The memory for blocks in flight, shared by all uploads.
    pub blocks_in_flight_bytes: usize,
    /// The memory for prefetched blocks, shared by all downloads. When it is exhausted, a download holds one block at a
    /// time.
    pub download_ahead_bytes: usize,
    /// The memory for messages to replicas that were not needed for the acknowledgement.
    pub linger_bytes: usize,
    /// The maximum duration of an upload. After it, no row that refers to the upload's blocks is written, and only then
    /// may those blocks be collected.
    pub upload_timeout_max_s: u64,
    /// Multipart uploads are aborted after this long without a write; 0 disables this.
    pub upload_idle_s: u64,
    /// The minimum timeout of an upload of known size.
    pub upload_timeout_min_s: u64,
    /// The slowest transfer rate that the timeout of an upload of known size allows for.
    pub upload_min_rate_kib_s: u64,
    /// The time within which the completion of a multipart upload must finish; otherwise it is restarted.
    pub completion_valid_ms: u64,
    /// The minimum size of each part of a multipart upload except the last. S3 specifies it and clients rely on it, so
    /// it is not configurable. Only simulations, whose objects are small, lower it.
    #[serde(skip)]
    pub part_min_bytes: u64,
    /// The maximum number of rows in one scan of a replica. The default is one more than a listing page, so that a full
    /// page needs one scan.
    pub scan_max_rows: usize,
    /// The approximate maximum size of one scan of a replica.
    pub scan_max_bytes: usize,
    /// How long a listing keeps scanning while it finds nothing to return.
    pub scan_deadline_ms: u64,
    /// How long buckets and access keys are cached. The outcome of a write never depends on a cached bucket.
    pub metadata_cache_ttl_ms: u64,
    /// If a bucket's deletion has not finished within this time, the next request that encounters it reopens the
    /// bucket.
    pub deletion_abandoned_ms: u64,
    /// The delay between two rounds of block garbage collection.
    pub gc_interval_ms: u64,
    /// How long a block's data is kept after its last reference is gone. A download that lasts longer than this after
    /// its object was deleted fails.
    pub gc_grace_ms: u64,
    /// The grace period while new data is rejected for lack of space. It is shorter because writes are waiting, and
    /// most downloads finish within it.
    pub gc_grace_full_ms: u64,
    /// The rate limit for garbage collection under client load, in row lookups and block deletions. Collection is
    /// faster on an idle node, and when it falls behind.
    pub gc_steps_per_s: u64,
    /// The age at which tombstones are purged.
    pub tombstone_age_s: u64,
    /// The interval between two checks of how evenly the shards of each bucket are spread.
    pub shard_interval_ms: u64,
    /// A range of a bucket is moved only if the rows on some node differ from that node's share by at least this much.
    pub shard_min_imbalance_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            request_deadline_ms: 5_000,
            straggler_timeout_ms: 150,
            hedge_ms: 60,
            resend_delay_ms: 50,
            linger_ms: 3_000,
            contention_backoff_max_ms: 500,
            block_deadline_ms: 10_000,
            status_interval_ms: 1_000,
            gossip_interval_ms: 1_000,
            sync_parallelism: 8,
            sync_retry_delay_ms: 500,
            sync_busy_bytes_per_s: 32 << 20,
            repair_interval_ms: 600_000,
            absent_after_s: 900,
            scrub_interval_s: 30 * 24 * 3600,
            scrub_bytes_per_s: 32 << 20,
            clock_skew_max_ms: 10_000,
            inline_max_bytes: 64 << 10,
            block_bytes: BLOCK_MAX_BYTES,
            upload_window_blocks: 8,
            download_window_blocks: 6,
            blocks_in_flight_bytes: 64 << 20,
            download_ahead_bytes: 64 << 20,
            linger_bytes: 32 << 20,
            upload_timeout_max_s: 24 * 3600,
            upload_idle_s: 7 * 24 * 3600,
            upload_timeout_min_s: 600,
            upload_min_rate_kib_s: 16,
            completion_valid_ms: 30_000,
            part_min_bytes: PART_MIN_BYTES,
            scan_max_rows: 1_001,
            scan_max_bytes: 512 << 10,
            scan_deadline_ms: 30_000,
            metadata_cache_ttl_ms: 2_000,
            deletion_abandoned_ms: 15_000,
            gc_interval_ms: 60_000,
            gc_grace_ms: 600_000,
            gc_grace_full_ms: 60_000,
            gc_steps_per_s: 100,
            tombstone_age_s: 24 * 3600,
            shard_interval_ms: 20_000,
            shard_min_imbalance_bytes: 16 << 20,
        }
    }
}

/// A limit that contradicts another one, or exceeds what connections and disks support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name} = {value} is out of range: it must be between {least} and {most}")]
pub struct LimitError {
    /// The name of the limit.
    pub name: &'static str,
    /// Its value.
    pub value: usize,
    /// The minimum allowed value.
    pub least: usize,
    /// The maximum allowed value.
    pub most: usize,
}

impl Limits {
    /// The block size where large blocks would be slower or use too much memory. It is also the size of the ranges in
    /// which a download fetches large blocks.
    pub fn small_block_bytes(&self) -> usize {
        self.block_bytes.min(1 << 20)
    }

    /// The memory in which uploads may receive blocks that are not small.
    pub(crate) fn large_block_memory_kib(&self) -> usize {
        (self.blocks_in_flight_bytes / 2) >> 10
    }

    /// The periods for which data outlives its version.
    pub fn grace_periods(&self) -> GracePeriods {
        GracePeriods { normal_ms: self.gc_grace_ms, low_space_ms: self.gc_grace_full_ms }
    }

    /// The periods after which an idle upload is aborted; `None` if it never is.
    pub fn idle_periods(&self) -> Option<IdlePeriods> {
        (self.upload_idle_s > 0).then(|| IdlePeriods {
            idle_us: self.upload_idle_s.saturating_mul(1_000_000),
            part_us: self.upload_timeout_max_s.saturating_mul(1_000_000),
            skew_us: self.clock_skew_max_ms.saturating_mul(1000),
        })
    }

    /// Rejects limits with which a node could not work.
    pub fn check(&self) -> Result<(), LimitError> {
        let check_range = |name, value, min, max| match value {
            value if (min..=max).contains(&value) => Ok(()),
            value => Err(LimitError { name, value, least: min, most: max }),
        };
        check_range("inline_max_bytes", self.inline_max_bytes, 0, 512 << 10)?;
        check_range("block_bytes", self.block_bytes, 64 << 10, BLOCK_MAX_BYTES)?;
        check_range("upload_window_blocks", self.upload_window_blocks, 1, 1024)?;
        check_range("download_window_blocks", self.download_window_blocks, 1, 1024)?;
        check_range("blocks_in_flight_bytes", self.blocks_in_flight_bytes, self.small_block_bytes(), usize::MAX)?;
        check_range("tombstone_age_s", self.tombstone_age(), self.tombstone_age_min(), TOMBSTONE_AGE_MAX_S)?;
        check_range("scan_max_rows", self.scan_max_rows, 1, 100_000)?;
        check_range("scan_max_bytes", self.scan_max_bytes, 1, 768 << 10)
    }
}

/// A year.
const TOMBSTONE_AGE_MAX_S: usize = 365 * 24 * 3600;
/// The minimum tombstone age, as a multiple of the maximum clock skew.
const TOMBSTONE_AGE_SKEWS: u64 = 6;

impl Limits {
    /// The age at which tombstones are purged, in microseconds.
    pub(crate) fn tombstone_age_us(&self) -> u64 {
        self.tombstone_age_s.saturating_mul(1_000_000)
    }

    /// The periods that determine how long the marker of a range poll is valid.
    pub(crate) fn marker_lifetime(&self) -> MarkerLifetime {
        MarkerLifetime { tombstone_age_ms: self.tombstone_age_s.saturating_mul(1000), skew_ms: self.clock_skew_max_ms }
    }

    fn tombstone_age(&self) -> usize {
        usize::try_from(self.tombstone_age_s).unwrap_or(usize::MAX)
    }

    /// The minimum tombstone age in seconds. Replicas reject stamps that are older than the tombstones they have
    /// purged. With a lower age, each write from a node with a slow clock would therefore need another round trip.
    fn tombstone_age_min(&self) -> usize {
        let min_s = self.clock_skew_max_ms.saturating_mul(TOMBSTONE_AGE_SKEWS).div_ceil(1000);
        usize::try_from(min_s).unwrap_or(usize::MAX)
    }
}
