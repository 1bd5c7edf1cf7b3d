//! Suspect blocks: referenced blocks whose data this node may not have. They are tracked in memory, without disk
//! access.

use std::collections::BTreeMap;

use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::row::BlockName;

/// The number of suspects from which they are replaced by new scans. They need about 15 MiB.
const SUSPECTS_MAX: usize = 1 << 18;

/// The suspect blocks of this node.
#[derive(Debug, Default)]
pub(crate) struct SuspectBlocks(Mutex<BTreeMap<BlockName, Suspicion>>);

/// The reason why a block is suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Suspicion {
    /// Its data is being stored.
    Storing,
    /// Its data was not found, or storing it failed.
    NotFound,
}

impl SuspectBlocks {
    /// Records that the block's data is about to be stored.
    pub(crate) fn storing(&self, block: BlockName) {
        self.table().insert(block, Suspicion::Storing);
    }

    /// Records that storing the data has failed.
    pub(super) fn not_stored(&self, block: BlockName) {
        self.table().insert(block, Suspicion::NotFound);
    }

    /// Removes a block that has been stored or is no longer referenced.
    pub(super) fn remove(&self, block: BlockName) {
        self.table().remove(&block);
    }

    /// Records that the data was not found. Returns whether the block is newly suspect.
    pub(super) fn not_found(&self, block: BlockName) -> bool {
        let mut table = self.table();
        let is_new = !table.contains_key(&block);
        table.entry(block).or_insert(Suspicion::NotFound);
        is_new
    }

    /// Records that the data was found on disk. A block that is still being stored stays suspect, because it may be
    /// incomplete.
    pub(super) fn found(&self, block: BlockName) {
        let mut table = self.table();
        if table.get(&block) == Some(&Suspicion::NotFound) {
            table.remove(&block);
        }
    }

    pub(crate) fn are_too_many(&self) -> bool {
        self.table().len() > SUSPECTS_MAX
    }

    /// Removes the blocks that a scan would find missing too. The caller must discard the results of all scans.
    pub(crate) fn clear_missing(&self) {
        self.table().retain(|_, suspicion| *suspicion == Suspicion::Storing);
    }

    /// The suspect blocks that match a predicate.
    pub(crate) fn among(&self, predicate: impl Fn(&BlockName) -> bool) -> Vec<BlockName> {
        self.table().keys().copied().filter(predicate).collect()
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<BlockName, Suspicion>> {
        // Each update affects one entry, so a panic leaves the table consistent.
        self.0.lock()
    }
}
