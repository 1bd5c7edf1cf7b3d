//! Estimates how much space garbage collection will reclaim, when, and what it is waiting for.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_locks::Mutex;
use trellis_spec::row::BlockName;

/// Times are rounded up to a multiple of this interval.
const GRANULARITY_US: u64 = 1_000_000;
/// The number of marked blocks that a round measures. A smaller sample can miss a few large blocks among many small ones.
const SAMPLE_BLOCKS: usize = 512;

/// Bytes by the time at which they may be deleted, in microseconds of this node's clock.
pub type ByTime = BTreeMap<u64, u64>;

/// What the collection of a version is waiting for. The order of the variants is part of the stored format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WaitReason {
    /// A conclusive reply from a majority of the replicas of its row, or of its marked blocks.
    #[default]
    Quorum,
    /// The deadline until which its write can still commit.
    UploadTimeout,
    /// The end of the grace period for downloads.
    Grace,
    /// The end of its multipart upload.
    OpenUpload,
}

type Amounts = BTreeMap<(u64, WaitReason), u64>;

/// The reclaimable bytes that the last round found.
#[derive(Debug, Default)]
pub struct ReclaimableSpace(Mutex<Amounts>);

/// The reclaimable blocks that the current round has found.
#[derive(Default)]
pub struct ReclaimableBlocks {
    bytes: Amounts,
    /// The first marked blocks, with their due times. Marks are ordered by hash, so this is a random sample.
    sample: Vec<(WaitReason, u64, BlockName)>,
    /// The number of the other marked blocks, by their due time.
    unsampled: Amounts,
}

impl ReclaimableSpace {
    /// Replaces the estimate. `sizes` has the size of each block of [`ReclaimableBlocks::sample`] that is stored. The
    /// marked blocks outside the sample are assumed to have its average size.
    pub fn set(&self, mut blocks: ReclaimableBlocks, sizes: &BTreeMap<BlockName, u64>) {
        let sample = std::mem::take(&mut blocks.sample);
        let mut sample_bytes = 0;
        for (reason, due_us, block) in &sample {
            let bytes = sizes.get(block).copied().unwrap_or(0);
            blocks.add_bytes(*reason, *due_us, bytes);
            sample_bytes += bytes;
        }
        let average_bytes = sample_bytes.checked_div(sample.len() as u64).unwrap_or(0);
        for ((due_us, reason), count) in std::mem::take(&mut blocks.unsampled) {
            blocks.add_bytes(reason, due_us, count.saturating_mul(average_bytes));
        }
        *self.0.lock() = blocks.bytes;
    }

    /// The bytes by their due time.
    pub fn by_time(&self) -> ByTime {
        let mut by_time = ByTime::new();
        for ((due_us, _), bytes) in self.0.lock().iter() {
            *by_time.entry(*due_us).or_default() += bytes;
        }
        by_time
    }

    /// The bytes that are waiting for this reason.
    pub fn waiting_for(&self, reason: WaitReason) -> u64 {
        let amounts = self.0.lock();
        let matching = amounts.iter().filter(|(key, _)| key.1 == reason);
        matching.map(|(_, bytes)| bytes).sum()
    }
}

impl ReclaimableBlocks {
    /// Counts blocks of a known total size that are deleted at `due_us`.
    pub fn add_bytes(&mut self, reason: WaitReason, due_us: u64, bytes: u64) {
        if bytes > 0 {
            *self.bytes.entry((round_up(due_us), reason)).or_default() += bytes;
        }
    }

    /// Counts a block with a deletion mark, which can be deleted at `due_us`.
    pub fn add_marked(&mut self, reason: WaitReason, due_us: u64, block: BlockName) {
        if self.sample.len() < SAMPLE_BLOCKS {
            self.sample.push((reason, due_us, block));
        } else {
            *self.unsampled.entry((round_up(due_us), reason)).or_default() += 1;
        }
    }

    /// The marked blocks whose sizes [`ReclaimableSpace::set`] needs.
    pub fn sample(&self) -> Vec<BlockName> {
        self.sample.iter().map(|(_, _, block)| *block).collect()
    }
}

fn round_up(time_us: u64) -> u64 {
    time_us.div_ceil(GRANULARITY_US).saturating_mul(GRANULARITY_US)
}
