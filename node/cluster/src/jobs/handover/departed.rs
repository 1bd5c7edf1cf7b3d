//! Removes the *departed* rows of this node's shards: those whose key range has moved to another shard.

use std::time::Duration;

use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, boxed};
use trellis_spec::row::RowKey;
use trellis_spec::shard::{Fence, TABLES, row_range};

use super::pass::Pass;
use crate::common::job::Job;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::coordinator::Coordinator;
use crate::jobs::runner::Runner;
use crate::permit::Removal;
use crate::replica::handover::Subject;
use crate::shards::epochs;

/// The number of rows that are removed in one batch, under the partition's lock.
const BATCH_ROWS: usize = 128;

/// Removes the rows of ranges that have left this node's shards, until the node stops.
#[boxed]
pub async fn remove_departed_rows(coordinator: &Coordinator) {
    let mut runner =
        Runner::removing(coordinator, Job::Sharding).woken_by(coordinator.replica.shards.fences.subscribe());
    let interval = Duration::from_millis(coordinator.limits.shard_interval_ms);
    let shortest_delay = Duration::from_millis(coordinator.limits.sync_retry_delay_ms).min(interval);
    runner.start().await;
    loop {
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
        if is_finished {
            runner.after(interval).await
        } else {
            // The move waits for the removal, so the first retries come soon.
            runner.retry(shortest_delay, interval).await
        }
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
    let replica = &coordinator.replica;
    let pass = Pass::new(coordinator);
    let Some(departed) = fence.removable_keys::<NodeRules>() else {
        return Ok(true);
    };
    for table in TABLES {
        let (mut from, to) = row_range(table, fence.shard, &departed);
        loop {
            let keys = replica.read(|| replica.cells().keys(epoch, &from, &to, BATCH_ROWS)).await?;
            let Some(last) = keys.last() else { break };
            from = [last, &[0][..]].concat();
            let subjects = keys.into_iter().map(Subject::Row).collect();
            let removable = pass.check_rows(epoch, subjects, Some(fence.bucket)).await?;
            let keys: Vec<RowKey> = removable.into_iter().filter_map(Subject::into_row).collect();
            // The remaining pages would wait for the same owners.
            let is_waiting = keys.is_empty() && pass.is_waiting();
            let Some(permit) = coordinator.permit(Job::Sharding, Removal::Rows).filter(|_| !is_waiting) else {
                return Ok(false);
            };
            if !keys.is_empty() {
                replica.cells().ready().await?;
                replica.read(|| replica.shards().remove_departed(&permit, epoch, fence, &keys)).await?;
            }
            coordinator.throttle_steps(1).await;
        }
    }
    Ok(pass.report().is_complete())
}
