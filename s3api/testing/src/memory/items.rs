//! K2V items ([`trellis_s3api::store::items`]) in memory.
//!
//! The writes of a bucket are numbered. A causality token or a seen marker is the number of the last write that it
//! covers.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::{
    ChangesPage, EMPTY_TOKEN, Item, ItemKey, ItemStore, ItemWrite, KeyRange, PageEnd, PartitionCounts, PolledItem,
    RangePage, Tombstones,
};

use super::MemoryStore;

/// The items of one bucket.
#[derive(Default)]
pub(super) struct Items {
    last_write: u64,
    partitions: BTreeMap<String, BTreeMap<String, Siblings>>,
}

/// The concurrent values of an item, with the numbers of their writes, oldest first.
#[derive(Default)]
struct Siblings(Vec<(u64, Option<Bytes>)>);

impl Siblings {
    fn last_write(&self) -> u64 {
        self.0.last().map_or(0, |(number, _)| *number)
    }

    fn item(&self) -> Item {
        let mut values = Vec::new();
        for (_, value) in &self.0 {
            if !values.contains(value) {
                values.push(value.clone());
            }
        }
        let token = self.last_write().to_string();
        Item { token, values }
    }
}

impl Items {
    pub(super) fn has_live_value(&self) -> bool {
        self.partitions.values().any(|items| counts(items).entries > 0)
    }

    fn get(&self, key: &ItemKey) -> Option<&Siblings> {
        self.partitions.get(&key.partition)?.get(&key.sort)
    }

    fn range<'i>(&'i self, partition: &str, range: &KeyRange) -> Vec<(&'i String, &'i Siblings)> {
        let items = self.partitions.get(partition);
        items.map(|items| in_range(items, range)).unwrap_or_default()
    }
}

fn in_range<'m, T>(map: &'m BTreeMap<String, T>, range: &KeyRange) -> Vec<(&'m String, &'m T)> {
    let mut entries: Vec<_> = map.iter().filter(|(key, _)| range.contains(key)).collect();
    if range.reverse {
        entries.reverse();
    }
    entries
}

fn first_page<T>(mut entries: impl Iterator<Item = (String, T)>, limit: usize) -> RangePage<T> {
    RangePage { entries: entries.by_ref().take(limit).collect(), next: entries.next().map(|(key, _)| key) }
}

fn counts(items: &BTreeMap<String, Siblings>) -> PartitionCounts {
    let mut counts = PartitionCounts::default();
    for item in items.values().map(Siblings::item) {
        counts.entries += u64::from(item.is_live());
        counts.conflicts += u64::from(item.values.len() > 1);
        for value in item.values.iter().flatten() {
            counts.values += 1;
            counts.bytes += value.len() as u64;
        }
    }
    counts
}

fn parse_token(text: &str) -> Result<u64, StoreError> {
    let malformed = |_| StoreError::InvalidRequest("The causality token or seen marker is malformed.".to_owned());
    text.parse().map_err(malformed)
}

impl MemoryStore {
    /// The number of polls that are waiting for a write.
    pub fn waiting_polls(&self) -> usize {
        self.item_writes.receiver_count()
    }

    /// Calls `check` after every write, until it has a result or the timeout expires.
    async fn wait_for<T>(
        &self,
        bucket: &BucketInfo,
        timeout: Duration,
        check: impl Fn(&Items) -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        let mut writes = self.item_writes.subscribe();
        let wait = async {
            loop {
                let result = check(&self.state().bucket(bucket)?.items);
                if result.is_some() || writes.changed().await.is_err() {
                    return Ok(result);
                }
            }
        };
        tokio::time::timeout(timeout, wait).await.unwrap_or(Ok(None))
    }
}

#[async_trait]
impl ItemStore for MemoryStore {
    async fn write_items(&self, bucket: &BucketInfo, writes: Vec<ItemWrite>) -> Result<(), StoreError> {
        let tokens = writes.iter().map(|write| write.token.as_deref().map_or(Ok(0), parse_token));
        let tokens = tokens.collect::<Result<Vec<u64>, _>>()?;
        let mut state = self.state();
        let items = &mut state.bucket_mut(bucket)?.items;
        for (write, covered) in writes.into_iter().zip(tokens) {
            items.last_write += 1;
            let partition = items.partitions.entry(write.key.partition).or_default();
            let Siblings(values) = partition.entry(write.key.sort).or_default();
            values.retain(|(number, _)| *number > covered);
            values.push((items.last_write, write.value));
        }
        self.item_writes.send_replace(());
        Ok(())
    }

    async fn read_item(&self, bucket: &BucketInfo, key: &ItemKey) -> Result<Option<Item>, StoreError> {
        Ok(self.state().bucket(bucket)?.items.get(key).map(Siblings::item))
    }

    async fn read_items(
        &self,
        bucket: &BucketInfo,
        partition: &str,
        range: &KeyRange,
        limit: usize,
        _: Tombstones,
    ) -> Result<RangePage<Item>, StoreError> {
        let state = self.state();
        let items = state.bucket(bucket)?.items.range(partition, range).into_iter();
        Ok(first_page(items.map(|(key, values)| (key.clone(), values.item())), limit))
    }

    async fn read_index(
        &self,
        bucket: &BucketInfo,
        range: &KeyRange,
        limit: usize,
    ) -> Result<RangePage<PartitionCounts>, StoreError> {
        let state = self.state();
        let partitions = in_range(&state.bucket(bucket)?.items.partitions, range).into_iter();
        let counted = partitions.map(|(key, items)| (key.clone(), counts(items)));
        Ok(first_page(counted.filter(|(_, counts)| counts.entries > 0), limit))
    }

    async fn poll_item(
        &self,
        bucket: &BucketInfo,
        key: &ItemKey,
        token: &str,
        timeout: Duration,
    ) -> Result<PolledItem, StoreError> {
        let covered = if token == EMPTY_TOKEN { 0 } else { parse_token(token)? };
        let changed = |items: &Items| {
            let values = items.get(key).filter(|values| values.last_write() > covered);
            values.map(Siblings::item)
        };
        let item = self.wait_for(bucket, timeout, changed).await?;
        Ok(item.map_or(PolledItem::Unchanged, PolledItem::Changed))
    }

    async fn poll_range(
        &self,
        bucket: &BucketInfo,
        partition: &str,
        range: &KeyRange,
        marker: Option<&str>,
        timeout: Duration,
    ) -> Result<Option<ChangesPage>, StoreError> {
        let covered = marker.map_or(Ok(0), parse_token)?;
        let changes = |bucket_items: &Items| {
            let mut changed = bucket_items.range(partition, range);
            changed.retain(|(_, values)| values.last_write() > covered);
            (marker.is_none() || !changed.is_empty()).then(|| ChangesPage {
                items: changed.iter().map(|(key, values)| ((*key).clone(), values.item())).collect(),
                end: PageEnd::Marker(bucket_items.last_write.to_string()),
            })
        };
        self.wait_for(bucket, timeout, changes).await
    }
}
