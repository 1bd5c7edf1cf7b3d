//! The permissions of access keys in a bucket, which are stored in the bucket's row and changed by compare-and-swap.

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

/// Why a change of permissions failed.
#[derive(Debug, thiserror::Error)]
pub enum RightsError {
    /// The change would revoke access from the bucket's owner.
    #[error("{0} owns the bucket; transfer it to another key first (`trellis bucket allow BUCKET --key KEY --owner`)")]
    IsOwner(String),
    /// The change would grant everyone more than read access.
    #[error("everyone can only be granted read access; use a bucket policy to allow more")]
    EverybodyReads,
    /// The cluster operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Buckets {
    /// Changes the permissions of `key` in a bucket. Other nodes may use the old ones for up to
    /// `limits.metadata_cache_ttl_ms`.
    pub async fn change_permission(
        &self,
        name: &BucketName,
        key: &AccessKey,
        change: RightChange,
    ) -> Result<BucketInfo, RightsError> {
        const ATTEMPTS: usize = 5;
        for _ in 0..ATTEMPTS {
            let (_, id) = self.resolve_name(name).await?.ok_or(StoreError::NoSuchBucket)?;
            let stored = self.active_bucket(id).await?;
            let mut row = stored.row;
            apply_change(&mut row.bucket, key, change)?;
            let updated_info = info(&row.bucket).ok_or(StoreError::NoSuchBucket)?;
            let swap_result = self.swap_bucket(stored.op, self.coordinator.fresh_op(), row).await;
            // Evict the bucket even after a failure, because the swap may have taken effect.
            self.evict_bucket(id);
            if swap_result?.is_some() {
                return Ok(updated_info);
            }
        }
        Err(StoreError::SlowDown.into())
    }
}

fn apply_change(bucket: &mut row::Bucket, key: &AccessKey, change: RightChange) -> Result<(), RightsError> {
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
            let previous_owner = std::mem::replace(&mut bucket.owner, key);
            bucket.grants.insert(previous_owner, row::Grant::ReadWrite);
        }
    }
    Ok(())
}
