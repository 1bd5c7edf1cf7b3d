//! Which new blocks go through the page cache.
//!
//! A backup would fill all memory with blocks that nobody reads, and finding pages for them takes longer than to hash them. So when
//! many large blocks in a row were not read, the next ones go straight to the disk, until somebody reads a new one again.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::BlockName;

/// A smaller file always goes through the page cache.
const FILE_MIN_BYTES: usize = 256 << 10;
/// So many larger ones do so before one of them is read, in each block folder: 256 MiB with blocks of the default size.
const UNREAD_MAX: usize = 256;

/// The large blocks that were written since a new one was read; the last [`UNREAD_MAX`] of them.
#[derive(Default)]
pub(super) struct RecentBlocks(Mutex<VecDeque<BlockName>>);

impl RecentBlocks {
    /// Notes a new file, and says whether it is to bypass the page cache.
    pub(super) fn bypasses(&self, name: BlockName, bytes: usize) -> bool {
        if bytes < FILE_MIN_BYTES {
            return false;
        }
        let mut unread = self.unread();
        unread.push_back(name);
        unread.len() > UNREAD_MAX && unread.pop_front().is_some()
    }

    /// Notes that a block was read.
    pub(super) fn read(&self, name: BlockName) {
        let mut unread = self.unread();
        if unread.contains(&name) {
            unread.clear();
        }
    }

    fn unread(&self) -> MutexGuard<'_, VecDeque<BlockName>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_blocks_bypass_the_page_cache_while_new_ones_are_not_read() {
        let recent = RecentBlocks::default();
        let name = |number: usize| BlockName::of(&number.to_le_bytes());
        let bypasses = |number| recent.bypasses(name(number), FILE_MIN_BYTES);
        assert!(!(0..UNREAD_MAX).any(bypasses));
        assert!(bypasses(UNREAD_MAX));
        assert!(!recent.bypasses(name(UNREAD_MAX + 1), FILE_MIN_BYTES - 1));
        recent.read(name(0));
        assert!(bypasses(UNREAD_MAX + 2), "an old block says nothing of new ones");
        recent.read(name(UNREAD_MAX));
        assert!(!(1000..1000 + UNREAD_MAX).any(bypasses));
    }
}
