//! Lists the blocks that are present, from their directory entries alone.
//!
//! A page of a directory names dozens of blocks, whereas the lookup of one block reads such a page and an inode.

use std::sync::Arc;

use super::{BlockDir, BlockName, Form, LEAF_COUNT, leaf_number};
use crate::blocks::{PRESENT_PAGE_BLOCKS, PresentBlocks};

/// The maximum number of subdirectories in one page.
const PAGE_LEAVES: usize = 64;

/// See [`crate::Blocks::list_present`]. A page consists of entire subdirectories.
pub(crate) fn list_present(dirs: &[Arc<BlockDir>], after: Option<BlockName>) -> PresentBlocks {
    let first = after.map_or(0, |last| leaf_number(last) + 1);
    let mut page = PresentBlocks::default();
    for leaf in (first..LEAF_COUNT).take(PAGE_LEAVES) {
        page.names.extend(dirs.iter().flat_map(|dir| dir.present_in(leaf)));
        page.last = (leaf + 1 < LEAF_COUNT).then(|| last_name_in(leaf));
        if page.names.len() >= PRESENT_PAGE_BLOCKS {
            break;
        }
    }
    page.names.sort_unstable();
    page.names.dedup();
    page
}

/// The highest hash that belongs in a subdirectory.
fn last_name_in(leaf: usize) -> BlockName {
    let mut name = BlockName([u8::MAX; 32]);
    name.0[..2].copy_from_slice(&((leaf as u16) << 4 | 0xf).to_be_bytes());
    name
}

impl BlockDir {
    /// The blocks of a subdirectory that [`Self::size`] would find. There are none if it cannot be read.
    fn present_in(&self, leaf: usize) -> Vec<BlockName> {
        let files = self.files.list_inodes(&self.leaf_at(leaf)).unwrap_or_default();
        let mut names: Vec<BlockName> = files.iter().filter_map(|(file, _)| Form::parse(file)).collect();
        // A file that was copied to the wrong subdirectory cannot be read.
        names.retain(|name| leaf_number(*name) == leaf);
        // A block is recorded as unsynced before its file appears, so this must follow the listing.
        let unsynced = self.unsynced();
        names.retain(|name| !unsynced.contains(name));
        drop(unsynced);
        let pending_repair = self.pending_repair.lock();
        names.retain(|name| !pending_repair.contains_key(name));
        names
    }
}
