//! The replica's use of the [date](trellis_spec::date).

use trellis_env::seeded::NodeRules;
use trellis_spec::date::Dates;
use trellis_spec::replica::Clock;
use trellis_storage::RowsError;

use super::Replica;

impl Replica {
    /// The time for each purpose. A replica without peer trust has no peers to compare its clock with.
    pub fn dates(&self) -> Dates {
        match self.peer_trust() {
            Some(peer_trust) => peer_trust.clock().dates(),
            None => Dates::exact(self.env.clock.wall_us()),
        }
    }

    /// The start of a grace period that begins now. Like the creation time of new data, it requires a confirmed clock,
    /// because a time in the past would end the period early.
    pub(crate) fn grace_start_us(&self) -> Option<u64> {
        let dates = self.dates();
        dates.trust.allows_writes().then_some(dates.creation_us)
    }

    /// Accepts the clock of a single node. Returns false in a cluster.
    pub async fn confirm_date(&self) -> Result<bool, RowsError> {
        match self.peer_trust() {
            Some(peer_trust) => peer_trust.clock().confirm(self.cells.rows.as_ref()).await,
            None => Ok(false),
        }
    }

    /// The time that new stamps are compared with.
    pub(super) fn now_us(&self) -> u64 {
        self.dates().admission::<NodeRules>(self.greatest_us())
    }

    /// One reading of the clock, for the replica's step.
    pub(super) fn clock(&self) -> Clock {
        let dates = self.dates();
        Clock {
            now_us: dates.admission::<NodeRules>(self.greatest_us()),
            skew_us: self.skew_us(),
            due_ms: dates.due_us / 1000,
        }
    }

    pub(super) fn skew_us(&self) -> u64 {
        self.limits.clock_skew_max_ms.saturating_mul(1000)
    }
}
