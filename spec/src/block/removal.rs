//! Dropping references and deleting data on one replica.
//!
//! A [reference](BlockReference) records that an object version uses a block. It is dropped only with a proof that the
//! version is [dead](Dead), which means that it can never be current again.

use serde::{Deserialize, Serialize};

use super::inquiry::{Dead, InquirySubject};
use crate::flaw::{Flaw, Rules};
use crate::row::{BlockReference, Upload, UploadState};

/// A durable marker on a replica for a block that has no references left. It lets the collector resume from the disk
/// state alone.
///
/// The mark is written atomically with the removal of the last reference. It is removed atomically with the addition of
/// a new reference, or after the data has been deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Mark {
    /// When the last reference was dropped, in microseconds on the replica's clock. Only the length of the grace period
    /// depends on it.
    pub since_us: u64,
}

/// The state of a block's references on one replica, which determines whether its data may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReferenceState {
    /// The block has at least one reference.
    Referenced,
    /// The block has no reference, and has this mark.
    Marked(Mark),
    /// The block has neither a reference nor a mark, so the replica does not store it, or
    /// [retains](super::retains_blocks) it.
    Unknown,
}

/// The result of dropping a reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DropOutcome {
    /// The reference is removed. The block has other references, so it needs no mark.
    Gone,
    /// The last reference is replaced by this mark, in the same batch.
    Replaced(Mark),
    /// The reference is kept, because the proof does not cover it.
    Kept,
}

/// Drops `reference` if the proof covers it. `has_other_references` is whether the block has other references on this
/// replica.
pub fn drop_if_dead(reference: &BlockReference, dead: &Dead, has_other_references: bool, now_us: u64) -> DropOutcome {
    drop_if_covered(reference, dead.subject(), has_other_references, now_us)
}

/// Like [`drop_if_dead`], but takes the subject of the proof instead of the proof.
pub fn drop_if_covered(
    reference: &BlockReference,
    dead: &InquirySubject,
    has_other_references: bool,
    now_us: u64,
) -> DropOutcome {
    if dead.covers(reference) { drop_reference(has_other_references, now_us) } else { DropOutcome::Kept }
}

/// Drops a reference unconditionally. `has_other_references` is whether the block has other references on this replica.
pub fn drop_reference(has_other_references: bool, now_us: u64) -> DropOutcome {
    if has_other_references { DropOutcome::Gone } else { DropOutcome::Replaced(Mark { since_us: now_us }) }
}

/// Whether the grace period of an unreferenced block has ended. Its deletion also needs [evidence](super::Unused). The
/// check and the deletion must happen under the lock under which references are added. Setting the clock back only
/// delays the deletion.
pub fn removable(state: ReferenceState, now_us: u64, grace_us: u64) -> bool {
    match state {
        ReferenceState::Marked(mark) => now_us.checked_sub(mark.since_us).is_some_and(|age| age >= grace_us),
        ReferenceState::Referenced | ReferenceState::Unknown => false,
    }
}

/// The consequence of an upload's state for the block references of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum UploadVerdict {
    /// The references are still needed, or may be.
    Kept,
    /// No further completion will be proposed, and none was proposed under a stamp after this time. The object's row
    /// determines whether the references are dead.
    UpToObject(u64),
}

/// Evaluates an upload's row, which must come from a linearizable read. Its object can be proposed until the upload
/// reaches a final state.
pub fn upload_verdict<R: Rules>(upload: &Upload) -> UploadVerdict {
    match upload.state {
        UploadState::Open | UploadState::Completing(_) => UploadVerdict::Kept,
        UploadState::Aborted if R::has_flaw(Flaw::UploadDecidesAlone) => UploadVerdict::UpToObject(0),
        UploadState::Completed(_) | UploadState::Aborted => UploadVerdict::UpToObject(upload.until),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreferenced_data_is_removable_after_the_grace_period() {
        let marked = ReferenceState::Marked(Mark { since_us: 1000 });
        assert!(!removable(marked, 1499, 500) && removable(marked, 1500, 500));
        assert!(!removable(marked, 0, 500), "the clock was set back");
        assert!(
            !removable(ReferenceState::Referenced, u64::MAX, 0) && !removable(ReferenceState::Unknown, u64::MAX, 0)
        );
    }
}
