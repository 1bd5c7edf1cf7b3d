//! Reconciling buckets with their surviving data after a [forced layout](crate::layout::Forced) (model-checked as claim
//! C13).
//!
//! Such a *force* can roll back or lose each partition independently. A bucket's row can then be older than the [shard
//! fences](crate::shard), [gates](crate::gate) and [K2V items](crate::causal) that depend on it, and a shard can lose
//! the fence that rejects stale maps. Each node therefore runs one *reconciliation* after each force:
//!
//! 1. Read the fences and gates from a quorum of every partition, including the node's own replicas.
//! 2. Read each bucket's row, and replace it by compare-and-swap if the survivors
//!    [contradict](BucketRecord::reconciled) it. [Repair](GateRepair) the gates that a deletion has closed.
//! 3. Store the [fences](fences_to_restore) of the bucket's map on a quorum of each shard.
//! 4. Record the forced layout as [reconciled](Recovery::reconciled).
//!
//! Afterwards, the node's maps are no older than the force, and the fences reject them if they become stale. Only then
//! is the shard that a map selects known to own the key, and only then does an absent row
//! [prove](Recovery::proves_absence) anything.
//!
//! The rows are read after the fences and gates, so a reconciliation changes no row that was not rolled back, except to
//! abort a deletion. It can be repeated at any time, and concurrently with other nodes and with clients.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::flaw::{Flaw, Rules};
use crate::gate::{Gate, GateState};
use crate::layout::{Knowledge, LayoutVersion, Partition};
use crate::row::{BucketState, Placement};
use crate::shard::{Fence, KeySpan, ShardId, ShardMap};
use crate::stamp::Stamp;

/// The progress of one node. Both versions are zero in a cluster that was never forced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Recovery {
    /// The newest forced layout that the node knows.
    pub forced: LayoutVersion,
    /// The value of `forced` at the start of the node's last complete reconciliation. It is durable.
    pub reconciled: LayoutVersion,
}

impl Recovery {
    /// Whether the node has to reconcile the buckets.
    pub fn is_pending(self) -> bool {
        self.reconciled < self.forced
    }

    /// Whether the node may collect blocks, purge tombstones, remove the rows that have moved to another shard, expire
    /// objects and uploads, delete a bucket, change a shard map, or skip a row during a sync because its shard does not
    /// serve it.
    pub fn allows_deletion<R: Rules>(self) -> bool {
        !self.is_pending() || R::has_flaw(Flaw::DeletesBeforeReconciliation)
    }

    /// Whether a row that was found absent or replaced was read from the shard that owns its key. `self` is the state
    /// before the read was routed, and `after` is the state after its last reply.
    pub fn proves_absence<R: Rules>(self, after: Recovery) -> bool {
        self.allows_deletion::<R>() && (self.forced == after.forced || R::has_flaw(Flaw::AbsenceSpansForce))
    }

    /// Whether the node may write an object to a shard. `is_damaged` is whether the map may be stale while the shard's
    /// partition is [damaged](damaged_partitions). No fence may then be left to reject the write, and the restored
    /// fence would remove it. Settling a row counts as a write, because its new ballot would let an outdated value win
    /// a [merge](crate::shard::Merge).
    pub fn allows_write<R: Rules>(self, is_damaged: bool) -> bool {
        !(self.is_pending() && is_damaged) || R::has_flaw(Flaw::WritesBeforeReconciliation)
    }

    /// Whether a write may rely on the gates to reject it if its bucket is deleted. Otherwise, it must first find the
    /// bucket's row active. Every later deletion then closes the gates under the forced layout.
    pub fn trusts_gates<R: Rules>(self) -> bool {
        !self.is_pending() || R::has_flaw(Flaw::LostGateTrusted)
    }

    /// Whether the gates that were closed when an operation started in this state are still closed in the state `after`.
    /// Otherwise, a bucket deletion ends with an unknown outcome, and a write is acknowledged only if the bucket's row is
    /// still active.
    pub fn gates_persist<R: Rules>(self, after: Recovery) -> bool {
        self.forced == after.forced || R::has_flaw(Flaw::GatesAssumedAcrossForce)
    }

    /// Whether the node may use a shard map, or a bucket's [mark of K2V items](BucketRecord::has_items), that it cached
    /// when its newest forced layout was `forced`. A cache that is ahead of a rolled-back row would create fences and
    /// items that no reconciliation has seen. Only the forced layouts that [can roll back such
    /// rows](last_metadata_loss) need to be considered.
    pub fn trusts_cache<R: Rules>(self, forced: LayoutVersion) -> bool {
        self.forced == forced || R::has_flaw(Flaw::CacheSurvivesForce)
    }
}

/// The newest forced layout; zero if there is none.
pub fn last_force(knowledge: &Knowledge) -> LayoutVersion {
    let mut forced = knowledge.newest_first().filter(|layout| layout.forced.is_some());
    forced.next().map(|layout| layout.version).unwrap_or_default()
}

/// The newest forced layout that may have rolled back the rows of buckets; zero if there is none.
pub fn last_metadata_loss(knowledge: &Knowledge) -> LayoutVersion {
    let mut losses = knowledge.newest_first().filter(|layout| {
        let forced = layout.forced.as_ref();
        let system = Placement::System.partition(layout);
        forced.is_some_and(|forced| forced.doubtful.contains(&system) || forced.gone.contains(&system))
    });
    losses.next().map(|layout| layout.version).unwrap_or_default()
}

/// The partitions that the forced layouts after `reconciled` may have rolled back or lost.
pub fn damaged_partitions(knowledge: &Knowledge, reconciled: LayoutVersion) -> BTreeSet<Partition> {
    let layouts = knowledge.newest_first().take_while(|layout| layout.version > reconciled);
    let forces = layouts.filter_map(|layout| layout.forced.as_ref());
    forces.flat_map(|forced| &forced.doubtful | &forced.gone).collect()
}

/// The shards whose fences a reconciliation stores again. The shard with the bucket's ID is included even if it has no
/// keys, because a node without a cached map sends its requests there. So is each shard of `newest` that the map no
/// longer lists, so that its replicas remove its rows.
pub fn fences_to_restore<R: Rules>(map: &ShardMap, newest: &[Fence]) -> Vec<ShardId> {
    if map.version() == 0 || R::has_flaw(Flaw::LostFenceNotRestored) {
        return Vec::new();
    }
    let in_use = newest.iter().filter(|fence| fence.end != KeySpan::EMPTY.to);
    let shards: BTreeSet<ShardId> = in_use.map(|fence| fence.shard).chain(map.gates()).collect();
    shards.into_iter().collect()
}

/// How a reconciliation treats a bucket whose closed gates may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateRepair {
    /// Close the gates again. The bucket's row never changes again, so they can have any newer ballot.
    Close,
    /// Make the bucket active by compare-and-swap. A minority may hold the decision to delete it, which could otherwise
    /// be chosen after writes have passed the lost gates.
    AbortDeletion,
}

impl GateRepair {
    /// The repair for a bucket that has a gate in a [damaged](damaged_partitions) partition, and whose row the survivors do
    /// not contradict.
    pub fn of<R: Rules>(state: &BucketState) -> Option<Self> {
        match state {
            BucketState::Active => None,
            BucketState::Deleting { .. } => {
                (!R::has_flaw(Flaw::InterruptedDeletionKept)).then_some(Self::AbortDeletion)
            }
            BucketState::Deleted => (!R::has_flaw(Flaw::LostGateNotRestored)).then_some(Self::Close),
        }
    }
}

/// Whether an object that its [attempt log](crate::version::attempts) shows to be unreferenced must also be absent from
/// all versions of its key. A surviving minority can have a version without the entry in the log. `predates_force` is
/// whether the object may have been written before a forced layout.
pub fn must_search_versions<R: Rules>(predates_force: bool) -> bool {
    predates_force && !R::has_flaw(Flaw::RolledBackLogTrusted)
}

/// Whether a write under suspended versioning must first check that the null version is not locked. Object Lock
/// normally rules out a suspension. `was_rolled_back` is whether any forced layout may have rolled back the bucket's
/// row.
pub fn must_check_null_lock<R: Rules>(was_rolled_back: bool) -> bool {
    was_rolled_back && !R::has_flaw(Flaw::RolledBackSuspensionTrusted)
}

/// The [last metadata loss](last_metadata_loss) that was known when a bucket's lifecycle rules were last written or
/// confirmed. It is stored in the bucket's row, so a force rolls it back together with the rules.
///
/// The removal of a rule leaves no trace in the surviving data, so no reconciliation can detect a rule that has
/// returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LifecycleConfirmation(pub LayoutVersion);

impl LifecycleConfirmation {
    /// Whether the rules may be applied. `metadata_lost` must be determined after the row was read.
    pub fn allows_rules<R: Rules>(self, metadata_lost: LayoutVersion) -> bool {
        self.0 >= metadata_lost || R::has_flaw(Flaw::RolledBackLifecycleApplied)
    }

    /// The confirmation after a change of the bucket's settings. `names_rules` is whether the request specifies the
    /// complete lifecycle rules, even if they are unchanged.
    pub fn after_change<R: Rules>(self, names_rules: bool, metadata_lost: LayoutVersion) -> Self {
        if names_rules || R::has_flaw(Flaw::AnyChangeConfirmsLifecycle) {
            LifecycleConfirmation(self.0.max(metadata_lost))
        } else {
            self
        }
    }
}

/// The parts of a bucket's row, other than its [map](ShardMap::rebuilt), that other rows depend on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketRecord {
    /// The versioning state, as the gate of an active bucket, and the ballot of the row.
    pub gate: GateState,
    /// Whether Object Lock is enabled.
    pub has_object_lock: bool,
    /// Whether the bucket is marked as having K2V items.
    pub has_items: bool,
}

/// The surviving data of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Survivors {
    /// The gates of its shards and of its items.
    pub gates: Vec<GateState>,
    /// Whether some version has a retention period or a legal hold.
    pub has_locks: bool,
    /// Whether it has a K2V item, or a gate of items.
    pub has_items: bool,
}

impl BucketRecord {
    /// The gate that the shards of a rebuilt map adopt. It has no effect unless the bucket is versioned and active.
    pub fn inherited_gate(self, state: &BucketState) -> GateState {
        if self.gate.gate.is_versioned() && *state == BucketState::Active { self.gate } else { GateState::default() }
    }

    /// The record that replaces this one; `None` if the survivors do not contradict it. The new row must be active, and
    /// its ballot must exceed that of the result, because the gates accept no lower one. The row of a deleted bucket is
    /// never replaced.
    pub fn reconciled<R: Rules>(self, survivors: &Survivors) -> Option<BucketRecord> {
        let mut next = self;
        let gates = survivors.gates.iter().filter(|_| !R::has_flaw(Flaw::SurvivingGatesIgnored));
        next.gate.ballot = gates.clone().map(|gate| gate.ballot).fold(self.gate.ballot, Stamp::max);
        let versioned = gates.filter(|gate| gate.gate.is_versioned());
        if let Some(newest) = versioned.max_by_key(|gate| gate.ballot)
            // A repair can raise the ballot of a rolled-back row. Versioning is never turned off, so an unversioned row
            // is older than a versioned gate regardless of the ballots.
            && (newest.ballot > self.gate.ballot || !self.gate.gate.is_versioned())
        {
            // A closed gate does not show whether versioning was suspended. `Enabled` is the safe choice, because
            // writes then replace no version.
            next.gate.gate = match newest.gate {
                Gate::Suspended if !self.has_object_lock => Gate::Suspended,
                Gate::Open | Gate::Closed | Gate::Enabled | Gate::Suspended | Gate::ClosedVersioned => Gate::Enabled,
            };
        }
        if survivors.has_locks && !R::has_flaw(Flaw::SurvivingLocksIgnored) {
            (next.has_object_lock, next.gate.gate) = (true, Gate::Enabled);
        }
        next.has_items |= survivors.has_items && !R::has_flaw(Flaw::SurvivingItemsIgnored);
        (next != self).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    fn record(gate: Gate) -> BucketRecord {
        let ballot = Stamp::new(5, 1);
        BucketRecord { gate: GateState { gate, ballot }, ..BucketRecord::default() }
    }

    #[test]
    fn shards_inherit_only_the_versioned_gate_of_an_active_bucket() {
        let versioned = record(Gate::Enabled);
        let none = GateState::default();
        assert_eq!(versioned.inherited_gate(&BucketState::Active), versioned.gate);
        assert_eq!(versioned.inherited_gate(&BucketState::Deleted), none);
        assert_eq!(record(Gate::Open).inherited_gate(&BucketState::Active), none);
    }

    #[test]
    fn gates_are_trusted_only_without_a_pending_or_newer_force() {
        let recovery =
            |forced, reconciled| Recovery { forced: LayoutVersion(forced), reconciled: LayoutVersion(reconciled) };
        assert!(recovery(2, 2).trusts_gates::<Sound>() && !recovery(3, 2).trusts_gates::<Sound>());
        assert!(recovery(2, 0).gates_persist::<Sound>(recovery(2, 2)));
        assert!(!recovery(2, 2).gates_persist::<Sound>(recovery(3, 3)));
    }

    #[test]
    fn only_the_gates_of_an_inactive_bucket_are_repaired() {
        let by = Default::default();
        let since_ms = 0;
        let states = [BucketState::Active, BucketState::Deleting { by, since_ms }, BucketState::Deleted];
        let expected = [None, Some(GateRepair::AbortDeletion), Some(GateRepair::Close)];
        assert_eq!(states.map(|state| GateRepair::of::<Sound>(&state)), expected);
    }

    #[test]
    fn record_is_replaced_only_if_the_survivors_contradict_it() {
        let versioned = record(Gate::Enabled);
        let survivors = Survivors { gates: alloc::vec![versioned.gate], ..Survivors::default() };
        assert_eq!(versioned.reconciled::<Sound>(&survivors), None);
        assert_eq!(record(Gate::Open).reconciled::<Sound>(&survivors), Some(versioned));
    }
}
