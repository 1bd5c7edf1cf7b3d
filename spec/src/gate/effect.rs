//! The effect on an operation's outcome of the [gates](super) that its replies reported.
//!
//! A register attempt does not see gates, so its driver [combines](Gate::combined) them, and applies the result here.

use super::Gate;
use crate::flaw::{Flaw, Rules};
use crate::register::ConditionalOutcome;

/// What a coordinator must do before it returns the result of a read or a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadEffect {
    /// The result is valid only if the bucket's row shows that the bucket has not been deleted. The gate of a deleted
    /// bucket is closed on a majority, so no other read needs this check.
    pub checks_bucket: bool,
    /// If the read treated the bucket as unversioned, it must be repeated as a versioned one.
    pub needs_versioning: bool,
}

impl Gate {
    /// The effect on a read whose replies reported this gate.
    pub fn effect_on_read<R: Rules>(self) -> ReadEffect {
        ReadEffect {
            checks_bucket: self.is_closed() && !R::has_flaw(Flaw::ClosedGateReadTrusted),
            needs_versioning: self.invalidates_unversioned_read::<R>(),
        }
    }
}

impl<V> ConditionalOutcome<V> {
    /// The outcome of an unversioned conditional write whose replies reported `gate`. `is_object` is whether the row is
    /// that of an object, rather than one that versioning does not affect.
    #[must_use]
    pub fn behind_gate<R: Rules>(self, gate: Gate, is_object: bool) -> Self {
        // The attempt does not count a replica whose gate rejects its prepare, so it reports a missing quorum.
        let rejects_promises = gate == Gate::Closed || (is_object && gate.is_versioned());
        // A condition can fail on a read, which a closed gate admits. The deletion may have counted a tombstone that
        // only a minority holds, so a majority can still report the older object in a deleted bucket.
        let may_be_deleted = gate.is_closed() && !R::has_flaw(Flaw::ClosedGateConditionTrusted);
        match self {
            ConditionalOutcome::Written(_) if is_object && gate.invalidates_unversioned_swap::<R>() => {
                ConditionalOutcome::Unknown
            }
            ConditionalOutcome::Refused(_)
                if is_object && (may_be_deleted || gate.invalidates_unversioned_read::<R>()) =>
            {
                ConditionalOutcome::Gated
            }
            ConditionalOutcome::NoQuorum if rejects_promises => ConditionalOutcome::Gated,
            ConditionalOutcome::Written(_)
            | ConditionalOutcome::Refused(_)
            | ConditionalOutcome::Gated
            | ConditionalOutcome::Unknown
            | ConditionalOutcome::NoQuorum => self,
        }
    }
}
