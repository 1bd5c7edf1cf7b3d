//! Blocks that are referred to here and whose data may not be: this node knows of them without asking a disk.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use trellis_spec::row::BlockName;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Doubts(Mutex<BTreeMap<BlockName, Doubt>>);

/// Why a node is not sure that it has the data of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    /// They are being stored.
    Storing,
    /// They were not found, or not stored to the end.
    NotFound,
}

impl Doubts {
    /// The data are about to be stored.
    pub(crate) fn storing(&self, block: BlockName) {
        self.table().insert(block, Doubt::Storing);
    }

    /// They were not stored to the end.
    pub(super) fn not_stored(&self, block: BlockName) {
        self.table().insert(block, Doubt::NotFound);
    }

    /// They are stored, or nobody refers to them any more.
    pub(super) fn no_more(&self, block: BlockName) {
        self.table().remove(&block);
    }

    /// They were not found. Says whether that is news.
    pub(super) fn not_found(&self, block: BlockName) -> bool {
        let mut table = self.table();
        let is_news = !table.contains_key(&block);
        table.entry(block).or_insert(Doubt::NotFound);
        is_news
    }

    /// They were found after all; what is being stored is not there to the end for that.
    pub fn found(&self, block: BlockName) {
        let mut table = self.table();
        if table.get(&block) == Some(&Doubt::NotFound) {
            table.remove(&block);
        }
    }

    /// Those of these.
    pub(crate) fn among(&self, is_meant: impl Fn(&BlockName) -> bool) -> Vec<BlockName> {
        self.table().keys().copied().filter(is_meant).collect()
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<BlockName, Doubt>> {
        // Entries are replaced one by one.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
