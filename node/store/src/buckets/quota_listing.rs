//! Lists the quotas of all buckets, for the metrics and the status.
//!
//! A listing of buckets has only the digests of their settings. The callers poll, so the settings of a bucket are read only
//! if their digest has changed.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt};
use trellis_env::boxed;
use trellis_locks::Mutex;
use trellis_s3api::bucket::{BucketId, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::quota::Quota;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, BlockName};

use super::Buckets;
use super::control::read_control;
use super::listing::{CONCURRENT_READS, ListedBucket, settings_digest};
use super::row::BucketRow;
use crate::common::ids::bucket_id;

/// The last quota that was read for each bucket, with the digest of the settings that contained it.
pub(super) type QuotaCache = Mutex<BTreeMap<BucketId, (BlockName, Quota)>>;

impl Buckets {
    /// All buckets with their quotas, ordered by name. The quota is `None` if the bucket's settings cannot be read.
    #[boxed]
    pub async fn buckets_with_quotas(&self) -> Result<Vec<(BucketInfo, Option<Quota>)>, StoreError> {
        let buckets = self.listed_buckets().await?;
        let ids: BTreeSet<BucketId> = buckets.iter().map(|bucket| bucket.info.id).collect();
        self.quotas.lock().retain(|id, _| ids.contains(id));
        let reads = buckets.into_iter().map(|ListedBucket { info, settings_digest, .. }| async move {
            let cached = self.quotas.lock().get(&info.id).copied();
            let quota = match (settings_digest, cached) {
                (None, _) => Some(Quota::default()),
                (Some(digest), Some((cached_digest, quota))) if digest == cached_digest => Some(quota),
                (Some(_), _) => self.read_quota(&info).await.ok(),
            };
            (info, quota)
        });
        Ok(stream::iter(reads).buffered(CONCURRENT_READS).collect().await)
    }

    async fn read_quota(&self, bucket: &BucketInfo) -> Result<Quota, StoreError> {
        let found = read_control(&self.coordinator, Address::bucket(bucket_id(bucket)), Fetch::Full).await?;
        let row = found.live();
        let quota = row.and_then(BucketRow::read).map(|row| Quota::from_settings(&row.settings)).unwrap_or_default();
        // The settings may have changed since the listing, so the digest must be that of this row.
        if let Some(digest) = row.and_then(settings_digest) {
            self.quotas.lock().insert(bucket.id, (digest, quota));
        }
        Ok(quota)
    }
}
