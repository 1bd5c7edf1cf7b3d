//! The recent history of one problem on one node, which determines when the problem starts and ends for a destination.
//!
//! A problem *starts* when it has accumulated the destination's delay, and *ends* after a quiet period. A problem that
//! returns is *intermittent*. Its quiet period grows with its gaps, so that it is reported once and stays open.

use std::time::Duration;

/// The quiet period of an intermittent problem, as a multiple of its longest gap.
const QUIET_GAPS: u32 = 3;
/// The limits of [`recurrence_window`].
const WINDOW_DELAYS: u32 = 12;
const WINDOW_MIN: Duration = Duration::from_secs(3600);

/// The observations of one problem. The parameter `delay` of its methods is that of the destination.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The accumulated presence, between zero and the delay.
    level: Duration,
    /// Whether the level has ever reached the delay.
    has_started: bool,
    /// The duration of the current or last occurrence. `None` if this node has not seen the problem.
    present_for: Option<Duration>,
    /// The time since the last occurrence. `None` during an occurrence.
    absent_for: Option<Duration>,
    /// The longest time between two occurrences. `None` unless the problem is intermittent.
    longest_gap: Option<Duration>,
}

/// The longest gap after which a problem counts as intermittent, which is also the longest quiet period.
fn recurrence_window(delay: Duration) -> Duration {
    WINDOW_MIN.max(delay * WINDOW_DELAYS)
}

impl History {
    /// Records that the problem was present for this time.
    pub(super) fn record_presence(&mut self, elapsed: Duration, delay: Duration) {
        if let Some(gap) = self.absent_for.take()
            && self.present_for.take().is_some()
        {
            self.longest_gap = self.longest_gap.max(Some(gap));
        }
        let present_for = self.present_for.unwrap_or_default() + elapsed;
        self.present_for = Some(present_for);
        if present_for >= recurrence_window(delay) {
            self.longest_gap = None;
        }
        self.level = delay.min(self.level + elapsed);
        self.has_started |= self.is_due(delay);
    }

    /// Records that the problem was absent for this time, which cancels `1 / divisor` as much presence.
    pub(super) fn record_absence(&mut self, elapsed: Duration, divisor: u32, delay: Duration) {
        self.absent_for = Some(self.absent_for.unwrap_or_default() + elapsed);
        self.level = self.level.saturating_sub(elapsed / divisor);
        // Otherwise, a quick restart soon after an outage would be reported.
        if self.has_started && self.has_ended(delay) {
            self.reset_level();
        }
    }

    /// Makes the problem accumulate the entire delay again.
    pub(super) fn reset_level(&mut self) {
        self.level = Duration::ZERO;
    }

    /// Whether the problem has been present for long enough to be reported.
    pub(super) fn is_due(&self, delay: Duration) -> bool {
        self.level >= delay
    }

    pub(super) fn is_intermittent(&self) -> bool {
        self.longest_gap.is_some()
    }

    /// Whether the problem has been present in every round since its first one.
    pub(super) fn is_continuous(&self) -> bool {
        self.absent_for.is_none() && !self.is_intermittent()
    }

    /// Whether the problem has been absent for its quiet period.
    pub(super) fn has_ended(&self, delay: Duration) -> bool {
        let gaps = self.longest_gap.unwrap_or_default() * QUIET_GAPS;
        let quiet_period = gaps.clamp(delay, recurrence_window(delay));
        self.absent_for.is_some_and(|absent_for| absent_for >= quiet_period)
    }

    /// Whether another occurrence would be a new problem, so that this history is no longer needed.
    pub(super) fn has_expired(&self, delay: Duration) -> bool {
        if self.has_started {
            self.absent_for >= Some(recurrence_window(delay))
        } else {
            // The first round of a problem adds nothing to the level, so the level alone would expire too early.
            self.level.is_zero() && self.absent_for >= Some(2 * delay)
        }
    }
}
