//! Trying again: an attempt that met a higher stamp, as a conditional write does that has a rival, pauses for a random time and
//! takes a fresh one.

use std::time::Duration;

use trellis_spec::stamp::Stamp;

use crate::coordinator::Coordinator;

/// Do others compete for the row, so that trying again at once would be rude?
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Contention {
    Expected,
    Unlikely,
    /// Work in the background gives way: a client above whose proposal it settled something would have to begin again.
    GivesWay,
}

/// How often an operation was tried, and since when the last try runs.
pub struct Tries {
    pub count: u32,
    pub begun: Duration,
}

impl Tries {
    pub fn new(now: Duration) -> Self {
        Tries { count: 0, begun: now }
    }

    /// Counts one more and tells how long the last one took.
    pub(crate) fn again(&mut self, now: Duration) -> Duration {
        self.count += 1;
        let took = now.saturating_sub(self.begun);
        self.begun = now;
        took
    }
}

impl Coordinator {
    /// May the operation that took this stamp still be under way?
    pub(in crate::coordinator) fn is_recent(&self, stamp: Stamp) -> bool {
        let deadline_us = self.limits.request_deadline_ms.saturating_mul(1000);
        stamp.time.saturating_add(deadline_us) > self.env.clock.wall_us() && !self.is_far_ahead(stamp.time)
    }

    /// A pause of a random part of what the last try took, longer with every try.
    pub async fn pause(&self, tries: &mut Tries, contention: Contention) {
        let took = tries.again(self.env.clock.monotonic());
        if contention == Contention::Unlikely && tries.count <= 2 {
            return;
        }
        let longest = took.max(Duration::from_millis(2)) * (1 << tries.count.min(5));
        let longest = longest.min(Duration::from_millis(self.limits.contention_pause_max_ms));
        let share = u32::try_from(self.env.random_u64() % 1024).unwrap_or(0);
        self.env.clock.sleep(longest * share / 1024).await;
        tries.begun = self.env.clock.monotonic();
    }
}
