//! Frames that wait for the socket, and the one task that writes them.
//!
//! Bounded by what may be in flight: requests and answers hold credit of a window.

use std::collections::VecDeque;

use tokio::task::yield_now;

use crate::frame::{Batch, Frame};
use crate::limits::Turn;
use crate::sync::{Mutex, Notify};

/// A batch takes no further frame once it has this size.
const BATCH_FULL_BYTES: usize = 256 * 1024;

/// See the module.
#[derive(Default)]
pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    wake: Notify,
}

/// What waits.
#[derive(Default)]
pub(crate) struct Waiting {
    pub frames: VecDeque<(Frame, Option<Turn>)>,
    /// At most one of each, the newest, and ahead of the frames.
    pub(crate) ping: Option<u64>,
    pub(crate) pong: Option<u64>,
    phase: Phase,
}

#[derive(Default, Clone, Copy)]
enum Phase {
    #[default]
    Open,
    /// What is queued is still written.
    Finishing,
    Closed,
}

impl Queue {
    /// Adds something, unless the connection is over.
    pub fn push(&self, add: impl FnOnce(&mut Waiting)) {
        let mut waiting = self.waiting.lock().expect("no holder panics");
        match waiting.phase {
            Phase::Open | Phase::Finishing => add(&mut waiting),
            Phase::Closed => return,
        }
        drop(waiting);
        self.wake.notify_one();
    }

    /// The frames to write next, as soon as there are any; nothing after the last.
    pub async fn next(&self) -> Option<Batch> {
        while self.is_idle() {
            self.wake.notified().await;
        }
        // A task that is woken runs next. Without this, each frame would be written before other tasks can add theirs.
        yield_now().await;
        self.take()
    }

    fn is_idle(&self) -> bool {
        let waiting = self.waiting.lock().expect("no holder panics");
        let is_empty = waiting.frames.is_empty() && waiting.ping.is_none() && waiting.pong.is_none();
        is_empty && matches!(waiting.phase, Phase::Open)
    }

    fn take(&self) -> Option<Batch> {
        let mut waiting = self.waiting.lock().expect("no holder panics");
        let mut batch = Batch::default();
        if let Some(number) = waiting.ping.take() {
            batch.push(Frame::Ping { number });
        }
        if let Some(number) = waiting.pong.take() {
            batch.push(Frame::Pong { number });
        }
        while batch.len() < BATCH_FULL_BYTES {
            // What the frame holds is dropped here, before it is written: when the peer reads the frame, it is free.
            let Some((frame, _holds)) = waiting.frames.pop_front() else {
                break;
            };
            batch.push(frame);
        }
        (batch.len() > 0).then(|| batch.seal())
    }

    /// What is queued is the last.
    pub fn finish(&self) {
        self.waiting.lock().expect("no holder panics").phase = Phase::Finishing;
        self.wake.notify_one();
    }

    /// The connection is over.
    pub fn close(&self) {
        let mut waiting = self.waiting.lock().expect("no holder panics");
        let gone = std::mem::take(&mut *waiting);
        waiting.phase = Phase::Closed;
        drop(waiting);
        drop(gone);
    }
}
