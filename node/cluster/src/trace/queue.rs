//! The buffer between the threads that record and the thread that writes the trace.
//!
//! Recording never waits for the writer. Records that do not fit are dropped and counted.

use std::time::Duration;

use crate::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// The writer is woken early once this many bytes are buffered.
pub(super) const WAKE_BYTES: usize = 64 << 10;

/// A bounded buffer of encoded records, with many producers and one consumer.
pub struct Queue {
    max_bytes: usize,
    waiting: Mutex<Buffer>,
    woken: Condvar,
}

#[derive(Default)]
struct Buffer {
    /// Complete frames.
    frames: Vec<u8>,
    /// The number of records dropped after `frames`. All further records are dropped until the buffer is drained.
    lost: u64,
    is_ended: bool,
}

/// The contents of the buffer at the time it was drained.
pub(super) struct Drained {
    pub(super) frames: Vec<u8>,
    /// The number of records that were dropped after `frames`.
    pub(super) lost: u64,
    /// Whether the trace has ended.
    pub(super) is_last: bool,
}

impl Queue {
    /// Creates a queue that drops frames while more than `max_bytes` are buffered.
    pub(super) fn new(max_bytes: usize) -> Self {
        Queue {
            max_bytes,
            waiting: Mutex::default(),
            woken: Condvar::new(),
        }
    }

    /// Whether a record would be accepted. If the buffer is full, the record is counted as lost, and need not be
    /// encoded.
    pub(super) fn has_room(&self) -> bool {
        let mut waiting = self.waiting();
        let is_full = self.is_full(&waiting);
        waiting.lost += u64::from(is_full && !waiting.is_ended);
        !is_full && !waiting.is_ended
    }

    /// Appends a record's frame, or counts it as lost if the buffer is full.
    pub(super) fn append(&self, frame: &[u8]) {
        self.add(&mut self.waiting(), frame);
    }

    /// Appends the final frame, if any, and ignores all later ones.
    pub(super) fn end(&self, last: Option<&[u8]>) {
        let mut waiting = self.waiting();
        last.into_iter().for_each(|last| self.add(&mut waiting, last));
        waiting.is_ended = true;
        drop(waiting);
        self.woken.notify_all();
    }

    /// Drains the buffer.
    pub(super) fn take(&self) -> Drained {
        drain(&mut self.waiting(), Vec::new())
    }

    /// Drains the buffer once there is enough data to write, the trace has ended, or `timeout` has passed. `spare`
    /// becomes the new buffer.
    pub(super) fn take_after(&self, timeout: Duration, spare: Vec<u8>) -> Drained {
        let is_below_threshold = |waiting: &mut Buffer| waiting.frames.len() < WAKE_BYTES && !waiting.is_ended;
        let waited = self
            .woken
            .wait_timeout_while(self.waiting(), timeout, is_below_threshold);
        let (mut waiting, _) = waited.unwrap_or_else(PoisonError::into_inner);
        drain(&mut waiting, spare)
    }

    fn add(&self, waiting: &mut Buffer, frame: &[u8]) {
        if waiting.is_ended {
            return;
        }
        if self.is_full(waiting) {
            waiting.lost += 1;
            return;
        }
        let before = waiting.frames.len();
        waiting.frames.extend_from_slice(frame);
        if before < WAKE_BYTES && waiting.frames.len() >= WAKE_BYTES {
            self.woken.notify_all();
        }
    }

    fn is_full(&self, waiting: &Buffer) -> bool {
        waiting.frames.len() > self.max_bytes
    }

    fn waiting(&self) -> MutexGuard<'_, Buffer> {
        // A panic cannot leave the buffer inconsistent.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn drain(waiting: &mut Buffer, spare: Vec<u8>) -> Drained {
    Drained {
        frames: std::mem::replace(&mut waiting.frames, spare),
        lost: std::mem::take(&mut waiting.lost),
        is_last: waiting.is_ended,
    }
}
