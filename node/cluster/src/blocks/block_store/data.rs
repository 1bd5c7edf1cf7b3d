//! Reads and hashes block data.

use std::ops::Range;

use bytes::Bytes;
use trellis_storage::{Block, BlockName, BlocksError, CachedBlock, Urgency};

use super::BlockStore;

impl BlockStore {
    /// The block's verified data, or `None` if it is not stored here.
    pub async fn fetch(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        self.inner.blocks.get(name).await
    }

    /// The verified bytes of the block in the range `within`, or `None` if it is not stored here.
    pub async fn fetch_within(&self, name: BlockName, within: Range<usize>) -> Result<Option<Bytes>, BlocksError> {
        self.inner.blocks.read_within(name, within).await
    }

    /// The block, if the range `within` can be read without waiting for a disk.
    pub(crate) fn cached(&self, name: BlockName, length: usize, within: &Range<usize>) -> Option<CachedBlock> {
        self.inner.blocks.cached(name, length, within)
    }

    /// Hashes data, so that it can be stored as a block.
    pub async fn hash(&self, data: Bytes, urgency: Urgency) -> Result<Block, BlocksError> {
        self.inner.blocks.name(data, urgency).await
    }
}
