//! Bucket gates, which serialise the deletion of a bucket with writes to it (model-checked as claim C12).
//!
//! Each [shard](crate::shard) of a bucket's index has a *gate* row in the partition of its objects. A replica checks
//! the gate in the transaction that accepts an object, and rejects live values while the gate is closed. A deletion has
//! four steps:
//!
//! 1. *Claim* the bucket: set its row to `Deleting`, with this deletion as the owner, by compare-and-swap.
//! 2. Close the gate on a majority.
//! 3. List the bucket, counting only replicas whose gate *this* deletion closed, and ignoring later reports from other
//!    replicas about the listed rows.
//! 4. Record the decision with a compare-and-swap on the bucket's row.
//!
//! Every acknowledged object is on a majority, so one of the counted replicas accepted it before its gate closed, and
//! lists it.
//!
//! A closed gate also rejects the promises for a conditional write. Otherwise, a conditional delete could succeed in a
//! deleted bucket, on a value that a failed write left on a replica that the deletion did not count.
//!
//! Only the bucket's [contents](Contents) are listed; incomplete uploads are deleted with the bucket. The completion of
//! a multipart upload writes its object through the gate like any other write, so either the deletion finds the object
//! or a majority of gates rejects it. Once the bucket's row records the deletion, and no earlier, everything in the
//! bucket [is dead](contents_are_dead) and can be collected, regardless of the state of its upload rows, which can no
//! longer change.
//!
//! A gate is written under the ballot of the bucket row state that it reflects. That ballot increases with every
//! change, so a delayed message from a superseded deletion cannot override the decision of a newer one.
//!
//! # Versioning (claim V7)
//!
//! The gate also reflects the bucket's versioning state, because coordinators work from a cached bucket row.
//!
//! - A versioned request carries the gate that its coordinator derived from the bucket's row. A replica
//!   [adopts](GateState::adopted) that gate if it is newer, so every replica that has served such a request has a
//!   versioned gate, which it never loses.
//! - A versioned gate [rejects](Gate::refuses_unversioned) unversioned writes to objects, and
//!   [invalidates](Gate::invalidates_unversioned_read) the unversioned reads that encounter it. The coordinator then
//!   reads the bucket's row again. An unversioned conditional write that
//!   [encounters](Gate::invalidates_unversioned_swap) it has an unknown outcome.
//! - A gate with versioning enabled [rejects](GateState::refuses_versioned) changes that assume it is suspended.
//! - A stale coordinator can still leave a null version on a minority, which later replaces the previous null version.
//!   Before the null version is locked, the key is therefore reconciled on [every
//!   replica](null_lock_needs_all_replicas).
//! - A replica that joins later [stores the gates](crate::layout::Sync::entering) before it serves a request, and no
//!   [read](crate::register::Read) carries a value from one quorum to another.

mod contents;
mod effect;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::machine::Machine;
use crate::register::{Accepted, OpId, Purpose, Request, Value, WriteKind};
use crate::row::BucketState;
use crate::stamp::Stamp;

pub use crate::row::Gate;
pub use contents::{Contents, Table, admits_change, discard_request};
pub use effect::ReadEffect;

/// A gate as stored on one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GateState {
    /// Whether the gate is open, and the bucket's versioning state.
    pub gate: Gate,
    /// The ballot of the bucket row state that the gate reflects.
    pub ballot: Stamp,
}

impl Gate {
    /// Whether a gate in this state rejects the request: it would store a live value, or start a conditional write.
    pub fn refuses<V: Value, R: Rules>(self, request: &Request<V>) -> bool {
        let is_live = |new: &Accepted<V>| new.content.live().is_some();
        match request {
            Request::Write(new) | Request::WriteBack(new) | Request::Accept(new) => {
                self.is_closed() && is_live(new) && !R::has_flaw(Flaw::GateUnchecked)
            }
            Request::Prepare { purpose: Purpose::Reserve { kind, .. }, .. } => {
                self.is_closed() && *kind != WriteKind::Tombstone && !R::has_flaw(Flaw::GateUnchecked)
            }
            // A versioned gate rejects these promises in `refuses_unversioned`, because a versioned key needs ballots
            // to discard its failed attempts.
            Request::Prepare { purpose, .. } => {
                self == Gate::Closed && *purpose == Purpose::Propose && !R::has_flaw(Flaw::ClosedGatePromises)
            }
            Request::Read(_) => false,
        }
    }

    /// Whether the bucket is being deleted, or has been.
    pub fn is_closed(self) -> bool {
        matches!(self, Gate::Closed | Gate::ClosedVersioned)
    }

    /// Whether versioning has ever been enabled or suspended in the bucket.
    pub fn is_versioned(self) -> bool {
        !matches!(self, Gate::Open | Gate::Closed)
    }

    /// Combines the reports of two replicas. The result is closed if either is, and versioned if either is.
    pub fn combined(self, other: Gate) -> Gate {
        match (self.is_closed() || other.is_closed(), self.is_versioned() || other.is_versioned()) {
            (true, true) => Gate::ClosedVersioned,
            (true, false) => Gate::Closed,
            (false, _) => self.max(other),
        }
    }

    /// Whether the gate rejects an unversioned request for an object's row. Repairs are admitted, because they only
    /// carry a value that some replica already holds.
    pub fn refuses_unversioned<V, R: Rules>(self, request: &Request<V>) -> bool {
        let is_new = match request {
            Request::Write(_) => true,
            Request::Prepare { purpose, .. } => *purpose != Purpose::Settle,
            Request::Read(_) | Request::WriteBack(_) | Request::Accept(_) => false,
        };
        is_new && self.is_versioned() && !R::has_flaw(Flaw::UnversionedWriteAdmitted)
    }

    /// Whether an unversioned read must be repeated as a versioned one. `self` combines the gates in its replies.
    pub fn invalidates_unversioned_read<R: Rules>(self) -> bool {
        self.is_versioned() && !R::has_flaw(Flaw::UnversionedReadTrusted)
    }

    /// Whether an unversioned conditional write that a quorum accepted must report an unknown outcome. `self` combines
    /// the gates in its replies. A replica cannot distinguish its proposal from a repair, so a versioned write may have
    /// succeeded on the same condition after the promises were made.
    pub fn invalidates_unversioned_swap<R: Rules>(self) -> bool {
        self.is_versioned() && !R::has_flaw(Flaw::UnversionedSwapTrusted)
    }
}

/// Whether every replica, rather than a quorum, must take part in the reconciliation that precedes the first lock of a
/// null version.
pub fn null_lock_needs_all_replicas<R: Rules>() -> bool {
    !R::has_flaw(Flaw::NullVersionLockedOnQuorum)
}

impl GateState {
    /// Whether a reply from a replica with this gate counts for the listing of the deletion that closed gates under
    /// `ballot`.
    pub fn counts_for<R: Rules>(self, ballot: Stamp) -> bool {
        (self.gate.is_closed() && self.ballot == ballot) || R::has_flaw(Flaw::ListBeforeGate)
    }

    /// The gate that a replica stores, durably, before it responds to a versioned request that carries `carried`.
    pub fn adopted<R: Rules>(self, carried: GateState) -> Option<GateState> {
        (carried.ballot > self.ballot && !R::has_flaw(Flaw::VersionedGateNotAdopted)).then_some(carried)
    }

    /// Whether this gate, after adoption, rejects a versioned request that carries `carried`.
    pub fn refuses_versioned<V, R: Rules>(self, carried: GateState, request: &Request<V>) -> bool {
        let is_stale = self.gate == Gate::Enabled && carried.gate == Gate::Suspended;
        is_stale && !matches!(request, Request::Read(_)) && !R::has_flaw(Flaw::SuspendedWriteAdmitted)
    }
}

/// The next action of a bucket deletion. The driver runs it as a register operation or a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DeletionStep {
    /// Change the bucket's row from active to deleting by compare-and-swap, and record this deletion as the owner. If
    /// another deletion owns the row, take it over.
    Claim,
    /// Write the gate under this ballot, without retrying under a higher one. A replica with a newer gate rejects the
    /// write.
    SetGate(GateState),
    /// List the bucket to find a live row, counting only replicas whose gate was closed under this ballot. Rows on
    /// which the replicas disagree are not read again: [`Page::emptiness`](crate::listing::Page::emptiness) evaluates
    /// the counted replies.
    List(Stamp),
    /// Record this decision in the bucket's row by compare-and-swap, provided that this deletion still owns the row.
    Decide(DeletionDecision),
    /// The deletion has finished.
    Done(DeletionOutcome),
}

/// The state to which a deletion changes the bucket's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DeletionDecision {
    /// The bucket contains objects, and becomes active again.
    Active,
    /// The bucket is empty, and is deleted permanently.
    Deleted,
}

/// The result of a bucket deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DeletionOutcome {
    /// The bucket is deleted; its name may be removed.
    Deleted,
    /// The bucket contains objects, and accepts writes again.
    NotEmpty,
    /// Another deletion took over before this one recorded a decision.
    Overtaken,
}

/// The result of a compare-and-swap on the bucket's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SwapOutcome {
    /// The row was changed under this ballot.
    Under(Stamp),
    /// The row did not have the expected value.
    Lost,
}

/// Whether a listing found the bucket empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Emptiness {
    /// The listing found no live row.
    Empty,
    /// The listing found at least one live row.
    Live,
}

/// The coordinator's state machine for the deletion of one bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Deletion {
    /// The bucket row is being claimed.
    #[default]
    Claiming,
    /// The gate is being closed under the claim's ballot.
    Closing(Stamp),
    /// The bucket is being listed.
    Listing(Stamp),
    /// The decision is being written to the bucket's row.
    Deciding(DeletionDecision),
    /// The gate is being opened again under the decision's ballot.
    Opening(Stamp),
    /// The deletion has finished.
    Over(DeletionOutcome),
}

impl Deletion {
    /// The next action.
    pub const fn step(&self) -> DeletionStep {
        match *self {
            Deletion::Claiming => DeletionStep::Claim,
            Deletion::Closing(ballot) => DeletionStep::SetGate(GateState { gate: Gate::Closed, ballot }),
            Deletion::Listing(ballot) => DeletionStep::List(ballot),
            Deletion::Deciding(decision) => DeletionStep::Decide(decision),
            Deletion::Opening(ballot) => DeletionStep::SetGate(GateState { gate: Gate::Open, ballot }),
            Deletion::Over(outcome) => DeletionStep::Done(outcome),
        }
    }

    /// Handles the result of writing the claim or the decision to the bucket's row.
    pub fn on_swapped(self, outcome: SwapOutcome) -> Self {
        match (self, outcome) {
            (_, SwapOutcome::Lost) => Deletion::Over(DeletionOutcome::Overtaken),
            (Deletion::Claiming, SwapOutcome::Under(ballot)) => Deletion::Closing(ballot),
            (Deletion::Deciding(DeletionDecision::Active), SwapOutcome::Under(ballot)) => Deletion::Opening(ballot),
            (Deletion::Deciding(DeletionDecision::Deleted), SwapOutcome::Under(_)) => {
                Deletion::Over(DeletionOutcome::Deleted)
            }
            (Deletion::Closing(_) | Deletion::Listing(_) | Deletion::Opening(_) | Deletion::Over(_), _) => self,
        }
    }

    /// Handles the result of writing the gate.
    pub fn on_gate(self, outcome: GateOutcome) -> Self {
        match (self, outcome) {
            (Deletion::Closing(_), GateOutcome::Newer) => Deletion::Over(DeletionOutcome::Overtaken),
            (Deletion::Closing(ballot), GateOutcome::Set) => Deletion::Listing(ballot),
            // The decision is already recorded, whether this write or a newer one set the gate.
            (Deletion::Opening(_), _) => Deletion::Over(DeletionOutcome::NotEmpty),
            (Deletion::Claiming | Deletion::Listing(_) | Deletion::Deciding(_) | Deletion::Over(_), _) => self,
        }
    }

    /// Handles a view change. New replicas must close their gates before they can be counted, so the write that closes
    /// the gate is repeated under the same ballot.
    pub fn on_view(self) -> Self {
        match self {
            Deletion::Listing(ballot) => Deletion::Closing(ballot),
            Deletion::Claiming | Deletion::Closing(_) | Deletion::Deciding(_) => self,
            Deletion::Opening(_) | Deletion::Over(_) => self,
        }
    }

    /// Handles the result of the listing.
    pub fn on_listed(self, emptiness: Emptiness) -> Self {
        match (self, emptiness) {
            (Deletion::Listing(_), Emptiness::Empty) => Deletion::Deciding(DeletionDecision::Deleted),
            (Deletion::Listing(_), Emptiness::Live) => Deletion::Deciding(DeletionDecision::Active),
            (Deletion::Claiming | Deletion::Closing(_) | Deletion::Deciding(_) | Deletion::Opening(_), _) => self,
            (Deletion::Over(_), _) => self,
        }
    }
}

/// An input to a [`Deletion`]. Each variant corresponds to one of its methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionInput {
    /// A compare-and-swap on the bucket's row has finished.
    Swapped(SwapOutcome),
    /// A write of the gate has finished.
    Gate(GateOutcome),
    /// The view has advanced.
    View,
    /// The listing has finished.
    Listed(Emptiness),
}

impl Machine<DeletionInput> for Deletion {
    type Step = DeletionStep;

    fn on(&mut self, input: DeletionInput) -> DeletionStep {
        *self = match input {
            DeletionInput::Swapped(outcome) => self.on_swapped(outcome),
            DeletionInput::Gate(outcome) => self.on_gate(outcome),
            DeletionInput::View => self.on_view(),
            DeletionInput::Listed(emptiness) => self.on_listed(emptiness),
        };
        self.step()
    }
}

/// Whether all contents of a bucket are garbage, given its `state` from a linearizable read. A deletion in progress is
/// not enough: it may still find an object whose upload was completed before the gates closed, and the bucket then
/// remains.
pub fn contents_are_dead<R: Rules>(state: &BucketState) -> bool {
    match state {
        BucketState::Active => false,
        BucketState::Deleting { .. } => R::has_flaw(Flaw::BucketGoneWhenClaimed),
        BucketState::Deleted => !R::has_flaw(Flaw::UploadOutlivesBucket),
    }
}

/// Whether the deletion `deletion` may record its decision for a bucket that the deletion `owner` claimed last.
pub fn may_decide<R: Rules>(owner: OpId, deletion: OpId) -> bool {
    owner == deletion || R::has_flaw(Flaw::DeletionNotOwned)
}

/// The result of writing a gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum GateOutcome {
    /// A majority has stored the gate.
    Set,
    /// Some replica has a newer gate.
    Newer,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    #[test]
    fn versioned_gate_rejects_new_proposals_but_admits_repairs() {
        let is_rejected = |gate: Gate, purpose| {
            let ballot = Stamp::new(5, 1);
            gate.refuses_unversioned::<(), Sound>(&Request::Prepare { ballot, purpose })
        };
        assert!(is_rejected(Gate::Enabled, Purpose::Propose));
        assert!(!is_rejected(Gate::Enabled, Purpose::Settle) && !is_rejected(Gate::Open, Purpose::Propose));
    }

    #[test]
    fn only_a_newer_gate_is_adopted() {
        let state = |time| GateState { gate: Gate::Enabled, ballot: Stamp::new(time, 1) };
        let adopted = [4, 5, 6].map(|time| state(5).adopted::<Sound>(state(time)));
        assert_eq!(adopted, [None, None, Some(state(6))]);
    }
}
