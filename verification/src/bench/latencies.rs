//! Request latencies.

use std::time::Duration;

/// The latencies of one kind of request. Failed requests are only counted.
#[derive(Clone, Debug, Default)]
pub(super) struct Latencies {
    durations: Vec<Duration>,
    pub(super) failed: u64,
}

impl Latencies {
    /// Records a request. `None` means that it failed.
    pub(super) fn add(&mut self, latency: Option<Duration>) {
        self.failed += u64::from(latency.is_none());
        self.durations.extend(latency);
    }

    /// Merges and sorts the latencies of all clients.
    pub(super) fn merge(clients: impl IntoIterator<Item = Latencies>) -> Self {
        let mut all = Latencies::default();
        for client in clients {
            all.durations.extend(client.durations);
            all.failed += client.failed;
        }
        all.durations.sort_unstable();
        all
    }

    /// The number of successful requests.
    pub(super) fn count(&self) -> usize {
        self.durations.len()
    }

    /// A percentile in milliseconds, or `None` if no request succeeded. The latencies must have been sorted by
    /// [`Self::merge`].
    pub(super) fn percentile_ms(&self, percent: usize) -> Option<f64> {
        let last = self.durations.len().checked_sub(1)?;
        Some(self.durations[last * percent / 100].as_secs_f64() * 1e3)
    }
}
