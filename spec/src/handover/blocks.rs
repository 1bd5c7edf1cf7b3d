//! When a former owner may drop the reference of a dead version.
//!
//! A dead version does not prove that its blocks are unused. A copy of the object shares them under another version,
//! whose references a former owner never receives. After a forced layout, a version is also dead if its row is lost.

use alloc::collections::BTreeMap;

use crate::flaw::{Flaw, Rules};
use crate::layout::{Knowledge, Partition, retains_permanently};
use crate::quorum::NodeId;
use crate::share::{Pieces, may_release};

/// A block as one owner has just read it from its disk. An owner that is silent, or has a corrupt reference, supplies
/// no such evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OwnerBlock {
    /// The owner has no reference to the block, of any version.
    Unreferenced,
    /// The owner has a reference, and has verified these pieces.
    Referenced(Pieces),
}

/// Whether the garbage collector of `me` may drop a reference of a dead version. `predates_force` is whether the
/// reference may have been written before the newest forced layout.
///
/// In a partition that the node has left, only the handover drops references. A node that
/// [retains](retains_permanently) a partition can own it again, and then collects only the references of later writes.
pub fn may_collect<R: Rules>(knowledge: &Knowledge, me: NodeId, partition: Partition, predates_force: bool) -> bool {
    let is_owner = knowledge.newest().is_some_and(|newest| newest.holds(me, partition));
    let has_left = !is_owner && knowledge.entered(me, partition).is_some();
    let is_retained = predates_force
        && retains_permanently(knowledge, me, partition)
        && !R::has_flaw(Flaw::RetainedReferenceCollected);
    !has_left && !is_retained || R::has_flaw(Flaw::DeadVersionReleasesBlock)
}

/// Whether a handover may drop a reference of a dead version. `stored` are the former owner's pieces of the block.
///
/// The `evidence` must be collected after the version was proven dead. Every acknowledged copy of the object has stored
/// its references by then, and no further copy can start.
pub fn may_release_dead<R: Rules>(stored: Pieces, owners: &[NodeId], evidence: &BTreeMap<NodeId, OwnerBlock>) -> bool {
    let verified = evidence.values().fold(Pieces::NONE, |found, block| match block {
        OwnerBlock::Referenced(pieces) => found | *pieces,
        OwnerBlock::Unreferenced => found,
    });
    let has_no_reference = |owner: &NodeId| match evidence.get(owner) {
        Some(block) => *block == OwnerBlock::Unreferenced,
        None => R::has_flaw(Flaw::SilentOwnerHasNoReference),
    };
    may_release::<R>(stored, verified)
        || !owners.is_empty() && owners.iter().all(has_no_reference)
        || R::has_flaw(Flaw::DeadVersionReleasesBlock)
}
