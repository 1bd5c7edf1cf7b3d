//! Decides about the parts of multipart objects of which a forced layout has lost a part's row, or the upload's row.
//!
//! The reference to a block names only the row of its part. If that row is absent, this normally proves the block dead,
//! but the object can still exist, and the disk of a lost node can still have the row. Only the audit of all objects shows
//! whether one needs the part (`docs/design/forced-layouts.md`).

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::row::{Address, Placement, Upload, bucket_of};

use crate::coordinator::Coordinator;
use crate::coordinator::rows::operations::ClusterError;
use crate::health::losses::keys::is_unwritten;

/// Whether an object may still need the part `owner`, although an inquiry has found its version dead. `until_us` is the
/// deadline of the part's write.
#[boxed]
pub(super) async fn may_be_lost_part(coordinator: &Coordinator, owner: &Address, until_us: u64) -> bool {
    let recovery = coordinator.recovery.now();
    let is_audited = coordinator.replica.repairs().recovery.audited_everywhere() >= recovery.forced;
    if is_audited || !matches!(owner.placement, Placement::Upload(_)) {
        return false;
    }
    // The time of the force is known only after the reconciliation.
    let predates_force = recovery.is_pending() || coordinator.recovery.predates_force(until_us);
    // A part that was collected has a tombstone, so deleting an intact object still frees its space.
    predates_force && is_unwritten(coordinator, owner.clone()).await.unwrap_or(true)
}

/// The [assumed row](Upload::lost) of the upload at `address`, if a forced layout has lost its row. The audits must have
/// ended, because they find the keys of missing objects in their parts.
#[boxed]
pub(super) async fn lost_upload(coordinator: &Coordinator, address: &Address) -> Result<Option<Upload>, ClusterError> {
    let recovery = coordinator.recovery.now();
    let is_forced = recovery.forced > LayoutVersion::default();
    let is_audited = coordinator.replica.repairs().recovery.audited_everywhere() >= recovery.forced;
    let is_recovered = is_forced && is_audited && !recovery.is_pending();
    let until_us = coordinator.recovery.deadline_us().filter(|_| is_recovered);
    let (Some(until_us), Some(bucket)) = (until_us, bucket_of(&address.key)) else {
        return Ok(None);
    };
    // Without the row of its bucket, the shard that owns the upload is unknown.
    let has_bucket = coordinator.read_live(Address::bucket(bucket)).await?.is_some();
    let is_lost = has_bucket && is_unwritten(coordinator, address.clone()).await?;
    let is_current = recovery.proves_absence::<NodeRules>(coordinator.recovery.now());
    Ok((is_lost && is_current).then(|| Upload::lost::<NodeRules>(until_us)))
}
