//! The block store of one node: immutable blocks named by their content.

pub(crate) mod folder;
mod folder_syncs;
pub(crate) mod naming;
pub mod packing;

use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use trellis_env::Boxed;
pub use trellis_spec::row::BlockName;

use crate::fault::StorageFault;
pub use folder::cached::CachedBlock;
use naming::name_of;

/// The largest block.
pub const BLOCK_MAX_BYTES: usize = 4 << 20;

/// Data and their name. Each node makes sure once that they belong together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    name: BlockName,
    data: Bytes,
    named_by: NamedBy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NamedBy {
    This,
    AnotherNode,
}

impl Block {
    /// The block with these data; computes the name.
    pub fn named(data: Bytes) -> Self {
        Self {
            name: name_of(&data),
            data,
            named_by: NamedBy::This,
        }
    }

    /// A block that somebody else named; [`Blocks::put`] checks it.
    pub fn received(name: BlockName, data: Bytes) -> Self {
        Self {
            name,
            data,
            named_by: NamedBy::AnotherNode,
        }
    }

    /// A block whose name was just computed or compared.
    pub fn verified(name: BlockName, data: Bytes) -> Self {
        Self {
            name,
            data,
            named_by: NamedBy::This,
        }
    }

    /// Its name.
    pub fn name(&self) -> BlockName {
        self.name
    }

    /// Its data.
    pub fn data(&self) -> &Bytes {
        &self.data
    }

    /// Its data, taken out.
    pub fn into_data(self) -> Bytes {
        self.data
    }

    /// Whether this node knows that name and data belong together.
    pub(crate) fn is_named_here(&self) -> bool {
        self.named_by == NamedBy::This
    }

    /// Makes sure that it may be stored.
    pub fn check(&self) -> Result<(), BlocksError> {
        if self.data.len() > BLOCK_MAX_BYTES {
            return Err(BlocksError::TooLarge { bytes: self.data.len() });
        }
        if !self.is_named_here() && name_of(&self.data) != self.name {
            return Err(BlocksError::Mismatch { name: self.name });
        }
        Ok(())
    }
}

/// How soon the name of a block is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// Somebody waits for it.
    Now,
    /// It may wait a few milliseconds for others, with which it is computed in less time.
    WithOthers,
}

/// Why a block was not stored or not read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlocksError {
    /// The data received are not those that the name says; nothing was stored. The sender or the way is at fault.
    #[error("the received data does not match the hash of block {name}")]
    Mismatch {
        /// The name received.
        name: BlockName,
    },
    /// What is on disk is not what was written. It was put aside and never served; the block is missing from now on.
    #[error("block {name} is corrupt on disk; the corrupt file is kept as {kept}")]
    Damaged {
        /// The block.
        name: BlockName,
        /// Where an operator can look at it.
        kept: PathBuf,
    },
    /// Larger than [`BLOCK_MAX_BYTES`]; nothing was stored.
    #[error("a block of {bytes} bytes exceeds the limit of {BLOCK_MAX_BYTES}")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// The disk is full beyond the reserve; nothing was stored, reads go on.
    #[error(
        "the disk that holds {folder} has less than {min_free_bytes} bytes free; free some space, or lower min_free_bytes"
    )]
    Full {
        /// The blocks' folder.
        folder: PathBuf,
        /// The reserve that is kept.
        min_free_bytes: u64,
    },
    /// Nothing was stored or removed; reads go on. After an I/O error, this lasts until the disk is mounted again.
    #[error("the block store is closed for writing: {0}")]
    Closed(String),
    /// A disk is away: nothing was stored, or it may still hold what was to be removed. It comes back or is given up.
    #[error("the block directory {folder} is out of use; mount its disk, and see `trellis status`")]
    Away {
        /// Where it should be.
        folder: PathBuf,
    },
    /// The operating system could not read; nothing was changed.
    #[error("cannot read a block: {0}")]
    Unreadable(String),
}

impl BlocksError {
    /// The cause to report to clients, if the storage is at fault.
    pub fn fault(&self) -> Option<StorageFault> {
        match self {
            // A temporary fault is at the end of the text, because these public variants cannot gain a field.
            BlocksError::Closed(why) | BlocksError::Unreadable(why) => {
                let mut temporary = [StorageFault::ReadOnly, StorageFault::NoDescriptors].into_iter();
                let found = temporary.find(|fault| why.ends_with(&fault.to_string()));
                Some(found.unwrap_or(StorageFault::DiskFailed))
            }
            BlocksError::Away { .. } => Some(StorageFault::DiskMissing),
            BlocksError::Mismatch { .. }
            | BlocksError::Damaged { .. }
            | BlocksError::TooLarge { .. }
            | BlocksError::Full { .. } => None,
        }
    }
}

/// Names of blocks, in order.
#[derive(Debug, Default)]
pub struct BlockNames {
    /// Those that were found.
    pub found: Vec<BlockName>,
    /// Why there may be others in between, if some folder could not be read.
    pub unread: Option<BlocksError>,
}

/// Immutable blocks, named by their content.
pub trait Blocks: Send + Sync {
    /// Names data, away from the network's threads.
    fn name(&self, data: Bytes, urgency: Urgency) -> Boxed<'_, Result<Block, BlocksError>>;
    /// Stores the block; when this returns, its very data are on disk. Storing it again does no harm, and heals one that
    /// rotted meanwhile.
    fn put(&self, block: Block) -> Boxed<'_, Result<(), BlocksError>>;
    /// The block's data, compared with its name, or nothing when it is not here.
    fn get(&self, name: BlockName) -> Boxed<'_, Result<Option<Bytes>, BlocksError>>;
    /// The part of its data that lies in `within`, checked, though not always against the name; fewer bytes only at its end.
    fn read_within(&self, name: BlockName, within: Range<usize>) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        Box::pin(async move {
            let found = self.get(name).await?;
            Ok(found.map(|data| data.slice(within.start.min(data.len())..within.end.min(data.len()))))
        })
    }
    /// The block, if it is here and no disk is needed to read what lies in `within`; `length` is that of all its data. Does not
    /// wait for anything.
    fn cached(&self, _name: BlockName, _length: usize, _within: &Range<usize>) -> Option<CachedBlock> {
        None
    }
    /// Whether it is here; that it can be read is known only after reading it.
    fn has(&self, name: BlockName) -> Boxed<'_, Result<bool, BlocksError>>;
    /// How much it takes on the disk; nothing when it is not here.
    fn size(&self, name: BlockName) -> Boxed<'_, Result<Option<u64>, BlocksError>>;
    /// The same of a few at once, in their order.
    fn sizes(&self, names: Vec<BlockName>) -> Boxed<'_, Vec<Result<Option<u64>, BlocksError>>> {
        Box::pin(async move {
            let mut sizes = Vec::with_capacity(names.len());
            for name in names {
                sizes.push(self.size(name).await);
            }
            sizes
        })
    }
    /// Removes the block; it stays away when this returns. Removing what is not here does no harm.
    fn remove(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>>;
    /// The first `limit` names after `after`, in order. A folder that cannot be read hides no others.
    fn list(&self, after: Option<BlockName>, limit: usize) -> Boxed<'_, Result<BlockNames, BlocksError>>;
    /// Is there a disk that takes blocks at all? It may be full.
    fn check_open(&self) -> Result<(), BlocksError> {
        Ok(())
    }
    /// Is a disk away that may hold blocks?
    fn is_disk_away(&self) -> bool {
        false
    }
    /// Whether there are several disks, so that a block may lie elsewhere than it belongs.
    fn is_spread(&self) -> bool {
        false
    }
    /// Brings a block that lies elsewhere than it belongs to where it belongs.
    fn rebalance(&self, _: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}
