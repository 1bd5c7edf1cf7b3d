//! The expiry of idle uploads.
//!
//! An upload is idle if neither its row nor any part has been written for the idle period. Parts are separate rows, so a
//! part in flight is invisible until its deadline. A part that starts when the upload's row is older than half the idle
//! period therefore *renews* that row: it stores the same value again, which makes a concurrent abort fail. An upload
//! expires only after every part that started before the row reached that age has finished or timed out.

use crate::flaw::{Flaw, Rules};

/// Clock skew applies three times: to the node that writes the part, to its stamp, and to the node that scans.
const SKEWS: u64 = 3;

/// The periods that determine when an idle upload is aborted, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdlePeriods {
    /// An upload is idle after this time without a write.
    pub idle_us: u64,
    /// The longest time between the start of a part and its deadline.
    pub part_us: u64,
    /// The maximum clock skew.
    pub skew_us: u64,
}

impl IdlePeriods {
    /// Whether a part that starts now must renew an upload's row that was written at `row_us`.
    pub fn needs_renewal<R: Rules>(self, now_us: u64, row_us: u64) -> bool {
        now_us.saturating_sub(row_us) > self.idle_us / 2 && !R::has_flaw(Flaw::PartDoesNotRenewUpload)
    }

    /// Whether an upload has expired, given the times at which its row and its newest part were written. The time must
    /// be read first, then the row, and then the parts.
    pub fn has_expired<R: Rules>(self, now_us: u64, row_us: u64, part_us: u64) -> bool {
        let age_us = |since_us: u64| now_us.saturating_sub(since_us);
        let skew_us = if R::has_flaw(Flaw::IdleExpiryIgnoresSkew) { 0 } else { self.skew_us.saturating_mul(SKEWS) };
        let in_flight_us = (self.idle_us / 2).saturating_add(self.part_us).saturating_add(skew_us);
        age_us(row_us) > self.idle_us
            && (age_us(part_us) > self.idle_us || R::has_flaw(Flaw::IdleExpiryIgnoresParts))
            && (age_us(row_us) > in_flight_us || R::has_flaw(Flaw::IdleExpiryIgnoresPartsInFlight))
    }
}
