//! Keys of rows and of references to blocks in the row store: table, partition epoch, then their own key.

use bytes::Bytes;
use trellis_spec::layout::{Admitted, LayoutVersion, Partition};
use trellis_spec::row::successor;
use trellis_storage::RowsError;

use crate::wire::DecodeError;

/// Why rows cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum CellsError {
    #[error(transparent)]
    Rows(#[from] RowsError),
    #[error("the row store contains {0}")]
    Damaged(#[from] DecodeError),
    #[error("the row store contains the metadata of a row but not its body")]
    NoBody,
}

impl CellsError {
    /// Is it for want of room?
    pub fn is_full(&self) -> bool {
        matches!(self, CellsError::Rows(RowsError::Full { .. }))
    }

    /// Whether the row exists and its head or inline body is lost.
    pub fn is_corrupt(&self) -> bool {
        matches!(
            self,
            CellsError::Rows(RowsError::Corrupt) | CellsError::NoBody | CellsError::Damaged(DecodeError::Corrupt)
        )
    }

    /// Is nothing wrong, but that the node stops?
    pub(crate) fn is_stopping(&self) -> bool {
        matches!(self, CellsError::Rows(error) if error.is_stopping())
    }
}

/// Where the rows of a partition lie for the time since this node entered it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionEpoch {
    pub partition: Partition,
    pub entered: LayoutVersion,
}

impl PartitionEpoch {
    /// The epoch that an admitted request is about.
    pub fn of(admitted: &Admitted) -> Self {
        PartitionEpoch {
            partition: admitted.partition(),
            entered: admitted.entered(),
        }
    }

    /// Where references to blocks lie. They need no epoch: old ones do no harm, and data are identified by their names.
    pub fn of_blocks(partition: Partition) -> Self {
        PartitionEpoch {
            partition,
            entered: LayoutVersion(1),
        }
    }
}

/// Bytes of a physical key before the row's own.
pub const PREFIX_BYTES: usize = 11;

pub fn physical(table: u8, epoch: PartitionEpoch, key: &[u8]) -> Bytes {
    let mut physical = Vec::with_capacity(PREFIX_BYTES + key.len());
    physical.push(table);
    physical.extend(epoch.partition.0.to_be_bytes());
    physical.extend(epoch.entered.0.to_be_bytes());
    physical.extend(key);
    physical.into()
}

/// Above everything that begins with this.
pub(crate) fn end_of(physical: &[u8]) -> Bytes {
    successor(physical).expect("a table's letter is below 0xff").into()
}

/// The epoch that a physical key is of.
pub fn epoch_of(physical: &[u8]) -> Option<PartitionEpoch> {
    Some(PartitionEpoch {
        partition: Partition(u16::from_be_bytes(physical.get(1..3)?.try_into().ok()?)),
        entered: LayoutVersion(u64::from_be_bytes(physical.get(3..PREFIX_BYTES)?.try_into().ok()?)),
    })
}

/// The key of the only row that says how far the scrub came.
pub(crate) const SCRUB: &[u8] = &[trellis_env::tags::table::SCRUB];
