//! The evidence on which a node deletes a marked block.
//!
//! A [mark](Mark) shows only that one node has no reference. That node may have missed the reference of a copy of the
//! object, or may have left the partition. A live version has references on a majority of every active layout, so *a
//! node deletes a marked block only after a majority of every active layout has listed no reference that may be live*.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::marker::PhantomData;

use super::{Dead, Mark, ReferenceState};
use crate::digest::leaves::{Leaf, LeafSet};
use crate::flaw::{Flaw, Rules};
use crate::layout::{Partition, View};
use crate::quorum::{NodeId, ReplicaSets};
use crate::row::{BlockName, BlockReference};
use crate::share::REFERENCES_MAX;

/// A block with a deletion mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MarkedBlock {
    /// The partition of the block.
    pub partition: Partition,
    /// The block.
    pub block: BlockName,
    /// The mark, as the node has read it.
    pub mark: Mark,
}

/// Proof that a quorum has listed no reference to a marked block that may be live. Only a [`ReferenceQuery`] creates
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Unused {
    marked: MarkedBlock,
    view: View,
}

/// A query for the references that the owners have to one marked block, under one view.
///
/// The caller must read the mark before it sends any request. A replica that is silent, rejects the view or has a
/// corrupt reference does not vote.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReferenceQuery<R> {
    me: NodeId,
    marked: MarkedBlock,
    view: View,
    sets: ReplicaSets,
    /// The proofs that precede every request of the current round.
    dead: BTreeSet<Dead>,
    round: u32,
    lists: BTreeMap<NodeId, Vec<BlockReference>>,
    has_agreed_leaf: bool,
    rules: PhantomData<R>,
}

impl Unused {
    /// The block, and the mark that it had before the query.
    pub fn marked(&self) -> MarkedBlock {
        self.marked
    }

    /// The view under which the owners have replied.
    pub fn view(&self) -> View {
        self.view
    }

    /// Whether the proof applies to a node with this `state` of the block and this `view`. The check and the deletion
    /// must happen under the block's lock.
    ///
    /// Another mark follows a reference whose version may have been copied since the replies. Another view may follow
    /// a forced layout.
    pub fn holds<R: Rules>(&self, state: ReferenceState, view: View) -> bool {
        let ReferenceState::Marked(mark) = state else {
            return false;
        };
        let is_same_mark = mark == self.marked.mark || R::has_flaw(Flaw::EvidenceOutlivesMark);
        let is_same_view = view == self.view || R::has_flaw(Flaw::EvidenceOutlivesView);
        is_same_mark && is_same_view
    }
}

impl<R: Rules> ReferenceQuery<R> {
    /// Starts a query of the node `me`. `sets` are the replicas of the block's partition under `view`.
    pub fn new(me: NodeId, marked: MarkedBlock, view: View, sets: ReplicaSets) -> Self {
        let sets = if R::has_flaw(Flaw::DeletionQueriesNewestLayout) { sets.newest_only() } else { sets };
        ReferenceQuery {
            me,
            marked,
            view,
            sets,
            dead: BTreeSet::new(),
            round: 0,
            lists: BTreeMap::new(),
            has_agreed_leaf: false,
            rules: PhantomData,
        }
    }

    /// The round of a request that is sent now.
    pub fn round(&self) -> u32 {
        self.round
    }

    /// Whether a list from this node would add to the evidence of the current round.
    pub fn awaits(&self, node: NodeId) -> bool {
        node != self.me && self.sets.members().contains(&node) && !self.lists.contains_key(&node)
    }

    /// Records the references that a replica has listed in reply to a request of `round`.
    pub fn on_listed(&mut self, round: u32, from: NodeId, references: Vec<BlockReference>) {
        if round == self.round {
            self.lists.insert(from, references);
        }
    }

    /// Records a [comparison of digests](crate::digest::comparison) under the query's view, which must have started
    /// after the mark was read. `doubtful` are the leaves in which no quorum has this node's references.
    ///
    /// This node has no reference to the block, so a quorum with the same leaf has none either.
    pub fn on_compared(&mut self, doubtful: &LeafSet) {
        self.has_agreed_leaf |= !doubtful.has(Leaf::of(&self.marked.block.0));
    }

    /// Records that a version is dead. A new proof starts another round, in which the replicas must list again.
    ///
    /// The version may have been copied between a reply and its death. A list that follows the proof includes the
    /// reference of every such copy, and no further copy can start.
    pub fn on_dead(&mut self, proof: Dead) {
        let is_new = self.dead.insert(proof);
        if is_new && !R::has_flaw(Flaw::LateProofDiscounts) {
            self.round += 1;
            self.lists.clear();
        }
    }

    /// The references that the current round has listed, and that may be live. The node stores one that is alive, which
    /// removes the mark.
    pub fn possibly_live(&self) -> BTreeSet<BlockReference> {
        let listed = self.lists.values().flatten();
        listed.filter(|listed| !self.is_discounted(listed)).cloned().collect()
    }

    /// The proof that the block is unused, if the evidence suffices.
    pub fn unused(&self) -> Option<Unused> {
        let members = self.sets.members();
        let has_quorum = if R::has_flaw(Flaw::DeletionNeedsAllOwners) {
            members.iter().all(|node| self.has_voted(*node))
        } else {
            self.sets.has_quorum(|node| self.has_voted(node))
        };
        let trusts_mark = if members.contains(&self.me) {
            R::has_flaw(Flaw::OwnerTrustsMark)
        } else {
            R::has_flaw(Flaw::FormerOwnerTrustsMark)
        };
        // Without a surviving owner, there is nobody to supply evidence.
        let is_unused = !members.is_empty() && (has_quorum || self.has_agreed_leaf) || trusts_mark;
        is_unused.then_some(Unused { marked: self.marked, view: self.view })
    }

    fn has_voted(&self, node: NodeId) -> bool {
        // The mark is this node's own vote, which `Unused::holds` checks again.
        if node == self.me {
            return true;
        }
        let Some(list) = self.lists.get(&node) else {
            return R::has_flaw(Flaw::SilentOwnerHasNoReference);
        };
        let is_complete = list.len() <= REFERENCES_MAX || R::has_flaw(Flaw::TruncatedListVotes);
        is_complete && list.iter().all(|listed| self.is_discounted(listed))
    }

    fn is_discounted(&self, reference: &BlockReference) -> bool {
        let is_dead = self.dead.iter().any(|proof| proof.subject().covers(reference));
        is_dead && !R::has_flaw(Flaw::DeadReferencePreventsDeletion)
    }
}
