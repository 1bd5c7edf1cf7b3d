//! The errors of a sync, a repair or a handover.

use trellis_spec::layout::{Partition, Refusal};

use crate::blocks::block_store::BlockStoreError;
use crate::common::keyspace::CellsError;
use crate::inventory::lost::LostBlocks;
use crate::inventory::retries::Cause;
use crate::layouts::LayoutsError;
use crate::replica::Replica;
use crate::replica::fencing::ReplicaError;

/// The reason why a sync did not finish. It will be retried.
#[derive(Debug, thiserror::Error)]
pub enum Interrupted {
    #[error("a newer layout arrived or an older one was retired; the sync will restart")]
    ViewChanged,
    #[error("too few nodes respond")]
    NoQuorum,
    /// No reachable node has a block that was, or may have been, acknowledged.
    #[error("{explanation}")]
    BlockMissing {
        /// An explanation for the operator.
        explanation: String,
        /// The blocks that no node has, reachable or not.
        lost: LostBlocks,
    },
    /// So many sources reject requests that the others are no quorum.
    #[error("{0}")]
    Rejected(String),
    /// Everything was copied, except for some data that is corrupt or does not fit.
    #[error("{explanation}")]
    SetAside {
        /// An explanation for the operator.
        explanation: String,
        /// Whether this node's disk is full.
        is_full: bool,
        /// What the next attempt waits for.
        cause: Cause,
    },
    #[error("the disk is full")]
    Full,
    #[error("a row belongs to a bucket that is being deleted")]
    Gated,
    #[error(transparent)]
    Cells(#[from] CellsError),
    #[error(transparent)]
    BlockStore(#[from] BlockStoreError),
    #[error(transparent)]
    Refused(#[from] ReplicaError),
    #[error(transparent)]
    Layouts(#[from] LayoutsError),
}

impl Interrupted {
    /// Whether the view has changed. During a copy, this node's own replica detects that first.
    pub(super) fn is_view_change(&self) -> bool {
        matches!(self, Interrupted::ViewChanged | Interrupted::Refused(ReplicaError::StaleView(Refusal::Stale(_))))
    }

    /// The cause, unless an immediate retry can overcome it.
    pub(crate) fn lasting_cause(&self, replica: &Replica, partition: Partition) -> Option<Cause> {
        let lacks_row_space = !replica.is_block_partition(partition) || replica.is_full();
        match self {
            _ if self.is_view_change() => None,
            Interrupted::ViewChanged | Interrupted::NoQuorum | Interrupted::Gated | Interrupted::Layouts(_) => None,
            Interrupted::SetAside { cause, .. } => Some(*cause),
            _ if self.is_full() && lacks_row_space => Some(Cause::LocalRows),
            Interrupted::Full | Interrupted::BlockStore(BlockStoreError::Blocks(_)) => Some(Cause::LocalDisks),
            Interrupted::BlockMissing { .. } | Interrupted::Rejected(_) => Some(Cause::Unknown),
            Interrupted::Cells(_) | Interrupted::BlockStore(_) => Some(Cause::Unknown),
            Interrupted::Refused(error) => (error.is_full() || error.is_corrupt()).then_some(Cause::Unknown),
        }
    }

    /// Whether the cause is a full disk.
    pub fn is_full(&self) -> bool {
        match self {
            Interrupted::Full => true,
            Interrupted::SetAside { is_full, .. } => *is_full,
            Interrupted::Cells(error) => error.is_full(),
            Interrupted::BlockStore(error) => error.is_full(),
            Interrupted::Refused(error) => error.is_full(),
            Interrupted::ViewChanged | Interrupted::NoQuorum | Interrupted::BlockMissing { .. } => false,
            Interrupted::Gated | Interrupted::Rejected(_) | Interrupted::Layouts(_) => false,
        }
    }
}
