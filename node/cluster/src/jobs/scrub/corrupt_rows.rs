//! Repairs the rows that the row store lists as corrupt, from the other replicas.
//!
//! A corrupt inline body is copied from any replica or former owner that has it. Otherwise the row is settled above this
//! replica's ceiling: the other replicas determine the value, and this one accepts it like any write. A row of a
//! deleted bucket is replaced by a tombstone. Rows that cannot be repaired stay listed, and are reported until they
//! are overwritten or deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use trellis_env::boxed;
use trellis_spec::register::{Fetch, SettleOutcome};
use trellis_spec::row::{RowKey, bucket_of};
use trellis_spec::shard::{Fence, shard_of_row};
use trellis_spec::stamp::Stamp;

use super::{derived_rows, intact_copies, items, lost_rows, references};
use crate::blocks::references::referenced_by;
use crate::common::item_keys::bucket_in;
use crate::common::job::Job;
use crate::common::keyspace::{CellsError, PartitionEpoch, epoch_of};
use crate::common::row_names::{describe, describe_item};
use crate::coordinator::routing::place::{Place, Spread};
use crate::coordinator::{Contention, Coordinator};
use crate::health::absence::absent_nodes;
use crate::inventory::corrupt::{CorruptRows, LOST_ROWS_MAX, LostRows};
use crate::jobs::runner::Runner;
use crate::permit::Removal;
use crate::replica::handover::ContentId;
use crate::replica::items::tables::{ITEM_TABLES, item_of};
use crate::replica::rows::corrupt::{Corrupt, register_of};

/// The interval between two checks of the list, and its increase for each row that stays corrupt.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_PER_ROW: Duration = Duration::from_millis(20);
/// The number of listed keys that are read in one page.
const PAGE_KEYS: usize = 64;
/// The maximum number of rows that a report names.
const NAMED_MAX: usize = 20;

/// Repairs corrupt rows as they are found, forever. A row can stay corrupt for months, so a failed repair follows the rule
/// for [retries](crate::inventory::retries).
pub(super) async fn run(coordinator: &Coordinator) {
    let mut runner = Runner::new(coordinator);
    let mut unrepaired = 0;
    loop {
        if runner.has_failed() && count_if_all_corrupt(coordinator).await != Some(unrepaired) {
            runner.record(false);
        }
        // A healthy node only checks its empty list.
        if unrepaired == 0 || runner.try_attempt() {
            let previous = std::mem::replace(&mut unrepaired, repair_all(coordinator).await);
            if unrepaired < previous {
                coordinator.replica.repairs().workers.retry_events.record_improvement();
            }
            runner.record(unrepaired > 0);
        }
        runner.after(INTERVAL + INTERVAL_PER_ROW * u32::try_from(unrepaired).unwrap_or(u32::MAX)).await;
    }
}

/// The number of listed rows, or `None` if one has been overwritten or removed. It reads only this node's copies.
#[boxed]
async fn count_if_all_corrupt(coordinator: &Coordinator) -> Option<u64> {
    let replica = &coordinator.replica;
    let mut count = 0_u64;
    let mut after = None::<Bytes>;
    loop {
        let mut keys = replica.row_repair().corrupt_keys(after.as_deref(), PAGE_KEYS).ok()?;
        for key in &keys {
            let is_corrupt = || match register_of(key) {
                Some(_) => !matches!(replica.row_repair().examine(key), Ok(Corrupt::Resolved)),
                // Examining the row of an item would remove it from the list before its repair.
                None => replica.cells().rows.get(key).is_err(),
            };
            count += replica.read(is_corrupt).await.then_some(1_u64)?;
        }
        if keys.len() < PAGE_KEYS {
            return Some(count);
        }
        after = keys.pop();
        replica.sleep(Duration::from_millis(1)).await;
    }
}

/// Tries to repair every listed row once, and publishes those that are left. Returns their number.
#[boxed]
pub(super) async fn repair_all(coordinator: &Coordinator) -> u64 {
    let mut unrepaired = CorruptRows::default();
    let mut partitions = BTreeSet::new();
    let mut after = None;
    let mut lost = LostRows::new();
    let partition_of_key = |physical_key: &Bytes| {
        let is_item_row = physical_key.first().is_some_and(|table| ITEM_TABLES.contains(table));
        Some(epoch_of(physical_key).filter(|_| is_item_row || register_of(physical_key).is_some())?.partition)
    };
    loop {
        // A store that cannot be read has failed, and reports that itself.
        let Ok(keys) = coordinator.replica.row_repair().corrupt_keys(after.as_deref(), PAGE_KEYS) else {
            return 0;
        };
        let mut remaining = Vec::new();
        coordinator.replica.repairs().corrupt.extend(keys.iter().filter_map(partition_of_key));
        let mut audited = BTreeSet::new();
        for key in &keys {
            items::repair_row(coordinator, key, &mut audited).await;
            let state = repair(coordinator, key).await;
            if matches!(state, Ok(Corrupt::Resolved)) {
                continue;
            }
            remaining.push(key);
            if let Ok(state) = state
                && lost.len() <= LOST_ROWS_MAX
            {
                lost.extend(intact_copies::check(coordinator, key, &state).await);
            }
        }
        partitions.extend(remaining.iter().copied().filter_map(partition_of_key));
        unrepaired.count += remaining.len() as u64;
        for key in remaining.into_iter().take(NAMED_MAX - unrepaired.first.len()) {
            unrepaired.first.push(describe_row(coordinator, key).await);
        }
        if keys.len() < PAGE_KEYS {
            let count = unrepaired.count;
            coordinator.replica.repairs().corrupt.set(unrepaired, partitions);
            coordinator.replica.repairs().corrupt.set_lost(lost);
            return count;
        }
        after = keys.last().cloned();
        coordinator.replica.sleep(Duration::from_millis(1)).await;
    }
}

/// Returns the state of the row after the attempt.
async fn repair(coordinator: &Coordinator, physical_key: &[u8]) -> Result<Corrupt, CellsError> {
    let replica = &coordinator.replica;
    let examine = || replica.row_repair().examine(physical_key);
    let restore_locally = |epoch, key: &RowKey| replica.row_repair().restore_body_locally(epoch, key);
    let corruption = replica.read(examine).await?;
    let (epoch, key, above) = match &corruption {
        Corrupt::Resolved => return Ok(corruption),
        Corrupt::Other => {
            let Some((partition, block, version)) = referenced_by(physical_key) else {
                return Ok(corruption);
            };
            references::restore(coordinator, partition, block, version).await?;
            return replica.read(examine).await;
        }
        // The body is copied instead of settling the row, because settling could spread the altered body to other
        // replicas.
        Corrupt::Altered(epoch, key) => {
            if !replica.read(|| restore_locally(*epoch, key)).await? {
                let place = coordinator.place_of(epoch.partition, Spread::Majorities);
                restore_body(coordinator, &place, *epoch, key).await?;
            }
            return replica.read(examine).await;
        }
        Corrupt::Body(epoch, key, accepted) => (*epoch, key, accepted.ballot),
        // A corrupt row behaves as if it had promised the microsecond after the ceiling, so the repair must exceed that
        // ballot.
        Corrupt::Head(epoch, key, ceiling) => (*epoch, key, Stamp::new(ceiling.time.saturating_add(1), 0)),
    };
    if let Some(shard) = derived_rows::shard_of(key) {
        derived_rows::restore(coordinator, epoch, key, shard).await?;
        return replica.read(examine).await;
    }
    let place = coordinator.place_of(epoch.partition, Spread::Majorities);
    let is_restored = matches!(corruption, Corrupt::Body(..))
        && (replica.read(|| restore_locally(epoch, key)).await?
            || restore_body(coordinator, &place, epoch, key).await?);
    if replica.is_sole_replica(epoch.partition) {
        replica.read(|| replica.versions().restore_version(epoch, key, above)).await?;
        replica.read(|| replica.versions().reset_current_row(epoch, key, above)).await?;
    }
    // A sole replica leaves the row to a salvage, unless the operator has accepted its loss by forcing a layout.
    let accepts_loss = || (coordinator.layouts().now().peer.knowledge).accepts_loss_in(epoch.partition);
    if !is_restored && (place.sets.members().len() > 1 || accepts_loss()) {
        update_fence(coordinator, &place, key).await;
        let head = if let Corrupt::Body(_, _, head) = &corruption { Some(head.clone()) } else { None };
        if lost_rows::resolve(coordinator, epoch, key, head, above).await? {
            let (place, key) = coordinator.place_stored(epoch.partition, key, Spread::Majorities);
            let outcome = coordinator.settle(place.clone(), &key, above, Contention::Expected).await;
            if outcome == SettleOutcome::Gated
                && let Some(permit) = coordinator.permit(Job::Scrub, Removal::Rows)
            {
                coordinator.discard_if_bucket_deleted(&permit, &place, &key, above).await;
            }
        }
    }
    let state_after = replica.read(examine).await?;
    if matches!(state_after, Corrupt::Resolved) {
        tracing::info!(key = %physical_key.escape_ascii(), "a corrupt row was repaired");
    }
    Ok(state_after)
}

/// Copies the fence of a row's shard from the other replicas, as anti-entropy repair does in a partition without
/// corrupt rows. If this node missed a move, settling cannot replace the row, and only the new fence removes it.
async fn update_fence(coordinator: &Coordinator, place: &Place, key: &RowKey) {
    let Some(fence_key) = shard_of_row(key).map(Fence::key) else {
        return;
    };
    let me = coordinator.me();
    let absent = absent_nodes(coordinator);
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    let others = place.sets.members().into_iter();
    for node in others.filter(|node| *node != me && !absent.contains_key(node) && coordinator.is_connected(*node)) {
        if let Some(fence) = coordinator.fetch_stored(place, node, &fence_key, timeout).await
            && let Err(error) = (coordinator.replica.rows().copy(place.sync_context(), &fence_key, &fence)).await
        {
            tracing::debug!(%error, "cannot store the fence of a corrupt row; it will be retried");
        }
    }
}

/// Requests the row from one replica after the other, and then from former owners, until one supplies its body.
async fn restore_body(
    coordinator: &Coordinator,
    place: &Place,
    epoch: PartitionEpoch,
    key: &RowKey,
) -> Result<bool, CellsError> {
    let me = coordinator.me();
    let absent = absent_nodes(coordinator);
    let mut others = coordinator.nearest_first(place.sets.members());
    others.retain(|node| *node != me && coordinator.is_connected(*node));
    others.sort_by_key(|node| absent.contains_key(node));
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    let replica = &coordinator.replica;
    for node in others {
        if let Some(offered) = coordinator.fetch_stored(place, node, key, timeout).await
            && replica.read(|| replica.row_repair().restore_body(epoch, key, &offered)).await?
        {
            return Ok(true);
        }
    }
    let head = replica.read(|| replica.cells().load(epoch, key, Fetch::Metadata)).await?.value;
    let Some(digest) = head.accepted.and_then(|head| head.content.live()?.body_digest()) else {
        return Ok(false);
    };
    // A failure leaves the row listed, so it is retried.
    let restored = coordinator.restore_from_former_owners(place, ContentId::Body(key.clone(), digest));
    Ok(restored.await.unwrap_or(false))
}

/// Describes a corrupt row for operators, with the name of its bucket if that can be read.
async fn describe_row(coordinator: &Coordinator, physical_key: &[u8]) -> String {
    let mut bucket_name = None;
    let register_bucket =
        register_of(physical_key).and_then(|(epoch, key)| bucket_of(&coordinator.logical_key(epoch.partition, key)));
    if let Some(bucket) = register_bucket.or_else(|| item_of(physical_key).map(bucket_in)) {
        bucket_name = coordinator.read_bucket_name(bucket).await;
    }
    match item_of(physical_key) {
        Some(item) => describe_item(item, bucket_name.as_deref()),
        None => describe(register_of(physical_key).map(|(_, key)| key), bucket_name.as_deref()),
    }
}
