//! Physical keys of rows and block references in the row store: the table, the partition epoch, then the logical key.
//!
//! The *logical key* is the key that requests use.

use bytes::Bytes;
use trellis_spec::layout::{Admitted, LayoutVersion, Partition};
use trellis_spec::register::{Accepted, Content, OpId};
use trellis_spec::row::successor;
use trellis_spec::stamp::Stamp;
use trellis_storage::RowsError;

use crate::wire::DecodeError;

/// Why rows cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum CellsError {
    #[error(transparent)]
    Rows(#[from] RowsError),
    #[error("the row store contains {0}")]
    Damaged(#[from] DecodeError),
    #[error("the row store contains the metadata of a row but not its body")]
    NoBody,
    #[error("no remaining replica has the body of a row")]
    LostBody,
}

impl CellsError {
    /// Whether the cause is a full disk.
    pub fn is_full(&self) -> bool {
        matches!(self, CellsError::Rows(RowsError::Full { .. }))
    }

    /// Whether the row exists, but its metadata or its inline body is lost.
    pub fn is_corrupt(&self) -> bool {
        matches!(
            self,
            CellsError::Rows(RowsError::Corrupt)
                | CellsError::NoBody
                | CellsError::LostBody
                | CellsError::Damaged(DecodeError::Corrupt)
        )
    }

    /// Whether the only cause is that the node is shutting down.
    pub(crate) fn is_stopping(&self) -> bool {
        matches!(self, CellsError::Rows(error) if error.is_stopping())
    }
}

/// A partition, and the layout in which this node last became its replica. It prefixes the physical keys of the
/// partition's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionEpoch {
    pub partition: Partition,
    pub entered: LayoutVersion,
}

impl PartitionEpoch {
    /// The epoch that an admitted request addresses.
    pub fn of(admitted: &Admitted) -> Self {
        PartitionEpoch { partition: admitted.partition(), entered: admitted.entered() }
    }

    /// The fixed epoch of block references. They need no real epoch, because old references are harmless and blocks are
    /// identified by their hashes.
    pub fn of_blocks(partition: Partition) -> Self {
        PartitionEpoch { partition, entered: LayoutVersion(1) }
    }
}

/// The length of the table and epoch that precede the logical key.
pub const PREFIX_BYTES: usize = 11;

/// Builds the physical key of a logical key in a table.
pub fn physical(table: u8, epoch: PartitionEpoch, key: &[u8]) -> Bytes {
    let mut physical = Vec::with_capacity(PREFIX_BYTES + key.len());
    physical.push(table);
    physical.extend(epoch.partition.0.to_be_bytes());
    physical.extend(epoch.entered.0.to_be_bytes());
    physical.extend(key);
    physical.into()
}

/// The exclusive end of the range of keys with this prefix.
pub(crate) fn end_of(physical: &[u8]) -> Bytes {
    successor(physical).expect("a table tag is below 0xff").into()
}

/// The epoch in a physical key.
pub fn epoch_of(physical: &[u8]) -> Option<PartitionEpoch> {
    Some(PartitionEpoch {
        partition: Partition(u16::from_be_bytes(physical.get(1..3)?.try_into().ok()?)),
        entered: LayoutVersion(u64::from_be_bytes(physical.get(3..PREFIX_BYTES)?.try_into().ok()?)),
    })
}

/// The key of the row that records the progress of the scrub.
pub(crate) const SCRUB: &[u8] = &[trellis_env::tags::table::SCRUB];

/// A value as an unconditional write stores it: without a base.
pub(crate) fn unconditional<V>(ballot: Stamp, op: OpId, content: Content<V>) -> Accepted<V> {
    Accepted { ballot, op, base: None, content }
}
