//! The progress of a disk's writes, which reveals a stalled disk without writing to an idle one.

use std::sync::atomic::{AtomicU64, Ordering};

/// The state of the writes to one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteProgress {
    /// A number that changes whenever a write finishes.
    pub finished: u64,
    /// Whether a write is waiting for the disk.
    pub is_pending: bool,
}

/// Counts the writes that are pending, and those that have finished.
#[derive(Default)]
pub(crate) struct WriteCounter {
    pending: AtomicU64,
    finished: AtomicU64,
}

/// A write in progress. Dropping it counts the write as finished.
pub(crate) struct PendingWrite<'a>(&'a WriteCounter);

impl WriteCounter {
    pub(crate) fn begin(&self) -> PendingWrite<'_> {
        self.pending.fetch_add(1, Ordering::SeqCst);
        PendingWrite(self)
    }

    pub(crate) fn progress(&self) -> WriteProgress {
        let finished = self.finished.load(Ordering::SeqCst);
        let is_pending = self.pending.load(Ordering::SeqCst) > 0;
        WriteProgress { finished, is_pending }
    }
}

impl PendingWrite<'_> {
    /// Ends the write without counting it as finished.
    pub(crate) fn withdraw(self) {
        self.0.pending.fetch_sub(1, Ordering::SeqCst);
        std::mem::forget(self);
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        self.0.finished.fetch_add(1, Ordering::SeqCst);
        self.0.pending.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_pending_until_all_have_finished() {
        let counter = WriteCounter::default();
        let state = || (counter.progress().finished, counter.progress().is_pending);
        assert_eq!(state(), (0, false));
        let first = counter.begin();
        let second = counter.begin();
        drop(second);
        assert_eq!(state(), (1, true));
        drop(first);
        counter.begin().withdraw();
        assert_eq!(state(), (2, false));
    }
}
