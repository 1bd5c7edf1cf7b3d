//! Amounts of data, in rows, blocks and bytes.

use serde::{Deserialize, Serialize};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::register::Accepted;
use trellis_spec::row::Row;

/// An amount of data.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Amount {
    /// The number of rows.
    pub rows: u64,
    /// The number of blocks.
    pub blocks: u64,
    /// The size of the blocks, plus the keys and inline bodies of the rows.
    pub bytes: u64,
}

/// The size of a partition on one node.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "PartitionCount"))]
pub struct Count {
    /// The data that was counted, plus the data that was copied to the node since. Later client writes are not
    /// included.
    pub amount: Amount,
    /// When the count started, in microseconds since the Unix epoch, by the node's clock.
    pub at_us: u64,
    /// The latest layout version at that time.
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub layout: LayoutVersion,
}

impl Amount {
    /// The amount of one row.
    pub fn row(key: &[u8], accepted: &Accepted<Row>) -> Self {
        let inline_bytes = accepted.content.live().map_or(0, Row::inline_bytes);
        Amount { rows: 1, blocks: 0, bytes: inline_bytes.saturating_add(key.len() as u64) }
    }

    /// The amount of one block.
    pub fn block(bytes: u64) -> Self {
        Amount { rows: 0, blocks: 1, bytes }
    }

    /// The saturating sum of each field.
    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// The saturating difference of each field.
    pub fn saturating_sub(self, other: Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }

    /// The maximum of each field.
    pub fn max(self, other: Self) -> Self {
        self.combine(other, u64::max)
    }

    /// Whether all fields are zero.
    pub fn is_zero(self) -> bool {
        self == Amount::default()
    }

    fn combine(self, other: Self, operation: impl Fn(u64, u64) -> u64) -> Self {
        Amount {
            rows: operation(self.rows, other.rows),
            blocks: operation(self.blocks, other.blocks),
            bytes: operation(self.bytes, other.bytes),
        }
    }
}

impl std::iter::Sum for Amount {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Amount::default(), Amount::plus)
    }
}
