//! Logs why session tokens were rejected. The client receives only S3's error, which does not name the failed check.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;
use trellis_locks::Mutex;

use super::connection::now;
use super::error::S3Error;

/// Anyone can send a token, so the number of lines is limited.
const LINES_PER_WINDOW: u32 = 60;
const WINDOW: Duration = Duration::from_secs(60);

static LIMITER: Mutex<Limiter> = Mutex::new(Limiter::new(LINES_PER_WINDOW));

/// Limits the number of log lines per minute.
pub(super) struct Limiter {
    lines_max: u32,
    window_start: Option<Instant>,
    logged: u32,
    omitted: u64,
}

impl Limiter {
    pub(super) const fn new(lines_max: u32) -> Limiter {
        Limiter { lines_max, window_start: None, logged: 0, omitted: 0 }
    }

    /// If a line may be logged now, returns the number of lines that were omitted since the previous one.
    pub(super) fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.window_start.is_none_or(|start| now >= start + WINDOW) {
            (self.window_start, self.logged) = (Some(now), 0);
        }
        if self.logged == self.lines_max {
            self.omitted += 1;
            return None;
        }
        self.logged += 1;
        Some(std::mem::take(&mut self.omitted))
    }
}

/// Logs the failed check, if `error` is the rejection of a token.
pub(crate) fn log(error: &S3Error, request_id: &str, address: Option<IpAddr>) {
    let Some(check) = error.token_rejection else { return };
    let admission = LIMITER.lock().admit(now());
    if let Some(omitted) = admission {
        let address = address.map(tracing::field::display);
        let omitted_lines = (omitted > 0).then_some(omitted);
        warn!(%request_id, address, reason = check.to_string(), omitted_lines, "session token rejected");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitted_lines_are_counted_in_the_next_window() {
        let mut limiter = Limiter::new(60);
        let start = now();
        assert_eq!((0..100).filter_map(|_| limiter.admit(start)).count(), 60);
        assert_eq!([0; 2].map(|_| limiter.admit(start + WINDOW)), [Some(40), Some(0)]);
    }
}
