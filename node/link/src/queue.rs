//! The send queue of a connection.
//!
//! The queue needs no limit of its own, because every request and reply in it holds credit in the connection's window.

use std::collections::VecDeque;

use tokio::task::yield_now;

use crate::frame::{Batch, Frame};
use crate::limits::ServingPermit;
use crate::sync::{Mutex, Notify};

/// No further frame is added to a batch that has reached this size.
const BATCH_FULL_BYTES: usize = 256 * 1024;

/// Outgoing frames, with many producers and a single writer task.
#[derive(Default)]
pub(crate) struct Queue {
    waiting: Mutex<Pending>,
    wake: Notify,
}

/// The contents of a [`Queue`].
#[derive(Default)]
pub(crate) struct Pending {
    pub frames: VecDeque<(Frame, Option<ServingPermit>)>,
    /// Only the newest ping and the newest pong are kept. They are sent ahead of `frames`.
    pub(crate) ping: Option<u64>,
    pub(crate) pong: Option<u64>,
    phase: Phase,
}

#[derive(Default, Clone, Copy)]
enum Phase {
    #[default]
    Open,
    /// The queued frames are written, and then the connection closes.
    Finishing,
    Closed,
}

impl Queue {
    /// Applies `add` and wakes the writer, unless the queue is closed.
    pub(crate) fn push(&self, add: impl FnOnce(&mut Pending)) {
        let mut waiting = self.waiting.lock().expect("the lock is not poisoned");
        match waiting.phase {
            Phase::Open | Phase::Finishing => add(&mut waiting),
            Phase::Closed => return,
        }
        drop(waiting);
        self.wake.notify_one();
    }

    /// Waits for the next batch. Returns `None` once the queue is finished and empty, or closed.
    pub(crate) async fn next(&self) -> Option<Batch> {
        while self.is_idle() {
            self.wake.notified().await;
        }
        // Tokio runs a woken task next. Without yielding, each frame would be written before other tasks can add
        // theirs.
        yield_now().await;
        self.take()
    }

    fn is_idle(&self) -> bool {
        let waiting = self.waiting.lock().expect("the lock is not poisoned");
        let is_empty = waiting.frames.is_empty() && waiting.ping.is_none() && waiting.pong.is_none();
        is_empty && matches!(waiting.phase, Phase::Open)
    }

    fn take(&self) -> Option<Batch> {
        let mut waiting = self.waiting.lock().expect("the lock is not poisoned");
        let mut batch = Batch::default();
        if let Some(number) = waiting.ping.take() {
            batch.push(Frame::Ping { number });
        }
        if let Some(number) = waiting.pong.take() {
            batch.push(Frame::Pong { number });
        }
        while batch.len() < BATCH_FULL_BYTES {
            // The permit is released before the frame is written, so the credit is available by the time the peer reads
            // the frame.
            let Some((frame, _permit)) = waiting.frames.pop_front() else {
                break;
            };
            batch.push(frame);
        }
        (batch.len() > 0).then(|| batch.seal())
    }

    /// Makes the writer stop once the queue is empty.
    pub(crate) fn finish(&self) {
        self.waiting.lock().expect("the lock is not poisoned").phase = Phase::Finishing;
        self.wake.notify_one();
    }

    /// Discards all queued and future frames.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting.lock().expect("the lock is not poisoned");
        let discarded = std::mem::take(&mut *waiting);
        waiting.phase = Phase::Closed;
        drop(waiting);
        drop(discarded);
    }
}
