//! The shards that this node stores: removal of their departed rows, and the buckets for which the node plans moves.
//!
//! A row has *departed* once its key range has moved to another shard. A partition's *epoch* is the layout in which
//! this node last became its replica.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_env::{Boxed, boxed};
use trellis_spec::row::BucketId;

use crate::changes::Changes;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::coordinator::Coordinator;
use crate::inventory::workers::Worker;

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
    let (replica, snapshot) = (&coordinator.replica, coordinator.layouts().now());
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
            match fence.shard == fence.bucket {
                true => ids.insert(fence.shard),
                false => ids.remove(&fence.shard),
            };
        }
        let newest = snapshot.peer.knowledge.newest();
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

/// Removes the rows of ranges that have left this node's shards, until the node stops.
#[boxed]
pub async fn remove_departed_rows(coordinator: &Coordinator) {
    let mut fences = coordinator.replica.shards.fences.subscribe();
    let interval = Duration::from_millis(coordinator.limits.shard_interval_ms);
    loop {
        coordinator.pause_until_reconciled(Worker::Sharding).await;
        fences.mark_unchanged();
        for epoch in epochs(coordinator) {
            match remove_departed_in(coordinator, epoch).await {
                Err(error) if !error.is_stopping() => {
                    let partition = epoch.partition.0;
                    tracing::warn!(partition, %error, "cannot remove rows that have moved to another shard; retrying");
                }
                Ok(()) | Err(_) => {}
            }
        }
        let _ = coordinator.env.timeout(interval, fences.changed()).await;
    }
}

async fn remove_departed_in(coordinator: &Coordinator, epoch: PartitionEpoch) -> Result<(), CellsError> {
    let replica = &coordinator.replica;
    for fence in replica.shards().fences(epoch)? {
        if !replica.shards().is_clean(epoch, &fence) {
            let throttle = || -> Boxed<'_, ()> { Box::pin(coordinator.throttle_steps(1)) };
            replica.shards().remove_departed(epoch, &fence, throttle).await?;
        }
    }
    Ok(())
}

fn epochs(coordinator: &Coordinator) -> Vec<PartitionEpoch> {
    let partitions = coordinator.replica.partitions_of_rows().into_iter();
    partitions
        .filter_map(|partition| coordinator.replica.epoch(partition))
        .collect()
}
