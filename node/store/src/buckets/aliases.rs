//! Bucket aliases: additional names that work like the original name, both in S3 requests and for websites.
//!
//! Each name is a separate row that points to the ID of its bucket.

use std::collections::BTreeMap;

use trellis_cluster::{Swapped, Target};
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_spec::register::Content;
use trellis_spec::row::{self, Address, BucketId, Guard, Row, Swap};

use super::{Buckets, name_row};
use crate::common::ids::bucket_id;
use crate::common::support::{CoordinatorExt, system_table};
use crate::write_failed;

impl Buckets {
    /// Adds an alias to a bucket.
    pub async fn add_alias(&self, bucket: &BucketInfo, alias: &BucketName) -> Result<(), StoreError> {
        let id = bucket_id(bucket);
        self.active_bucket(id).await?;
        let existing = self.read_name_row(alias).await?;
        if existing.as_ref().and_then(|existing| existing.content.live()).and_then(name_row) == Some(id) {
            return Ok(());
        }
        let guard = match self.guard_for_name(&bucket.owner, existing).await {
            Err(StoreError::BucketAlreadyOwnedByYou) => return Err(StoreError::BucketAlreadyExists),
            guard => guard?,
        };
        let content = Content::Value(Row::Name(row::BucketName { bucket: id }));
        self.swap_name(alias, Swap { guard, content }).await
    }

    /// Removes an alias. The name under which the bucket was created cannot be removed.
    pub async fn remove_alias(&self, bucket: &BucketInfo, alias: &BucketName) -> Result<(), StoreError> {
        let resolution = self.resolve_name(alias).await?;
        let (op, _) = resolution
            .filter(|(_, id)| *id == bucket_id(bucket) && *alias != bucket.name)
            .ok_or(StoreError::NoSuchBucket)?;
        let guard = Guard::WrittenBy(op);
        let content = Content::Tombstone;
        self.swap_name(alias, Swap { guard, content }).await
    }

    async fn swap_name(&self, name: &BucketName, swap: Swap) -> Result<(), StoreError> {
        let target = Target::of(Address::name(name.as_str()));
        let swap_result = self.coordinator.swap_row(&target, self.coordinator.fresh_op(), swap, u64::MAX).await;
        // Evict the entry even after a failure, because the swap may have taken effect.
        self.cache.remove(name);
        match swap_result.map_err(write_failed)? {
            Swapped::Written(_) => Ok(()),
            Swapped::Refused(_) => Err(StoreError::SlowDown),
        }
    }

    /// The original names and aliases of all buckets, by bucket ID.
    pub async fn names_of_buckets(&self) -> Result<BTreeMap<[u8; 16], Vec<String>>, StoreError> {
        let mut names: BTreeMap<[u8; 16], Vec<String>> = BTreeMap::new();
        for (key, row) in system_table(&self.coordinator, b"n").await? {
            if let Some(BucketId(id)) = name_row(&row) {
                let name = String::from_utf8_lossy(key.get(1..).unwrap_or_default());
                names.entry(id).or_default().push(name.into_owned());
            }
        }
        Ok(names)
    }
}
