//! The send queue of a connection. Messages above a size limit are *long*, and *short* frames overtake them.
//!
//! The queue needs no limit of its own, because every request and reply in it holds credit in the connection's
//! flow-control window.
//!
//! Each batch has the short frames that are waiting, and then a limited share of the long ones, so neither kind starves
//! the other.

use std::collections::VecDeque;

use tokio::task::yield_now;

use crate::frame::{Batch, Frame};
use crate::limits::ServingPermit;
use crate::sync::{Mutex, Notify};

/// No further short frame is added to a batch that has reached this size.
const BATCH_FULL_BYTES: usize = 256 * 1024;

/// Outgoing frames, with many producers and a single writer task.
#[derive(Default)]
pub(crate) struct Queue {
    waiting: Mutex<Pending>,
    wake: Notify,
}

/// How much of a message had been sent when it was withdrawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    Nothing,
    Fragments,
    /// The message is not in the queue.
    Everything,
}

type Frames = VecDeque<(Frame, Option<ServingPermit>)>;

/// The contents of a [`Queue`].
#[derive(Default)]
pub(crate) struct Pending {
    pub(crate) short: Frames,
    pub(crate) long: Frames,
    /// Whether fragments of the first long frame have been sent.
    is_fragmented: bool,
    /// Only the newest ping and the newest pong are kept. They are sent ahead of all other frames.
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

impl Pending {
    fn take_long(&mut self, batch: &mut Batch, share_bytes: usize) {
        let start = batch.len();
        while batch.len() - start < share_bytes {
            let Some((mut frame, permit)) = self.long.pop_front() else {
                break;
            };
            let fragment = frame.split_fragment(share_bytes);
            self.is_fragmented = fragment.is_some();
            match fragment {
                Some(fragment) => {
                    batch.push(fragment);
                    self.long.push_front((frame, permit));
                }
                None => batch.push(frame),
            }
        }
    }
}

impl Queue {
    /// Applies `add` and wakes the writer, unless the queue is closed.
    pub(crate) fn push(&self, add: impl FnOnce(&mut Pending)) {
        let mut waiting = self.waiting.lock();
        match waiting.phase {
            Phase::Open | Phase::Finishing => add(&mut waiting),
            Phase::Closed => return,
        }
        drop(waiting);
        self.wake.notify_one();
    }

    /// Waits for the next batch. Returns `None` once the queue is finished and empty, or closed.
    pub(crate) async fn next(&self, share_bytes: usize) -> Option<Batch> {
        while self.is_idle() {
            self.wake.notified().await;
        }
        // Tokio runs a newly woken task next. If the writer did not yield, it would send each frame alone, before other
        // tasks could add theirs to the batch.
        yield_now().await;
        self.take(share_bytes)
    }

    /// Removes what remains of the request or reply with this number.
    pub(crate) fn withdraw(&self, number: u64) -> Sent {
        let mut waiting = self.waiting.lock();
        let has_number = |frame: &Frame| frame.message().is_some_and(|(queued, _)| queued == number);
        let position = |frames: &Frames| frames.iter().position(|(frame, _)| has_number(frame));
        if let Some(index) = position(&waiting.long) {
            waiting.long.remove(index);
            let was_fragmented = index == 0 && std::mem::take(&mut waiting.is_fragmented);
            return if was_fragmented { Sent::Fragments } else { Sent::Nothing };
        }
        match position(&waiting.short).and_then(|index| waiting.short.remove(index)) {
            Some(_) => Sent::Nothing,
            None => Sent::Everything,
        }
    }

    fn is_idle(&self) -> bool {
        let waiting = self.waiting.lock();
        let is_empty = waiting.short.is_empty() && waiting.long.is_empty();
        is_empty && waiting.ping.is_none() && waiting.pong.is_none() && matches!(waiting.phase, Phase::Open)
    }

    fn take(&self, share_bytes: usize) -> Option<Batch> {
        let mut waiting = self.waiting.lock();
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
            let Some((frame, _permit)) = waiting.short.pop_front() else {
                break;
            };
            batch.push(frame);
        }
        waiting.take_long(&mut batch, share_bytes);
        // The queue can be empty although it is open, because a frame was withdrawn after it had woken the writer.
        (!batch.is_empty() || matches!(waiting.phase, Phase::Open)).then(|| batch.seal())
    }

    /// Makes the writer stop once the queue is empty.
    pub(crate) fn finish(&self) {
        self.waiting.lock().phase = Phase::Finishing;
        self.wake.notify_one();
    }

    /// Discards all queued and future frames.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting.lock();
        let discarded = std::mem::take(&mut *waiting);
        waiting.phase = Phase::Closed;
        drop(waiting);
        drop(discarded);
    }
}
