//! Blocks that this node should have and has not: references without data.
//!
//! Some are normal, those of uploads that were cut short. Where one has come since the partition was seen to be whole, and a
//! row names what it is about, something was lost.

use std::time::Duration;

use trellis_env::seeded::NodeRules;
use trellis_spec::block::Names;
use trellis_spec::digest::leaves::{Extent, Leaf, LeafSet};
use trellis_spec::layout::Partition;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, BlockReference, BucketState, Placement, Row};
use trellis_spec::version::attempts::must_read_log;

use crate::blocks::keeper::KeeperError;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Target;
use crate::coordinator::rows::operations::ClusterError;
use crate::replica::Replica;

/// References looked at at a time.
const STEP: usize = 500;
/// Long enough for a block to follow its reference to the disk, as a rule.
const STORE_GRACE: Duration = Duration::from_secs(1);

impl Replica {
    /// The leaves of a partition of blocks in which a reference has no data here.
    pub(crate) async fn lacking_now(&self, partition: Partition, extent: &Extent) -> Result<LeafSet, KeeperError> {
        let (mut lacking, mut after) = (LeafSet::default(), None);
        loop {
            let (found, next) = self.keeper().own(partition, after, STEP, extent).await?;
            let without = found.iter().filter(|own| own.bytes().is_none());
            lacking.extend(without.map(|own| Leaf::of(&own.reference.block.0)));
            match next {
                Some(next) => after = Some(next),
                None => return Ok(lacking),
            }
        }
    }
}

/// Returns the partitions that have lost blocks since their last comparison, and schedules their repair.
pub(crate) async fn detect_lost_blocks(coordinator: &Coordinator) -> Result<Vec<Partition>, KeeperError> {
    let mut lost = Vec::new();
    for partition in coordinator.replica.partitions_of_blocks() {
        // All others are compared anyway.
        if !coordinator.replica.repairs().copies.is_whole(partition) {
            continue;
        }
        let known = coordinator.replica.repairs().copies.lacking(partition);
        let is_new = |leaves: LeafSet| leaves.iter().filter(|leaf| !known.has(*leaf)).collect::<LeafSet>();
        let mut lacking = is_new(coordinator.replica.lacking_now(partition, &Extent::Everything).await?);
        if !lacking.is_empty() {
            // A block that is being stored is referred to first.
            coordinator.env.clock.sleep(STORE_GRACE).await;
            lacking = coordinator
                .replica
                .lacking_now(partition, &Extent::Leaves(lacking))
                .await?;
        }
        if !lacking.is_empty() && is_any_named(coordinator, partition, &Extent::Leaves(lacking)).await? {
            lost.push(partition);
        }
    }
    coordinator.replica.repairs().doubt(&lost);
    Ok(lost)
}

/// Does a row name something whose data are not here?
async fn is_any_named(coordinator: &Coordinator, partition: Partition, extent: &Extent) -> Result<bool, KeeperError> {
    let mut after = None;
    loop {
        let (found, next) = coordinator.replica.keeper().own(partition, after, STEP, extent).await?;
        for own in found.iter().filter(|own| own.bytes().is_none()) {
            if is_named(coordinator, &own.reference).await {
                return Ok(true);
            }
        }
        match next {
            Some(next) => after = Some(next),
            None => return Ok(false),
        }
    }
}

/// Does the row that a reference is about name its version? Then the data were acknowledged, and are lost if nobody has
/// them.
pub(crate) async fn is_named(coordinator: &Coordinator, reference: &BlockReference) -> bool {
    match coordinator
        .read(&Target::of(reference.owner.clone()), Fetch::Head)
        .await
    {
        Ok(found) => {
            let live = found.accepted.as_ref().and_then(|held| held.content.live());
            live.is_some_and(|row| row.names(reference.version))
                || (must_read_log::<NodeRules>(found.gate) && is_restored(coordinator, reference).await)
        }
        // What is not on a majority cannot be brought there, for somebody wants to delete the bucket. They may give
        // up.
        Err(ClusterError::Gated) => !is_bucket_gone(coordinator, &reference.owner).await,
        // Nothing is called whole on a guess.
        Err(_) => true,
    }
}

/// Whether a restored version may share the blocks of an object from before versioning, whose own row is gone.
async fn is_restored(coordinator: &Coordinator, reference: &BlockReference) -> bool {
    let Some(key) = reference.owner.versioned_key() else {
        return false;
    };
    let log = Target::of(key.attempt_log(reference.version));
    let found = coordinator.read(&log, Fetch::Head).await;
    !found.is_ok_and(|found| found.live().is_none())
}

async fn is_bucket_gone(coordinator: &Coordinator, object: &Address) -> bool {
    let Placement::Index(bucket, _) = object.placement else {
        return false;
    };
    let Ok(found) = coordinator
        .read(&Target::of(Address::bucket(bucket)), Fetch::Head)
        .await
    else {
        return false;
    };
    let row = found.accepted.as_ref().and_then(|held| held.content.live());
    let bucket = row.and_then(Row::bucket);
    bucket.is_none_or(|bucket| bucket.state == BucketState::Deleted)
}
