//! Lost references, and the files that have none (model-checked as claim `unreferenced`).
//!
//! References and rows are in different partitions, so a forced layout or a restored backup can roll back either without
//! the other. A block whose references are lost can then be deleted although a row uses it, and the file of a block whose
//! row is lost too is never found by the collector.
//!
//! A *usage scan* reads all rows on all their replicas, and restores the reference of every [use](BlockUse). Blocks are
//! deleted again once it has covered a quorum of every partition ([`may_delete_blocks`]). A file that still has no
//! reference is removed only if it has covered every replica ([`UsageScan::proves_unused`]), and follows a forced
//! layout ([`may_remove_files`]).
//!
//! The scan is not a snapshot. A new object has its own references, so it need not be found. A *relocation* is the only
//! way in which an existing use can escape: a row moves to another shard, or a restored version shares the blocks of its
//! source. Each node therefore counts its relocations, and the scan compares the counts before and after.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::layout::LayoutVersion;
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::row::{
    Address, Block, BlockReference, Body, Manifest, NeededBy, Object, Page, Row, RowKey, VersionId, VersionedKey,
};
use crate::version::VersionId::Null;

/// The deadline of a restored reference. It is constant because several nodes can restore the same one, and it is safe
/// because the row was written before the reference was lost.
pub const RESTORED_UNTIL: u64 = 0;

/// The blocks that one row lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockUse {
    /// The row, the version and the deadline of their references. A manifest page in the original format has none.
    pub owner: Option<(Address, VersionId, u64)>,
    /// The blocks.
    pub blocks: Vec<Block>,
}

impl BlockUse {
    /// The blocks that the row of an object, a version, a part, a page or an annotation lists. `key` has the ID of its
    /// bucket, and not that of a shard.
    pub fn of(key: RowKey, row: &Row) -> Option<Self> {
        let (owner, blocks) = if let Some(object) = row.object() {
            let blocks = blocks_in(&object.body)?;
            (owner_of_object(&key, row, object), blocks)
        } else if let Some(part) = row.part() {
            (owner_at(key, part.version), blocks_in(&part.body)?)
        } else if let Some(annotation) = row.annotation() {
            (owner_at(key, annotation.text.version), blocks_in(&annotation.text.body)?)
        } else if let Row::Page(Page { needed_by, listed: Manifest::Blocks(blocks) }) = row {
            (owner_of_page(needed_by), blocks)
        } else if let Row::Manifest(Manifest::Blocks(blocks)) = row {
            (None, blocks)
        } else {
            return None;
        };
        let blocks = blocks.clone();
        Some(BlockUse { owner, blocks })
    }

    /// The reference that keeps one of the blocks for this use.
    pub fn reference(&self, block: &Block) -> Option<BlockReference> {
        let (owner, version, until) = self.owner.clone()?;
        Some(BlockReference { block: block.name, owner, version, until })
    }
}

fn blocks_in(body: &Body) -> Option<&Vec<Block>> {
    match body {
        Body::Blocks(blocks) => Some(blocks),
        Body::Inline(_) | Body::Paged(_) => None,
    }
}

fn owner_at(key: RowKey, version: VersionId) -> Option<(Address, VersionId, u64)> {
    Some((Address::of_key(key)?, version, RESTORED_UNTIL))
}

/// A version with an ID is represented by its attempt log, which also covers the versions that share its blocks.
fn owner_of_object(key: &[u8], row: &Row, object: &Object) -> Option<(Address, VersionId, u64)> {
    let (key, _) = VersionedKey::of_row(key, 0)?;
    let version = object.body_owner();
    let owner = if row.version().is_some_and(|version| version.id != Null) {
        key.attempt_log(version)
    } else {
        key.version(Null)
    };
    Some((owner, version, RESTORED_UNTIL))
}

fn owner_of_page(needed_by: &NeededBy) -> Option<(Address, VersionId, u64)> {
    match needed_by {
        NeededBy::Version { row, version, until } => Some((row.clone(), *version, *until)),
        NeededBy::Upload(_) => None,
    }
}

/// Whether storing this row is a relocation. A shard removes rows only under a new fence.
pub fn is_relocation(row: &Row) -> bool {
    let shares_blocks =
        |object: &Object| !matches!(object.body, Body::Inline(_)) && object.body_owner() != object.version;
    row.fence().is_some() || row.object().is_some_and(shares_blocks)
}

/// Whether a node may delete unreferenced blocks of a partition. `damaged` is the newest forced layout that may have lost
/// references there, and `restored` the newest one after which the node has restored them.
pub fn may_delete_blocks<R: Rules>(damaged: LayoutVersion, restored: LayoutVersion) -> bool {
    damaged <= restored || R::has_flaw(Flaw::DeletesBeforeReferencesRestored)
}

/// Whether a scan may remove the files that it proves unused. `forced` is the newest forced layout, and `cleaned` the
/// newest one after which the node has removed them.
///
/// A scan proves only that the rows which it has read do not use a file. A node that was started from an older data
/// directory by mistake has no rows for its newer blocks. With a force or an adoption, the operator confirms that no
/// other rows will return.
pub fn may_remove_files<R: Rules>(forced: LayoutVersion, cleaned: LayoutVersion) -> bool {
    cleaned < forced || R::has_flaw(Flaw::ScrubRemovesFiles)
}

/// The evidence of one usage scan. `C` is a node's count of relocations.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UsageScan<C> {
    counts: BTreeMap<NodeId, C>,
    /// The nodes that have reported their first count again, after all partitions were scanned.
    confirmed: BTreeSet<NodeId>,
    has_relocation: bool,
    has_unreadable_row: bool,
    /// The replicas of each partition, and those whose rows were scanned under that view.
    partitions: Vec<(ReplicaSets, BTreeSet<NodeId>)>,
}

impl<C: PartialEq> UsageScan<C> {
    /// Starts with the counts that the nodes have reported before any row was read.
    pub fn new(counts: BTreeMap<NodeId, C>) -> Self {
        UsageScan {
            counts,
            confirmed: BTreeSet::new(),
            has_relocation: false,
            has_unreadable_row: false,
            partitions: Vec::new(),
        }
    }

    /// Records the replicas of a partition whose rows were all read, and whose uses have their references. The caller
    /// must report every row partition.
    pub fn on_partition(&mut self, sets: ReplicaSets, scanned: BTreeSet<NodeId>) {
        self.partitions.push((sets, scanned));
    }

    /// Records a row whose metadata is corrupt or lost. It may use any block.
    pub fn on_unreadable_row(&mut self) {
        self.has_unreadable_row = true;
    }

    /// Records the count that a node has reported after the last partition.
    pub fn on_final_count(&mut self, node: NodeId, count: &C) {
        match self.counts.get(&node) {
            Some(first) if first == count => _ = self.confirmed.insert(node),
            Some(_) => self.has_relocation = true,
            None => {}
        }
    }

    /// Whether every acknowledged row that is still readable has its references.
    pub fn covers_quorums<R: Rules>(&self) -> bool {
        let has_quorum = |(sets, scanned): &(ReplicaSets, BTreeSet<NodeId>)| {
            let vote = |node| if self.is_covered::<R>(scanned, node) { Vote::Yes } else { Vote::No };
            sets.verdict(vote) == Verdict::Reached
        };
        (!self.has_relocation || R::has_flaw(Flaw::RelocationUnnoticed)) && self.partitions.iter().all(has_quorum)
    }

    /// Whether no row uses a block that had a file, but no reference, before the scan and still has no reference.
    pub fn proves_unused<R: Rules>(&self) -> bool {
        let has_all = |(sets, scanned): &(ReplicaSets, BTreeSet<NodeId>)| {
            let mut members = sets.members().into_iter();
            members.all(|node| self.is_covered::<R>(scanned, node))
        };
        self.covers_quorums::<R>()
            && (self.partitions.iter().all(has_all) || R::has_flaw(Flaw::QuorumProvesUnused))
            && (!self.has_unreadable_row || R::has_flaw(Flaw::UnreadableRowUsesNoBlock))
    }

    fn is_covered<R: Rules>(&self, scanned: &BTreeSet<NodeId>, node: NodeId) -> bool {
        scanned.contains(&node) && (self.confirmed.contains(&node) || R::has_flaw(Flaw::RelocationUnnoticed))
    }
}
