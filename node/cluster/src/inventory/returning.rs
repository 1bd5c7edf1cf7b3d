//! What comes back, and when, as far as the collector knows: for those who wait for room.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use trellis_spec::row::BlockName;

/// Times are told as the end of stretches of this length.
const STRETCH_US: u64 = 1_000_000;
/// Blocks whose sizes are looked up, to know about how large the others are.
const SAMPLE: usize = 32;

/// Bytes by the time at which they may be deleted, in microseconds of this node's clock.
pub type ByTime = BTreeMap<u64, u64>;

/// What the last round found.
#[derive(Debug, Default)]
pub struct Returning(Mutex<ByTime>);

/// What a round finds.
#[derive(Default)]
pub struct Findings {
    /// Blocks that wait for the end of their grace.
    marked: BTreeMap<u64, u64>,
    /// Blocks whose versions were all seen to be replaced.
    referred: BTreeMap<u64, u64>,
    /// The block whose references are being looked at, and when it may go, if it may.
    current: Option<(BlockName, Option<u64>)>,
    pub sample: Vec<BlockName>,
}

impl Returning {
    pub fn set(&self, found: ByTime) {
        *self.table() = found;
    }

    /// What the last round found.
    pub fn by_time(&self) -> ByTime {
        self.table().clone()
    }

    fn table(&self) -> MutexGuard<'_, ByTime> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Findings {
    /// A walk over marks begins.
    pub fn begin_marks(&mut self) {
        self.marked.clear();
    }

    /// A block goes at this time.
    pub fn mark(&mut self, block: BlockName, due_us: u64) {
        count(&mut self.marked, due_us);
        self.take_sample(block);
    }

    /// A reference stays for now; it goes at this time if its version was replaced. References come in the order of blocks.
    pub fn refer(&mut self, block: BlockName, due_us: Option<u64>) {
        match &mut self.current {
            Some((current, due)) if *current == block => *due = due.zip(due_us).map(|(one, other)| one.max(other)),
            Some(_) | None => {
                self.end_block();
                self.current = Some((block, due_us));
            }
        }
    }

    /// The walk over references is over, or reaches another block.
    pub fn end_block(&mut self) {
        if let Some((block, Some(due_us))) = self.current.take() {
            count(&mut self.referred, due_us);
            self.take_sample(block);
        }
    }

    /// All of it, where a block takes so much.
    pub fn sum(self, block_bytes: u64) -> ByTime {
        let mut bytes = ByTime::new();
        for (due_us, blocks) in self.marked.into_iter().chain(self.referred) {
            *bytes.entry(due_us).or_default() += blocks.saturating_mul(block_bytes);
        }
        bytes
    }

    fn take_sample(&mut self, block: BlockName) {
        if self.sample.len() < SAMPLE {
            self.sample.push(block);
        }
    }
}

fn count(table: &mut BTreeMap<u64, u64>, due_us: u64) {
    *table.entry(due_us.next_multiple_of(STRETCH_US)).or_default() += 1;
}
