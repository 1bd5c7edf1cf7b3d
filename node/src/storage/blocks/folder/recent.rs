//! Which new blocks stay in the page cache.
//!
//! A backup would fill all memory with blocks that nobody reads, and the kernel would have to find new pages for each of them. So
//! only the newest stay, and those that were read. The pages of the others are used again.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{BlockName, Form};

/// A smaller file is not worth opening again.
const FILE_MIN_BYTES: usize = 256 << 10;
/// So many files stay, of each block folder: 1 GiB with blocks of the default size.
const FILES_MAX: usize = 1024;

/// The large blocks that were written last.
#[derive(Default)]
pub(super) struct RecentBlocks(Mutex<Written>);

#[derive(Default)]
struct Written {
    order: VecDeque<(BlockName, Form)>,
    never_read: BTreeSet<BlockName>,
}

impl RecentBlocks {
    /// Notes a new file. Returns the one that is to leave the page cache for it.
    pub(super) fn wrote(&self, name: BlockName, form: Form, bytes: usize) -> Option<(BlockName, Form)> {
        if bytes < FILE_MIN_BYTES {
            return None;
        }
        let mut written = self.written();
        written.order.push_back((name, form));
        written.never_read.insert(name);
        if written.order.len() <= FILES_MAX {
            return None;
        }
        let oldest = written.order.pop_front()?;
        written.never_read.remove(&oldest.0).then_some(oldest)
    }

    /// From now on the kernel decides how long this block stays.
    pub(super) fn read(&self, name: BlockName) {
        self.written().never_read.remove(&name);
    }

    fn written(&self) -> MutexGuard<'_, Written> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_large_block_leaves_unless_it_was_read() {
        let (recent, name) = (RecentBlocks::default(), |number: usize| {
            BlockName::of(&number.to_le_bytes())
        });
        let write = |number, bytes| recent.wrote(name(number), Form::Raw, bytes).map(|(name, _)| name);
        assert!((0..FILES_MAX).all(|number| write(number, FILE_MIN_BYTES).is_none()));
        recent.read(name(1));
        assert_eq!(write(FILES_MAX, FILE_MIN_BYTES - 1), None);
        let left = [1, 2, 3].map(|more| write(FILES_MAX + more, FILE_MIN_BYTES));
        assert_eq!(left, [Some(name(0)), None, Some(name(2))]);
        assert_eq!(recent.written().never_read.len(), FILES_MAX);
    }
}
