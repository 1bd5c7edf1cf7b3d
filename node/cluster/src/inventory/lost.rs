//! Blocks that a repair found at no reachable node, and the references to them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference};

/// The maximum number of references that are recorded per partition.
const REFERENCES_MAX: usize = 10_000;
/// The number that the block partitions of a node record together, in about 25 MiB.
const NODE_REFERENCES_MAX: usize = 100_000;

/// The blocks of one partition that are not lost, but cannot be read now.
pub(crate) type UnavailableBlocks = BTreeMap<PossibleHolders, LostBlocks>;

/// The nodes that may have a block which no other node can supply.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct PossibleHolders {
    /// The nodes that do not reply, or do not serve requests.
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

/// Blocks of one partition that a repair found on no node. Beyond a limit, they are only counted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostBlocks {
    limit: usize,
    /// The first `limit` references that were added.
    references: BTreeSet<BlockReference>,
    omitted_references: u64,
    omitted_blocks: u64,
    /// The block of the reference that was added last.
    last_block: Option<BlockName>,
}

impl Default for LostBlocks {
    fn default() -> Self {
        LostBlocks::for_one_of(1)
    }
}

impl LostBlocks {
    /// An empty record for a node with this many partitions, over which its lost blocks are spread evenly.
    pub fn for_one_of(partitions: usize) -> Self {
        LostBlocks {
            limit: REFERENCES_MAX.min(NODE_REFERENCES_MAX.div_ceil(partitions.max(1))),
            references: BTreeSet::new(),
            omitted_references: 0,
            omitted_blocks: 0,
            last_block: None,
        }
    }

    /// Records a reference whose data no node has.
    pub fn add(&mut self, reference: &BlockReference) {
        let is_next_block = self.last_block.replace(reference.block) != Some(reference.block);
        if self.references.len() < self.limit {
            self.references.insert(reference.clone());
        } else {
            self.omitted_references += 1;
            self.omitted_blocks += u64::from(is_next_block);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.references.is_empty()
    }

    /// Whether some references have been omitted.
    pub fn is_truncated(&self) -> bool {
        self.omitted_references > 0
    }

    /// The number of references that were only counted.
    pub fn omitted_references(&self) -> u64 {
        self.omitted_references
    }

    /// The number of lost blocks. Beyond the limit, it is exact only if the references of each block were added together.
    pub fn blocks(&self) -> u64 {
        // The references are sorted by block.
        let mut previous = None;
        let first_references = (self.references()).filter(|next| previous.replace(next.block) != Some(next.block));
        first_references.count() as u64 + self.omitted_blocks
    }

    pub fn references(&self) -> impl Iterator<Item = &BlockReference> {
        self.references.iter()
    }
}
