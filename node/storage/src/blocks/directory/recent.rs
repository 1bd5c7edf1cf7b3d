//! Decides which new blocks are written through the page cache.
//!
//! A backup would fill memory with blocks that are never read, and allocating pages for them takes longer than hashing
//! them. After many consecutive large blocks have gone unread, new ones therefore bypass the cache until a recent block
//! is read.

use std::collections::VecDeque;

use trellis_locks::{Mutex, MutexGuard};

use super::BlockName;

/// A smaller file always goes through the page cache.
const FILE_MIN_BYTES: usize = 256 << 10;
/// The unread MiB per directory after which the cache is bypassed. Each block is rounded up to whole MiB.
const UNREAD_MAX: usize = 256;

/// The last large blocks that were written since a recent block was read, with one entry for each MiB.
#[derive(Default)]
pub(super) struct RecentBlocks(Mutex<VecDeque<BlockName>>);

impl RecentBlocks {
    /// Records a new file, and returns whether it should bypass the page cache.
    pub(super) fn record_write(&self, name: BlockName, bytes: usize) -> bool {
        if bytes < FILE_MIN_BYTES {
            return false;
        }
        let mut unread = self.unread();
        unread.extend(std::iter::repeat_n(name, bytes.div_ceil(1 << 20)));
        let excess = unread.len().saturating_sub(UNREAD_MAX);
        unread.drain(..excess);
        excess > 0
    }

    /// Records that a block was read.
    pub(super) fn record_read(&self, name: BlockName) {
        let mut unread = self.unread();
        if unread.contains(&name) {
            unread.clear();
        }
    }

    fn unread(&self) -> MutexGuard<'_, VecDeque<BlockName>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_blocks_bypass_the_page_cache_while_new_ones_are_not_read() {
        let recent = RecentBlocks::default();
        let name = |number: usize| BlockName::of(&number.to_le_bytes());
        let bypasses = |number| recent.record_write(name(number), FILE_MIN_BYTES);
        assert!(!(0..UNREAD_MAX).any(bypasses));
        assert!(bypasses(UNREAD_MAX));
        assert!(!recent.record_write(name(UNREAD_MAX + 1), FILE_MIN_BYTES - 1));
        recent.record_read(name(0));
        assert!(bypasses(UNREAD_MAX + 2), "reading an old block does not reset the count");
        recent.record_read(name(UNREAD_MAX));
        assert!(!(1000..1000 + UNREAD_MAX).any(bypasses));
        recent.record_read(name(1000));
        let first_bypass = (0..UNREAD_MAX).find(|number| recent.record_write(name(*number), 4 << 20));
        assert_eq!(first_bypass, Some(UNREAD_MAX / 4));
    }
}
