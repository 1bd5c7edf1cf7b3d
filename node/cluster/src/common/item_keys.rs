//! The keys of K2V items, and ranges of them.
//!
//! An item's key is the bucket's ID, the partition key and the sort key. Each name ends with a
//! [terminator](terminate_key), so keys sort like their names, and the key of a bucket or partition key is a prefix of
//! exactly the keys of its items.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use trellis_s3api::store::items::KeyRange;
use trellis_spec::row::{Blob, BucketId, Placement, RowKey, split_terminated_key, successor, terminate_key};
use trellis_spec::trace::items::{RangeKey, Redact};

const BUCKET_BYTES: usize = size_of::<BucketId>();

/// The common prefix of the items with this partition key.
pub fn partition_prefix(bucket: BucketId, partition: &str) -> RowKey {
    [&bucket.0[..], &terminate_key(partition.as_bytes())].concat()
}

/// The key of an item.
pub fn item_key(bucket: BucketId, partition: &str, sort: &str) -> RowKey {
    [partition_prefix(bucket, partition), terminate_key(sort.as_bytes())].concat()
}

/// The key under which a write is cancelled that no replica has stored. No item has it, so replicas need not read one.
pub(crate) const NO_ITEM: &[u8] = &[];

/// The bucket of an item or a prefix.
pub fn bucket_in(key: &[u8]) -> BucketId {
    key.first_chunk().copied().map(BucketId).unwrap_or_default()
}

/// The part of an item's key that names its bucket.
pub(crate) fn bucket_prefix_of(key: &[u8]) -> &[u8] {
    key.get(..BUCKET_BYTES).unwrap_or(key)
}

/// The part of an item's key that names its bucket and partition key.
pub fn partition_prefix_of(key: &[u8]) -> &[u8] {
    &key[..key.len() - split(key).1.len()]
}

/// The partition key and the sort key of an item. The sort key of a prefix is empty.
pub fn names_in(key: &[u8]) -> (String, String) {
    let (partition, rest) = split(key);
    let sort = split_terminated_key(rest).map(|(sort, _)| sort).unwrap_or_default();
    let text = |name: RowKey| String::from_utf8_lossy(&name).into_owned();
    (text(partition), text(sort))
}

/// The name that follows a prefix of this length: the partition key after a bucket, or the sort key after a partition
/// prefix.
pub fn name_after(prefix_bytes: usize, key: &[u8]) -> String {
    let (name, _) = key.get(prefix_bytes..).and_then(split_terminated_key).unwrap_or_default();
    String::from_utf8(name).unwrap_or_default()
}

/// The shard that stores an item, or the items of a partition prefix.
pub fn placement_of(key: &[u8]) -> Placement {
    Placement::of_items(bucket_in(key), &split(key).0)
}

/// Splits an item's key into its partition key and the encoded sort key that follows it.
fn split(key: &[u8]) -> (RowKey, &[u8]) {
    key.get(BUCKET_BYTES..).and_then(split_terminated_key).unwrap_or_default()
}

/// The smallest key above all keys with this prefix.
fn prefix_end(prefix: &[u8]) -> RowKey {
    // A name is UTF-8, and so never starts with 0xff.
    successor(prefix).unwrap_or_else(|| [prefix, &[0xff]].concat())
}

/// A range of the items of one partition key, or of the partition keys of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemRange {
    /// The partition prefix or the bucket's ID.
    pub parent: RowKey,
    /// The lowest key, inclusive.
    pub from: RowKey,
    /// The upper end, exclusive. It is not below `from`.
    pub to: RowKey,
    /// Whether the range is read in descending order.
    pub reverse: bool,
}

impl ItemRange {
    /// The keys below `parent` whose next name is in the range.
    pub fn new(parent: RowKey, range: &KeyRange) -> Self {
        let key = |name: &String| [&parent[..], &terminate_key(name.as_bytes())].concat();
        let mut prefix = key(&range.prefix);
        prefix.truncate(prefix.len() - 2);
        let start = range.start.as_ref().map(key);
        let end = range.end.as_ref().map(key);
        let (low, high) = if range.reverse {
            (end.as_deref().map(prefix_end), start.as_deref().map(prefix_end))
        } else {
            (start, end)
        };
        let to = high.into_iter().fold(prefix_end(&prefix), Ord::min);
        let from = low.into_iter().fold(prefix, Ord::max);
        ItemRange { to: to.max(from.clone()), from, parent, reverse: range.reverse }
    }

    /// Whether the key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from[..] <= *key && *key < self.to[..]
    }

    /// Wraps a key so that it sorts in the direction of the range.
    pub(crate) fn directed(&self, key: &[u8]) -> DirectedKey {
        if self.reverse { DirectedKey::Descending(Reverse(key.into())) } else { DirectedKey::Ascending(key.into()) }
    }

    /// Removes the keys that precede this one in the direction of the range.
    pub fn advance_to(&mut self, key: RowKey) {
        if self.reverse {
            self.to = prefix_end(&key);
        } else {
            self.from = key;
        }
    }
}

/// A key that sorts in the direction of its range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum DirectedKey {
    Ascending(Blob),
    Descending(Reverse<Blob>),
}

impl Redact for DirectedKey {
    type Output = RangeKey;

    fn redact(&self) -> RangeKey {
        match self {
            DirectedKey::Ascending(key) => RangeKey::Ascending(key.to_vec()),
            DirectedKey::Descending(Reverse(key)) => RangeKey::Descending(Reverse(key.to_vec())),
        }
    }
}

impl AsRef<[u8]> for DirectedKey {
    fn as_ref(&self) -> &[u8] {
        let (DirectedKey::Ascending(key) | DirectedKey::Descending(Reverse(key))) = self;
        key
    }
}

impl DirectedKey {
    pub(crate) fn into_key(self) -> RowKey {
        match self {
            DirectedKey::Ascending(key) | DirectedKey::Descending(Reverse(key)) => key.to_vec(),
        }
    }
}
