//! Decides how many batches a group commit gathers before it is written.
//!
//! A sync writes entire pages and costs as much CPU time as a small request, and on a fast disk few batches arrive
//! during one. With many concurrent writers, the log therefore waits for the batches of three quarters of the writers.
//! The other writers keep the CPUs busy during the sync.

use std::time::Duration;

use crate::dirty::{Dirty, content_bytes};

/// The longest that a group waits for more batches.
pub(super) const GATHER_MAX: Duration = Duration::from_millis(2);
/// With fewer concurrent writers than this, groups never wait.
const WRITERS_MIN: usize = 8;
/// A group with this many batches or bytes gains little from waiting for more.
const ENOUGH_BATCHES: usize = 24;
const ENOUGH_BYTES: usize = 64 << 10;

/// An estimate of the number of concurrent writers.
#[derive(Default)]
pub(super) struct Gather {
    /// The largest number of batches in flight at once, since a wait last timed out.
    writers: usize,
}

impl Gather {
    /// Whether the queued batches should be written without waiting for more.
    pub(super) fn is_enough(&self, dirty: &Dirty) -> bool {
        self.writers < WRITERS_MIN
            || dirty.queued().len() >= (self.writers * 3 / 4).min(ENOUGH_BATCHES)
            || dirty.queued().map(content_bytes).sum::<usize>() >= ENOUGH_BYTES
    }

    /// Records the end of a wait. If it timed out, the next group waits for fewer batches than arrived.
    pub(super) fn record_wait(&mut self, dirty: &Dirty) {
        if !self.is_enough(dirty) {
            self.writers = (4 * dirty.queued().len()).saturating_sub(1) / 3;
        }
    }

    /// Records that a group of `batches` batches was synced.
    pub(super) fn record_sync(&mut self, batches: usize, dirty: &Dirty) {
        self.writers = self.writers.max(batches + dirty.queued().len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::Change;

    fn queue(batches: usize, bytes: usize) -> Dirty {
        let mut dirty = Dirty::default();
        for _ in 0..batches {
            dirty.apply(vec![("key".into(), Change::Put(vec![0; bytes].into()))]);
        }
        dirty
    }

    #[test]
    fn group_waits_for_most_concurrent_writers_until_a_wait_times_out() {
        let mut gather = Gather::default();
        let batches_needed =
            |gather: &Gather, bytes| (1..100).find(|batches| gather.is_enough(&queue(*batches, bytes)));
        for (synced, queued, batches) in [(1, 0, 1), (4, 3, 1), (7, 5, 9), (1, 0, 9), (500, 0, 24)] {
            gather.record_sync(synced, &queue(queued, 1));
            assert_eq!(batches_needed(&gather, 1), Some(batches));
        }
        assert_eq!(batches_needed(&gather, ENOUGH_BYTES), Some(1));
        for (arrived, batches) in [(24, 24), (9, 8), (1, 1)] {
            gather.record_wait(&queue(arrived, 1));
            assert_eq!(batches_needed(&gather, 1), Some(batches));
        }
    }
}
