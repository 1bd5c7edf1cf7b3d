//! Detects missing blocks: local references without data.
//!
//! Some are normal, because interrupted uploads leave them. A block has been lost if its reference had data when the
//! partition was last in sync, or is new since then, and a row refers to its version.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::RefersToBlocks;
use trellis_spec::digest::leaves::{Extent, Leaf, LeafSet};
use trellis_spec::layout::Partition;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, BlockName, BlockReference, BucketState, Placement, Row};
use trellis_spec::share::Pieces;
use trellis_spec::version::attempts::must_read_log;

use crate::blocks::block_store::BlockStoreError;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Target;
use crate::coordinator::rows::operations::ClusterError;
use crate::inventory::due::Priority;
use crate::replica::Replica;

/// The number of references that are checked in one page.
const PAGE_REFERENCES: usize = 128;
/// The time that a block's data usually needs at most to reach the disk after its reference.
const STORE_GRACE: Duration = Duration::from_secs(1);

/// The leaves of a partition of blocks in which a reference has no data here.
pub(crate) async fn leaves_without_data(
    replica: &Replica,
    partition: Partition,
    extent: &Extent,
) -> Result<LeafSet, BlockStoreError> {
    let mut missing = LeafSet::default();
    let mut after = None;
    loop {
        let _permit = replica.disk_permit().await;
        let (references, next) =
            replica.block_store().local_references(partition, after, PAGE_REFERENCES, extent).await?;
        let without_data = references.iter().filter(|local| local.bytes().is_none());
        missing.extend(without_data.map(|local| Leaf::of(&local.reference.block.0)));
        match next {
            Some(next) => after = Some(next),
            None => return Ok(missing),
        }
    }
}

/// Returns the partitions that have lost blocks since their last comparison, and schedules their repair. A routine
/// check skips the partitions whose last scan is still valid.
pub(crate) async fn detect_lost_blocks(
    coordinator: &Coordinator,
    is_routine: bool,
) -> Result<Vec<Partition>, BlockStoreError> {
    let repairs = coordinator.replica.repairs();
    let mut lost = Vec::new();
    let mut partitions = coordinator.replica.partitions_of_blocks();
    let is_due = |partition| !is_routine || !repairs.disk_scans.is_valid(partition, coordinator.env.clock.monotonic());
    partitions.retain(|partition| is_due(*partition));
    let unlisted = if partitions.iter().any(|partition| repairs.copies.is_in_sync(*partition)) {
        coordinator.replica.digests().unlisted_leaves(&partitions).await?
    } else {
        BTreeMap::new()
    };
    for partition in partitions {
        // A comparison may have scanned the partition in the meantime.
        if !is_due(partition) {
            continue;
        }
        let is_in_sync = repairs.copies.is_in_sync(partition);
        let already_missing = repairs.copies.missing_leaves(partition);
        // A new loss cannot be distinguished from the known ones here, so it is left to a comparison. That comparison
        // must not reuse a scan from before the loss.
        if !is_routine && (!is_in_sync || !already_missing.is_empty()) {
            repairs.disk_scans.invalidate(&[partition]);
            repairs.due.add([partition], Priority::Routine);
        }
        if !is_in_sync {
            continue;
        }
        let is_new = |leaves: LeafSet| leaves.iter().filter(|leaf| !already_missing.has(*leaf)).collect::<LeafSet>();
        let extent = match unlisted.get(&partition) {
            Some(leaves) if leaves.is_empty() => continue,
            Some(leaves) => Extent::Leaves(*leaves),
            None => Extent::Everything,
        };
        let mut missing = is_new(leaves_without_data(&coordinator.replica, partition, &extent).await?);
        if !missing.is_empty() {
            // The block may be in the process of being stored, which writes the reference first.
            coordinator.env.clock.sleep(STORE_GRACE).await;
            missing = leaves_without_data(&coordinator.replica, partition, &Extent::Leaves(missing)).await?;
        }
        if !missing.is_empty() && is_any_live(coordinator, partition, &Extent::Leaves(missing)).await? {
            lost.push(partition);
        }
    }
    coordinator.replica.report_block_loss(&lost);
    Ok(lost)
}

/// Whether any reference in `extent` has no local data although a row refers to its version.
async fn is_any_live(
    coordinator: &Coordinator,
    partition: Partition,
    extent: &Extent,
) -> Result<bool, BlockStoreError> {
    let mut after = None;
    loop {
        let (references, next) =
            coordinator.replica.block_store().local_references(partition, after, PAGE_REFERENCES, extent).await?;
        for local in references.iter().filter(|local| local.bytes().is_none()) {
            if is_live_reference(coordinator, &local.reference).await {
                return Ok(true);
            }
        }
        match next {
            Some(next) => after = Some(next),
            None => return Ok(false),
        }
    }
}

/// Whether the owner row of a reference refers to its version. If so, the data was acknowledged, and is lost if no node
/// has it.
pub(crate) async fn is_live_reference(coordinator: &Coordinator, reference: &BlockReference) -> bool {
    match coordinator.read_row(&Target::of(reference.owner.clone()), Fetch::Metadata).await {
        Ok(found) => {
            found.live().is_some_and(|row| row.names(reference.version))
                || (must_read_log::<NodeRules>(found.gate) && is_restored(coordinator, reference).await)
        }
        // The row cannot be written back to a majority while its bucket is being deleted, but that deletion may be
        // abandoned.
        Err(ClusterError::Gated) => !is_bucket_deleted(coordinator, &reference.owner).await,
        // If the row cannot be read, the partition must not be reported as in sync.
        Err(_) => true,
    }
}

/// Whether the connected owners of a block have a copy of it, or enough fragments.
pub(super) async fn is_on_owners(coordinator: &Coordinator, block: BlockName) -> bool {
    let place = coordinator.place(&Placement::Block(block));
    let owners = place.sets.members().into_iter().filter(|node| coordinator.is_connected(*node));
    let states = join_all(owners.map(|node| coordinator.inspect_block(node, &place, block))).await;
    let pieces = states.into_iter().flatten().map(|state| state.pieces);
    pieces.fold(Pieces::NONE, |all, pieces| all | pieces).decodes()
}

/// Whether a restored version may share the blocks of an object from before versioning, whose own row is gone.
async fn is_restored(coordinator: &Coordinator, reference: &BlockReference) -> bool {
    let Some(key) = reference.owner.versioned_key() else {
        return false;
    };
    let log = Target::of(key.attempt_log(reference.version));
    let found = coordinator.read_row(&log, Fetch::Metadata).await;
    !found.is_ok_and(|found| found.live().is_none())
}

async fn is_bucket_deleted(coordinator: &Coordinator, object: &Address) -> bool {
    let Placement::Index(bucket, _) = object.placement else {
        return false;
    };
    let Ok(row) = coordinator.read_live(Address::bucket(bucket)).await else {
        return false;
    };
    let bucket = row.as_ref().and_then(Row::bucket);
    bucket.is_none_or(|bucket| bucket.state == BucketState::Deleted)
}
