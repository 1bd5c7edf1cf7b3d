//! How fast the collector goes.
//!
//! Clients go first, as long as there is room for what they write. Where there is none, nothing helps them more than room:
//! then the collector takes no pauses, and deletes first what may be deleted at once. Once there is room again, the rounds that
//! follow slow down step by step.

use std::time::Duration;

use super::{Collected, Collector};

/// How many times as fast as it is set a round may be.
const SPEEDUP_MAX: u32 = 16;
/// A collector that rests looks this often whether there still is room.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The shortest pause after a round that found nothing to do, while room is short. A disk may be full for weeks, so a round
/// that takes long is followed by a pause that is so many times as long.
const SHORT_PAUSE: Duration = Duration::from_secs(3);
const PAUSE_TO_ROUND: u32 = 3;
/// What is left of a pause then, so that others on this thread go on.
const MOMENT: Duration = Duration::from_millis(1);

/// How fast a round goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    /// So many times as fast as it is set, or faster where no client is served.
    Gentle(u32),
    /// Room is short: as fast as it can.
    Urgent,
}

impl Pace {
    /// The pace of the next round, after one that did this and one before that did that.
    pub fn next(self, is_short_of_room: bool, before: Collected, last: Collected) -> Pace {
        if is_short_of_room {
            return Pace::Urgent;
        }
        let speedup = match self {
            Pace::Gentle(speedup) => speedup,
            Pace::Urgent => SPEEDUP_MAX,
        };
        Pace::Gentle(match last.references > before.references {
            true => (2 * speedup).min(SPEEDUP_MAX),
            false => (speedup / 2).max(1),
        })
    }
}

impl Collector {
    /// Waits for the next round, which comes sooner as soon as room is short.
    pub(super) async fn pause(&self) {
        let clock = &self.coordinator.env.clock;
        let (began, whole) = (
            clock.monotonic(),
            Duration::from_millis(self.coordinator.limits.collect_pause_ms),
        );
        loop {
            let pause = match self.pace == Pace::Urgent || self.keeper().is_short_of_room() {
                true if self.collected != Collected::default() => return,
                true => whole.min(SHORT_PAUSE.max(PAUSE_TO_ROUND * self.took)),
                false => whole,
            };
            let left = pause.saturating_sub(clock.monotonic().saturating_sub(began));
            if left.is_zero() {
                return;
            }
            clock.sleep(left.min(LOOK_EVERY)).await;
        }
    }

    /// Takes the pace that is set, or a faster one where no client is served, or where there is more and more to do.
    pub(super) async fn rest(&self, steps: u64) {
        let share = self.coordinator.throttle.share_of(steps);
        let pause = match self.pace {
            Pace::Gentle(speedup) if !self.keeper().is_short_of_room() => {
                share / speedup.max(self.coordinator.throttle.speedup())
            }
            Pace::Gentle(_) | Pace::Urgent => share.min(MOMENT),
        };
        self.coordinator.env.clock.sleep(pause).await;
    }

    /// Takes the pace that is set while little dies, also where no client is served: what was found to live is asked
    /// about in every round again.
    pub(super) async fn stroll(&self, steps: u64) {
        let speedup = match self.pace {
            Pace::Gentle(speedup) => speedup,
            Pace::Urgent => SPEEDUP_MAX,
        };
        let pause = self.coordinator.throttle.share_of(steps) / speedup;
        self.coordinator.env.clock.sleep(pause).await;
    }
}
