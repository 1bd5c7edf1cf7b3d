//! The rate limit of the garbage collector.
//!
//! Client requests have priority as long as there is free space for their writes. When space is short, the collector is
//! not throttled, and starts with the blocks that can be deleted immediately. Once there is space again, later rounds
//! slow down gradually.

use std::time::Duration;

use super::{CollectionCounts, Collector};
use crate::inventory::disk_share::DiskPermit;

/// The maximum multiple of the configured rate.
const SPEEDUP_MAX: u32 = 16;
/// The interval at which an idle collector checks for a shortage of space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum delay after a round that found no garbage while space is short. A disk can be full for weeks, so the
/// delay is also at least [`DELAY_PER_ROUND_FACTOR`] times the duration of the round.
const URGENT_DELAY: Duration = Duration::from_secs(3);
const DELAY_PER_ROUND_FACTOR: u32 = 3;
/// The delay between steps while space is short, which lets other tasks on this thread run.
const YIELD_DELAY: Duration = Duration::from_millis(1);

/// The speed of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Speed {
    /// This multiple of the configured rate, or faster on an idle node.
    Throttled(u32),
    /// Unthrottled, because space is short.
    Urgent,
}

impl Speed {
    /// The speed of the next round, given the results of the `last` round and the `previous` one.
    pub fn next(self, is_low_on_space: bool, previous: CollectionCounts, last: CollectionCounts) -> Speed {
        if is_low_on_space {
            return Speed::Urgent;
        }
        let speedup = match self {
            Speed::Throttled(speedup) => speedup,
            Speed::Urgent => SPEEDUP_MAX,
        };
        Speed::Throttled(if last.references > previous.references {
            (2 * speedup).min(SPEEDUP_MAX)
        } else {
            (speedup / 2).max(1)
        })
    }
}

impl Collector {
    /// The delay before the next round, or before the next check of the space. It is shortened as soon as space is short,
    /// and zero during a sweep.
    pub(super) fn remaining_delay(&self, waited: Duration) -> Duration {
        let interval = Duration::from_millis(self.coordinator.limits.gc_interval_ms);
        let delay = match self.speed == Speed::Urgent || self.block_store().is_low_on_space() {
            _ if self.sweep.is_behind => Duration::ZERO,
            true if self.collected() != CollectionCounts::default() => Duration::ZERO,
            true => interval.min(URGENT_DELAY.max(DELAY_PER_ROUND_FACTOR * self.last_round_duration)),
            false => interval,
        };
        delay.saturating_sub(waited).min(SPACE_CHECK_INTERVAL)
    }

    /// How long a round may spend on a sweep before it checks the candidates.
    pub(super) fn sweep_time(&self) -> Duration {
        match self.speed {
            Speed::Throttled(_) => Duration::from_millis(self.coordinator.limits.gc_interval_ms),
            Speed::Urgent => URGENT_DELAY,
        }
    }

    /// Waits for the share of disk time that background work has, unless space is short.
    pub(super) async fn disk_permit(&self) -> Option<DiskPermit<'_>> {
        match self.speed {
            Speed::Throttled(_) => Some(self.coordinator.replica.disk_permit().await),
            Speed::Urgent => None,
        }
    }

    /// Throttles steps that remove garbage. The rate is higher on an idle node, and if garbage accumulates.
    pub(super) async fn throttle_removals(&self, steps: u64) {
        let _lock = self.throttle_lock.lock().await;
        let base_delay = self.coordinator.throttle.duration_of(steps);
        let delay = match self.speed {
            Speed::Throttled(speedup) if !self.block_store().is_low_on_space() => {
                base_delay / speedup.max(self.coordinator.throttle.speedup())
            }
            Speed::Throttled(_) | Speed::Urgent => base_delay.min(YIELD_DELAY),
        };
        self.coordinator.env.clock.sleep(delay).await;
    }

    /// Throttles the sweep. An idle node does not speed it up, because it rarely finds garbage.
    pub(super) async fn throttle_live_checks(&self, steps: u64) {
        let speedup = match self.speed {
            Speed::Throttled(speedup) => speedup,
            Speed::Urgent => SPEEDUP_MAX,
        };
        let delay = self.coordinator.throttle.duration_of(steps) / speedup;
        self.coordinator.env.clock.sleep(delay).await;
    }
}
