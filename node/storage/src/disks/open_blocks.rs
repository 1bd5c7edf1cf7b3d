//! A cache of open block files. It is cleared every second.
//!
//! Requests often hit the same block. Opening its file takes longer than reading and checking a chunk.
//! Every read is still checked.

use std::collections::BTreeMap;

use rustix::process::{Resource, getrlimit};
use trellis_locks::Mutex;

use crate::blocks::{BlockName, CachedBlock};

const OPEN_MAX: u64 = 1024;
/// The cache uses at most the process's limit of open files divided by this number.
const FILE_LIMIT_DIVISOR: u64 = 32;

/// A bounded cache of open block files.
pub(super) struct OpenBlocks {
    blocks: Mutex<BTreeMap<BlockName, CachedBlock>>,
    capacity: u64,
}

impl OpenBlocks {
    pub(super) fn new() -> Self {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        OpenBlocks { blocks: Mutex::default(), capacity: OPEN_MAX.min(files / FILE_LIMIT_DIVISOR) }
    }

    /// Returns the block if it is open, unless its file was removed.
    pub(super) fn get(&self, name: BlockName) -> Option<CachedBlock> {
        let block = self.blocks.lock().get(&name).cloned();
        block.filter(|block| !block.is_removed())
    }

    /// Keeps a block open if there is space.
    pub(super) fn insert(&self, name: BlockName, block: &CachedBlock) {
        let mut blocks = self.blocks.lock();
        if (blocks.len() as u64) < self.capacity {
            blocks.entry(name).or_insert_with(|| block.clone());
        }
    }

    /// Closes the file of one block. Closing may block, so the lock is released first.
    pub(super) fn remove(&self, name: BlockName) {
        let closed = self.blocks.lock().remove(&name);
        drop(closed);
    }

    /// Closes all files, because a removed file occupies space while it is open. Closing may block, so the lock is
    /// released first.
    pub(super) fn close(&self) {
        let closed = std::mem::take(&mut *self.blocks.lock());
        drop(closed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::blocks::Block;
    use crate::blocks::directory::BlockDir;
    use crate::blocks::packing::Packing;
    use crate::disks::rooted::RootedFiles;

    #[test]
    fn a_few_blocks_stay_open_until_they_are_closed_or_removed() {
        let home = tempfile::tempdir().unwrap();
        let files = Arc::new(RootedFiles::open(home.path()).unwrap());
        let dir = BlockDir::open(files, home.path(), 0, Packing::Uncompressed).unwrap();
        let [first, second] = ["first", "other"].map(|data| Block::from_data(data.into()));
        let blocks = OpenBlocks { capacity: 1, ..OpenBlocks::new() };
        let open = |block: &Block| {
            let opened = dir.cached(block.name(), 5, &(0..5));
            opened.inspect(|opened| blocks.insert(block.name(), opened))
        };
        let read_cached = |block: &Block| blocks.get(block.name())?.read(1..4);
        for block in [&first, &second] {
            dir.put(block).unwrap();
            // Some kernels and file systems do not support cache-only reads.
            let Some(_) = open(block) else { return };
        }
        assert_eq!((read_cached(&first), read_cached(&second)), (Some("irs".into()), None));
        blocks.close();
        open(&second);
        assert_eq!((read_cached(&first), read_cached(&second)), (None, Some("the".into())));
        dir.remove(second.name()).unwrap();
        assert_eq!(read_cached(&second), None);
    }
}
