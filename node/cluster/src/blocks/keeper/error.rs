//! Why blocks were not kept, or not deleted.

use trellis_storage::BlocksError;

use crate::common::keyspace::CellsError;

/// Why something was not done. What was written is whole; a crash leaves no more than that.
#[derive(Debug, thiserror::Error)]
pub enum KeeperError {
    /// The references cannot be read or written.
    #[error(transparent)]
    References(#[from] CellsError),
    /// The data cannot.
    #[error(transparent)]
    Blocks(#[from] BlocksError),
    /// The node is stopping; what was begun may be done or not.
    #[error("the node is stopping")]
    Stopping,
}

impl KeeperError {
    /// Is it for want of room?
    pub fn is_full(&self) -> bool {
        match self {
            KeeperError::References(error) => error.is_full(),
            KeeperError::Blocks(error) => matches!(error, BlocksError::Full { .. }),
            KeeperError::Stopping => false,
        }
    }

    /// Is nothing wrong, but that the node stops?
    pub(crate) fn is_stopping(&self) -> bool {
        match self {
            KeeperError::References(error) => error.is_stopping(),
            KeeperError::Blocks(_) => false,
            KeeperError::Stopping => true,
        }
    }
}
