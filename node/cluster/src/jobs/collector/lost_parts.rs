//! Keeps the blocks of the multipart objects whose parts a forced layout has lost.
//!
//! The reference to such a block names only the row of its part. That row is absent, which normally proves the block dead,
//! but the object can still exist, and the disk of a lost node can still have the row. Only the audit of all objects shows
//! whether one needs the part (`docs/design/forced-layouts.md`).

use trellis_env::boxed;
use trellis_spec::row::{Address, Placement};

use crate::coordinator::Coordinator;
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
