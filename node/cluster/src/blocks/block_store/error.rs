//! Errors of the block store.

use trellis_storage::BlocksError;

use crate::common::keyspace::CellsError;

/// The reason why an operation on a block failed. The stored state is consistent, as it would be after a crash.
#[derive(Debug, thiserror::Error)]
pub enum BlockStoreError {
    /// The references cannot be read or written.
    #[error(transparent)]
    References(#[from] CellsError),
    /// The data cannot be read or written.
    #[error(transparent)]
    Blocks(#[from] BlocksError),
    /// The node is stopping. The operation may or may not have taken effect.
    #[error("the node is stopping")]
    Stopping,
}

impl BlockStoreError {
    /// Whether the cause is a full disk.
    pub fn is_full(&self) -> bool {
        match self {
            BlockStoreError::References(error) => error.is_full(),
            BlockStoreError::Blocks(error) => matches!(error, BlocksError::Full { .. }),
            BlockStoreError::Stopping => false,
        }
    }

    /// Whether the only cause is that the node is stopping.
    pub(crate) fn is_stopping(&self) -> bool {
        match self {
            BlockStoreError::References(error) => error.is_stopping(),
            BlockStoreError::Blocks(_) => false,
            BlockStoreError::Stopping => true,
        }
    }
}
