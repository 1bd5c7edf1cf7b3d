//! Range shards on six nodes: every operation in every stage of a move, and automatic balancing.
//!
//! A [shard](trellis_spec::shard) is a range of a bucket's keys whose rows are stored in one partition. A *move*
//! transfers a range to another shard, in [stages](trellis_spec::shard::Stage).

mod balance;
mod forced;
mod search;
mod stages;

use std::collections::BTreeMap;
use std::ops::Bound;

use trellis_cluster::Limits;
use trellis_cluster::remove_departed_rows;
use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::listing::{Entry, Query, list_objects};
use trellis_s3api::store::scan::UploadBound;
use trellis_s3api::store::{ObjectStore, PutObject};
use trellis_spec::row::Placement;
use trellis_spec::shard::{ShardId, ShardMap, shard_of_row};

use super::collection::{Cluster, limits};
use crate::fixtures::key;

const NODES: usize = 6;

impl Cluster {
    /// Six nodes on which no move advances unless the test does it. Pages are short, so that ranges have several.
    async fn sharded(simulation: Simulation) -> Self {
        let limits = Limits { scan_max_rows: 4, ..limits() };
        Cluster::sharded_with(simulation, limits).await
    }

    async fn sharded_with(simulation: Simulation, limits: Limits) -> Self {
        let cluster = Cluster::with_node_count(simulation, limits, NODES).await;
        for (node, store) in cluster.nodes.iter().zip(&cluster.stores) {
            let coordinator = store.coordinator.clone();
            let removal = async move { remove_departed_rows(&coordinator).await };
            node.env().spawner.spawn("removal", Box::pin(removal));
        }
        cluster
    }

    /// The last node starts and drives moves, so the others keep stale maps.
    async fn split(&self, boundary: &str) -> ShardMap {
        let split = self.stores[NODES - 1].sharding.split(&self.bucket, Some(&key(boundary))).await;
        split.unwrap()
    }

    async fn merge(&self, boundary: &str) -> ShardMap {
        let merge = self.stores[NODES - 1].sharding.merge(&self.bucket, &key(boundary)).await;
        merge.unwrap()
    }

    /// The map of the next stage; `None` if no move is in progress.
    async fn advance(&self, map: &ShardMap) -> Option<ShardMap> {
        let next = self.stores[NODES - 1].sharding.advance(map, map.current_move()?).await;
        Some(next.unwrap())
    }

    /// Advances a move through its remaining stages, and returns the final map.
    async fn finish(&self, mut map: ShardMap) -> ShardMap {
        while let Some(next) = self.advance(&map).await {
            map = next;
        }
        map
    }

    /// The maps of all stages of a split at `boundary` and of the merge that undoes it. `visit` runs in each.
    async fn in_every_stage(&self, boundary: &str, mut visit: impl AsyncFnMut(&ShardMap)) {
        for is_merge in [false, true] {
            let mut next = Some(if is_merge { self.merge(boundary).await } else { self.split(boundary).await });
            while let Some(map) = next {
                visit(&map).await;
                next = self.advance(&map).await;
            }
        }
    }

    async fn put_with(&self, node: usize, name: &str, bytes: &[u8], put: PutObject) -> Result<(), StoreError> {
        let key = key(name);
        let body = Body::from_bytes(bytes.to_vec());
        let put = self.stores[node].put_object(&self.origin, &self.bucket, &key, put, body);
        put.await.map(drop)
    }

    /// The keys and sizes of the objects with a prefix, listed in pages of `limit`.
    async fn list_keys_and_sizes(&self, node: usize, prefix: &str, limit: usize) -> Vec<(String, u64)> {
        let mut entries: Vec<(String, u64)> = Vec::new();
        loop {
            let from = entries.last().map_or(Bound::Unbounded, |(last, _)| Bound::Excluded(last.clone()));
            let query = Query { prefix: prefix.to_owned(), delimiter: None, from: UploadBound::Key(from), limit };
            let page = list_objects(&self.stores[node], &self.bucket, query).await.unwrap();
            let objects = page.entries.iter().filter_map(Entry::item);
            entries.extend(objects.map(|object| (object.key.to_string(), object.size)));
            if !page.truncated {
                return entries;
            }
        }
    }

    /// The nodes that store a shard.
    fn replicas_of(&self, shard: ShardId) -> Vec<usize> {
        let partition = Placement::Index(shard, 0).partition(&self.layout);
        let nodes = 0..self.members.len();
        nodes.filter(|node| self.layout.holds(self.members[*node].id, partition)).collect()
    }

    /// The number of object rows that a node stores for each shard, including those whose range has moved elsewhere.
    fn stored_objects(&self, node: usize) -> BTreeMap<ShardId, usize> {
        let replica = &self.stores[node].coordinator.replica;
        let mut counts = BTreeMap::new();
        for epoch in self.layout.row_partitions().filter_map(|partition| replica.epoch(partition)) {
            let rows = replica.cells().scan(epoch, b"o", Some(b"p"), usize::MAX, usize::MAX);
            for (row, _) in rows.unwrap().value.cells {
                *counts.entry(shard_of_row(&row).unwrap()).or_default() += 1;
            }
        }
        counts
    }
}
