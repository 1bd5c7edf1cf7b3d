//! Blocks that a repair found at no node, and the references to them.

use std::collections::BTreeSet;

use trellis_spec::row::{BlockName, BlockReference};

/// The maximum number of references that are recorded per partition.
const REFERENCES_MAX: usize = 10_000;

/// The blocks of one partition that a repair found on no node.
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
