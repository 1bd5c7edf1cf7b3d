//! Blocks that a repair found at no node, and the references to them.

use std::collections::BTreeSet;

use trellis_spec::row::{BlockName, BlockReference};

/// References that a node remembers of one partition.
const KEPT_MAX: usize = 10_000;

/// What a repair found at no node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lost {
    blocks: BTreeSet<BlockName>,
    /// Who names them; not all, if they are very many.
    references: BTreeSet<BlockReference>,
}

impl Lost {
    /// This one's data are nowhere.
    pub fn add(&mut self, reference: &BlockReference) {
        self.blocks.insert(reference.block);
        if self.references.len() < KEPT_MAX {
            self.references.insert(reference.clone());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Whether some references may have been omitted.
    pub fn is_truncated(&self) -> bool {
        self.references.len() >= KEPT_MAX
    }

    /// How many blocks.
    pub fn blocks(&self) -> u64 {
        self.blocks.len() as u64
    }

    pub fn references(&self) -> impl Iterator<Item = &BlockReference> {
        self.references.iter()
    }
}
