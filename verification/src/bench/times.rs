//! Request latencies.

use std::time::Duration;

/// The latencies of one kind of request. Failed requests are only counted.
#[derive(Clone, Debug, Default)]
pub(super) struct Latencies {
    taken: Vec<Duration>,
    pub(super) failed: u64,
}

impl Latencies {
    /// Records a request. `None` means that it failed.
    pub(super) fn add(&mut self, taken: Option<Duration>) {
        self.failed += u64::from(taken.is_none());
        self.taken.extend(taken);
    }

    /// Merges and sorts the latencies of all clients.
    pub(super) fn of_all(clients: impl IntoIterator<Item = Latencies>) -> Self {
        let mut all = Latencies::default();
        for client in clients {
            all.taken.extend(client.taken);
            all.failed += client.failed;
        }
        all.taken.sort_unstable();
        all
    }

    /// The number of successful requests.
    pub(super) fn count(&self) -> usize {
        self.taken.len()
    }

    /// A percentile in milliseconds, or `None` if no request succeeded. The latencies must have been sorted by
    /// [`Self::of_all`].
    pub(super) fn percentile_ms(&self, percent: usize) -> Option<f64> {
        let last = self.taken.len().checked_sub(1)?;
        Some(self.taken[last * percent / 100].as_secs_f64() * 1e3)
    }
}
