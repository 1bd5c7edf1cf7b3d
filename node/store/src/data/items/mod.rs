//! The [`ItemStore`] of a cluster: K2V requests in terms of quorum operations on items.
//!
//! An *item* is a set of concurrent values ([`trellis_spec::causal`]).

mod polls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use tokio::sync::{Mutex, MutexGuard};
use trellis_cluster::item_keys::{ItemRange, item_key, name_after, names_in, partition_prefix};
use trellis_cluster::{ClusterError, Coordinator, ItemClient, ItemError, ItemPage, PendingWrite};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::import::CORRUPT_ITEM;
use trellis_s3api::settings::quota::Usage;
use trellis_s3api::store::items::{
    ChangesPage, Item, ItemKey, ItemStore, ItemWrite, KeyRange, PartitionCounts, PolledItem, RangePage, Tombstones,
};
use trellis_spec::causal::{Counts, Dot, ITEM_BYTES_MAX, ITEM_VALUES_MAX, Siblings, Token, Value};
use trellis_spec::row::{Blob, RowKey};

use crate::buckets::Buckets;
use crate::buckets::gate::BucketStatus;
use crate::buckets::quota::{QuotaPermit, Quotas};
use crate::common::ids::bucket_id;
use crate::{ClusterStore, read_failed, write_failed};

/// The number of writes of one batch that are in flight at a time.
const CONCURRENT_WRITES: usize = 1_000;
/// The number of items that a batch reads at a time to compute the space that it frees. An item can be megabytes long.
const CONCURRENT_READS: usize = 32;
/// The number of times that a write is sent if a bucket deletion blocks it and then fails.
const GATED_ATTEMPTS: usize = 3;
/// The number of locks for buckets that have almost reached their quota. A bucket's ID selects one of them.
const NEARLY_FULL_LOCKS: usize = 16;

/// The K2V items of all buckets.
pub(crate) struct Items {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub(crate) quotas: Arc<Quotas>,
    /// The locks for writes to buckets that have almost reached their quota.
    pub(crate) nearly_full_locks: [Mutex<()>; NEARLY_FULL_LOCKS],
}

/// Space within a quota, and the lock of a bucket that is nearly full.
type Reservation<'a> = (QuotaPermit, Option<MutexGuard<'a, ()>>);

/// An [`ItemWrite`] that has been validated.
struct Write {
    key: RowKey,
    token: Token,
    bytes: Option<Blob>,
}

impl Items {
    #[boxed]
    async fn write_all(&self, bucket: &BucketInfo, writes: Vec<ItemWrite>) -> Result<(), StoreError> {
        let parse = |write: ItemWrite| {
            Ok(Write {
                key: key_of(bucket, &write.key),
                token: write.token.as_deref().map(parse_token).transpose()?.unwrap_or_default(),
                bytes: write.value.as_deref().map(Blob::from),
            })
        };
        let writes: Vec<Write> = writes.into_iter().map(parse).collect::<Result<_, StoreError>>()?;
        if writes.is_empty() {
            return Ok(());
        }
        let recovery = self.buckets.admit_write(bucket).await?;
        self.buckets.allow_items(bucket).await?;
        let client = &self.client();
        let _reservation =
            if self.quotas.applies_to(bucket).await? { Some(self.admit(bucket, &writes).await?) } else { None };
        // After a failure, the writes in flight still finish. The dot of a dropped write would remain a gap in the
        // version vector of its partition.
        let failure = &OnceLock::new();
        let write = |write| async move {
            if failure.get().is_none()
                && let Err(error) = self.write(client, bucket, write).await
            {
                let _ = failure.set(error);
            }
        };
        stream::iter(writes).for_each_concurrent(CONCURRENT_WRITES, write).await;
        failure.get().cloned().map_or(Ok(()), Err)?;
        // An operator may meanwhile have forced a layout that rolled back the bucket's flag for having items.
        self.buckets.allow_items(bucket).await?;
        self.buckets.confirm_write(bucket, recovery).await?;
        // Closed gates do not reject deletes of items, so check that the bucket still exists.
        self.buckets.check_gate(bucket, client.gate()).await
    }

    async fn write(&self, client: &ItemClient<'_>, bucket: &BucketInfo, write: Write) -> Result<(), StoreError> {
        let mut write = PendingWrite::new(write.key, write.token, write.bytes);
        for _ in 0..GATED_ATTEMPTS {
            match client.write(&mut write).await {
                Ok(()) => return Ok(()),
                Err(ItemError::Cluster(ClusterError::Gated)) => {
                    if let BucketStatus::Deleted = Box::pin(self.buckets.resolve_closed_gate(bucket)).await? {
                        client.abandon(write).await;
                        return Err(self.buckets.closed_gate_error(bucket).await);
                    }
                }
                Err(ItemError::Cluster(error)) => return Err(write_failed(error)),
                Err(error) => return Err(Box::pin(self.to_store_error(bucket, error)).await),
            }
        }
        Err(StoreError::OutcomeUnknown)
    }

    /// Reserves space for the inserts of a batch until the result is dropped.
    #[boxed]
    async fn admit<'a>(&'a self, bucket: &BucketInfo, writes: &[Write]) -> Result<Reservation<'a>, StoreError> {
        let lengths = writes.iter().filter_map(|write| Some(write.bytes.as_ref()?.len() as u64));
        let upper_bound = Usage { objects: lengths.clone().count() as u64, bytes: lengths.sum() };
        if upper_bound.objects == 0 {
            return Ok((QuotaPermit::default(), None));
        }
        match self.quotas.admit_items(bucket, upper_bound).await {
            Err(StoreError::QuotaExceeded(_)) => {}
            result => return Ok((result?, None)),
        }
        // The batch fits only if it replaces values. Such batches are serialised, or several could be credited for the
        // same values.
        let guard = self.nearly_full_locks[usize::from(bucket.id.0[0]) % NEARLY_FULL_LOCKS].lock().await;
        let growth = self.growth(bucket, writes, upper_bound.bytes).await?;
        Ok((self.quotas.admit_items(bucket, growth).await?, Some(guard)))
    }

    /// How much inserts of this total length add to the bucket's usage. Deletes are not credited, because they could
    /// fail.
    async fn growth(&self, bucket: &BucketInfo, writes: &[Write], bytes: u64) -> Result<Usage, StoreError> {
        let mut replaced: BTreeMap<&RowKey, BTreeSet<&Dot>> = BTreeMap::new();
        for write in writes.iter().filter(|write| write.bytes.is_some()) {
            replaced.entry(&write.key).or_default().extend(write.token.dots());
        }
        let client = &self.client();
        let effect = async |(key, dots): (&RowKey, BTreeSet<&Dot>)| match client.read(key).await {
            Ok(siblings) => {
                let replaced = siblings.values().iter().filter(|value| dots.contains(&value.dot));
                // Equal values count once, so they free their space only when all of them are replaced.
                let is_freed = |value: &&Value<Blob>| {
                    let mut equal_values = siblings.values().iter().filter(|other| other.bytes == value.bytes);
                    equal_values.all(|other| dots.contains(&other.dot) && other.dot >= value.dot)
                };
                let freed_bytes: u64 = replaced.filter(is_freed).filter_map(|value| value.entry.length).sum();
                Ok((1 - siblings.counts().entries, freed_bytes))
            }
            // A write is the only way to repair an unreadable item, so assume that it frees the maximum size.
            Err(ItemError::Unreadable(..)) => Ok((0, ITEM_BYTES_MAX as u64)),
            Err(error) => Err(error),
        };
        let reads: Vec<_> = replaced.into_iter().map(effect).collect();
        let effects = stream::iter(reads).buffer_unordered(CONCURRENT_READS).try_collect::<Vec<(u64, u64)>>();
        let effects = self.check_read(bucket, client, effects.await).await?;
        Ok(Usage {
            objects: effects.iter().map(|(new_items, _)| new_items).sum(),
            bytes: bytes.saturating_sub(effects.iter().map(|(_, freed_bytes)| freed_bytes).sum()),
        })
    }

    #[boxed]
    async fn read(&self, bucket: &BucketInfo, key: &ItemKey) -> Result<Option<Item>, StoreError> {
        if !self.buckets.may_have_items(bucket).await? {
            return Ok(None);
        }
        let client = self.client();
        let siblings = self.check_read(bucket, &client, client.read(&key_of(bucket, key)).await).await?;
        Ok((!siblings.values().is_empty()).then(|| item_of(&siblings)))
    }

    #[boxed]
    async fn read_range(
        &self,
        bucket: &BucketInfo,
        range: ItemRange,
        limit: usize,
        needs_deleted: bool,
    ) -> Result<RangePage<Item>, StoreError> {
        let client = self.client();
        let mut page = ItemPage::default();
        if self.buckets.may_have_items(bucket).await? {
            page = self.check_read(bucket, &client, client.read_page(&range, limit, needs_deleted).await).await?;
        }
        Ok(page_of(page, &range, item_of))
    }

    #[boxed]
    async fn read_index(
        &self,
        bucket: &BucketInfo,
        range: ItemRange,
        limit: usize,
    ) -> Result<RangePage<PartitionCounts>, StoreError> {
        let client = self.client();
        let mut page = ItemPage::default();
        if self.buckets.may_have_items(bucket).await? {
            page = self.check_read(bucket, &client, client.read_index(&range, limit).await).await?;
        }
        Ok(page_of(page, &range, |counts: &Counts| PartitionCounts {
            entries: counts.entries,
            conflicts: counts.conflicts,
            values: counts.values,
            bytes: counts.bytes,
        }))
    }

    fn client(&self) -> ItemClient<'_> {
        self.coordinator.record_client_operation();
        ItemClient::new(&self.coordinator)
    }

    /// Converts the result of a read, which is valid only if the bucket has not been deleted.
    async fn check_read<T>(
        &self,
        bucket: &BucketInfo,
        client: &ItemClient<'_>,
        result: Result<T, ItemError>,
    ) -> Result<T, StoreError> {
        match result {
            Ok(value) => self.buckets.check_gate(bucket, client.gate()).await.map(|()| value),
            Err(error) => Err(Box::pin(self.to_store_error(bucket, error)).await),
        }
    }

    async fn to_store_error(&self, bucket: &BucketInfo, error: ItemError) -> StoreError {
        match error {
            ItemError::Cluster(ClusterError::Gated) => self.buckets.closed_gate_error(bucket).await,
            ItemError::Cluster(error) => read_failed(error),
            ItemError::ItemFull { is_rejected_by_all } => {
                let reason = format!(
                    "the item would have more than {ITEM_VALUES_MAX} concurrent values, or more than {} MiB in them; read it, \
                     and write with the causality token to replace them",
                    ITEM_BYTES_MAX >> 20
                );
                if is_rejected_by_all {
                    StoreError::InvalidRequest(reason)
                } else {
                    StoreError::Unavailable(format!("{reason}. Some replicas may have stored this value"))
                }
            }
            ItemError::MarkerExpired => StoreError::InvalidRequest(
                "the seen marker has expired, because deletions since then may have been purged; poll again without a \
                 marker, and treat the items that are missing from the response as deleted"
                    .to_owned(),
            ),
            ItemError::Unreadable(key, token) => {
                let [item, is_corrupt, with_token] = CORRUPT_ITEM;
                StoreError::Unavailable(format!(
                    "a value of {item}{:?}{is_corrupt}; overwrite or delete the item with the {with_token}{}",
                    names_in(&key).1,
                    token.encode()
                ))
            }
        }
    }
}

fn key_of(bucket: &BucketInfo, key: &ItemKey) -> RowKey {
    item_key(bucket_id(bucket), &key.partition, &key.sort)
}

fn range_of(bucket: &BucketInfo, partition: &str, range: &KeyRange) -> ItemRange {
    ItemRange::new(partition_prefix(bucket_id(bucket), partition), range)
}

fn parse_token(text: &str) -> Result<Token, StoreError> {
    Token::decode(text)
        .map_err(|error| StoreError::InvalidRequest(format!("the causality token is not valid: {error}")))
}

fn item_of(siblings: &Siblings<Blob>) -> Item {
    let values = match siblings.values() {
        [only] => vec![only.bytes.clone().map(Bytes::from_owner)],
        _ => siblings.distinct().into_iter().map(|value| value.map(Bytes::copy_from_slice)).collect(),
    };
    Item { token: siblings.token::<NodeRules>().encode(), values }
}

fn page_of<T, U>(page: ItemPage<T>, range: &ItemRange, convert: fn(&T) -> U) -> RangePage<U> {
    let name = |key: &[u8]| name_after(range.parent.len(), key);
    RangePage {
        entries: (page.entries.iter().map(|(key, entry)| (name(key), convert(entry)))).collect(),
        next: page.next.as_deref().map(name),
    }
}

#[async_trait]
impl ItemStore for ClusterStore {
    async fn write_items(&self, bucket: &BucketInfo, writes: Vec<ItemWrite>) -> Result<(), StoreError> {
        self.items.write_all(bucket, writes).await
    }

    async fn read_item(&self, bucket: &BucketInfo, key: &ItemKey) -> Result<Option<Item>, StoreError> {
        self.items.read(bucket, key).await
    }

    async fn read_items(
        &self,
        bucket: &BucketInfo,
        partition: &str,
        range: &KeyRange,
        limit: usize,
        tombstones: Tombstones,
    ) -> Result<RangePage<Item>, StoreError> {
        let range = range_of(bucket, partition, range);
        let with_tombstones = tombstones == Tombstones::Include;
        self.items.read_range(bucket, range, limit.max(1), with_tombstones).await
    }

    async fn read_index(
        &self,
        bucket: &BucketInfo,
        range: &KeyRange,
        limit: usize,
    ) -> Result<RangePage<PartitionCounts>, StoreError> {
        let range = ItemRange::new(bucket_id(bucket).0.to_vec(), range);
        self.items.read_index(bucket, range, limit.max(1)).await
    }

    async fn poll_item(
        &self,
        bucket: &BucketInfo,
        key: &ItemKey,
        token: &str,
        timeout: Duration,
    ) -> Result<PolledItem, StoreError> {
        self.items.poll(bucket, key_of(bucket, key), token, timeout).await
    }

    async fn poll_range(
        &self,
        bucket: &BucketInfo,
        partition: &str,
        range: &KeyRange,
        marker: Option<&str>,
        timeout: Duration,
    ) -> Result<Option<ChangesPage>, StoreError> {
        let range = range_of(bucket, partition, range);
        polls::poll_range(&self.items, bucket, range, marker, timeout).await
    }
}
