//! Measures how slowly a client transfers the memory that it holds in the [budget](super).
//!
//! A client's *lag* grows while the server waits for it, and shrinks with each transferred byte. Time that the server
//! spends on disks or peers does not count.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use trellis_locks::Mutex;

use crate::http::connection::activity::Activity;
use crate::http::connection::now;

/// A client that transfers at this rate has no lag.
const MIN_BYTES_PER_S: u64 = 128 << 10;
/// A client with this lag is slow.
pub(crate) const SLOW_LAG: Duration = Duration::from_secs(2);
/// The maximum lag, so that a client recovers from a pause.
const LAG_MAX: Duration = Duration::from_secs(10);
/// A client that has not completed a chunk for this long is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(60);

/// The client of one request.
pub(crate) struct Client {
    connection: Activity,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The number of chunks for which the server is waiting.
    pending_chunks: usize,
    /// When the server started to wait, or last saw progress while it was waiting.
    waiting_since: Option<Instant>,
    /// The lag at that time.
    lag: Duration,
    transferred_bytes: u64,
    is_evicted: bool,
}

/// Orders clients for eviction, highest first. Among slow clients, the one that loses the least progress comes first, so
/// that the others finish even if evicted clients keep retrying.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) is_stalled: bool,
    pub(super) is_slow: bool,
    transferred_bytes: Reverse<u64>,
}

impl Client {
    pub(crate) fn new(connection: &Activity) -> Arc<Client> {
        let client = Arc::new(Client { connection: connection.clone(), progress: Mutex::default() });
        connection.record_transfer(&client);
        client
    }

    /// Records that the server waits for the client to read or send a chunk.
    pub(crate) fn start_transfer(&self) {
        let mut progress = self.progress.lock();
        progress.pending_chunks += 1;
        progress.waiting_since.get_or_insert_with(now);
    }

    /// Records that a chunk of this size was transferred.
    pub(super) fn finish_transfer(&self, bytes: usize) {
        let now = now();
        let mut progress = self.progress.lock();
        let credit = Duration::from_micros(bytes as u64 * 1_000_000 / MIN_BYTES_PER_S);
        let lag = progress.lag + progress.waiting_time(now).unwrap_or_default();
        progress.lag = lag.saturating_sub(credit).min(LAG_MAX);
        progress.transferred_bytes += bytes as u64;
        progress.pending_chunks = progress.pending_chunks.saturating_sub(1);
        progress.waiting_since = (progress.pending_chunks > 0).then_some(now);
    }

    /// The client's lag, or zero if the server is not waiting for it.
    pub(crate) fn lag(&self, now: Instant) -> Duration {
        self.progress.lock().current_lag(now)
    }

    /// The client's rank. It is slow or stalled only while the server is waiting for it.
    pub(super) fn rank(&self, now: Instant) -> Rank {
        let progress = self.progress.lock();
        let waiting_time = progress.waiting_time(now);
        Rank {
            is_stalled: waiting_time.is_some_and(|time| time >= STALLED_AFTER),
            is_slow: progress.current_lag(now) >= SLOW_LAG,
            transferred_bytes: Reverse(progress.transferred_bytes),
        }
    }

    /// Closes the client's connection. That is the only way to free the buffers of the HTTP library.
    pub(super) fn evict(&self) {
        self.progress.lock().is_evicted = true;
        self.connection.evict();
    }

    pub(super) fn is_evicted(&self) -> bool {
        self.progress.lock().is_evicted
    }
}

impl Progress {
    fn current_lag(&self, now: Instant) -> Duration {
        self.waiting_time(now).map_or(Duration::ZERO, |time| self.lag + time)
    }

    fn waiting_time(&self, now: Instant) -> Option<Duration> {
        self.waiting_since.map(|since| now.saturating_duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_time_that_the_server_waits_makes_a_client_slow() {
        let client = Client::new(&Activity::new(1, 1));
        let is_slow_after = async |seconds, bytes| {
            for _ in 0..seconds {
                client.start_transfer();
                sleep(Duration::from_secs(1)).await;
                client.finish_transfer(bytes);
            }
            sleep(Duration::from_secs(60)).await;
            assert!(!client.rank(now()).is_slow);
            client.start_transfer();
            let rank = client.rank(now());
            client.finish_transfer(0);
            rank.is_slow
        };
        assert!(!is_slow_after(100, 128 << 10).await);
        assert!(is_slow_after(100, 64 << 10).await);
        assert!(!is_slow_after(2, 1 << 20).await);
    }
}
