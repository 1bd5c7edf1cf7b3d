//! The configurable limits of the cluster layer. Each name includes its unit.

use std::ops::RangeInclusive;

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
    /// Timeout for an operation on a row. The client then receives 503. It is extended to at most 24 times this value
    /// while slow links to a connected quorum are busy.
    pub request_deadline_ms: u64,
    /// Time to wait for a slow replica whose reply is not required.
    pub straggler_timeout_ms: u64,
    /// Time for which a replica may deliver no data before a download also requests the block from another. The
    /// download waits for at least three round trips.
    pub hedge_ms: u64,
    /// Delay before an operation retries a lost or refused connection.
    pub resend_delay_ms: u64,
    /// Time for which an acknowledged write is still sent to replicas outside its quorum. A block is sent for as long
    /// as it makes progress.
    pub linger_ms: u64,
    /// Maximum backoff between attempts of competing conditional writes.
    pub contention_backoff_max_ms: u64,
    /// Time without progress after which storing or fetching a block fails.
    pub block_deadline_ms: u64,
    /// Interval at which nodes exchange log positions, clock readings and addresses. [Idle
    /// nodes](networking.md#idle-traffic) skip most rounds. In a large cluster, each round includes only some peers.
    pub status_interval_ms: u64,
    /// Interval at which nodes exchange layouts. They also do so on every change, and skip most rounds while nothing
    /// changes. In a large cluster, each round includes only some peers.
    pub gossip_interval_ms: u64,
    /// Partitions that a node syncs concurrently after a layout change.
    pub sync_parallelism: usize,
    /// Delay before an interrupted sync is retried.
    pub sync_retry_delay_ms: u64,
    /// Rate limit under client load, shared by all syncs of a node. It applies to rows and to blocks; together they can
    /// reach 1.5 times this rate.
    pub sync_busy_bytes_per_s: u64,
    /// Interval between anti-entropy repairs of blocks. Rows are compared 10 times as often. Detected corruption also
    /// starts a repair.
    pub repair_interval_ms: u64,
    /// A node that has been unreachable for this long is [left
    /// out](../operate/add-and-remove-nodes.md#nodes-that-stay-offline) of the next layout that you apply.
    pub absent_after_s: u64,
    /// Time between the end of one scrub and the start of the next. Also the interval of the [sweep for
    /// garbage](storage.md#the-sweep).
    pub scrub_interval_s: u64,
    /// Maximum scrub rate under client load. An idle node scrubs 10 times faster. A scrub that an operator requested is
    /// also faster.
    pub scrub_bytes_per_s: u64,
    /// Maximum clock skew between nodes. A node with more skew cannot coordinate requests.
    ///
    /// A replica rejects a stamp that is further ahead of its clock.
    pub clock_skew_max_ms: u64,
    /// Objects up to this size are stored inline in their row.
    pub inline_max_bytes: usize,
    /// Maximum size of the blocks into which larger objects are split.
    pub block_bytes: usize,
    /// Blocks in flight to replicas, per upload. A block above 1 MiB counts twice, but an upload in such blocks has
    /// three times the window while memory is spare. With N > 3 replicas and slow links, an upload in smaller blocks
    /// has N − 2 times the window.
    pub upload_window_blocks: usize,
    /// Blocks prefetched per download. Each MiB of a larger block counts as one.
    pub download_window_blocks: usize,
    /// Memory for the blocks of all uploads. It is part of the [memory budget](memory.md#response-budget).
    pub blocks_in_flight_bytes: usize,
    /// Memory for the prefetched blocks of all downloads. Beyond it, a download holds one block at a time. It is part
    /// of the [memory budget](memory.md#response-budget).
    pub download_ahead_bytes: usize,
    /// Memory for messages to replicas outside the quorum. It bounds the backlog of third copies.
    pub linger_bytes: usize,
    /// Maximum duration of an upload, and the timeout for an upload of unknown size. An upload's space is not
    /// [reclaimed](storage.md#space-reclamation) before its timeout.
    ///
    /// After the timeout, no row that refers to the upload's blocks is written.
    pub upload_timeout_max_s: u64,
    /// Multipart uploads that receive no writes for this long are aborted, unless a lifecycle rule sets their time. 0
    /// disables this.
    pub upload_idle_s: u64,
    /// Base timeout for an upload of known size.
    pub upload_timeout_min_s: u64,
    /// Slowest supported rate of each upload. The transfer time at this rate is added to the base timeout, and an
    /// upload fails with 503 when its timeout expires. A lower rate [delays the
    /// reclamation](storage.md#space-reclamation) of new objects. On links slower than 2 MiB/s, the rate is reduced in
    /// proportion.
    pub upload_min_rate_kib_s: u64,
    /// Time after which the completion of a multipart upload is restarted.
    pub completion_valid_ms: u64,
    /// The minimum size of each part of a multipart upload except the last. S3 specifies it and clients rely on it, so
    /// it is not configurable. Only simulations, whose objects are small, lower it.
    #[serde(skip)]
    pub part_min_bytes: u64,
    /// Maximum number of rows that a replica returns for one step of a listing.
    ///
    /// The default is one more than a listing page, so that a full page needs one scan.
    pub scan_max_rows: usize,
    /// Approximate maximum size of one step of a listing.
    pub scan_max_bytes: usize,
    /// Time for which a listing keeps scanning without finding an entry to return.
    pub scan_deadline_ms: u64,
    /// Time for which buckets and access keys are cached. The outcome of a write never depends on a cached bucket.
    pub metadata_cache_ttl_ms: u64,
    /// Time after which an unfinished bucket deletion is rolled back by the next request that encounters it.
    pub deletion_abandoned_ms: u64,
    /// Interval between rounds of block garbage collection.
    pub gc_interval_ms: u64,
    /// Time for which an unreferenced block is kept so that downloads in progress can finish. It can [apply
    /// twice](storage.md#space-reclamation). A download that outlasts this period after its object was deleted fails.
    pub gc_grace_ms: u64,
    /// The grace period while a disk is full.
    ///
    /// It is shorter because writes are waiting, and most downloads finish within it.
    pub gc_grace_full_ms: u64,
    /// Rate limit for garbage collection under client load, in row lookups and block deletions. Garbage is removed 10
    /// times faster on an idle node, and up to 16 times faster when collection falls behind.
    pub gc_steps_per_s: u64,
    /// Minimum age at which a tombstone is purged. It must be at least six times `limits.clock_skew_max_ms`, and should
    /// be the same on all nodes.
    ///
    /// Values: up to 365 days
    pub tombstone_age_s: u64,
    /// Interval between checks of how evenly the [shards](../operate/shards.md) of each large bucket are spread.
    pub shard_interval_ms: u64,
    /// A range of a bucket is moved only if the rows on some node differ from that node's share by at least this much,
    /// and by 8%. A very large value turns automatic splits off.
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
        match self.ranges().into_iter().find(|(_, value, range)| !range.contains(value)) {
            Some((name, value, range)) => Err(LimitError { name, value, least: *range.start(), most: *range.end() }),
            None => Ok(()),
        }
    }

    /// The name, value and allowed range of each limit that [`Limits::check`] validates.
    pub fn ranges(&self) -> [(&'static str, usize, RangeInclusive<usize>); 8] {
        [
            ("inline_max_bytes", self.inline_max_bytes, 0..=512 << 10),
            ("block_bytes", self.block_bytes, 64 << 10..=BLOCK_MAX_BYTES),
            ("upload_window_blocks", self.upload_window_blocks, 1..=1024),
            ("download_window_blocks", self.download_window_blocks, 1..=1024),
            ("blocks_in_flight_bytes", self.blocks_in_flight_bytes, self.small_block_bytes()..=usize::MAX),
            ("tombstone_age_s", self.tombstone_age(), self.tombstone_age_min()..=TOMBSTONE_AGE_MAX_S),
            ("scan_max_rows", self.scan_max_rows, 1..=100_000),
            ("scan_max_bytes", self.scan_max_bytes, 1..=768 << 10),
        ]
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
