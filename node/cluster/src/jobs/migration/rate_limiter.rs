//! The bandwidth limit of syncs, which applies while this node or a peer is serving clients.
//!
//! Rows are queued only behind other rows. Blocks are queued behind other blocks and half the cost of rows. A block is
//! as large as thousands of rows, so rows would barely progress in a shared queue, and until a node has its rows,
//! clients also depend on the previous replicas. Blocks still make progress regardless of the number of rows.
//!
//! A source cannot distinguish the reads of a sync from those of clients. The syncs therefore report their reads to it,
//! and rest for as long as its [share of disk time](crate::inventory::disk_share) requires.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_locks::Mutex;
use trellis_spec::quorum::NodeId;

use super::row_window::RowWindow;
use crate::bandwidth::ReadKind;
use crate::common::amount::Amount;
use crate::coordinator::Coordinator;

/// The rate limiter that all syncs of a node share.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    next: Mutex<NextSlots>,
    pub(super) row_window: RowWindow,
    /// The reads at each source that have not been reported to it.
    unreported_reads: Mutex<BTreeMap<(NodeId, ReadKind), u32>>,
}

/// The next free slots, in monotonic time.
#[derive(Debug, Default)]
struct NextSlots {
    /// The slot of the next row: after all earlier rows.
    row: Duration,
    /// The slot of the next block: after all earlier blocks and half the cost of the rows.
    block: Duration,
}

/// The interval at which a waiting sync checks whether clients are still being served.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest wait. Timers are too coarse for a small row, so its cost delays later copies instead.
const WAIT_MIN: Duration = Duration::from_millis(10);
/// The number of reads in one report to a source.
const REPORT_READS: u32 = 32;

impl RateLimiter {
    /// Counts a read at a source, and delays the next copies if its disks need a rest.
    pub(crate) async fn record_read(&self, coordinator: &Coordinator, source: NodeId, kind: ReadKind) {
        if !coordinator.throttle.is_busy() || !self.completes_report(source, kind) {
            return;
        }
        let rest = coordinator.report_reads(source, kind, REPORT_READS).await;
        let rested_at = coordinator.env.clock.monotonic().saturating_add(rest);
        let mut next = self.next.lock();
        (next.row, next.block) = (next.row.max(rested_at), next.block.max(rested_at));
    }

    /// Counts a read, and returns whether it is the last one of a report.
    fn completes_report(&self, source: NodeId, kind: ReadKind) -> bool {
        let mut unreported_reads = self.unreported_reads.lock();
        let reads = unreported_reads.entry((source, kind)).or_default();
        *reads = (*reads + 1) % REPORT_READS;
        *reads == 0
    }

    /// Reserves a slot for copied data, and returns its time. If no clients are being served, there is no delay.
    pub(crate) fn reserve(&self, coordinator: &Coordinator, copied: Amount) -> Duration {
        let now = coordinator.env.clock.monotonic();
        if !coordinator.throttle.is_busy() {
            return now;
        }
        let bytes_per_s = coordinator.limits.sync_busy_bytes_per_s.max(1);
        let cost = Duration::from_nanos(1_000_000_000_u64.saturating_mul(copied.bytes) / bytes_per_s);
        let mut next = self.next.lock();
        next.reserve(copied, cost, now)
    }

    /// How long to wait before checking a slot again. `None` if its time has come, or no clients are being served.
    pub(crate) fn wait(&self, coordinator: &Coordinator, slot: Duration) -> Option<Duration> {
        let now = coordinator.env.clock.monotonic();
        let wait = slot.saturating_sub(now);
        (wait >= WAIT_MIN && coordinator.throttle.is_busy()).then_some(wait.min(RECHECK_INTERVAL))
    }
}

impl NextSlots {
    /// Reserves the next slot for the duration `cost`.
    fn reserve(&mut self, copied: Amount, cost: Duration, now: Duration) -> Duration {
        let row = self.row.max(now);
        let block = self.block.max(now);
        if copied.blocks > 0 {
            self.block = block + cost;
            return block;
        }
        self.block = block + cost / 2;
        self.row = row + cost;
        row
    }
}
