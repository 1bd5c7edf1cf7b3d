//! The block store of one node: immutable blocks, addressed by their hash ([`BlockName`]).
//!
//! A block is durable when its put returns. Corrupt data is never served: its file is quarantined, and the block is
//! then reported as missing.

mod dir_syncs;
pub(crate) mod directory;
pub mod fragment;
pub(crate) mod hashing;
pub mod packing;

use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;

use trellis_env::Boxed;
pub use trellis_spec::row::BlockName;

use crate::disks::walk::BlockWalk;
use crate::fault::StorageFault;
use crate::rows::{Commit, RowsError};
pub use directory::QUARANTINE_DIR;
pub use directory::cached::CachedBlock;
use hashing::hash_block;

/// The maximum size of a block.
pub const BLOCK_MAX_BYTES: usize = 4 << 20;

/// Data together with its hash. Each node verifies the hash once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    name: BlockName,
    data: Bytes,
    hashed_by: HashedBy,
    pub(crate) uses_reserve: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HashedBy {
    ThisNode,
    AnotherNode,
}

impl Block {
    /// Creates a block, and computes its hash.
    pub fn from_data(data: Bytes) -> Self {
        Self { name: hash_block(&data), data, hashed_by: HashedBy::ThisNode, uses_reserve: false }
    }

    /// Creates a block with a hash supplied by another node. [`Blocks::put`] verifies it.
    pub fn received(name: BlockName, data: Bytes) -> Self {
        Self { name, data, hashed_by: HashedBy::AnotherNode, uses_reserve: false }
    }

    /// Creates a block whose hash this node has just computed or verified.
    pub fn verified(name: BlockName, data: Bytes) -> Self {
        Self { name, data, hashed_by: HashedBy::ThisNode, uses_reserve: false }
    }

    /// Lets the block use half of a disk's reserve, because storing it will free more space.
    #[must_use]
    pub fn using_reserve(self) -> Self {
        Self { uses_reserve: true, ..self }
    }

    /// The hash of the data.
    pub fn name(&self) -> BlockName {
        self.name
    }

    /// The block's data.
    pub fn data(&self) -> &Bytes {
        &self.data
    }

    /// Consumes the block and returns its data.
    pub fn into_data(self) -> Bytes {
        self.data
    }

    /// Whether this node has computed or verified the hash.
    pub(crate) fn is_verified(&self) -> bool {
        self.hashed_by == HashedBy::ThisNode
    }

    /// Checks the size, and the hash unless it has already been verified.
    pub fn check(&self) -> Result<(), BlocksError> {
        if self.data.len() > BLOCK_MAX_BYTES {
            return Err(BlocksError::TooLarge { bytes: self.data.len() });
        }
        if !self.is_verified() && hash_block(&self.data) != self.name {
            return Err(BlocksError::Mismatch { name: self.name });
        }
        Ok(())
    }
}

/// How soon the hash of a block is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// The caller is blocked until it has the hash.
    Now,
    /// Hashing may wait a few milliseconds for other blocks, because a batch takes less CPU time per block.
    WithOthers,
}

/// Why a block operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlocksError {
    /// The received data does not match its hash, so the sender or the network corrupted it. Nothing was stored.
    #[error("the received data does not match the hash of block {name}")]
    Mismatch {
        /// The hash that was received.
        name: BlockName,
    },
    /// The file is corrupt. It was quarantined without being served, and the block is now missing.
    #[error("block {name} is corrupt on disk; the corrupt file is kept as {kept}")]
    Damaged {
        /// The block.
        name: BlockName,
        /// The path of the quarantined file.
        kept: PathBuf,
    },
    /// Larger than [`BLOCK_MAX_BYTES`]; nothing was stored.
    #[error("a block of {bytes} bytes exceeds the limit of {BLOCK_MAX_BYTES}")]
    TooLarge {
        /// The size of the block.
        bytes: usize,
    },
    /// The free space is below the reserve. Nothing was stored; reads continue.
    #[error(
        "the disk that holds {directory} has less than {min_free_bytes} bytes free; free some space, or lower min_free_bytes"
    )]
    Full {
        /// The block directory.
        directory: PathBuf,
        /// The size of the reserve.
        min_free_bytes: u64,
    },
    /// Nothing was stored or removed; reads continue. After an I/O error, this lasts until the disk is remounted.
    #[error("the block store is closed for writing: {reason}")]
    Closed {
        /// The cause to report to clients.
        fault: StorageFault,
        /// The details for the operator.
        reason: String,
    },
    /// A disk is offline, so the block was not stored, or may still be on that disk. This lasts until the disk returns
    /// or is declared lost.
    #[error("the block directory {directory} is out of use; mount its disk, and see `trellis status`")]
    Offline {
        /// The block directory on that disk.
        directory: PathBuf,
    },
    /// The operating system failed to read. Nothing was changed.
    #[error("cannot read a block: {reason}")]
    Unreadable {
        /// The cause to report to clients.
        fault: StorageFault,
        /// The details for the operator.
        reason: String,
    },
}

impl BlocksError {
    /// The error for a write that failed for a cause which is not temporary.
    pub(crate) fn failed_write(reason: String) -> Self {
        let fault = StorageFault::DiskFailed;
        BlocksError::Closed { fault, reason }
    }

    /// The cause to report to clients, if the storage is at fault.
    pub fn fault(&self) -> Option<StorageFault> {
        match self {
            BlocksError::Closed { fault, .. } | BlocksError::Unreadable { fault, .. } => Some(*fault),
            BlocksError::Offline { .. } => Some(StorageFault::DiskMissing),
            BlocksError::Mismatch { .. }
            | BlocksError::Damaged { .. }
            | BlocksError::TooLarge { .. }
            | BlocksError::Full { .. } => None,
        }
    }
}

impl From<RowsError> for BlocksError {
    fn from(error: RowsError) -> Self {
        Self::failed_write(format!("the block's reference could not be stored: {error}"))
    }
}

/// A page of block hashes.
#[derive(Debug, Default)]
pub struct BlockNames {
    /// The hashes that were found.
    pub found: Vec<BlockName>,
    /// The error if a directory could not be read, in which case `found` may have gaps.
    pub unread: Option<BlocksError>,
}

/// The number of blocks after which a page of [`Blocks::list_present`] ends.
const PRESENT_PAGE_BLOCKS: usize = 1024;

/// A page of [`Blocks::list_present`].
#[derive(Debug, Default)]
pub struct PresentBlocks {
    /// The hashes, in order.
    pub names: Vec<BlockName>,
    /// The highest hash that the page covers, or `None` if it is the last page.
    pub last: Option<BlockName>,
}

/// A store of immutable blocks, addressed by their hash.
pub trait Blocks: Send + Sync {
    /// Hashes data on a thread other than the network threads.
    fn name(&self, data: Bytes, urgency: Urgency) -> Boxed<'_, Result<Block, BlocksError>>;
    /// Stores the block durably. This is idempotent, and repairs an existing corrupt copy.
    fn put(&self, block: Block) -> Boxed<'_, Result<(), BlocksError>>;
    /// Like [`put`](Self::put), but the block is not stored before `reference` is durable, even if the power fails.
    fn put_after(&self, block: Block, reference: Commit) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(async move {
            reference.durable().await?;
            self.put(block).await
        })
    }
    /// Ensures that a block which is present is also durable, even if the process that wrote it was killed.
    fn sync(&self, _: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Reads the block and verifies its hash. Returns `None` if it is absent.
    fn get(&self, name: BlockName) -> Boxed<'_, Result<Option<Bytes>, BlocksError>>;
    /// Like [`get`](Self::get), and also binds the checksums of an intact file to its name if they are not yet bound.
    fn scrub(&self, name: BlockName) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        self.get(name)
    }
    /// Reads the range `within`, truncated to the length of the block. The data is verified by chunk checksums or by
    /// the hash.
    fn read_within(&self, name: BlockName, within: Range<usize>) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        Box::pin(async move {
            let data = self.get(name).await?;
            Ok(data.map(|data| data.slice(within.start.min(data.len())..within.end.min(data.len()))))
        })
    }
    /// Returns the block if the range `within` can be read without disk I/O. `length` is the size of the entire block.
    /// This never blocks.
    fn cached(&self, _name: BlockName, _length: usize, _within: &Range<usize>) -> Option<CachedBlock> {
        None
    }
    /// Reads the range `within` if that needs no disk I/O. This never blocks.
    fn read_cached(&self, _name: BlockName, _within: Range<usize>) -> Option<Bytes> {
        None
    }
    /// Loads the inodes and checksums of blocks that are about to be read, so that a hard disk need not seek between
    /// their data. Returns `None` if that would save nothing.
    fn load_metadata(&self, _names: Vec<BlockName>) -> Option<Boxed<'_, ()>> {
        None
    }
    /// The number of disks.
    fn disk_count(&self) -> usize {
        1
    }
    /// Whether the block is present. This does not prove that it is readable.
    fn has(&self, name: BlockName) -> Boxed<'_, Result<bool, BlocksError>>;
    /// The size of the block on disk, or `None` if it is absent.
    fn size(&self, name: BlockName) -> Boxed<'_, Result<Option<u64>, BlocksError>>;
    /// The [`size`](Self::size) of several blocks, in the order given.
    fn sizes(&self, names: Vec<BlockName>) -> Boxed<'_, Vec<Result<Option<u64>, BlocksError>>> {
        Box::pin(async move {
            let mut sizes = Vec::with_capacity(names.len());
            for name in names {
                sizes.push(self.size(name).await);
            }
            sizes
        })
    }
    /// Removes the block durably. Removing an absent block succeeds.
    fn remove(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>>;
    /// The first `limit` hashes after `after`, in order. Unreadable directories are skipped and reported.
    fn list(&self, after: Option<BlockName>, limit: usize) -> Boxed<'_, Result<BlockNames, BlocksError>>;
    /// Lists blocks for which [`has`](Self::has) is true, at a fraction of its cost. A block that is omitted may be
    /// present too. `after` is [the end](PresentBlocks::last) of the previous page.
    fn list_present(&self, after: Option<BlockName>) -> Boxed<'_, Result<PresentBlocks, BlocksError>> {
        Box::pin(async move {
            let names = self.list(after, PRESENT_PAGE_BLOCKS).await?.found;
            let last = names.get(PRESENT_PAGE_BLOCKS - 1).copied();
            Ok(PresentBlocks { names, last })
        })
    }
    /// Performs one short step of a pass over all blocks, in the order in which they are fastest to read. Returns at
    /// most `limit` hashes, and possibly none before the pass [is finished](BlockWalk::is_finished).
    fn walk(&self, mut walk: BlockWalk, limit: usize) -> Boxed<'_, Result<(BlockWalk, BlockNames), BlocksError>> {
        Box::pin(async move {
            let page = self.list(walk.last_block(), limit).await?;
            walk.advance(&page.found, limit);
            Ok((walk, page))
        })
    }
    /// Fails unless at least one disk is open for writing. That disk may be full.
    fn check_open(&self) -> Result<(), BlocksError> {
        Ok(())
    }
    /// Whether some disk is open for writing, and has free space above its reserve. It does not wake a sleeping disk.
    fn accepts_blocks(&self) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(self.check_open().is_ok()))
    }
    /// Whether a disk that may hold blocks is offline.
    fn is_disk_offline(&self) -> bool {
        false
    }
    /// Whether every disk is online and open for writing, so that any block can be removed.
    fn accepts_removals(&self) -> bool {
        !self.is_disk_offline() && self.check_open().is_ok()
    }
    /// Whether there are several disks, so that a block may not be on its preferred one.
    fn is_spread(&self) -> bool {
        false
    }
    /// Moves a block to its preferred disk.
    fn rebalance(&self, _: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}
