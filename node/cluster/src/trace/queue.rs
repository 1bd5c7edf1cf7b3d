//! What was recorded and waits for the thread that writes it.
//!
//! Nobody who records waits for that thread: what finds no room is left out and counted.

use std::time::Duration;

use crate::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// When so much waits, the thread is woken before its time.
pub(super) const WAKE_BYTES: usize = 64 << 10;

/// See the module.
pub struct Queue {
    max_bytes: usize,
    waiting: Mutex<Waiting>,
    woken: Condvar,
}

#[derive(Default)]
struct Waiting {
    /// Whole frames.
    frames: Vec<u8>,
    /// Records that found no room behind these; there is none until they are taken.
    lost: u64,
    is_over: bool,
}

/// What is handed over.
pub(super) struct Handed {
    pub(super) frames: Vec<u8>,
    /// So many records are missing behind them.
    pub(super) lost: u64,
    /// Nothing will come after it.
    pub(super) is_last: bool,
}

impl Queue {
    /// One that takes no more frames once those that wait are longer than this.
    pub(super) fn new(max_bytes: usize) -> Self {
        Queue {
            max_bytes,
            waiting: Mutex::default(),
            woken: Condvar::new(),
        }
    }

    /// Whether a record finds room. If not, it is counted, and need not be made.
    pub(super) fn has_room(&self) -> bool {
        let mut waiting = self.waiting();
        let is_full = self.is_full(&waiting);
        waiting.lost += u64::from(is_full && !waiting.is_over);
        !is_full && !waiting.is_over
    }

    /// Takes the frame of a record, or counts it if there is no room.
    pub(super) fn append(&self, frame: &[u8]) {
        self.add(&mut self.waiting(), frame);
    }

    /// Takes no more, but for this last frame if there is one.
    pub(super) fn end(&self, last: Option<&[u8]>) {
        let mut waiting = self.waiting();
        last.into_iter().for_each(|last| self.add(&mut waiting, last));
        waiting.is_over = true;
        drop(waiting);
        self.woken.notify_all();
    }

    /// Hands over what is there.
    pub(super) fn take(&self) -> Handed {
        hand_over(&mut self.waiting(), Vec::new())
    }

    /// The same, once there is enough to be worth a write or this much time has passed. `room` takes what comes next.
    pub(super) fn take_after(&self, most: Duration, room: Vec<u8>) -> Handed {
        let is_little = |waiting: &mut Waiting| waiting.frames.len() < WAKE_BYTES && !waiting.is_over;
        let waited = self.woken.wait_timeout_while(self.waiting(), most, is_little);
        let (mut waiting, _) = waited.unwrap_or_else(PoisonError::into_inner);
        hand_over(&mut waiting, room)
    }

    fn add(&self, waiting: &mut Waiting, frame: &[u8]) {
        if waiting.is_over {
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

    fn is_full(&self, waiting: &Waiting) -> bool {
        waiting.frames.len() > self.max_bytes
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        // Nothing in it can be half done.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn hand_over(waiting: &mut Waiting, room: Vec<u8>) -> Handed {
    Handed {
        frames: std::mem::replace(&mut waiting.frames, room),
        lost: std::mem::take(&mut waiting.lost),
        is_last: waiting.is_over,
    }
}
