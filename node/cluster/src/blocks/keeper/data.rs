//! Reading and naming data.

use std::ops::Range;

use bytes::Bytes;
use trellis_storage::{Block, BlockName, BlocksError, CachedBlock, Urgency};

use super::Keeper;

impl Keeper {
    /// The block's data, if they are here and right.
    pub async fn fetch(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        self.inner.blocks.get(name).await
    }

    /// The part of its data that lies in `within`, if they are here and right.
    pub async fn fetch_within(&self, name: BlockName, within: Range<usize>) -> Result<Option<Bytes>, BlocksError> {
        self.inner.blocks.read_within(name, within).await
    }

    /// The block, if what lies in `within` can be read without waiting for a disk.
    pub(crate) fn cached(&self, name: BlockName, length: usize, within: &Range<usize>) -> Option<CachedBlock> {
        self.inner.blocks.cached(name, length, within)
    }

    /// Names data, so that they can be kept as a block.
    pub async fn name(&self, data: Bytes, urgency: Urgency) -> Result<Block, BlocksError> {
        self.inner.blocks.name(data, urgency).await
    }
}
