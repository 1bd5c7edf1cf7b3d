//! Byte counts and measured rates of the connections with one peer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use trellis_locks::{Mutex, MutexGuard};

use crate::Lane;

/// The smallest transfer that is measured. The duration of a shorter one depends mostly on latency.
pub(crate) const MEASURED_MIN_BYTES: usize = 16 << 10;
/// A rate is reported once it is based on this many bytes.
const SAMPLE_MIN_BYTES: u64 = 256 << 10;
/// Older samples lose half their weight whenever the samples cover more than this much time.
const SAMPLE_PERIOD: Duration = Duration::from_secs(4);

/// The bytes of this node's own calls to one peer on one lane. They include partial messages and exclude pings, so they
/// grow only while calls advance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Bytes of requests.
    pub sent_bytes: u64,
    /// Bytes of replies.
    pub received_bytes: u64,
}

impl Progress {
    /// The bytes in both directions.
    pub fn total_bytes(self) -> u64 {
        self.sent_bytes + self.received_bytes
    }
}

/// All traffic between this node and one peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Traffic to the peer.
    pub sent: Flow,
    /// Traffic from the peer.
    pub received: Flow,
}

/// The traffic in one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Flow {
    /// The bytes of all frames since this node started, without the overhead of TLS and TCP.
    pub total_bytes: u64,
    /// The rate at which blocks were last transferred, not counting idle time. `None` until it has been measured.
    pub bytes_per_second: Option<u64>,
}

/// Estimates a rate from transfers that may overlap. The time between transfers does not count.
#[derive(Debug, Default)]
pub struct RateEstimate {
    bytes: u64,
    busy: Duration,
    last_end: Duration,
    is_known: bool,
}

impl RateEstimate {
    /// Records a transfer that lasted from `start` to `end` on the monotonic clock.
    pub fn record(&mut self, bytes: usize, start: Duration, end: Duration) {
        if self.busy > SAMPLE_PERIOD {
            self.bytes /= 2;
            self.busy /= 2;
        }
        self.bytes += bytes as u64;
        self.busy += end.saturating_sub(start.max(self.last_end));
        self.last_end = self.last_end.max(end);
        self.is_known |= self.bytes >= SAMPLE_MIN_BYTES;
    }

    /// The estimated rate, or `None` until enough bytes have been transferred.
    pub fn bytes_per_second(&self) -> Option<u64> {
        let rate = u128::from(self.bytes) * 1_000_000 / self.busy.as_micros().max(1);
        self.is_known.then(|| u64::try_from(rate).unwrap_or(u64::MAX))
    }
}

/// The meters of one peer. All its connections share them, and they outlast reconnections.
#[derive(Default)]
pub(crate) struct Meters {
    pub(crate) sent: Meter,
    pub(crate) received: Meter,
}

impl Meters {
    pub(crate) fn progress(&self, lane: Lane) -> Progress {
        Progress {
            sent_bytes: self.sent.own_calls(lane).load(Ordering::Relaxed),
            received_bytes: self.received.own_calls(lane).load(Ordering::Relaxed),
        }
    }

    pub(crate) fn traffic(&self) -> Traffic {
        Traffic { sent: self.sent.flow(), received: self.received.flow() }
    }
}

/// Measures one direction.
#[derive(Default)]
pub(crate) struct Meter {
    total_bytes: AtomicU64,
    own_control_bytes: AtomicU64,
    own_bulk_bytes: AtomicU64,
    rate: Mutex<RateEstimate>,
}

impl Meter {
    /// Counts bytes. `own_call_lane` is their lane if they belong to a call that this node has made.
    pub(crate) fn count(&self, bytes: usize, own_call_lane: Option<Lane>) {
        self.total_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if let Some(lane) = own_call_lane {
            self.own_calls(lane).fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn rate(&self) -> MutexGuard<'_, RateEstimate> {
        self.rate.lock()
    }

    fn flow(&self) -> Flow {
        Flow { total_bytes: self.total_bytes(), bytes_per_second: self.rate().bytes_per_second() }
    }

    fn own_calls(&self, lane: Lane) -> &AtomicU64 {
        match lane {
            Lane::Control => &self.own_control_bytes,
            Lane::Bulk => &self.own_bulk_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn rate_ignores_idle_time_and_counts_overlapping_time_once() {
        let mut rate = RateEstimate::default();
        assert_eq!(rate.bytes_per_second(), None);
        rate.record(1_000_000, seconds(0), seconds(1));
        rate.record(1_000_000, seconds(0), seconds(2));
        rate.record(1_000_000, seconds(100), seconds(101));
        assert_eq!(rate.bytes_per_second(), Some(1_000_000));
    }

    #[test]
    fn rate_follows_a_link_that_slows_down() {
        let mut rate = RateEstimate::default();
        rate.record(100_000_000, seconds(0), seconds(1));
        (1..40).for_each(|second| rate.record(250_000, seconds(second), seconds(second + 1)));
        assert!(rate.bytes_per_second().unwrap() < 260_000);
    }
}
