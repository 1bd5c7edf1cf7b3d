//! The buffer between the threads that record and the thread that writes the trace.
//!
//! Recording never waits for the writer. Records that do not fit are dropped and counted.

use std::time::Duration;

use crate::sync::{Condvar, Mutex, MutexGuard};

/// The writer is woken early once this many bytes are buffered.
pub(super) const WAKE_BYTES: usize = 64 << 10;

/// A bounded buffer of encoded records, with many producers and one consumer.
pub struct Queue {
    max_bytes: usize,
    buffer: Mutex<Buffer>,
    wakeup: Condvar,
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
        Queue { max_bytes, buffer: Mutex::default(), wakeup: Condvar::new() }
    }

    /// Whether a record would be accepted. If the buffer is full, the record is counted as lost, and need not be
    /// encoded.
    pub(super) fn has_capacity(&self) -> bool {
        let mut buffer = self.buffer();
        let is_full = self.is_full(&buffer);
        buffer.lost += u64::from(is_full && !buffer.is_ended);
        !is_full && !buffer.is_ended
    }

    /// Appends a record's frame, or counts it as lost if the buffer is full.
    pub(super) fn append(&self, frame: &[u8]) {
        self.add(&mut self.buffer(), frame);
    }

    /// Appends the final frame, if any, and ignores all later ones.
    pub(super) fn end(&self, last: Option<&[u8]>) {
        let mut buffer = self.buffer();
        last.into_iter().for_each(|last| self.add(&mut buffer, last));
        buffer.is_ended = true;
        drop(buffer);
        self.wakeup.notify_all();
    }

    /// Drains the buffer.
    pub(super) fn take(&self) -> Drained {
        drain(&mut self.buffer(), Vec::new())
    }

    /// Drains the buffer once there is enough data to write, the trace has ended, or `timeout` has passed. `spare`
    /// becomes the new buffer.
    pub(super) fn take_after(&self, timeout: Duration, spare: Vec<u8>) -> Drained {
        let is_below_threshold = |buffer: &mut Buffer| buffer.frames.len() < WAKE_BYTES && !buffer.is_ended;
        let mut buffer = self.wakeup.wait_timeout_while(self.buffer(), timeout, is_below_threshold);
        drain(&mut buffer, spare)
    }

    fn add(&self, buffer: &mut Buffer, frame: &[u8]) {
        if buffer.is_ended {
            return;
        }
        if self.is_full(buffer) {
            buffer.lost += 1;
            return;
        }
        let previous_len = buffer.frames.len();
        buffer.frames.extend_from_slice(frame);
        if previous_len < WAKE_BYTES && buffer.frames.len() >= WAKE_BYTES {
            self.wakeup.notify_all();
        }
    }

    fn is_full(&self, buffer: &Buffer) -> bool {
        buffer.frames.len() > self.max_bytes
    }

    fn buffer(&self) -> MutexGuard<'_, Buffer> {
        // A panic cannot leave the buffer inconsistent.
        self.buffer.lock()
    }
}

fn drain(buffer: &mut Buffer, spare: Vec<u8>) -> Drained {
    Drained {
        frames: std::mem::replace(&mut buffer.frames, spare),
        lost: std::mem::take(&mut buffer.lost),
        is_last: buffer.is_ended,
    }
}
