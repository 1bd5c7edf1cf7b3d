//! The blocks that a former owner *retains* after a forced layout, because they may be the last copies of lost objects.
//!
//! A node retains files, not references: it drops the references of dead versions as usual, but deletes no block in a
//! partition whose handover it had not finished at the force.
//!
//! Each node stores a *cleared* layout version for each partition: it needs to keep nothing from the tenures that ended
//! by that layout. The handover records it when the partition is empty, and an operator can to give up the blocks.

use crate::flaw::{Flaw, Rules};
use crate::layout::{Knowledge, LayoutVersion, Partition, retains_since};
use crate::quorum::NodeId;

/// The kinds of records that a node has in a partition of blocks at one instant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct BlockRecords {
    /// Whether it has a reference.
    pub has_references: bool,
    /// Whether it has a deletion mark.
    pub has_marks: bool,
    /// Whether it has a retained block.
    pub has_retained: bool,
}

impl BlockRecords {
    /// Whether the node has no block in the partition.
    pub fn is_empty(self) -> bool {
        self == BlockRecords::default()
    }
}

/// Whether `me` must keep every block file of the partition. `cleared` is zero if the node has no record.
pub fn retains_blocks<R: Rules>(
    knowledge: &Knowledge,
    me: NodeId,
    partition: Partition,
    cleared: LayoutVersion,
) -> bool {
    retains_since(knowledge, me, partition, cleared) && !R::has_flaw(Flaw::ForceRetainsNothing)
}

/// The cleared version that the handover of `me` records for a partition, if it is due. `records` must be read after
/// `knowledge`.
pub fn cleared_by_handover<R: Rules>(
    knowledge: &Knowledge,
    me: NodeId,
    partition: Partition,
    records: BlockRecords,
) -> Option<LayoutVersion> {
    let oldest_active = knowledge.view(partition).lo;
    let has_owned = knowledge.entered(me, partition).is_some();
    let is_assigned = knowledge.since(oldest_active).any(|layout| layout.holds(me, partition));
    let counted =
        BlockRecords { has_marks: records.has_marks && !R::has_flaw(Flaw::MarkedPartitionCleared), ..records };
    let is_cleared = has_owned && !is_assigned && counted.is_empty();
    (is_cleared && !R::has_flaw(Flaw::EmptiedPartitionRetained)).then_some(oldest_active)
}
