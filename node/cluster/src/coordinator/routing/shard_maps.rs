//! The cache of [shard maps](ShardMap). An entry does not expire, because replicas reject requests under a stale map.
//! Only a forced layout that may have rolled back the rows of buckets invalidates it.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_env::boxed;
use trellis_locks::RwLock;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, BucketId, Row};
use trellis_spec::shard::{ShardId, ShardMap};

use super::place::Target;
use crate::coordinator::Coordinator;
use crate::coordinator::rows::operations::ClusterError;
use crate::layouts::recovery::RecoveryState;
use crate::wire::shard_map_in;

/// The newest map that this node has read, for each bucket that has been split.
pub struct ShardMaps {
    /// Each map with the value of [`RecoveryState::metadata_lost`] when it was read.
    maps: RwLock<BTreeMap<BucketId, (Arc<ShardMap>, LayoutVersion)>>,
    recovery: Arc<RecoveryState>,
    /// Held during a refresh, so that concurrent requests with the same stale map cause one read.
    refreshing: tokio::sync::Mutex<()>,
}

impl ShardMaps {
    pub(in crate::coordinator) fn new(recovery: Arc<RecoveryState>) -> Self {
        ShardMaps { maps: RwLock::default(), recovery, refreshing: tokio::sync::Mutex::default() }
    }

    /// The map of a bucket; `None` if it is not known to have been split.
    pub fn get(&self, bucket: BucketId) -> Option<Arc<ShardMap>> {
        let maps = self.maps.read();
        let (map, cached_at) = maps.get(&bucket)?;
        self.recovery.trusts_cache(*cached_at).then(|| map.clone())
    }

    /// The map of a bucket, which may have a single shard.
    pub fn of(&self, bucket: BucketId) -> Arc<ShardMap> {
        self.get(bucket).unwrap_or_else(|| Arc::new(ShardMap::single(bucket)))
    }

    /// The bucket whose cached map names a shard.
    pub(crate) fn bucket_of(&self, shard: ShardId) -> Option<BucketId> {
        let maps = self.maps.read();
        Some(maps.values().find(|(map, _)| map.gates().contains(&shard))?.0.bucket())
    }

    /// Records a bucket's row that a quorum holds.
    pub fn observe(&self, row: &Row) {
        let Some(map) = shard_map_in(row) else { return };
        let mut maps = self.maps.write();
        let old = maps.get(&map.bucket());
        if old.is_none_or(|(old, cached_at)| old.version() < map.version() || !self.recovery.trusts_cache(*cached_at)) {
            maps.insert(map.bucket(), (Arc::new(map), self.recovery.metadata_lost()));
        }
    }
}

impl Coordinator {
    /// Reads the map of a bucket from a quorum.
    #[boxed]
    pub async fn read_shard_map(&self, bucket: BucketId) -> Result<Arc<ShardMap>, ClusterError> {
        let bucket_row = self.read_row(&Target::of(Address::bucket(bucket)), Fetch::Metadata).await?;
        if let Some(row) = bucket_row.live() {
            self.shard_maps.observe(row);
        }
        Ok(self.shard_maps.of(bucket))
    }

    /// Tries to bring the cached map to at least `version`.
    pub(in crate::coordinator) async fn refresh_shard_map(&self, bucket: BucketId, version: u64) {
        let is_stale = || self.shard_maps.get(bucket).is_none_or(|map| map.version() < version);
        let refresh = async {
            let _guard = self.shard_maps.refreshing.lock().await;
            if is_stale()
                && let Err(error) = self.read_shard_map(bucket).await
            {
                tracing::debug!(%error, "cannot read the shard map of a bucket");
            }
        };
        if is_stale() {
            tokio::select! {
                biased;
                () = refresh => {}
                () = self.deadline() => {}
            }
        }
    }
}
