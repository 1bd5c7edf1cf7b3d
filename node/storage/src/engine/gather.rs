//! How large a group of the log should be before it is written.
//!
//! A sync writes whole pages, and costs as much processor time as a small request. On a fast disk few batches arrive during one.
//! So where many write at once, the log waits for three quarters of them: the others keep the processors busy during the sync.

use std::time::Duration;

use crate::dirty::{Dirty, content_bytes};

/// A group waits no longer than this.
pub(super) const GATHER_MAX: Duration = Duration::from_millis(2);
/// Fewer writers than this never wait for each other.
const WRITERS_MIN: usize = 8;
/// A group of so many batches or bytes gains little from more.
const ENOUGH_BATCHES: usize = 24;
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
            || dirty.queued().len() >= (self.writers * 3 / 4).min(ENOUGH_BATCHES)
            || dirty.queued().map(content_bytes).sum::<usize>() >= ENOUGH_BYTES
    }

    /// The wait is over. If too few came, the next group waits for fewer than these.
    pub(super) fn waited(&mut self, dirty: &Dirty) {
        if !self.is_enough(dirty) {
            self.writers = (4 * dirty.queued().len()).saturating_sub(1) / 3;
        }
    }

    /// A group of so many batches was synced.
    pub(super) fn synced(&mut self, batches: usize, dirty: &Dirty) {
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
    fn a_group_waits_for_most_of_many_writers_until_they_stay_away() {
        let mut gather = Gather::default();
        let wanted = |gather: &Gather, bytes| (1..100).find(|batches| gather.is_enough(&queue(*batches, bytes)));
        for (synced, queued, batches) in [(1, 0, 1), (4, 3, 1), (7, 5, 9), (1, 0, 9), (500, 0, 24)] {
            gather.synced(synced, &queue(queued, 1));
            assert_eq!(wanted(&gather, 1), Some(batches));
        }
        assert_eq!(wanted(&gather, ENOUGH_BYTES), Some(1));
        for (came, batches) in [(24, 24), (9, 8), (1, 1)] {
            gather.waited(&queue(came, 1));
            assert_eq!(wanted(&gather, 1), Some(batches));
        }
    }
}
