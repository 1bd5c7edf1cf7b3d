//! The second source of time for a node without peers: the last date that it accepted, plus the time that it has run
//! since.
//!
//! That sum is never ahead of the true time, but it omits the time during which the node was off. A long shutdown is
//! therefore indistinguishable from a clock that is ahead, and in both cases the node accepts its clock after a grace
//! period. A clock that is far behind the sum is either wrong now or was wrong before, and only an operator can decide
//! which.

use serde::{Deserialize, Serialize};

use super::{Dates, Trust};
use crate::flaw::{Flaw, Rules};

const HOUR_US: u64 = 3_600_000_000;
/// A single node accepts a clock that is within this distance of its record.
pub const JUMP_MAX_US: u64 = 24 * HOUR_US;
/// A single node accepts a forward jump after it has run for this long.
pub const GRACE_US: u64 = 72 * HOUR_US;

/// The state that a single node persists about the date. All values are in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    /// The last accepted date, plus the running time since.
    expected_us: u64,
    /// The size of the forward jump that started the grace period, or zero.
    jump_us: u64,
    /// The running time since that jump.
    waited_us: u64,
}

impl Record {
    /// The record of a date that was just accepted.
    pub fn at(wall_us: u64) -> Self {
        Record { expected_us: wall_us, jump_us: 0, waited_us: 0 }
    }

    /// Whether this record must replace the one on disk, which happens once an hour and after a jump.
    pub fn supersedes(&self, stored: &Record) -> bool {
        self.jump_us != stored.jump_us || self.expected_us.abs_diff(stored.expected_us) >= HOUR_US
    }

    /// The record after `elapsed_us` of running time, when the clock shows `wall_us`.
    pub(super) fn advanced<R: Rules>(self, elapsed_us: u64, wall_us: u64) -> Self {
        let expected_us = self.expected_us.saturating_add(elapsed_us);
        let jump_us = wall_us.abs_diff(expected_us);
        let is_forward = wall_us > expected_us;
        let is_unguarded =
            if is_forward { R::has_flaw(Flaw::ForwardJumpAccepted) } else { R::has_flaw(Flaw::BackwardJumpAccepted) };
        if jump_us <= JUMP_MAX_US || is_unguarded {
            return Record::at(wall_us);
        }
        if !is_forward {
            return Record::at(expected_us);
        }
        // Only a much larger jump restarts the grace period, or it would never end on a node that is off every weekend.
        let (jump_us, waited_us) = if jump_us / 2 > self.jump_us {
            (jump_us, 0)
        } else {
            (self.jump_us, self.waited_us.saturating_add(elapsed_us))
        };
        if waited_us < GRACE_US { Record { expected_us, jump_us, waited_us } } else { Record::at(wall_us) }
    }

    /// The dates when the clock shows `wall_us`. Deletions use the earlier of the clock and the record, and writes the
    /// later one. A record that `is_stale` cannot date writes.
    pub(super) fn dates(&self, wall_us: u64, is_stale: bool) -> Dates {
        if wall_us == self.expected_us {
            return Dates::exact(wall_us);
        }
        let expected_us = self.expected_us;
        let remaining_us = (wall_us > expected_us).then(|| GRACE_US.saturating_sub(self.waited_us));
        Dates {
            trust: match remaining_us {
                None if is_stale => Trust::StartedBehind { expected_us },
                _ => Trust::Jumped { expected_us, remaining_us },
            },
            due_us: wall_us.min(expected_us),
            ..Dates::exact(wall_us.max(expected_us))
        }
    }
}
