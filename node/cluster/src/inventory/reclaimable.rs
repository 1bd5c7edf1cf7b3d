//! Estimates how much space garbage collection will reclaim and when, for operators who are waiting for free space.
//!
//! A *reference* records that an object version uses a block. A block that loses its last reference gets a *deletion
//! mark*, and is deleted after a grace period.

use std::collections::BTreeMap;

use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::row::BlockName;

/// Times are rounded up to a multiple of this interval.
const GRANULARITY_US: u64 = 1_000_000;
/// The number of blocks from which the average block size is estimated.
const SAMPLE_BLOCKS: usize = 32;

/// Bytes by the time at which they may be deleted, in microseconds of this node's clock.
pub type ByTime = BTreeMap<u64, u64>;

/// The reclaimable space that the last round found.
#[derive(Debug, Default)]
pub struct ReclaimableSpace(Mutex<ByTime>);

/// The reclaimable blocks that the current round has found, by due time.
#[derive(Default)]
pub struct ReclaimableBlocks {
    /// Marked blocks in their grace period.
    marked: BTreeMap<u64, u64>,
    /// Referenced blocks whose versions have all been replaced.
    referenced: BTreeMap<u64, u64>,
    /// The block whose references are being scanned, and its due time if it is reclaimable.
    current: Option<(BlockName, Option<u64>)>,
    pub sample: Vec<BlockName>,
}

impl ReclaimableSpace {
    pub fn set(&self, estimate: ByTime) {
        *self.table() = estimate;
    }

    /// The estimate of the last round.
    pub fn by_time(&self) -> ByTime {
        self.table().clone()
    }

    fn table(&self) -> MutexGuard<'_, ByTime> {
        self.0.lock()
    }
}

impl ReclaimableBlocks {
    /// Starts a scan of the deletion marks.
    pub fn begin_marks(&mut self) {
        self.marked.clear();
    }

    /// Counts a marked block that is deleted at `due_us`.
    pub fn mark(&mut self, block: BlockName, due_us: u64) {
        count(&mut self.marked, due_us);
        self.take_sample(block);
    }

    /// Counts a reference that cannot be dropped yet. `due_us` is set if its version was replaced. References must be
    /// ordered by block.
    pub fn refer(&mut self, block: BlockName, due_us: Option<u64>) {
        match &mut self.current {
            Some((current, due)) if *current == block => *due = due.zip(due_us).map(|(left, right)| left.max(right)),
            Some(_) | None => {
                self.end_block();
                self.current = Some((block, due_us));
            }
        }
    }

    /// Finishes the current block, when the scan of references reaches another block or ends.
    pub fn end_block(&mut self) {
        if let Some((block, Some(due_us))) = self.current.take() {
            count(&mut self.referenced, due_us);
            self.take_sample(block);
        }
    }

    /// The reclaimable bytes, assuming that each block has the size `block_bytes`.
    pub fn sum(self, block_bytes: u64) -> ByTime {
        let mut bytes = ByTime::new();
        for (due_us, blocks) in self.marked.into_iter().chain(self.referenced) {
            *bytes.entry(due_us).or_default() += blocks.saturating_mul(block_bytes);
        }
        bytes
    }

    fn take_sample(&mut self, block: BlockName) {
        if self.sample.len() < SAMPLE_BLOCKS {
            self.sample.push(block);
        }
    }
}

fn count(table: &mut BTreeMap<u64, u64>, due_us: u64) {
    *table.entry(due_us.next_multiple_of(GRANULARITY_US)).or_default() += 1;
}
