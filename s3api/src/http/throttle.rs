//! Pauses between the chunks of a body, to keep it within a rate limit.

use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Sleep, sleep};

/// Delays each chunk of a body by the time that the previous chunk cost.
pub(crate) struct Throttle {
    /// Counts a chunk of this many bytes, and returns how long the next one must wait.
    charge: Box<dyn FnMut(u64) -> Duration + Send>,
    delay: Option<Pin<Box<Sleep>>>,
}

impl Throttle {
    pub(crate) fn new(charge: impl FnMut(u64) -> Duration + Send + 'static) -> Throttle {
        Throttle { charge: Box::new(charge), delay: None }
    }

    /// Returns `Ready` when the next chunk may be transferred.
    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(delay) = &mut self.delay {
            ready!(delay.as_mut().poll(cx));
            self.delay = None;
        }
        Poll::Ready(())
    }

    /// Records a transferred chunk.
    pub(crate) fn record(&mut self, bytes: usize) {
        let wait = (self.charge)(bytes as u64);
        self.delay = (!wait.is_zero()).then(|| Box::pin(sleep(wait)));
    }
}
