//! The errors and the hashing that the storing and the fetching of blocks share.

use bytes::Bytes;
use trellis_storage::{Block as NamedBlock, StorageFault, Urgency};

use super::Coordinator;

/// Why a block could not be stored or fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// Too few replicas responded in time.
    #[error("too few replicas of a block responded in time")]
    NoQuorum,
    /// Too many disks are full.
    #[error("too many disks are full")]
    Full,
    /// Too many blocks are already in flight.
    #[error("too many block transfers are in progress")]
    Busy,
    /// No replica has an intact copy of the block, and too few have fragments.
    #[error("a block is missing on every replica")]
    Missing,
    /// The request carried no data, and too few replicas have the block.
    #[error("cannot reference a block because too few replicas have its data")]
    NeedData,
}

/// A [`BlockError`], with the storage fault that a replica reported, if any did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockFailure {
    pub error: BlockError,
    pub cause: Option<StorageFault>,
}

impl BlockFailure {
    /// Whether the body of an error reply reports a fault of a disk. A node also replies with an error while it is
    /// overloaded, or while its peers have not confirmed it after a new connection.
    pub(crate) fn is_disk_fault(body: &[u8]) -> bool {
        matches!(
            StorageFault::decode(body),
            Some(StorageFault::DiskMissing | StorageFault::DiskFailed | StorageFault::ReadOnly)
        )
    }

    /// The fault to report of two. Overload takes precedence, because a retry can succeed.
    pub(super) fn main_cause(first: Option<StorageFault>, second: Option<StorageFault>) -> Option<StorageFault> {
        second.filter(|fault| *fault == StorageFault::Overloaded).or(first).or(second)
    }

    /// Whether a replica has rejected the request because too many are waiting for its disk.
    pub fn is_overload(&self) -> bool {
        self.error == BlockError::NoQuorum && self.cause == Some(StorageFault::Overloaded)
    }
}

impl From<BlockError> for BlockFailure {
    fn from(error: BlockError) -> Self {
        BlockFailure { error, cause: None }
    }
}

impl Coordinator {
    /// Hashes data off the network threads, so that it can be stored as a block.
    pub async fn hash_block(&self, data: Bytes, urgency: Urgency) -> Result<NamedBlock, BlockError> {
        let block = self.replica.hash_block(data, urgency).await;
        block.map_err(|_| BlockError::NoQuorum)
    }
}
