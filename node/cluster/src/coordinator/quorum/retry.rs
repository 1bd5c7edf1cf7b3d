//! Backoff between attempts. An attempt that meets a higher stamp, such as that of a competing conditional write, waits
//! for a random time and retries with a fresh stamp.

use std::time::Duration;

use trellis_spec::stamp::Stamp;

use crate::coordinator::Coordinator;

/// Whether other operations are likely to compete for the row, which determines the backoff.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Contention {
    /// Conflicts are likely, so every retry backs off.
    Expected,
    /// Conflicts are rare, so the first two retries are immediate.
    Unlikely,
    /// Background work abandons its attempt, because settling above a client's proposal would force the client to
    /// retry.
    Yielding,
    /// The operation waits for an older [holder](trellis_spec::hold) of its key. Its retries do not preempt that one, and
    /// the key is idle from the release until the next retry, so the backoff stays short.
    Queued,
}

/// The number of retries of an operation, and the start of its latest attempt.
pub struct Retries {
    pub count: u32,
    pub started: Duration,
}

impl Retries {
    pub fn new(now: Duration) -> Self {
        Retries { count: 0, started: now }
    }

    /// Counts a retry, and returns the duration of the previous attempt.
    pub(crate) fn record_retry(&mut self, now: Duration) -> Duration {
        self.count += 1;
        let elapsed = now.saturating_sub(self.started);
        self.started = now;
        elapsed
    }
}

impl Coordinator {
    /// Whether the operation that used this stamp may still be in progress.
    pub(in crate::coordinator) fn is_recent(&self, stamp: Stamp) -> bool {
        let deadline_us = self.limits.request_deadline_ms.saturating_mul(1000);
        stamp.time.saturating_add(deadline_us) > self.env.clock.wall_us() && !self.is_far_ahead(stamp.time)
    }

    /// Sleeps for a random time. The bound is the duration of the previous attempt, doubled with each retry up to a
    /// limit.
    pub async fn back_off(&self, retries: &mut Retries, contention: Contention) {
        let elapsed = retries.record_retry(self.env.clock.monotonic());
        if contention == Contention::Unlikely && retries.count <= 2 {
            return;
        }
        let max_backoff = elapsed.max(Duration::from_millis(2)) * (1 << retries.count.min(5));
        let limit = Duration::from_millis(self.limits.contention_backoff_max_ms);
        let max_backoff = max_backoff.min(if contention == Contention::Queued { limit / 10 } else { limit });
        let fraction = u32::try_from(self.env.random_u64() % 1024).unwrap_or(0);
        self.env.clock.sleep(max_backoff * fraction / 1024).await;
        retries.started = self.env.clock.monotonic();
    }
}
