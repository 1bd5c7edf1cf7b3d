//! How large a group of the log should be before it is written.
//!
//! A sync writes whole pages, and costs as much processor time as a small request. On a fast disk few batches arrive during one.
//! So where many write at once, the log waits for half of them: the other half keeps the processors busy during the sync.

use std::time::Duration;

use crate::storage::dirty::{Dirty, content_bytes};

/// A group waits no longer than this.
pub(super) const GATHER_MAX: Duration = Duration::from_millis(2);
/// Fewer writers than this never wait for each other.
const WRITERS_MIN: usize = 8;
/// A group of so many batches or bytes gains little from more.
const ENOUGH_BATCHES: usize = 16;
const ENOUGH_BYTES: usize = 64 << 10;

/// What is known of those who write.
#[derive(Default)]
pub(super) struct Gather {
    /// The most batches that waited for the disk at once, since a group last waited in vain.
    writers: usize,
}

impl Gather {
    pub(super) fn is_enough(&self, dirty: &Dirty) -> bool {
        self.writers < WRITERS_MIN
            || dirty.queued().len() >= (self.writers / 2).min(ENOUGH_BATCHES)
            || dirty.queued().map(content_bytes).sum::<usize>() >= ENOUGH_BYTES
    }

    /// The wait is over. If too few came, the next group waits for no more than these.
    pub(super) fn waited(&mut self, dirty: &Dirty) {
        if !self.is_enough(dirty) {
            self.writers = (2 * dirty.queued().len()).saturating_sub(1);
        }
    }

    /// A group of so many batches was synced.
    pub(super) fn synced(&mut self, batches: usize, dirty: &Dirty) {
        self.writers = self.writers.max(batches + dirty.queued().len());
    }
}
