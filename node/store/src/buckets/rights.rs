//! Who may do what in a bucket: what its row says, changed by compare-and-swap.

use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName, EVERYONE};
use trellis_s3api::error::StoreError;
use trellis_spec::row;

use super::{Buckets, info};
use crate::common::support::CoordinatorExt;

/// A change to the permissions of an access key, or of everyone, in a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RightChange {
    /// Allows reading and listing objects. For everyone, allows only reading.
    AllowRead,
    /// Allows writing and deleting objects, in addition to reading and listing them.
    AllowWrite,
    /// Transfers the ownership of the bucket. The previous owner keeps read and write access.
    Own,
    /// Revokes write access.
    DenyWrite,
    /// Revokes all access.
    DenyAll,
}

/// Why rights were not changed. Nothing was.
#[derive(Debug, thiserror::Error)]
pub enum RightsError {
    /// Buckets have one owner.
    #[error("{0} owns the bucket; transfer it to another key first (`trellis bucket allow BUCKET --key KEY --owner`)")]
    IsOwner(String),
    /// Strangers read at most.
    #[error("everyone can only be granted read access; use a bucket policy to allow more")]
    EverybodyReads,
    /// The cluster could not do it.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Buckets {
    /// Changes what `key` may do in a bucket. Other nodes go by what was before for `limits.control_cache_ms`.
    pub async fn change_right(
        &self,
        name: &BucketName,
        key: &AccessKey,
        change: RightChange,
    ) -> Result<BucketInfo, RightsError> {
        const TRIES: usize = 5;
        for _ in 0..TRIES {
            let (_, id) = self.named(name).await?.ok_or(StoreError::NoSuchBucket)?;
            let stored = self.active_bucket(id).await?;
            let mut row = stored.row;
            changed(&mut row.bucket, key, change)?;
            let now = info(&row.bucket).ok_or(StoreError::NoSuchBucket)?;
            let swapped = self.swap_bucket(stored.op, self.coordinator.fresh_op(), row).await;
            // Also after a failure, which may have changed it.
            self.forget_bucket(id);
            if swapped?.is_some() {
                return Ok(now);
            }
        }
        Err(StoreError::SlowDown.into())
    }
}

fn changed(bucket: &mut row::Bucket, key: &AccessKey, change: RightChange) -> Result<(), RightsError> {
    let key = key.0.clone();
    if key == EVERYONE && matches!(change, RightChange::AllowWrite | RightChange::Own) {
        return Err(RightsError::EverybodyReads);
    }
    if key == bucket.owner {
        return match change {
            RightChange::AllowRead | RightChange::AllowWrite | RightChange::Own => Ok(()),
            RightChange::DenyWrite | RightChange::DenyAll => Err(RightsError::IsOwner(key)),
        };
    }
    match change {
        RightChange::AllowRead => _ = bucket.grants.entry(key).or_insert(row::Grant::Read),
        RightChange::AllowWrite => _ = bucket.grants.insert(key, row::Grant::ReadWrite),
        RightChange::DenyWrite => {
            if let Some(grant) = bucket.grants.get_mut(&key) {
                *grant = row::Grant::Read;
            }
        }
        RightChange::DenyAll => _ = bucket.grants.remove(&key),
        RightChange::Own => {
            bucket.grants.remove(&key);
            let former = std::mem::replace(&mut bucket.owner, key);
            bucket.grants.insert(former, row::Grant::ReadWrite);
        }
    }
    Ok(())
}
