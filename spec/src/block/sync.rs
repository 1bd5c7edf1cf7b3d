//! The sync of a block partition by a new *owner*: a node to which a new [layout](crate::layout) assigns the partition.
//!
//! The owner pulls the references from a majority of every older active replica set, and fetches the data that it is
//! missing. Before a source replies, it adopts the owner's [view](crate::layout::View), and so rejects requests under
//! older ones. The owner is synced when it holds every pulled reference, and the data of every block that any source
//! has. Data that no source in a majority has was never acknowledged, and no longer can be. It belongs to an
//! interrupted upload, and waiting for it would block the partition until the garbage collector drops its references.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::storing::Data;
use crate::flaw::{Flaw, Rules};
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets};
use crate::row::{BlockName, BlockReference};

/// A reference as a source reports it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PulledReference {
    /// The reference.
    pub reference: BlockReference,
    /// Whether the source has the block's data.
    pub data: Data,
}

/// Pulling the references of one block partition, or of a range of its blocks, under one view. The rule concerns each
/// reference separately, so an owner is synced once it is synced for ranges that cover the partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pulling<R> {
    sources: ReplicaSets,
    replies: BTreeMap<NodeId, Vec<PulledReference>>,
    rules: PhantomData<R>,
}

impl<R: Rules> Pulling<R> {
    /// Creates a pull from `sources`, the replica sets of every active layout before the newest.
    pub fn new(sources: ReplicaSets) -> Self {
        Pulling { sources, replies: BTreeMap::new(), rules: PhantomData }
    }

    /// Records the references of a source that has adopted the view.
    pub fn on_pulled(&mut self, from: NodeId, references: Vec<PulledReference>) {
        self.replies.insert(from, references);
    }

    /// Whether a quorum of the sources has replied.
    pub fn is_complete(&self) -> bool {
        let is_counted = |node| self.replies.contains_key(&node);
        let accepts_one_source = R::has_flaw(Flaw::BlockSyncFromOne) && !self.replies.is_empty();
        self.sources.has_quorum(is_counted) || accepts_one_source
    }

    /// The references to store. Storing one that is no longer needed is harmless, because it will be dropped again.
    pub fn references(&self) -> impl Iterator<Item = &BlockReference> {
        self.replies.values().flatten().map(|pulled| &pulled.reference)
    }

    /// Whether the pull is complete and this node has all data that a source has. `data` returns the state of a block
    /// on this node.
    pub fn is_synced(&self, data: impl Fn(&BlockReference) -> Data) -> bool {
        let is_needed =
            |pulled: &&PulledReference| pulled.data == Data::Verified && !R::has_flaw(Flaw::BlockSyncedWithoutData);
        let mut needed = self.replies.values().flatten().filter(is_needed);
        self.is_complete() && needed.all(|pulled| data(&pulled.reference) == Data::Verified)
    }
}

/// The input is a source's references, and the output is [`Pulling::is_complete`].
impl<R: Rules> Machine<(NodeId, Vec<PulledReference>)> for Pulling<R> {
    type Step = bool;

    fn on(&mut self, (from, references): (NodeId, Vec<PulledReference>)) -> bool {
        self.on_pulled(from, references);
        self.is_complete()
    }
}

/// The input is the set of blocks that could not be fetched, and the output is [`Pulling::is_synced`].
impl<R: Rules> Machine<&BTreeSet<BlockName>> for Pulling<R> {
    type Step = bool;

    fn on(&mut self, missing: &BTreeSet<BlockName>) -> bool {
        self.is_synced(|reference| if missing.contains(&reference.block) { Data::Absent } else { Data::Verified })
    }
}
