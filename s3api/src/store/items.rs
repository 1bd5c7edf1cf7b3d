//! The interface between the K2V API and the store that keeps its items.
//!
//! K2V is the key-value API of Garage (see `docs/use/k2v.md`). An *item* is a set of concurrent values under a
//! partition key and a sort key. A *causality token* identifies the values that a read returned, so that a write can
//! replace exactly those. A *seen marker* identifies the state of a range that a poll returned. Both are opaque text
//! that only the store interprets.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::bucket::BucketInfo;
use crate::error::StoreError;

/// The maximum length of a partition key and of a sort key.
pub const ITEM_KEY_MAX_BYTES: usize = 1024;
/// The maximum length of one value.
pub const ITEM_VALUE_MAX_BYTES: usize = 1 << 20;
/// The causality token with which a poll waits for the first value of an item. In Garage, it covers no values.
pub const EMPTY_TOKEN: &str = "AAAAAAAAAAA";

/// The key of an item within its bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ItemKey {
    /// Items with the same partition key are stored together, and can be read as a range.
    pub partition: String,
    /// The position within the partition, in byte order.
    pub sort: String,
}

/// The result of reading an item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The causality token with which a write replaces exactly these values.
    pub token: String,
    /// The distinct values, oldest first. `None` is a tombstone. There is at least one.
    pub values: Vec<Option<Bytes>>,
}

impl Item {
    /// Whether the item has a value other than a tombstone.
    pub fn is_live(&self) -> bool {
        self.values.iter().any(Option::is_some)
    }
}

/// An insert, or a delete if there is no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemWrite {
    /// The item.
    pub key: ItemKey,
    /// The token of the values to replace. Without one, the write replaces nothing.
    pub token: Option<String>,
    /// The new value.
    pub value: Option<Bytes>,
}

/// A range of sort keys or partition keys. A key must satisfy all of the bounds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// The prefix of all keys.
    pub prefix: String,
    /// The first key in the direction of the scan, inclusive.
    pub start: Option<String>,
    /// The key at which the scan ends, exclusive.
    pub end: Option<String>,
    /// Whether the keys are in descending order.
    pub reverse: bool,
}

impl KeyRange {
    /// Whether the key is in the range.
    pub fn contains(&self, key: &str) -> bool {
        let precedes = |first: &str, second: &str| if self.reverse { first > second } else { first < second };
        key.starts_with(&self.prefix)
            && self.start.as_deref().is_none_or(|start| !precedes(key, start))
            && self.end.as_deref().is_none_or(|end| precedes(key, end))
    }
}

/// Consecutive keys of a range, in its direction. A page can be short or empty without being the last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangePage<T> {
    /// The keys and their content.
    pub entries: Vec<(String, T)>,
    /// The [`KeyRange::start`] of the next page, unless the range is exhausted. That page can turn out to be empty.
    pub next: Option<String>,
}

/// Whether a read of a range must return the items that have only tombstones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tombstones {
    /// They are returned.
    Include,
    /// The store may omit them.
    MayOmit,
}

/// The totals of one partition key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounts {
    /// The number of items with a live value.
    pub entries: u64,
    /// The number of items with more than one distinct value, including tombstones.
    pub conflicts: u64,
    /// The number of distinct live values.
    pub values: u64,
    /// The total length of the distinct live values.
    pub bytes: u64,
}

/// The result of polling an item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolledItem {
    /// The timeout expired.
    Unchanged,
    /// The item differs from what the token covers.
    Changed(Item),
    /// The item was deleted, and its tombstone has already been purged.
    Purged,
}

/// Consecutive items of the result of polling a range. A page can be empty without being the last.
pub struct ChangesPage {
    /// The items that the client's marker does not cover, by ascending sort key. They include tombstones.
    pub items: Vec<(String, Item)>,
    /// What follows them.
    pub end: PageEnd,
}

/// The end of a [`ChangesPage`].
pub enum PageEnd {
    /// Another page follows.
    Next(Box<dyn NextChanges>),
    /// This was the last page, and the text is the marker for the next poll.
    Marker(String),
}

/// The position of a [`ChangesPage`] that has not been read yet.
pub trait NextChanges: Send + Sync {
    /// Reads the page. The call can be repeated.
    fn read(&self) -> BoxFuture<'_, Result<ChangesPage, StoreError>>;
}

/// A store of K2V items.
///
/// The caller has authenticated and authorised every call, and has checked the lengths of keys and values. A malformed
/// token or marker is [`StoreError::InvalidRequest`]. Every future can be dropped at any time.
#[async_trait]
pub trait ItemStore: Send + Sync {
    /// Applies the writes, and returns when all are durable. If a token is malformed, nothing is written. Otherwise the
    /// batch is not atomic, and any of its writes may have taken effect when it fails.
    async fn write_items(&self, bucket: &BucketInfo, writes: Vec<ItemWrite>) -> Result<(), StoreError>;

    /// Reads an item. Returns `None` if it was never written, or if its tombstone was purged.
    async fn read_item(&self, bucket: &BucketInfo, key: &ItemKey) -> Result<Option<Item>, StoreError>;

    /// Reads the first page of a range. The page has at most `limit` items, which must be positive, and the store
    /// bounds its size in bytes.
    async fn read_items(
        &self,
        bucket: &BucketInfo,
        partition: &str,
        range: &KeyRange,
        limit: usize,
        tombstones: Tombstones,
    ) -> Result<RangePage<Item>, StoreError>;

    /// Reads the first page of the partition keys that have a live value. The page has at most `limit` keys, which must
    /// be positive.
    async fn read_index(
        &self,
        bucket: &BucketInfo,
        range: &KeyRange,
        limit: usize,
    ) -> Result<RangePage<PartitionCounts>, StoreError>;

    /// Waits until the item differs from what the token covers. The token can be [`EMPTY_TOKEN`].
    async fn poll_item(
        &self,
        bucket: &BucketInfo,
        key: &ItemKey,
        token: &str,
        timeout: Duration,
    ) -> Result<PolledItem, StoreError>;

    /// Waits until an ascending range has items that the marker does not cover, or returns `None` when the timeout
    /// expires. Without a marker, it returns the whole range immediately. The result is the first page, whose size in
    /// bytes the store bounds. A store whose markers expire rejects an old one, and renews it with an empty page.
    async fn poll_range(
        &self,
        bucket: &BucketInfo,
        partition: &str,
        range: &KeyRange,
        marker: Option<&str>,
        timeout: Duration,
    ) -> Result<Option<ChangesPage>, StoreError>;
}
