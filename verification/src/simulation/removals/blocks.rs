//! The intact copies and fragments of blocks, on the disks of all machines.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::quorum::NodeId;
use trellis_spec::share::{Code, Pieces, Share};
use trellis_storage::{BlockName, MemoryBlockDisk, fragment};

/// The result of an access to a file.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Stored,
    Removed,
    /// The file is absent, or was corrupt.
    NotFound,
}

#[derive(Default)]
pub(super) struct BlockDisks {
    disks: BTreeMap<NodeId, MemoryBlockDisk>,
    /// The files that have ever been altered on any disk. Only these are hashed.
    suspects: BTreeSet<BlockName>,
    /// The files that each node has stored and not removed, and whether the node has since found them to be missing.
    stored: BTreeMap<NodeId, BTreeMap<BlockName, bool>>,
}

impl BlockDisks {
    /// A starting node can know of every file that is missing.
    pub(super) fn attach(&mut self, node: NodeId, disk: MemoryBlockDisk) {
        for (file, is_missing) in self.stored.entry(node).or_default() {
            *is_missing = !disk.has(*file);
        }
        self.disks.insert(node, disk);
    }

    pub(super) fn detach(&mut self, node: NodeId) {
        self.disks.remove(&node);
    }

    pub(super) fn disks(&self) -> impl Iterator<Item = (NodeId, &MemoryBlockDisk)> {
        self.disks.iter().map(|(node, disk)| (*node, disk))
    }

    pub(super) fn files(&self, node: NodeId) -> Vec<BlockName> {
        self.disks.get(&node).map(MemoryBlockDisk::names).unwrap_or_default()
    }

    /// Records the result of a node's access to a file.
    pub(super) fn record_access(&mut self, node: NodeId, file: BlockName, access: Access) {
        let stored = self.stored.entry(node).or_default();
        match access {
            Access::Stored => _ = stored.insert(file, false),
            Access::Removed => _ = stored.remove(&file),
            Access::NotFound => _ = stored.entry(file).and_modify(|is_missing| *is_missing = true),
        }
    }

    /// The files of a node as far as it can know. They include those that it has lost without noticing.
    pub(super) fn apparent_files(&self, node: NodeId) -> BTreeSet<BlockName> {
        let on_disk = self.disks.get(&node).into_iter().flat_map(MemoryBlockDisk::names);
        on_disk.chain(self.stored_files(node, false)).collect()
    }

    /// The files that a node has stored, and has or has not found to be missing.
    pub(super) fn stored_files(&self, node: NodeId, are_missing: bool) -> impl Iterator<Item = BlockName> {
        let stored = self.stored.get(&node).into_iter().flatten();
        stored.filter_map(move |(file, is_missing)| (*is_missing == are_missing).then_some(*file))
    }

    /// Whether a node has lost a file without noticing.
    pub(super) fn has_unnoticed_loss(&self) -> bool {
        (self.disks()).any(|(node, disk)| self.stored_files(node, false).any(|file| !disk.has(file)))
    }

    pub(super) fn suspect(&mut self, file: BlockName) {
        self.suspects.insert(file);
    }

    pub(super) fn is_intact(&self, node: NodeId, file: BlockName) -> bool {
        let is_corrupt =
            |disk: &MemoryBlockDisk| self.suspects.contains(&file) && disk.corrupt_blocks().contains(&file);
        (self.disks.get(&node)).is_some_and(|disk| disk.has(file) && !is_corrupt(disk))
    }

    /// Whether a file is intact, or a fault has damaged it since the node last accessed it.
    pub(super) fn seems_intact(&self, node: NodeId, file: BlockName) -> bool {
        let is_missing = self.stored.get(&node).and_then(|stored| stored.get(&file));
        is_missing == Some(&false) || self.is_intact(node, file)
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
    has_file(block) || pieces(block, has_file).decodes()
}

/// The pieces of a block among some files.
pub(super) fn pieces(block: BlockName, has_file: impl Fn(BlockName) -> bool) -> Pieces {
    let fragments = Code::ALL.into_iter().flat_map(Code::fragments);
    let fragments = fragments.filter(|fragment| has_file(fragment::name_of(block, *fragment)));
    let copy = has_file(block).then_some(Share::Copy);
    fragments.map(Share::Fragment).chain(copy).collect()
}
