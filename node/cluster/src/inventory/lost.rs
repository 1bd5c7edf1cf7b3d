//! Blocks that a repair found at no reachable node, and the references to them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference};

/// The maximum number of references that are recorded per partition.
const REFERENCES_MAX: usize = 10_000;

/// The blocks of one partition that are not lost, but cannot be read now.
pub(crate) type UnavailableBlocks = BTreeMap<PossibleHolders, LostBlocks>;

/// The nodes that may have a block which no other node can supply.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PossibleHolders {
    /// The nodes that do not reply.
    pub unreachable: BTreeSet<NodeId>,
    /// The nodes that have a missing or failing disk.
    pub failing: BTreeSet<NodeId>,
}

impl PossibleHolders {
    /// Whether every node has replied that it does not have the block.
    pub fn is_empty(&self) -> bool {
        self.unreachable.is_empty() && self.failing.is_empty()
    }
}

/// Blocks of one partition that a repair found on no node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LostBlocks {
    blocks: BTreeSet<BlockName>,
    /// The references to these blocks, up to `REFERENCES_MAX`.
    references: BTreeSet<BlockReference>,
}

impl LostBlocks {
    /// Records a reference whose data no node has.
    pub fn add(&mut self, reference: &BlockReference) {
        self.blocks.insert(reference.block);
        if self.references.len() < REFERENCES_MAX {
            self.references.insert(reference.clone());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Whether some references may have been omitted.
    pub fn is_truncated(&self) -> bool {
        self.references.len() >= REFERENCES_MAX
    }

    /// The number of lost blocks.
    pub fn blocks(&self) -> u64 {
        self.blocks.len() as u64
    }

    pub fn references(&self) -> impl Iterator<Item = &BlockReference> {
        self.references.iter()
    }
}
