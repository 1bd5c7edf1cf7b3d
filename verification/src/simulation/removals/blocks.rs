//! The intact copies and fragments of blocks, on the disks of all machines.

use std::collections::{BTreeMap, BTreeSet};

use trellis_node::storage::{BlockName, MemoryBlockDisk};
use trellis_node::testing::shares::fragment;
use trellis_spec::quorum::NodeId;
use trellis_spec::share::{Code, Pieces, Share};

#[derive(Default)]
pub(super) struct BlockDisks {
    disks: BTreeMap<NodeId, MemoryBlockDisk>,
    /// The files that have ever been altered on any disk. Only these are hashed.
    suspects: BTreeSet<BlockName>,
}

impl BlockDisks {
    pub(super) fn attach(&mut self, node: NodeId, disk: MemoryBlockDisk) {
        self.disks.insert(node, disk);
    }

    pub(super) fn detach(&mut self, node: NodeId) {
        self.disks.remove(&node);
    }

    pub(super) fn suspect(&mut self, file: BlockName) {
        self.suspects.insert(file);
    }

    pub(super) fn is_intact(&self, node: NodeId, file: BlockName) -> bool {
        let is_corrupt =
            |disk: &MemoryBlockDisk| self.suspects.contains(&file) && disk.corrupt_blocks().contains(&file);
        (self.disks.get(&node)).is_some_and(|disk| disk.has(file) && !is_corrupt(disk))
    }

    /// Whether the disks together have a copy of the block, or enough fragments of one code.
    pub(super) fn has(&self, block: BlockName) -> bool {
        decodes(block, |file| self.has_file(file))
    }

    /// Whether the disks need this file for the block, and no longer have it.
    pub(super) fn has_lost(&self, block: BlockName, removed: BlockName) -> bool {
        !self.has(block) && decodes(block, |file| file == removed || self.has_file(file))
    }

    fn has_file(&self, file: BlockName) -> bool {
        self.disks.keys().any(|node| self.is_intact(*node, file))
    }
}

fn decodes(block: BlockName, has_file: impl Fn(BlockName) -> bool) -> bool {
    let fragments = Code::ALL.into_iter().flat_map(Code::fragments);
    let fragments = fragments.filter(|fragment| has_file(fragment::name_of(block, *fragment)));
    has_file(block) || fragments.map(Share::Fragment).collect::<Pieces>().decodes()
}
