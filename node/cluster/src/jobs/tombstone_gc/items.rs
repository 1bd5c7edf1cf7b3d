//! Garbage collection of K2V items (`docs/design/k2v.md`): old tombstones, and the items that remain in deleted
//! buckets.

use std::ops::Range;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use trellis_env::boxed;
use trellis_spec::layout::Partition;
use trellis_spec::row::{Address, Row, RowKey};

use crate::common::item_keys::bucket_in;
use crate::common::job::Job;
use crate::coordinator::Coordinator;
use crate::coordinator::items::{ItemClient, ItemError};
use crate::coordinator::routing::place::Spread;
use crate::coordinator::rows::operations::ClusterError;
use crate::permit::Removal;
use crate::replica::fencing::ReplicaError;

/// The number of items that are purged concurrently.
const CONCURRENT_PURGES: usize = 16;

/// Why the collection of a partition ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum CollectError {
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Item(#[from] ItemError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

/// Purges the items of a partition that have only tombstones from before `before_ms`, and adds their number to
/// `purged`. It needs only a quorum.
#[boxed]
pub(super) async fn collect(
    coordinator: &Coordinator,
    partition: Partition,
    before_ms: u64,
    purged: &mut u64,
) -> Result<(), CollectError> {
    let tracked = &coordinator.replica.cells().item_tombstones;
    let ranges = tracked.take_due(partition, before_ms);
    let result = collect_ranges(coordinator, partition, ranges.clone(), before_ms, purged).await;
    result.inspect_err(|_| tracked.restore(partition, ranges))
}

async fn collect_ranges(
    coordinator: &Coordinator,
    partition: Partition,
    mut ranges: Vec<Range<RowKey>>,
    before_ms: u64,
    purged: &mut u64,
) -> Result<(), CollectError> {
    let replica = &coordinator.replica;
    let client = &ItemClient::new(coordinator);
    let mut deleted = Vec::new();
    while let Some(Range { start, end }) = ranges.pop() {
        let context = coordinator.place_of(partition, Spread::Majorities).sync_context();
        let disk = replica.disk_permit().await;
        let page = replica.items().sweep_items(context, (&start, &end), before_ms).await?;
        drop(disk);
        if let Some(next) = page.next {
            ranges.push(next..end);
            coordinator.throttle_steps(1).await;
        }
        let permit = &coordinator.permit(Job::TombstoneGc, Removal::Rows).ok_or(ClusterError::NoQuorum)?;
        for keys in page.gated.chunk_by(|a, b| bucket_in(a) == bucket_in(b)) {
            let row = coordinator.read_live(Address::bucket(bucket_in(&keys[0]))).await?;
            if let Some(bucket) = row.as_ref().and_then(Row::bucket) {
                // A closed gate can reopen, so only the bucket's row, read from a quorum, shows that its items are dead.
                replica.items().discard_items(permit, context, keys, &bucket.state).await?;
            }
        }
        deleted.extend(page.deleted);
        let batch = if deleted.len() >= CONCURRENT_PURGES || ranges.is_empty() {
            std::mem::take(&mut deleted)
        } else {
            Vec::new()
        };
        let purges = stream::iter(batch).map(|key| async move { client.purge(permit, &key, before_ms).await });
        let outcomes: Vec<bool> = purges.buffer_unordered(CONCURRENT_PURGES).try_collect().await?;
        *purged += outcomes.iter().filter(|is_purged| **is_purged).count() as u64;
        if outcomes.contains(&false) || page.has_old_sibling {
            // This replica may have missed a purge. A purge does not change the version vectors, so anti-entropy
            // repair would not notice that.
            replica.items().set_items_need_sync(context, true).await?;
        }
    }
    Ok(())
}
