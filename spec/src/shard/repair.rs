//! Where a layout sync or a repair settles a row that may belong to a [shard](super).
//!
//! The replicas of one partition cannot settle such a row among themselves, because another shard may serve it. It is
//! settled through the shard map instead, like a client's request, and the chosen value is then copied.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use super::fence::Fence;
use super::keys::ShardId;
use super::map::ShardMap;
use crate::flaw::Rules;
use crate::row::BucketId;

/// The information about shards that one sync has collected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RepairRouter {
    /// The buckets of the shards whose fences have rejected a request. This node may not have those fences yet.
    buckets: BTreeMap<ShardId, BucketId>,
    /// The maps that were read after the current page had been pulled.
    maps: BTreeMap<BucketId, Arc<ShardMap>>,
}

/// The next step for a row that must be settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairRoute {
    /// The row is not known to belong to a sharded bucket, so the replicas of its partition settle it.
    InPartition,
    /// The driver must read this bucket's map, pass it to [`RepairRouter::on_map`], and route the row again.
    ReadMap(BucketId),
    /// The shard does not serve the row, so the sync skips it.
    Skip,
    /// The row is settled through this bucket's map.
    ThroughMap(BucketId),
}

impl RepairRouter {
    /// Handles the start of a page. Its rows may be newer than the maps that were read so far.
    pub fn on_page(&mut self) {
        self.maps.clear();
    }

    /// Handles a replica's rejection of a request without a fence.
    pub fn on_resharded(&mut self, shard: ShardId, bucket: BucketId) {
        self.buckets.insert(shard, bucket);
    }

    /// Handles the result of a linearizable read of a bucket's map.
    pub fn on_map(&mut self, bucket: BucketId, map: Arc<ShardMap>) {
        self.maps.insert(bucket, map);
    }

    /// Routes a row with the object key `key`. `fence` is this replica's fence for the row's shard.
    pub fn route<R: Rules>(&self, shard: ShardId, key: &[u8], fence: Option<&Fence>) -> RepairRoute {
        let Some(&bucket) = self.buckets.get(&shard).or(fence.map(|fence| &fence.bucket)) else {
            return RepairRoute::InPartition;
        };
        match self.maps.get(&bucket).map(|map| map.repair_route::<R>(shard, key)) {
            None => RepairRoute::ReadMap(bucket),
            Some(None) => RepairRoute::Skip,
            Some(Some(_)) => RepairRoute::ThroughMap(bucket),
        }
    }
}
