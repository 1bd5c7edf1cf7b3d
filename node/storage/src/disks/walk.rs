//! Visits all blocks of a node in the order in which they are fastest to read: disk by disk, and by inode number.

use serde::{Deserialize, Serialize};

use super::Disks;
use crate::blocks::directory::inode_order::{Entry, InodeOrder, RUN_ENTRIES};
use crate::blocks::{BlockName, BlockNames, BlocksError};

/// The point that a [`BlockWalk`] has reached. It stays valid after a restart. The default is the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalkPosition {
    /// The ID of the current disk. Disks are visited in the order of their IDs.
    disk: [u8; 16],
    /// The last block of that disk that was returned.
    last: Option<Entry>,
}

/// The state of one pass of [`Blocks::walk`](crate::Blocks::walk). It returns every block that is stored during the
/// entire pass.
pub struct BlockWalk {
    disk: [u8; 16],
    order: InodeOrder,
}

impl BlockWalk {
    /// A pass that continues after `position`.
    pub fn after(position: WalkPosition) -> Self {
        BlockWalk { disk: position.disk, order: InodeOrder::after(position.last, RUN_ENTRIES) }
    }

    /// The position after the blocks that have been returned.
    pub fn position(&self) -> WalkPosition {
        WalkPosition { disk: self.disk, last: self.order.last }
    }

    /// Whether all blocks have been returned.
    pub fn is_finished(&self) -> bool {
        self.order.is_finished
    }

    /// The last block that was returned.
    pub(crate) fn last_block(&self) -> Option<BlockName> {
        self.order.last.map(|entry| entry.name)
    }

    /// Advances past a page of a store that has no inodes, and lists its blocks by hash.
    pub(crate) fn advance(&mut self, page: &[BlockName], limit: usize) {
        let last = page.last().map(|name| Entry { inode: 0, name: *name });
        self.order.last = last.or(self.order.last);
        self.order.is_finished = page.len() < limit;
    }
}

impl Disks {
    /// Performs one step of a pass. A disk that is offline is skipped and reported.
    pub(crate) fn walk(&self, walk: &mut BlockWalk, limit: usize) -> BlockNames {
        let mut page = BlockNames::default();
        let current = self.disks.iter().find(|disk| disk.weighted().id.0 == walk.disk);
        match current.map(|disk| (disk, disk.dir())) {
            Some((_, Some(dir))) => page = walk.order.step(&dir, limit),
            Some((disk, None)) => {
                let directory = disk.path().to_owned();
                (page.unread, walk.order.is_finished) = (Some(BlocksError::Offline { directory }), true);
            }
            None => walk.order.is_finished = true,
        }
        let later_disks = self.weighted_disks.iter().map(|disk| disk.id.0).filter(|id| *id > walk.disk);
        if let Some(disk) = later_disks.min().filter(|_| walk.is_finished()) {
            *walk = BlockWalk::after(WalkPosition { disk, last: None });
        }
        page
    }
}
