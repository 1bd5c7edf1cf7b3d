//! Reads and changes the shard map in a bucket's row.

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::error::StoreError;
use trellis_spec::row::BucketId;
use trellis_spec::shard::{Change, Rejected, ShardMap};

use super::versioning::VersionedBucket;
use super::{Buckets, StoredBucket};
use crate::common::support::CoordinatorExt;

/// The number of attempts to change a map while other parts of the bucket's row are changing.
const CHANGE_ATTEMPTS: usize = 5;

impl Buckets {
    /// The map of an active bucket, according to a quorum.
    pub(crate) async fn active_shard_map(&self, id: BucketId) -> Result<ShardMap, StoreError> {
        map_of(&self.active_bucket(id).await?)
    }

    /// Applies a change to the bucket's map, if that map still equals `current`. Returns the new map.
    #[boxed]
    pub(crate) async fn change_shard_map(
        &self,
        current: &ShardMap,
        change: Change,
    ) -> Result<Result<ShardMap, Rejected>, StoreError> {
        for _ in 0..CHANGE_ATTEMPTS {
            let mut stored = self.active_bucket(current.bucket()).await?;
            if map_of(&stored)? != *current {
                return Ok(Err(Rejected::WrongStage));
            }
            let gate = VersionedBucket::of(&stored).map(|versioned| versioned.gate);
            let next = current.changed::<NodeRules>(change.clone(), &stored.row.bucket.state, gate.unwrap_or_default());
            let Ok(map) = &next else { return Ok(next) };
            stored.row.set_shard_map(map);
            let swap_result = self.swap_bucket(stored.op, self.coordinator.fresh_op(), stored.row);
            if swap_result.await?.is_some() {
                return Ok(next);
            }
        }
        Err(StoreError::SlowDown)
    }
}

pub(super) fn map_of(stored: &StoredBucket) -> Result<ShardMap, StoreError> {
    let name = &stored.row.bucket.name;
    let unreadable = || StoreError::Internal(format!("cannot decode the shard map of bucket {name}"));
    stored.row.shard_map().ok_or_else(unreadable)
}
