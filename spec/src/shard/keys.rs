//! The relation between object keys and the keys of the rows that move with them between [shards](super).

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::row::{BucketId, RowKey, successor, terminate_key};

/// The identity of a shard. It has the type of a bucket's ID, whose place it takes in row keys.
pub type ShardId = BucketId;

/// The tables whose rows move with their object key: current rows, attempt logs, objects, uploads and versions.
/// Annotations are keyed by version, and stay under the bucket's ID.
pub const TABLES: [u8; 5] = *b"clouv";

/// The length of the table's letter and the ID that follows it.
const PREFIX_BYTES: usize = 17;

/// A range of object keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeySpan {
    /// The first key, inclusive.
    pub from: RowKey,
    /// The end, exclusive; `None` if the range is unbounded.
    pub to: Option<RowKey>,
}

impl KeySpan {
    /// A range without keys.
    pub const EMPTY: KeySpan = KeySpan { from: Vec::new(), to: Some(Vec::new()) };

    /// Whether the key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        *self.from <= *key && self.to.as_deref().is_none_or(|to| key < to)
    }
}

/// The ID in the key of a row that moves with its object key; `None` for all other rows.
pub fn shard_of_row(row: &[u8]) -> Option<ShardId> {
    let (table, rest) = row.split_first()?;
    let (id, _) = rest.split_first_chunk()?;
    TABLES.contains(table).then_some(BucketId(*id))
}

/// The object key of a row that moves with it. `row` can also be the start of a scan, in which the object key is
/// incomplete.
pub fn object_key_of(row: &[u8]) -> RowKey {
    let rest = row.get(PREFIX_BYTES..).unwrap_or_default();
    if !row.first().copied().is_some_and(is_escaped) {
        return rest.to_vec();
    }
    let mut key = Vec::with_capacity(rest.len());
    let mut bytes = rest.iter();
    while let Some(&byte) = bytes.next() {
        if byte == 0 && bytes.next() != Some(&0xff) {
            break;
        }
        key.push(byte);
    }
    key
}

/// Replaces the ID in the key of a row.
pub fn relocate(row: &mut [u8], shard: ShardId) {
    if let Some(id) = row.get_mut(1..PREFIX_BYTES) {
        id.copy_from_slice(&shard.0);
    }
}

/// The row key that separates the rows of the object keys below `key` from all other rows of a table.
pub fn row_bound(table: u8, shard: ShardId, key: &[u8]) -> RowKey {
    let mut encoded = if is_escaped(table) { terminate_key(key) } else { key.to_vec() };
    if is_escaped(table) {
        encoded.truncate(encoded.len() - 2);
    }
    [&[table][..], &shard.0, &encoded].concat()
}

/// The first row key and the end of the rows that a table has for these object keys.
pub fn row_range(table: u8, shard: ShardId, keys: &KeySpan) -> (RowKey, RowKey) {
    let to = match &keys.to {
        Some(to) => row_bound(table, shard, to),
        None => successor(&row_bound(table, shard, &[])).expect("a table's letter is below 0xff"),
    };
    (row_bound(table, shard, &keys.from), to)
}

/// The shortest prefix of `upper` that is above `lower`. It ends at a character boundary, because listings return the
/// boundary of a shard as text.
pub fn separator(lower: &[u8], upper: &[u8]) -> RowKey {
    let common = lower.iter().zip(upper).take_while(|(a, b)| a == b).count();
    let continuation = upper.iter().skip(common + 1).take_while(|byte| *byte & 0xc0 == 0x80);
    upper.iter().copied().take(common + 1 + continuation.count()).collect()
}

/// Whether the table's rows have a [terminated](terminate_key) object key, followed by further fields.
fn is_escaped(table: u8) -> bool {
    matches!(table, b'l' | b'u' | b'v')
}
