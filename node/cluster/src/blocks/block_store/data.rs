//! Reads and hashes block data.

use std::ops::Range;

use bytes::Bytes;
use trellis_env::Boxed;
use trellis_spec::block::Data;
use trellis_storage::fragment::FragmentFile;
use trellis_storage::{
    BLOCK_MAX_BYTES, Block, BlockName, BlockNames, BlockWalk, BlocksError, CachedBlock, PresentBlocks, Urgency,
};

use super::{BlockStore, Inner};

/// How a file is verified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// By its hash.
    Hash,
    /// As by a read: by the checksums of its chunks, or by its hash if one is missing or wrong.
    Checksums,
    /// Likewise, and it must end with the trailer of a fragment, which those checksums may not cover.
    FragmentChecksums,
}

impl Inner {
    /// Reads and verifies a file instead of only checking that it exists, because a row may refer only to data that is
    /// verified and durable.
    pub(super) async fn verify(&self, name: BlockName, check: Check) -> Data {
        let mut result = match check {
            Check::Hash => self.blocks.get(name).await,
            Check::Checksums | Check::FragmentChecksums => self.blocks.read_within(name, 0..BLOCK_MAX_BYTES).await,
        };
        let lacks_trailer =
            |content: &Bytes| check == Check::FragmentChecksums && FragmentFile::parse(content).is_none();
        if matches!(&result, Ok(Some(content)) if lacks_trailer(content)) {
            // This finds the file corrupt, and sets it aside.
            result = self.blocks.get(name).await;
        }
        match self.synced(name, result).await {
            Ok(Some(_)) => Data::Verified,
            Ok(None) => Data::Absent,
            Err(error) => {
                tracing::error!(%error, "cannot verify a block; requesting its data again");
                Data::Absent
            }
        }
    }

    /// Reads a file and verifies its hash, as evidence that other copies may be deleted.
    pub(super) async fn get_durable(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        self.synced(name, self.blocks.get(name).await).await
    }

    /// Returns the result of a read once the file that it found is durable.
    async fn synced(
        &self,
        name: BlockName,
        read: Result<Option<Bytes>, BlocksError>,
    ) -> Result<Option<Bytes>, BlocksError> {
        if let Ok(Some(_)) = read {
            self.blocks.sync(name).await?;
        }
        read
    }
}

impl BlockStore {
    /// The block's verified data, or `None` if it is not stored here.
    pub async fn fetch(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        self.inner.blocks.get(name).await
    }

    /// See [`trellis_storage::Blocks::scrub`].
    pub(crate) async fn scrub(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        self.inner.blocks.scrub(name).await
    }

    /// The verified bytes of the block in the range `within`, or `None` if it is not stored here.
    pub async fn fetch_within(&self, name: BlockName, within: Range<usize>) -> Result<Option<Bytes>, BlocksError> {
        self.inner.blocks.read_within(name, within).await
    }

    /// The block, if the range `within` can be read without waiting for a disk.
    pub(crate) fn cached(&self, name: BlockName, length: usize, within: &Range<usize>) -> Option<CachedBlock> {
        self.inner.blocks.cached(name, length, within)
    }

    /// Reads the range `within` if that needs no disk.
    pub(crate) fn read_cached(&self, name: BlockName, within: Range<usize>) -> Option<Bytes> {
        self.inner.blocks.read_cached(name, within)
    }

    /// See [`trellis_storage::Blocks::load_metadata`].
    pub(crate) fn load_metadata(&self, names: Vec<BlockName>) -> Option<Boxed<'_, ()>> {
        self.inner.blocks.load_metadata(names)
    }

    /// See [`trellis_storage::Blocks::list_present`].
    pub(crate) async fn list_present(&self, after: Option<BlockName>) -> Result<PresentBlocks, BlocksError> {
        self.inner.blocks.list_present(after).await
    }

    /// One step of a pass over all blocks, in the order in which they are fastest to read.
    pub(crate) async fn walk(&self, walk: BlockWalk, limit: usize) -> Result<(BlockWalk, BlockNames), BlocksError> {
        self.inner.blocks.walk(walk, limit).await
    }

    /// Hashes data, so that it can be stored as a block.
    pub async fn hash(&self, data: Bytes, urgency: Urgency) -> Result<Block, BlocksError> {
        self.inner.blocks.name(data, urgency).await
    }
}
