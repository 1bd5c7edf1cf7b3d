//! Listing buckets, in time proportional to their number.
//!
//! Names are stored in order and point to bucket rows, which are stored by ID. A complete listing reads both tables. A
//! short page reads a range of names and then only the buckets that they point to.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use trellis_cluster::Span;
use trellis_cluster::wire::{has_been_coded, is_coded};
use trellis_env::boxed;
use trellis_s3api::bucket::{AccessKey, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::Settings;
use trellis_s3api::store::Rest;
use trellis_s3api::store::scan::{BucketPage, BucketScan};
use trellis_spec::row::{Address, BlockName, BucketId, BucketState, Placement, Row, RowKey, successor};

use super::{Buckets, info, name_row};
use crate::common::ids::bucket_id;
use crate::common::support::{existing_buckets, system_table};
use crate::read_failed;

/// The number of bucket rows that are read concurrently.
pub(super) const CONCURRENT_READS: usize = 32;
/// The maximum length of a short page. For longer pages, reading both tables is cheaper than reading buckets one by
/// one.
const SHORT_PAGE_MAX_BUCKETS: usize = 1_000;
/// The number of names that a short page examines beyond its limit, because some names are aliases or belong to buckets
/// that the caller cannot access.
const EXTRA_NAMES: usize = 128;

/// A bucket in a listing, which does not include the settings.
pub(super) struct ListedBucket {
    pub(super) info: BucketInfo,
    /// `None` if the bucket has no settings.
    pub(super) settings_digest: Option<BlockName>,
    pub(super) is_coded: bool,
    pub(super) has_been_coded: bool,
}

/// The digest of the settings in a bucket's row, which the row has even if it was read without them.
pub(super) fn settings_digest(row: &Row) -> Option<BlockName> {
    Some(row.extended()?.document.as_ref()?.text.digest)
}

impl Buckets {
    /// All buckets that the caller owns or has a permission for.
    #[boxed]
    pub async fn buckets_of(&self, caller: &AccessKey) -> Result<Vec<BucketInfo>, StoreError> {
        let mut buckets = self.all_buckets().await?;
        buckets.retain(|bucket| is_listed_for(caller, bucket));
        Ok(buckets)
    }

    /// All buckets, ordered by name.
    pub async fn all_buckets(&self) -> Result<Vec<BucketInfo>, StoreError> {
        let buckets = self.listed_buckets().await?;
        Ok(buckets.into_iter().map(|bucket| bucket.info).collect())
    }

    /// The buckets that match `filter` with their settings, ordered by name. Only buckets that have settings need
    /// another read.
    pub async fn buckets_with_settings(
        &self,
        filter: impl Fn(&BucketInfo) -> bool,
    ) -> Result<Vec<(BucketInfo, Arc<Settings>)>, StoreError> {
        let mut buckets = self.listed_buckets().await?;
        buckets.retain(|bucket| filter(&bucket.info));
        let reads = buckets.into_iter().map(|ListedBucket { info, settings_digest, .. }| async move {
            let settings =
                if settings_digest.is_some() { self.settings_uncached(&info).await? } else { Arc::default() };
            Ok((info, settings))
        });
        stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await
    }

    /// Reads the settings from a quorum. Bypasses the cache, which a listing would flood.
    pub async fn settings_uncached(&self, bucket: &BucketInfo) -> Result<Arc<Settings>, StoreError> {
        let stored = self.stored_bucket(bucket_id(bucket)).await?;
        Ok(stored.map(|stored| stored.row.settings).unwrap_or_default())
    }

    /// All buckets, ordered by name. The tables of names and of buckets are read concurrently.
    pub(super) async fn listed_buckets(&self) -> Result<Vec<ListedBucket>, StoreError> {
        let (names, rows) = tokio::join!(system_table(&self.coordinator, b"n"), existing_buckets(&self.coordinator));
        let named_ids: BTreeSet<BucketId> = names?.iter().filter_map(|(_, row)| name_row(row)).collect();
        let buckets = rows?.into_iter().filter_map(|(_, row)| {
            self.observe(&row);
            let is_in_use = row.bucket()?.state != BucketState::Deleted && named_ids.contains(&row.bucket()?.id);
            Some(ListedBucket {
                info: row.bucket().filter(|_| is_in_use).and_then(info)?,
                settings_digest: settings_digest(&row),
                is_coded: is_coded(&row),
                has_been_coded: has_been_coded(&row),
            })
        });
        let mut buckets: Vec<ListedBucket> = buckets.collect();
        buckets.sort_by(|a, b| a.info.name.cmp(&b.info.name));
        Ok(buckets)
    }

    /// One page of the caller's buckets.
    #[boxed]
    pub async fn buckets_page(&self, caller: &AccessKey, scan: &BucketScan) -> Result<BucketPage, StoreError> {
        let may_be_short = scan.limit <= SHORT_PAGE_MAX_BUCKETS || !scan.prefix.is_empty();
        if may_be_short && let Some(page) = self.short_page(caller, scan).await? {
            return Ok(page);
        }
        Ok(scan.page_of(self.buckets_of(caller).await?))
    }

    /// Builds a page from the first names in its range. Returns `None` if they do not fill the page and more names
    /// remain.
    pub async fn short_page(&self, caller: &AccessKey, scan: &BucketScan) -> Result<Option<BucketPage>, StoreError> {
        let (names, rest) = self.first_names(scan).await?;
        let reads = names.into_iter().map(|(key, id)| async move {
            let is_own_name = |bucket: &BucketInfo| Address::name(bucket.name.as_str()).key == key;
            let bucket = self.bucket_by_id(id).await?;
            Ok::<_, StoreError>(bucket.filter(|bucket| is_own_name(bucket) && is_listed_for(caller, bucket)))
        });
        let mut reads = stream::iter(reads).buffered(CONCURRENT_READS);
        let mut buckets = Vec::new();
        while let Some(bucket) = reads.try_next().await? {
            if bucket.is_some() && buckets.len() == scan.limit {
                let rest = Rest::More;
                return Ok(Some(BucketPage { buckets, rest }));
            }
            buckets.extend(bucket);
        }
        // If this page is full, the next one may be empty. Ruling that out would take a read of all remaining buckets.
        let is_complete = rest == Rest::End || buckets.len() == scan.limit;
        Ok(is_complete.then_some(BucketPage { buckets, rest }))
    }

    /// The first name rows in the range of a page.
    async fn first_names(&self, scan: &BucketScan) -> Result<(Vec<(RowKey, BucketId)>, Rest), StoreError> {
        let prefix = Address::name(&scan.prefix).key;
        let to = successor(&prefix).expect("table tags are below 0xff");
        let after = scan.after.as_ref().map(|after| Address::name(&format!("{after}\0")).key);
        let from = after.unwrap_or_default().max(prefix);
        if from >= to {
            return Ok((Vec::new(), Rest::End));
        }
        let span = Span {
            placement: Placement::System,
            from,
            to,
            limit: (scan.limit.saturating_add(EXTRA_NAMES)).min(self.coordinator.limits.scan_max_rows),
            gate: None,
        };
        let page = self.coordinator.list_live_rows(&span).await.map_err(read_failed)?.page;
        let names = page.live().filter_map(|(key, row)| Some((key.clone(), name_row(row)?)));
        let rest = if page.bound.is_some() { Rest::More } else { Rest::End };
        Ok((names.collect(), rest))
    }
}

fn is_listed_for(caller: &AccessKey, bucket: &BucketInfo) -> bool {
    bucket.owner == *caller || bucket.grants.iter().any(|grant| grant.key == *caller)
}
