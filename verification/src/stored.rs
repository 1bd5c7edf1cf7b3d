//! The key layout of a node's row store, mirrored from `trellis_cluster`, for checks that read its storage
//! directly.
//!
//! The store is divided into *tables* by the first byte of a key. A node *enters* a partition with the layout that
//! makes it a replica.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use trellis_cluster::decode;
use trellis_spec::causal::{Dot, Entry};
use trellis_spec::layout::{Knowledge, LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, OpId};
use trellis_spec::row::{Blob, Block, BlockName, Body, Row, VersionId};
use trellis_storage::{Rows, RowsError};

/// The table of the rows.
pub(crate) const ROWS: u8 = b'h';
/// The table of the bodies of small objects.
pub(crate) const INLINE_BODIES: u8 = b'i';
/// The table of the values of K2V items.
pub(crate) const ITEM_VALUES: u8 = b'V';
/// The table of the purge watermarks.
pub(crate) const PURGE_WATERMARKS: u8 = b'f';
/// The tables of block references, and of the marks on blocks whose last reference was removed. Both are always stored
/// under layout version 1, regardless of when the node entered the partition.
pub(crate) const REFERENCES: u8 = b'r';
pub(crate) const MARKS: u8 = b'm';
const BLOCK_TABLES_VERSION: LayoutVersion = LayoutVersion(1);
/// The prefixes of the records of the layouts, and of the oldest active layout of each partition.
pub(crate) const LAYOUT_CONTENTS: &[u8] = b"lc";
pub(crate) const OLDEST_LAYOUTS: &[u8] = b"lo";
/// The operation ID of the value that replaces a row whose metadata is lost.
pub(crate) const PLACEHOLDER: OpId = OpId(*b"metadata is lost");
/// The position of the partition in a physical key, which starts with the table's tag, the partition, and the layout
/// version at which the node entered it.
const PARTITION: std::ops::Range<usize> = 1..3;
const ENTERED: std::ops::Range<usize> = 3..11;

/// The key of a row.
pub(crate) fn row(partition: Partition, entered: LayoutVersion, key: &[u8]) -> Vec<u8> {
    physical(ROWS, partition, entered, key)
}

/// The key of a row's inline body.
pub(crate) fn inline_body(partition: Partition, entered: LayoutVersion, key: &[u8]) -> Vec<u8> {
    physical(INLINE_BODIES, partition, entered, key)
}

/// The key of a partition's purge watermark.
pub(crate) fn purge_watermark(partition: Partition, entered: LayoutVersion) -> Vec<u8> {
    physical(PURGE_WATERMARKS, partition, entered, &[])
}

/// The key of a reference to a block.
pub(crate) fn reference(partition: Partition, block: BlockName, version: VersionId) -> Vec<u8> {
    let key = [&block.0[..], &version.0].concat();
    physical(REFERENCES, partition, BLOCK_TABLES_VERSION, &key)
}

/// The key of the mark of a block that has no reference left.
pub(crate) fn mark(partition: Partition, block: BlockName) -> Vec<u8> {
    physical(MARKS, partition, BLOCK_TABLES_VERSION, &block.0)
}

/// The range of the keys of a partition in one table.
pub(crate) fn partition_range(table: u8, partition: Partition) -> (Vec<u8>, Vec<u8>) {
    let bound = |entered| physical(table, partition, LayoutVersion(entered), &[]);
    (bound(0), bound(u64::MAX))
}

/// The key of the K2V value with this dot, in the item of the value `key`. Neither key has the physical prefix.
pub(crate) fn sibling_value(key: &[u8], dot: Dot) -> Vec<u8> {
    let dot = [dot.by.0.to_be_bytes(), dot.number.to_be_bytes()].concat();
    [&key[..key.len() - dot.len()], &dot].concat()
}

fn physical(table: u8, partition: Partition, entered: LayoutVersion, key: &[u8]) -> Vec<u8> {
    [&[table][..], &partition.0.to_be_bytes(), &entered.0.to_be_bytes(), key].concat()
}

/// Splits a physical key into the partition, the layout version and the row's key.
pub(crate) fn parse(physical: &[u8]) -> Option<(Partition, LayoutVersion, Vec<u8>)> {
    let partition = u16::from_be_bytes(physical.get(PARTITION)?.try_into().ok()?);
    let entered = u64::from_be_bytes(physical.get(ENTERED)?.try_into().ok()?);
    Some((Partition(partition), LayoutVersion(entered), physical[ENTERED.end..].to_vec()))
}

/// The blocks that an object's row lists directly.
pub(crate) fn blocks_of(cell: &Cell<Row>) -> Vec<Block> {
    let row = cell.accepted.as_ref().and_then(|accepted| accepted.content.live());
    match row.and_then(Row::object).map(|object| &object.body) {
        Some(Body::Blocks(blocks)) => blocks.clone(),
        Some(Body::Inline(_) | Body::Paged(_)) | None => Vec::new(),
    }
}

/// A value or tombstone of a K2V item.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ItemValue {
    pub(crate) partition: Partition,
    /// The bucket's ID, the item's keys and the value's dot.
    pub(crate) key: Vec<u8>,
    pub(crate) is_live: bool,
}

impl Display for ItemValue {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let kind = if self.is_live { "value" } else { "tombstone" };
        write!(f, "the K2V {kind} {} of partition {}", self.key.escape_ascii(), self.partition.0)
    }
}

/// The readable values that a node stores for the partitions that it currently has.
pub(crate) fn item_values(
    rows: &dyn Rows,
    knowledge: &Knowledge,
    node: NodeId,
) -> Result<BTreeSet<ItemValue>, RowsError> {
    let scanned = rows.scan(&[ITEM_VALUES], &[ITEM_VALUES + 1], usize::MAX)?.value;
    let values = scanned.into_iter().filter_map(|(physical, row)| {
        let (partition, entered, key) = parse(&physical)?;
        let (_, content): (Entry, Option<Blob>) = decode(&row).ok()?;
        let is_live = content.is_some();
        (knowledge.entered(node, partition) == Some(entered)).then_some(ItemValue { partition, key, is_live })
    });
    Ok(values.collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn physical_key_survives_a_round_trip(partition in any::<u16>(), entered in any::<u64>(), key in any::<Vec<u8>>()) {
            let partition = Partition(partition);
            let entered = LayoutVersion(entered);
            prop_assert_eq!(parse(&row(partition, entered, &key)), Some((partition, entered, key)));
        }
    }

    #[test]
    fn physical_key_has_the_layout_that_nodes_use() {
        let physical = [&b"h\x01\x02"[..], &7_u64.to_be_bytes(), b"key"].concat();
        let partition = Partition(0x102);
        let entered = LayoutVersion(7);
        assert_eq!(parse(&physical), Some((partition, entered, b"key".to_vec())));
        assert_eq!(row(partition, entered, b"key"), physical);
        assert_eq!(parse(b"h"), None);
    }
}
