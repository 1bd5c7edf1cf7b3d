//! Whether a node has anything to report to its peers in its periodic greetings.
//!
//! A node is *active* for a few intervals after it has committed or served a client, after its clock was set, after a
//! peer has restarted, and while its clock is not confirmed. An active node greets its peers in every interval, and
//! they greet it in return, which reads its clock and its load. Between idle nodes a greeting repeats the previous one,
//! so they are greeted rarely.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use trellis_locks::Mutex;
use trellis_spec::date::Trust;

use super::{CLIENT_ACTIVITY_WINDOW, EventTime, PeerTrust, as_us};

/// The number of intervals for which a node stays active.
const ACTIVE_INTERVALS: u32 = 3;
/// The two clocks are not read at the same instant, so smaller changes of their difference are noise.
const CLOCK_NOISE_US: u128 = 100_000;

/// The last activity of a node, and the values from whose changes it is detected.
#[derive(Default)]
pub(super) struct Activity {
    last: EventTime,
    commits: AtomicU64,
    /// The wall time minus the monotonic time, as of the last step of the clock.
    clock_offset_us: Mutex<i128>,
}

impl PeerTrust {
    /// Makes this node active.
    pub(super) fn record_activity(&self) {
        self.activity.last.set(self.env.clock.monotonic());
    }

    /// Reads the wall clock, and makes this node active if the clock was set since the last call. A peer may have
    /// read the clock before, and needs a new reading.
    pub(super) fn observe_clock(&self) -> u64 {
        let wall_us = self.env.clock.wall_us();
        let offset_us = i128::from(wall_us) - i128::from(as_us(self.env.clock.monotonic()));
        let mut last_offset_us = self.activity.clock_offset_us.lock();
        if offset_us.abs_diff(*last_offset_us) > CLOCK_NOISE_US {
            *last_offset_us = offset_us;
            self.record_activity();
        }
        wall_us
    }

    /// Whether this node was active at any time since `greeted_at`, a monotonic time. `commits` is its last durable
    /// commit.
    pub(super) fn was_active_since(&self, greeted_at: Duration, commits: u64, interval: Duration) -> bool {
        self.observe_clock();
        if self.activity.commits.swap(commits, Ordering::Relaxed) != commits
            || self.last_served.was_within(CLIENT_ACTIVITY_WINDOW, self.env.clock.monotonic())
            || self.clock.dates().trust != Trust::Confirmed
        {
            self.record_activity();
        }
        let now = self.env.clock.monotonic();
        let span = now.saturating_sub(greeted_at) + interval * ACTIVE_INTERVALS;
        self.activity.last.was_within(span, now)
    }
}
