//! The client requests that this node served during the last hour, in a history of fixed size.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::front::RequestMetrics;

/// The length of the interval that one sample covers. Intervals are aligned to the Unix epoch, so that the samples of
/// different nodes can be added.
pub const INTERVAL_MS: u64 = 30_000;
/// The number of intervals in the history, including the one in progress.
pub const INTERVALS: u64 = 120;
/// The upper bound of the first latency bucket. Each further bucket doubles it, and the last one is unbounded.
const FIRST_BOUND_US: u64 = 64;
const LATENCY_BUCKETS: usize = 22;

/// The totals of some requests. Nodes exchange it as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    pub client_errors: u64,
    pub server_errors: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// The number of requests in each latency bucket.
    latencies: [u64; LATENCY_BUCKETS],
}

impl Sample {
    pub fn requests(&self) -> u64 {
        self.latencies.iter().sum()
    }

    pub fn add(&mut self, other: &Sample) {
        self.client_errors += other.client_errors;
        self.server_errors += other.server_errors;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        for (sum, count) in self.latencies.iter_mut().zip(other.latencies) {
            *sum += count;
        }
    }

    /// Estimates a latency percentile by interpolating within its bucket. `None` if there were no requests.
    pub fn latency(&self, percentile: u64) -> Option<Duration> {
        // In hundredths of a request.
        let mut rank = self.requests() * percentile;
        for (bucket, count) in self.latencies.into_iter().enumerate() {
            let weight = count * 100;
            if count > 0 && rank <= weight {
                let upper = FIRST_BOUND_US << bucket;
                let lower = if bucket == 0 { 0 } else { upper / 2 };
                return Some(Duration::from_micros(lower + (upper - lower) * (rank * 1000 / weight) / 1000));
            }
            rank -= weight;
        }
        None
    }

    pub fn record(&mut self, request: &RequestMetrics) {
        self.client_errors += u64::from((400..500).contains(&request.status));
        self.server_errors += u64::from(request.status >= 500);
        self.received_bytes += request.received_bytes;
        self.sent_bytes += request.sent_bytes;
        let multiples = request.took.as_micros() / u128::from(FIRST_BOUND_US);
        let bucket = multiples.checked_ilog2().map_or(0, |log| log as usize + 1);
        self.latencies[bucket.min(LATENCY_BUCKETS - 1)] += 1;
    }
}

/// A ring of samples, each with the number of its interval. It is empty after a restart.
#[derive(Debug)]
pub struct TrafficHistory(Mutex<Vec<(u64, Sample)>>);

impl Default for TrafficHistory {
    fn default() -> Self {
        TrafficHistory(Mutex::new(vec![Default::default(); INTERVALS as usize]))
    }
}

impl TrafficHistory {
    /// Counts a request whose response started at `now_ms`.
    pub fn record(&self, now_ms: u64, request: &RequestMetrics) {
        let interval = now_ms / INTERVAL_MS;
        let mut ring = self.ring();
        let slot = &mut ring[(interval % INTERVALS) as usize];
        if slot.0 != interval {
            *slot = (interval, Sample::default());
        }
        slot.1.record(request);
    }

    /// The samples that have requests, by interval number. On an idle node, they can be older than an hour.
    pub fn samples(&self) -> Vec<(u64, Sample)> {
        let ring = self.ring();
        ring.iter().filter(|(_, sample)| sample.requests() > 0).cloned().collect()
    }

    fn ring(&self) -> MutexGuard<'_, Vec<(u64, Sample)>> {
        self.0.lock()
    }
}
