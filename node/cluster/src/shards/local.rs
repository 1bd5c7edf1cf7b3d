//! The buckets for which this node plans moves.

use std::collections::BTreeSet;

use trellis_spec::row::BucketId;

use crate::changes::Changes;
use crate::common::keyspace::PartitionEpoch;
use crate::coordinator::Coordinator;

/// A bucket that is large or has been split, and whose ID hashes to one of this node's partitions.
#[derive(Debug, Clone, Copy)]
pub struct LocalBucket {
    pub id: BucketId,
    /// Whether this node is the first reachable replica of that partition. Safety does not depend on it being the only
    /// one.
    pub is_planner: bool,
}

/// The buckets that have been split, and those with at least `min_bytes` of rows.
pub fn local_buckets(coordinator: &Coordinator, min_bytes: Option<u64>) -> Vec<LocalBucket> {
    let replica = &coordinator.replica;
    let snapshot = coordinator.layouts().now();
    let absent = replica.repairs().contact.unreachable(|node| node != snapshot.peer.me);
    let mut buckets = Vec::new();
    for epoch in epochs(coordinator) {
        let mut ids = BTreeSet::new();
        if let Some(min_bytes) = min_bytes {
            let sizes = replica.shards().shard_sizes(epoch).into_iter();
            ids.extend(sizes.filter(|(_, size)| *size >= min_bytes).map(|(id, _)| id));
        }
        // A row store that cannot be read reports that itself.
        for fence in replica.shards().fences(epoch).unwrap_or_default() {
            if fence.shard == fence.bucket {
                ids.insert(fence.shard)
            } else {
                ids.remove(&fence.shard)
            };
        }
        let newest = snapshot.newest_layout();
        let mut replicas = newest.into_iter().flat_map(|layout| layout.replicas(epoch.partition));
        let is_planner = replicas.find(|node| !absent.contains(node)) == Some(snapshot.peer.me);
        buckets.extend(ids.into_iter().map(|id| LocalBucket { id, is_planner }));
    }
    buckets
}

/// Signals that an operator has started a move of one of those buckets.
pub fn requested_moves(coordinator: &Coordinator) -> Changes {
    coordinator.replica.shards.requested_moves.subscribe()
}

/// The epochs of the rows that this node serves.
pub(crate) fn epochs(coordinator: &Coordinator) -> Vec<PartitionEpoch> {
    let partitions = coordinator.replica.partitions_of_rows().into_iter();
    partitions.filter_map(|partition| coordinator.replica.epoch(partition)).collect()
}
