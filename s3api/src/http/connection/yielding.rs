//! Downloads offer their processor to other threads while small requests arrive.
//!
//! Linux lets a thread run until the next tick, 4 ms at 250 Hz, however nice it is; and a small request needs a processor once for
//! each node on its way. Yielding slows a download, much so beside busy programs. So it ends when nobody needs it.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::now;

/// A download yields after so many bytes.
pub(super) const TURN_BYTES: usize = 384 << 10;
/// For so long after a small request.
const YIELD_FOR: Duration = Duration::from_secs(1);

/// One for the process, whose ports and links share the processors.
static SMALL_REQUEST: LastRequest = LastRequest(Mutex::new(None));

struct LastRequest(Mutex<Option<Instant>>);

/// Makes all downloads of the process give way for a second. The front door calls it for its own small requests, a store for
/// those of its peers.
pub fn note_small_request() {
    SMALL_REQUEST.note(now());
}

/// A download has sent [`TURN_BYTES`].
pub(super) fn end_turn() {
    if SMALL_REQUEST.is_recent(now()) {
        std::thread::yield_now();
    }
}

impl LastRequest {
    fn note(&self, now: Instant) {
        *self.time() = Some(now);
    }

    fn is_recent(&self, now: Instant) -> bool {
        self.time().is_some_and(|time| now < time + YIELD_FOR)
    }

    fn time(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downloads_yield_for_a_while_after_each_small_request() {
        let (last, start) = (LastRequest(Mutex::new(None)), now());
        for time in [start, start + YIELD_FOR] {
            assert!(!last.is_recent(time));
            last.note(time);
            assert!(last.is_recent(time + YIELD_FOR / 2));
        }
    }
}
