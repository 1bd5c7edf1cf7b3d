//! Spreads the index of a bucket over the nodes, as [range shards](trellis_spec::shard).
//!
//! [`plan`] chooses the next move, `worker` runs it periodically, and `mover` drives a move through its stages. This
//! file starts moves, including those that operators request, and `report` describes shards to operators. See
//! `docs/concepts/glossary.md` for the terms.

mod mover;
pub mod plan;
pub(crate) mod report;
mod worker;

use std::sync::Arc;

use trellis_cluster::shards::ShardClient;
use trellis_cluster::{ClusterError, Coordinator};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::row::{BucketId, Placement, RowKey};
use trellis_spec::shard::{Change, Overlap, Rejected, SHARDS_MAX, ShardId, ShardMap};

use crate::buckets::Buckets;
use crate::common::ids::bucket_id;
use crate::common::support::{CoordinatorExt, require_reconciled};
use crate::read_failed;
use plan::ShardLoad;

/// Why a move was not started, or did not finish.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShardError {
    /// Every storage node is a replica of every partition.
    #[error(
        "every node stores the whole bucket, so a split would not spread it; add more nodes than the replication factor"
    )]
    FullyReplicated,
    /// Another move is in progress.
    #[error("another range of the bucket is being moved; retry when `trellis bucket show` no longer lists the move")]
    Moving,
    /// A shard already starts at the requested key.
    #[error("a shard already starts at {0:?}; choose another key")]
    BoundaryExists(String),
    /// No shard starts at the requested key.
    #[error("no shard starts at {0:?}; `trellis bucket show` lists the first key of each shard")]
    NoSuchBoundary(String),
    /// The shard has too few keys to be split in the middle.
    #[error("the largest shard has fewer than two keys; specify the key at which to split")]
    TooFewKeys,
    /// The map has reached its maximum size.
    #[error("the bucket has {SHARDS_MAX} shards, or their first keys are too long; merge some shards first")]
    TooManyShards,
    /// The cluster could not serve the request.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<ClusterError> for ShardError {
    fn from(error: ClusterError) -> Self {
        ShardError::Store(read_failed(error))
    }
}

/// Splits, merges and moves the shards of buckets.
pub struct Sharding {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
}

impl Sharding {
    /// Reads the shard map of a bucket from a quorum.
    #[boxed]
    pub async fn map(&self, bucket: &BucketInfo) -> Result<ShardMap, StoreError> {
        let map = self.coordinator.read_shard_map(bucket_id(bucket)).await;
        Ok(Arc::unwrap_or_clone(map.map_err(read_failed)?))
    }

    /// Starts to move the keys from `boundary` to the end of their shard into a new shard. Without a key, the largest
    /// shard is split in the middle. Returns the map with the new move, which continues in the background.
    #[boxed]
    pub async fn split(&self, bucket: &BucketInfo, boundary: Option<&ObjectKey>) -> Result<ShardMap, ShardError> {
        let layout = self.layout()?;
        if plan::is_fully_replicated(&layout) {
            return Err(ShardError::FullyReplicated);
        }
        let map = self.idle_map(bucket).await?;
        let client = ShardClient::new(&self.coordinator, &map);
        let loads = loads(&layout, &map, &client.sizes().await?);
        let (from, bytes) = match boundary {
            Some(boundary) if is_boundary(&map, boundary) => {
                return Err(ShardError::BoundaryExists(boundary.to_string()));
            }
            // The size of the rows above the key is unknown, so use that of the whole shard as an upper bound.
            Some(boundary) => (boundary.as_str().into(), loads[map.index_of(boundary.as_str().as_bytes())].bytes),
            None => {
                let largest = (0..loads.len()).max_by_key(|index| loads[*index].bytes).unwrap_or(0);
                let split_point = client.cut(largest, 500).await?.ok_or(ShardError::TooFewKeys)?;
                (split_point.key, loads[largest].bytes / 1000 * u64::from(split_point.upper_permille))
            }
        };
        let partition = plan::least_loaded(&layout, &loads, self.coordinator.env.random_u64());
        let new_map = self.start_split(&map, from, (&layout, partition), bytes).await?;
        self.wake(&new_map).await;
        Ok(new_map)
    }

    /// Starts to merge the shard that starts at `boundary` with the one before it. Returns the map with the new move.
    #[boxed]
    pub async fn merge(&self, bucket: &BucketInfo, boundary: &ObjectKey) -> Result<ShardMap, ShardError> {
        let map = self.idle_map(bucket).await?;
        let index = map.index_of(boundary.as_str().as_bytes()).checked_sub(1);
        let index = index.filter(|_| is_boundary(&map, boundary));
        let index = index.ok_or_else(|| ShardError::NoSuchBoundary(boundary.to_string()))?;
        let client = ShardClient::new(&self.coordinator, &map);
        let bytes = client.size(map.shards()[index].id).await?;
        let new_map = self.start_merge(&map, index, bytes).await?;
        self.wake(&new_map).await;
        Ok(new_map)
    }

    /// The map of a bucket in which no range is moving.
    async fn idle_map(&self, bucket: &BucketInfo) -> Result<ShardMap, ShardError> {
        let map = self.buckets.active_shard_map(bucket_id(bucket)).await?;
        if map.current_move().is_some() {
            // The node that started the move may have failed before any other node learned of it.
            self.wake(&map).await;
            return Err(ShardError::Moving);
        }
        Ok(map)
    }

    /// Notifies the node that plans the bucket's moves, so that it drives the map's move without delay.
    async fn wake(&self, map: &ShardMap) {
        if let Err(error) = ShardClient::new(&self.coordinator, map).wake().await {
            tracing::debug!(%error, "cannot notify the planner of a move; it will find the move in its next round");
        }
    }

    /// Starts to move the keys from `from` to the end of their shard into a new shard in `partition`.
    async fn start_split(
        &self,
        map: &ShardMap,
        from: RowKey,
        (layout, partition): (&Layout, Partition),
        bytes: u64,
    ) -> Result<ShardMap, ShardError> {
        let start = Change::Start {
            from,
            destination: shard_in(layout, partition, self.coordinator.env.random_id()),
            now_ms: self.coordinator.now_ms(),
            bytes,
            overlap: None,
        };
        self.change(map, start).await
    }

    /// Starts to move the shard at `index` into the next one.
    async fn start_merge(&self, map: &ShardMap, index: usize, bytes: u64) -> Result<ShardMap, ShardError> {
        let source = &map.shards()[index];
        let destination = map.shards()[index + 1].id;
        let usage = self.coordinator.usage_of_shards(&[source.id, destination]).await;
        let usage_of = |shard| usage.get(&shard).copied().unwrap_or_default();
        let start = Change::Start {
            from: source.start.clone(),
            destination,
            now_ms: self.coordinator.now_ms(),
            bytes,
            overlap: Some(Overlap { shard: destination, range: usage_of(source.id), rest: usage_of(destination) }),
        };
        self.change(map, start).await
    }

    async fn change(&self, map: &ShardMap, change: Change) -> Result<ShardMap, ShardError> {
        require_reconciled(&self.coordinator).await?;
        let result = self.buckets.change_shard_map(map, change).await?;
        result.map_err(|rejection| match rejection {
            Rejected::Full => ShardError::TooManyShards,
            Rejected::WrongStage | Rejected::WrongDestination => ShardError::Moving,
            Rejected::Inactive => ShardError::Store(StoreError::SlowDown),
        })
    }

    fn layout(&self) -> Result<Layout, ShardError> {
        let newest = self.coordinator.layouts().now().newest_layout().cloned();
        Ok(newest.ok_or(ClusterError::NoQuorum)?)
    }
}

fn is_boundary(map: &ShardMap, key: &ObjectKey) -> bool {
    map.shards().iter().any(|shard| shard.start == key.as_str().as_bytes())
}

/// The shards with their sizes, as if none were growing or eligible for a merge.
fn loads(layout: &Layout, map: &ShardMap, sizes: &[u64]) -> Vec<ShardLoad> {
    let shards = map.shards().iter().zip(sizes);
    let loads = shards.map(|(shard, bytes)| ShardLoad {
        partition: Placement::Index(shard.id, 0).partition(layout),
        bytes: *bytes,
        growth: 0,
        is_new: true,
    });
    loads.collect()
}

/// The first shard ID, counting up from `random`, that hashes to `partition`.
fn shard_in(layout: &Layout, partition: Partition, random: [u8; 16]) -> ShardId {
    let mut number = u128::from_be_bytes(random);
    loop {
        let id = BucketId(number.to_be_bytes());
        if Placement::Index(id, 0).partition(layout) == partition {
            return id;
        }
        number = number.wrapping_add(1);
    }
}
