//! The results that processes receive, for descriptions of steps and for replays on real nodes.
//!
//! [`blocks`](crate::worlds::blocks) defines *process*, *collector* and *dead*. An *inquiry* is the collector's check
//! of whether a version is dead.

use std::hash::{Hash, Hasher};

use trellis_spec::block::Finding;
use trellis_spec::gate::Emptiness;
use trellis_spec::register::{ConditionalOutcome, ReadOutcome, WriteOutcome};
use trellis_spec::row::VersionId;

use super::replay::writer;
use super::state::AttemptEnd;
use crate::operations::coordinator::Outcome;

/// The last result of a process. It affects no step, so it is ignored when states are compared and hashed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum LastResult {
    /// There is no result yet.
    #[default]
    None,
    /// The write took effect.
    Done,
    /// The write may or may not have taken effect.
    OutcomeUnknown,
    /// The write was rejected because the bucket is being deleted.
    Gated,
    /// The condition did not hold, or another deletion took over.
    Refused,
    /// Too few nodes replied.
    NoQuorum,
    /// The read found a row.
    FoundRow,
    /// The read found no row.
    FoundNothing,
    /// The version of the inquiry can never be current again.
    Dead,
    /// The version of the inquiry is current.
    Current,
    /// The inquiry was inconclusive.
    Inconclusive,
    /// The block is stored on a quorum.
    Stored,
    /// The block is stored, and the object's row refers to it.
    StoredAndWritten,
    /// The block cannot be stored.
    NotStored,
    /// The bucket is empty.
    Empty,
    /// The bucket has an object.
    NotEmpty,
    /// The operation has reached its limit of stamps.
    OutOfStamps,
}

impl PartialEq for LastResult {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LastResult {}

impl Hash for LastResult {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl LastResult {
    /// The result of a finished attempt.
    pub(super) fn of(outcome: &AttemptEnd) -> Self {
        match outcome {
            AttemptEnd::Write(WriteOutcome::Written(_)) | AttemptEnd::Swap(ConditionalOutcome::Written(_)) => {
                LastResult::Done
            }
            AttemptEnd::Write(WriteOutcome::Unknown) | AttemptEnd::Swap(ConditionalOutcome::Unknown) => {
                LastResult::OutcomeUnknown
            }
            AttemptEnd::Write(WriteOutcome::Gated) | AttemptEnd::Swap(ConditionalOutcome::Gated) => LastResult::Gated,
            AttemptEnd::Read(ReadOutcome::Gated) => LastResult::Gated,
            AttemptEnd::Swap(ConditionalOutcome::Refused(_)) => LastResult::Refused,
            AttemptEnd::Read(ReadOutcome::Found(Some(_))) => LastResult::FoundRow,
            AttemptEnd::Read(ReadOutcome::Found(None)) => LastResult::FoundNothing,
            AttemptEnd::Swap(ConditionalOutcome::NoQuorum) | AttemptEnd::Read(ReadOutcome::NoQuorum) => {
                LastResult::NoQuorum
            }
            AttemptEnd::Inquiry(Finding::Dead(_)) => LastResult::Dead,
            AttemptEnd::Inquiry(Finding::Alive(_)) => LastResult::Current,
            AttemptEnd::Inquiry(Finding::NoQuorum) => LastResult::Inconclusive,
            AttemptEnd::Listed(Some(Emptiness::Empty)) => LastResult::Empty,
            AttemptEnd::Listed(Some(Emptiness::Live)) => LastResult::NotEmpty,
            AttemptEnd::Listed(None) => LastResult::Refused,
        }
    }

    /// The result as text, if there is one.
    pub(super) fn text(self) -> Option<&'static str> {
        Some(match self {
            LastResult::None => return None,
            LastResult::Done => "returns: done",
            LastResult::OutcomeUnknown => "returns: outcome unknown",
            LastResult::Gated => "returns: the gate is closed",
            LastResult::Refused => "returns: rejected",
            LastResult::NoQuorum => "returns: no response",
            LastResult::FoundRow => "found the row",
            LastResult::FoundNothing => "found nothing",
            LastResult::Dead => "learns that the version is dead",
            LastResult::Current => "learns that the version is current",
            LastResult::Inconclusive => "cannot determine whether the version is dead",
            LastResult::Stored => "has stored the block",
            LastResult::StoredAndWritten => "has stored the block and written the object",
            LastResult::NotStored => "cannot store the block",
            LastResult::Empty => "found nothing in the bucket",
            LastResult::NotEmpty => "found an object in the bucket",
            LastResult::OutOfStamps => "aborts: it may use no more stamps",
        })
    }

    /// The outcome of an operation that ends with this result. An inquiry is treated as a read that finds `version`
    /// unless that version is dead.
    pub(super) fn outcome(self, version: VersionId) -> Option<Outcome> {
        Some(match self {
            LastResult::None => return None,
            LastResult::Done | LastResult::StoredAndWritten => Outcome::Wrote,
            LastResult::Dead => Outcome::Found(None),
            LastResult::Current => Outcome::Found(Some(writer(version))),
            LastResult::OutcomeUnknown | LastResult::Gated | LastResult::Inconclusive => Outcome::Unknown,
            LastResult::Refused | LastResult::NoQuorum | LastResult::FoundRow | LastResult::FoundNothing => {
                Outcome::Nothing
            }
            LastResult::Stored
            | LastResult::NotStored
            | LastResult::Empty
            | LastResult::NotEmpty
            | LastResult::OutOfStamps => Outcome::Nothing,
        })
    }
}
