//! Whether a bucket is *coded*: its blocks are converted to [fragments](trellis_spec::share) if the layout has a code.
//!
//! This is a field of the bucket's row, and not one of its settings, so no S3 request can change it.

use trellis_cluster::announce_redundancy_change;
use trellis_env::boxed;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::Settings;

use super::Buckets;
use crate::common::ids::bucket_id;
use crate::common::support::CoordinatorExt;

impl Buckets {
    /// Reads from a quorum whether a bucket is coded.
    pub async fn is_coded(&self, bucket: &BucketInfo) -> Result<bool, StoreError> {
        let stored = self.stored_bucket(bucket_id(bucket)).await?;
        Ok(stored.is_some_and(|stored| stored.row.is_coded()))
    }

    /// Lists the coded buckets, ordered by name.
    pub async fn coded_buckets(&self) -> Result<Vec<BucketInfo>, StoreError> {
        let buckets = self.listed_buckets().await?.into_iter();
        Ok(buckets.filter_map(|bucket| bucket.is_coded.then_some(bucket.info)).collect())
    }

    /// Lists the buckets that were switched back to copies, whether or not their conversion has finished.
    pub async fn formerly_coded_buckets(&self) -> Result<Vec<BucketInfo>, StoreError> {
        let buckets = self.listed_buckets().await?.into_iter();
        Ok(buckets.filter_map(|bucket| (bucket.has_been_coded && !bucket.is_coded).then_some(bucket.info)).collect())
    }

    /// Sets whether a bucket uses the layout's erasure code. Its blocks are converted in the background. This checks
    /// neither that the layout has a code, nor that full copies would fit on the disks.
    #[boxed]
    pub async fn set_coded(&self, name: &str, is_coded: bool) -> Result<(), StoreError> {
        const ATTEMPTS: usize = 5;
        let name = BucketName::parse(name).map_err(|_| StoreError::NoSuchBucket)?;
        let (_, id) = self.resolve_name(&name).await?.ok_or(StoreError::NoSuchBucket)?;
        for _ in 0..ATTEMPTS {
            let mut stored = self.active_bucket(id).await?;
            if stored.row.is_coded() == is_coded {
                // An earlier request with an unknown outcome may have changed the row without announcing it.
                announce_redundancy_change(&self.coordinator).await;
                return Ok(());
            }
            if is_coded {
                check_codable(&stored.row.settings)?;
            }
            stored.row.set_coded(is_coded);
            let swap_result = self.swap_bucket(stored.op, self.coordinator.fresh_op(), stored.row).await;
            // Evict the bucket even after a failure, because the swap may have taken effect.
            self.evict_bucket(id);
            if swap_result?.is_some() {
                announce_redundancy_change(&self.coordinator).await;
                return Ok(());
            }
        }
        Err(StoreError::SlowDown)
    }
}

/// Fails if a coded bucket cannot have these settings.
pub fn check_codable(settings: &Settings) -> Result<(), StoreError> {
    let consistency = settings.consistency();
    if consistency.offline_s == 0 && !consistency.offline_signed {
        return Ok(());
    }
    let message = "a bucket cannot be coded and allow offline reads, because one site has too few fragments to read an \
                   object; first turn the other setting off, with `trellis bucket consistency` or `trellis bucket redundancy`";
    Err(StoreError::InvalidBucketState(message.to_owned()))
}
