//! Estimates how much space garbage collection will reclaim, when, and what it is waiting for.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_locks::Mutex;
use trellis_spec::row::BlockName;

/// Times are rounded up to a multiple of this interval.
const GRANULARITY_US: u64 = 1_000_000;
/// The number of blocks from which the average block size is estimated.
const SAMPLE_BLOCKS: usize = 32;

/// Bytes by the time at which they may be deleted, in microseconds of this node's clock.
pub type ByTime = BTreeMap<u64, u64>;

/// What the collection of a version is waiting for. The order of the variants is part of the stored format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WaitReason {
    /// A conclusive reply from a majority of the replicas of its row.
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
    counts: Amounts,
    pub sample: Vec<BlockName>,
}

impl ReclaimableSpace {
    /// Replaces the estimate, assuming that each block has the size `block_bytes`.
    pub fn set(&self, mut blocks: ReclaimableBlocks, block_bytes: u64) {
        for amount in blocks.counts.values_mut() {
            *amount = amount.saturating_mul(block_bytes);
        }
        *self.0.lock() = blocks.counts;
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
    /// Counts `count` blocks that are deleted at `due_us`. `example` is one of them.
    pub fn add(&mut self, reason: WaitReason, due_us: u64, count: u64, example: BlockName) {
        let due_us = due_us.div_ceil(GRANULARITY_US).saturating_mul(GRANULARITY_US);
        *self.counts.entry((due_us, reason)).or_default() += count;
        if self.sample.len() < SAMPLE_BLOCKS {
            self.sample.push(example);
        }
    }
}
