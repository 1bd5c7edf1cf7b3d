//! The shards that this node stores: removal of their departed rows, and the buckets for which the node plans moves.
//!
//! A row has *departed* once its key range has moved to another shard. A partition's *epoch* is the layout in which
//! this node last became its replica.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, boxed};
use trellis_spec::row::{BucketId, RowKey};
use trellis_spec::shard::{Fence, TABLES, row_range};

use crate::changes::Changes;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::coordinator::Coordinator;
use crate::handover::Handover;
use crate::inventory::workers::Worker;
use crate::replica::handover::Subject;

/// The number of rows that are removed in one batch, under the partition's lock.
const BATCH_ROWS: usize = 128;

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
    let shortest_delay = Duration::from_millis(coordinator.limits.sync_pause_ms).min(interval);
    let mut retry_delay = shortest_delay;
    loop {
        coordinator.pause_until_reconciled(Worker::Sharding).await;
        fences.mark_unchanged();
        let mut is_finished = true;
        for epoch in epochs(coordinator) {
            match remove_departed_in(coordinator, epoch).await {
                Ok(is_clean) => is_finished &= is_clean,
                Err(error) if error.is_stopping() => {}
                Err(error) => {
                    let partition = epoch.partition.0;
                    tracing::warn!(partition, %error, "cannot remove rows that have moved to another shard; retrying");
                }
            }
        }
        // The move waits for the removal, so the first retries come soon.
        let delay = if is_finished { interval } else { retry_delay };
        let has_changed = coordinator.env.timeout(delay, fences.changed()).await.is_ok();
        retry_delay = match is_finished || has_changed {
            true => shortest_delay,
            false => (retry_delay * 2).min(interval),
        };
    }
}

/// Returns whether no departed row is left.
async fn remove_departed_in(coordinator: &Coordinator, epoch: PartitionEpoch) -> Result<bool, CellsError> {
    let shards = coordinator.replica.shards();
    let mut is_finished = true;
    for fence in shards.fences(epoch)? {
        if shards.is_clean(epoch, &fence) {
            continue;
        }
        if hand_over_departed(coordinator, epoch, &fence).await? {
            let throttle = || -> Boxed<'_, ()> { Box::pin(coordinator.throttle_steps(1)) };
            shards.finish_removal(epoch, &fence, throttle).await?;
        } else {
            is_finished = false;
        }
    }
    Ok(is_finished)
}

/// Removes the departed rows that their new shard does not need, and returns whether those were all. The fence shows
/// that a move has finished, but this replica may have been offline since, and may now have the last intact copy.
#[boxed]
async fn hand_over_departed<'a>(
    coordinator: &'a Coordinator,
    epoch: PartitionEpoch,
    fence: &'a Fence,
) -> Result<bool, CellsError> {
    let (replica, handover) = (&coordinator.replica, Handover::new(coordinator));
    let Some(departed) = fence.removable_keys::<NodeRules>() else {
        return Ok(true);
    };
    for table in TABLES {
        let (mut from, to) = row_range(table, fence.shard, &departed);
        loop {
            let keys = replica
                .read(|| replica.cells().keys(epoch, &from, &to, BATCH_ROWS))
                .await?;
            let Some(last) = keys.last() else { break };
            from = [last, &[0][..]].concat();
            let subjects = keys.into_iter().map(Subject::Row).collect();
            let removable = handover.check_rows(epoch, subjects, Some(fence.bucket)).await?;
            let keys: Vec<RowKey> = removable.into_iter().filter_map(Subject::into_row).collect();
            // The remaining pages would wait for the same owners.
            if !coordinator.allows_deletion() || keys.is_empty() && handover.is_waiting() {
                return Ok(false);
            }
            if !keys.is_empty() {
                replica.cells().ready().await?;
                replica
                    .read(|| replica.shards().remove_departed(epoch, fence, &keys))
                    .await?;
            }
            coordinator.throttle_steps(1).await;
        }
    }
    Ok(handover.report().is_complete())
}

fn epochs(coordinator: &Coordinator) -> Vec<PartitionEpoch> {
    let partitions = coordinator.replica.partitions_of_rows().into_iter();
    partitions
        .filter_map(|partition| coordinator.replica.epoch(partition))
        .collect()
}
