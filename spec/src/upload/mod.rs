//! The decisions about a multipart upload: its parts, its completion and its abort (model-checked as claim `uploads`).
//!
//! An [upload's row](Upload) changes only by compare-and-swap. Each function here evaluates the row as a linearizable
//! read returned it, and the caller's change is conditional on that value.
//!
//! - A completion *claims* the row, which fixes the parts and gives the request a stamp and a deadline. It then writes
//!   the object, and records that in the row. A retry with the same parts *takes over* the claim.
//! - An unconditional completion writes its object [once](crate::register::Once), under the stamp of its claim. It
//!   [renews](renews_claim) the claim for another write only if no replica has held the object.
//! - An interrupted completion can still take effect. To *fence* it is to run an [inquiry](crate::block::Inquiry) on
//!   every row that it could write, after which it has either taken effect or never will.
//! - An upload is open only if no completion can take effect any more, so an open upload is aborted without a fence.
//! - The parts that a completed upload does not [use](UsedParts) are collected.

mod idle;
mod unused;

use alloc::string::String;
use alloc::vec::Vec;

pub use idle::IdlePeriods;
pub use unused::{UsedParts, is_sole_manifest};

use crate::flaw::{Flaw, Rules};
use crate::register::{OnceOutcome, OpId};
use crate::row::{Address, Completion, Upload, UploadState};
use crate::stamp::Stamp;

/// How a request to complete an upload proceeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompletionStep {
    /// Claim the upload for a new completion.
    Start,
    /// Claim the upload again for this completion, which another request started with the same parts.
    TakeOver(Completion),
    /// Repeat the response of this completion.
    Repeat(Completion),
    /// A completion with other parts is in progress, so the client must retry.
    Busy,
    /// The upload was aborted, or completed with other parts.
    Finished,
}

/// How a request to abort an upload proceeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AbortStep {
    /// Change the state to aborted.
    Abort,
    /// Fence this completion, and continue with [`state_after_fence`].
    Fence(Completion),
    /// The upload was already completed or aborted.
    Finished,
}

/// The final outcome of an interrupted completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceOutcome {
    /// The completion can no longer take effect, and any object that it wrote no longer exists.
    Void,
    /// The completion's object exists.
    Written,
}

impl Upload {
    /// Whether the upload is neither completed nor aborted. Only then are all its parts certain to exist.
    pub fn is_unfinished(&self) -> bool {
        matches!(self.state, UploadState::Open | UploadState::Completing(_))
    }

    /// Whether the upload accepts parts.
    pub fn accepts_parts(&self) -> bool {
        self.state == UploadState::Open
    }

    /// Decides on a request to complete the upload. `digest` identifies the parts that the request lists.
    pub fn completion_step<R: Rules>(&self, digest: [u8; 32]) -> CompletionStep {
        let is_retry = |earlier: &Completion| earlier.asked == digest || R::has_flaw(Flaw::CompletionIgnoresParts);
        match &self.state {
            UploadState::Open => CompletionStep::Start,
            UploadState::Completing(earlier) if is_retry(earlier) => CompletionStep::TakeOver(earlier.clone()),
            UploadState::Completed(earlier) if is_retry(earlier) => CompletionStep::Repeat(earlier.clone()),
            UploadState::Completing(_) => CompletionStep::Busy,
            UploadState::Completed(_) | UploadState::Aborted => CompletionStep::Finished,
        }
    }

    /// The stamp that the next claim must exceed, so that the write of an earlier claim cannot supersede its own.
    pub fn last_claim<R: Rules>(&self) -> Stamp {
        match &self.state {
            UploadState::Completing(earlier) if !R::has_flaw(Flaw::TakeoverBelowClaim) => earlier.stamp,
            UploadState::Completing(_) | UploadState::Open | UploadState::Completed(_) | UploadState::Aborted => {
                Stamp::ZERO
            }
        }
    }

    /// Raises the upload's deadline for a claim under `stamp`, and returns the new deadline. The deadline never
    /// decreases, because clocks differ and an earlier request may only be stalled.
    pub fn extend_deadline<R: Rules>(&mut self, stamp: Stamp, valid_us: u64) -> u64 {
        if !R::has_flaw(Flaw::ClaimKeepsDeadline) || self.until == 0 {
            self.until = self.until.max(stamp.time.saturating_add(valid_us));
        }
        self.until
    }

    /// Whether a request that claims this row opens the upload again if its condition fails. After a takeover, the
    /// earlier request can still write the object, so the upload stays claimed.
    pub fn reopens_after_rejection<R: Rules>(&self) -> bool {
        self.state == UploadState::Open || R::has_flaw(Flaw::RejectedTakeoverReopens)
    }

    /// Decides on a request to abort the upload.
    pub fn abort_step<R: Rules>(&self) -> AbortStep {
        match &self.state {
            UploadState::Completing(completion) if !R::has_flaw(Flaw::AbortWithoutFence) => {
                AbortStep::Fence(completion.clone())
            }
            UploadState::Open | UploadState::Completing(_) => AbortStep::Abort,
            UploadState::Completed(_) | UploadState::Aborted => AbortStep::Finished,
        }
    }

    /// The row that the collector assumes for an upload whose row a forced layout has lost. `until` is the latest deadline of
    /// a request that started before the force.
    ///
    /// No completion can claim an absent row, so the upload is final. Its object may exist, with or without versioning, and an
    /// earlier completion may still write it.
    pub fn lost<R: Rules>(until: u64) -> Self {
        let is_versioned = !R::has_flaw(Flaw::LostUploadUnversioned);
        let header = is_versioned.then(|| (Upload::VERSIONED.into(), String::new()));
        Upload {
            initiated_ms: 0,
            initiator: String::new(),
            headers: header.into_iter().collect(),
            state: UploadState::Aborted,
            until: if R::has_flaw(Flaw::LostUploadUnfenced) { 0 } else { until },
        }
    }

    /// The time of the last stamp under which any completion so far may write the object, in microseconds.
    pub fn deadline(&self) -> u64 {
        match &self.state {
            UploadState::Completing(completion) | UploadState::Completed(completion) => {
                self.until.max(completion.until)
            }
            UploadState::Open | UploadState::Aborted => self.until,
        }
    }

    /// The rows that a completion of the upload at `address` can write. Fencing the completion and collecting the parts
    /// both need an inquiry on each of these rows, with the upload's [deadline](Self::deadline). The object is *dead*
    /// if none of them can ever hold it again.
    pub fn written_rows<R: Rules>(&self, address: &Address) -> Vec<Address> {
        let mut rows = self.owners(address);
        if rows.len() > 1 && R::has_flaw(Flaw::UploadLogUnchecked) {
            rows.remove(0);
        }
        if R::has_flaw(Flaw::UploadObjectRowUnchecked) {
            rows.truncate(1);
        }
        rows
    }
}

/// Whether an unconditional completion claims the upload again, and writes under the new stamp, after this outcome of
/// its write. After an unknown outcome, a reader may have returned the object, and a second write would restore it
/// after its successor.
pub fn renews_claim<R: Rules>(outcome: OnceOutcome) -> bool {
    match outcome {
        OnceOutcome::NoQuorum | OnceOutcome::Gated => true,
        OnceOutcome::Unknown => R::has_flaw(Flaw::UnknownCompletionRenewed),
        OnceOutcome::Written(_) => false,
    }
}

/// The state that an abort records after it has fenced a completion. If the completion has taken effect, the abort
/// records the upload as completed, because no other request may be left to record that.
pub fn state_after_fence<R: Rules>(completion: Completion, outcome: FenceOutcome) -> UploadState {
    match outcome {
        FenceOutcome::Written if !R::has_flaw(Flaw::WrittenUploadAborted) => UploadState::Completed(completion),
        FenceOutcome::Written | FenceOutcome::Void => UploadState::Aborted,
    }
}

/// The [sequence number](crate::row::Part::turn) of a new part, given those of the parts that have its part number.
pub fn next_sequence(earlier: impl Iterator<Item = u32>) -> u32 {
    earlier.max().map_or(0, |sequence| sequence.saturating_add(1))
}

/// Orders the parts that have one part number; the greatest takes precedence. Of two concurrent parts, either may win.
pub fn precedence<R: Rules>(sequence: u32, op: OpId) -> (u32, OpId) {
    (if R::has_flaw(Flaw::PartsOrderedById) { 0 } else { sequence }, op)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;
    use crate::row::Object;

    const PARTS: [u8; 32] = [1; 32];

    fn upload(state: UploadState) -> Upload {
        Upload { initiated_ms: 0, initiator: Default::default(), headers: Default::default(), state, until: 0 }
    }

    fn completion() -> Completion {
        Completion { op: OpId::default(), asked: PARTS, object: Object::test(), stamp: Stamp::ZERO, until: 0 }
    }

    #[test]
    fn only_an_open_upload_accepts_parts() {
        let states = [UploadState::Open, UploadState::Completing(completion()), UploadState::Aborted];
        assert_eq!(states.map(|state| upload(state).accepts_parts()), [true, false, false]);
    }

    #[test]
    fn only_a_request_with_the_same_parts_takes_over_or_repeats_a_completion() {
        let steps = |state: fn(Completion) -> UploadState| {
            [PARTS, [2; 32]].map(|digest| upload(state(completion())).completion_step::<Sound>(digest))
        };
        assert_eq!(steps(UploadState::Completing), [CompletionStep::TakeOver(completion()), CompletionStep::Busy]);
        assert_eq!(steps(UploadState::Completed), [CompletionStep::Repeat(completion()), CompletionStep::Finished]);
    }
}
