//! The grace period, for which data outlives its version so that downloads in progress can finish (model-checked as claim
//! `grace`).
//!
//! Blocks are deleted a grace period after the time in their deletion [mark](super::Mark), which a block gets when its
//! last reference is dropped. [`UnreadableSince`](super::UnreadableSince) supplies that time. Parts and manifest pages
//! are *dependent rows*, which are deleted a grace period after their version was found [dead](super::Dead): unable
//! ever to be current again.

use crate::flaw::{Flaw, Rules};
use crate::row::Row;

/// The grace periods of a cluster, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GracePeriods {
    /// The normal period.
    pub normal_ms: u64,
    /// The period on a node that is low on space, if it is shorter.
    pub low_space_ms: u64,
}

impl GracePeriods {
    /// The period that a node applies.
    pub fn period_ms(self, is_low_on_space: bool) -> u64 {
        if is_low_on_space { self.normal_ms.min(self.low_space_ms) } else { self.normal_ms }
    }

    /// Whether an object that a [local read](crate::local) with this staleness found is certain to still have its
    /// blocks. The shorter period applies, because any node may be low on space.
    pub fn covers_staleness<R: Rules>(self, staleness_ms: u64) -> bool {
        staleness_ms < self.period_ms(!R::has_flaw(Flaw::StaleReadIgnoresShortGrace))
    }
}

/// Whether a dependent row can be deleted, `dead_ms` after its version was found dead. An annotation need not wait,
/// because it is read in one step, and its blocks have their own grace period.
pub fn is_dependent_due<R: Rules>(row: &Row, dead_ms: u64, grace_ms: u64) -> bool {
    dead_ms >= grace_ms || row.annotation().is_some() || R::has_flaw(Flaw::DependentRowWithoutGrace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    #[test]
    fn staleness_must_be_below_the_shorter_period() {
        for (normal_ms, low_space_ms) in [(10, 20), (20, 10)] {
            let periods = GracePeriods { normal_ms, low_space_ms };
            assert!(periods.covers_staleness::<Sound>(9) && !periods.covers_staleness::<Sound>(10));
        }
    }
}
