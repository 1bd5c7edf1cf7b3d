//! Downloads yield the CPU to other threads while small requests are arriving.
//!
//! Linux lets a thread run until the next tick (4 ms at 250 Hz) whatever its nice value, and a small request waits for
//! a CPU once on each node that it passes. Yielding slows downloads, especially on a busy machine, so it stops when no
//! small requests arrive.

use std::time::Duration;

use tokio::time::Instant;
use trellis_locks::{Mutex, MutexGuard};

use super::now;

/// A download yields each time it has sent this many bytes.
pub(super) const YIELD_INTERVAL_BYTES: usize = 384 << 10;
/// How long downloads keep yielding after a small request.
const YIELD_FOR: Duration = Duration::from_secs(1);

/// The time of the last small request. It is global because all listeners and peer connections share the CPUs.
static SMALL_REQUEST: LastRequest = LastRequest(Mutex::new(None));

struct LastRequest(Mutex<Option<Instant>>);

/// Makes all downloads of the process yield the CPU regularly for one second. The S3 server calls this for small client
/// requests, and a store for small requests from its peers.
pub fn record_small_request() {
    SMALL_REQUEST.record(now());
}

/// Yields the CPU if there was a recent small request. A download calls this after every [`YIELD_INTERVAL_BYTES`].
pub(super) fn maybe_yield() {
    if SMALL_REQUEST.is_recent(now()) {
        std::thread::yield_now();
    }
}

impl LastRequest {
    fn record(&self, now: Instant) {
        *self.time() = Some(now);
    }

    fn is_recent(&self, now: Instant) -> bool {
        self.time().is_some_and(|time| now < time + YIELD_FOR)
    }

    fn time(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downloads_yield_for_a_while_after_each_small_request() {
        let last = LastRequest(Mutex::new(None));
        let start = now();
        for time in [start, start + YIELD_FOR] {
            assert!(!last.is_recent(time));
            last.record(time);
            assert!(last.is_recent(time + YIELD_FOR / 2));
        }
    }
}
