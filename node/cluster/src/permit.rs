//! Decides whether a background job may remove data now.
//!
//! Each job proves by its own protocol that some data is not needed. The `conditions` say when such a proof may be acted
//! on. The functions through which jobs remove data take a [`Permit`], which only this module can issue.
//!
//! Apart from a client's request, only these jobs remove data:
//!
//! | Job | Removes | Evidence |
//! |---|---|---|
//! | Collector | References, parts and pages | A quorum has proven their version dead |
//! | Collector | Blocks, after a grace period | A quorum has listed no reference that may be live |
//! | Usage scan | Block files without a reference | No replica of any row uses the block |
//! | Tombstone GC | Old tombstones | Every replica has the tombstone |
//! | Tombstone GC | The K2V items of deleted buckets | A quorum has the deleted bucket |
//! | Handover | The data of partitions that the node has left | The owners have it intact, or do not need it |
//! | Sharding | Rows that have moved to another shard | The new shard has them intact |
//! | Conversion | Copies that shares replace, and the reverse | Every owner has its share; the copy is verified |
//! | Scrub | Corrupt rows of deleted buckets | A quorum has the deleted bucket |
//! | Lifecycle | Expired objects, versions and uploads | A quorum read, and an unchanged row |
//! | Upload expiry | Idle uploads that no lifecycle rule covers | A quorum read, and an unchanged row |
//!
//! The scrub only sets corrupt block files aside. The migration and the comparison only copy data, including the
//! deletions that a replica has missed.

use std::collections::BTreeSet;

use trellis_env::seeded::NodeRules;
use trellis_spec::block::Unused;
use trellis_spec::block::usage::may_delete_blocks;
use trellis_spec::date::Trust;
use trellis_spec::layout::{Partition, View};
use trellis_spec::peer::Peer;
use trellis_spec::recovery::damaged_partitions;

use crate::blocks::cleared::ClearedVersions;
use crate::common::job::Job;
use crate::common::keyspace::PartitionEpoch;
use crate::layouts::recovery::RecoveryState;
use crate::layouts::{LayoutSnapshot, Layouts};

/// What a job needs of the node's clock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clock {
    Any,
    /// The job starts grace periods.
    Writes,
    /// The job ends grace periods.
    Collection,
    /// The job removes data by its age.
    Expiry,
}

/// Where a job may remove data.
#[derive(Clone, Copy)]
enum Ownership {
    /// In the rows that the node serves. Each replica checks the view of such a request.
    Served,
    /// As `Served`, in all references, and in the blocks of `Unretained`.
    Collectable,
    /// In the partitions that the node has left, and that their owners have synced.
    Left,
    /// In the blocks of any partition that a forced layout does not make the node retain.
    Unretained,
    /// In the blocks of a partition whose view has not changed since the job read their state.
    SameView,
}

struct Conditions {
    clock: Clock,
    /// Whether the buckets must have been reconciled after a forced layout, which can make a row look absent.
    needs_reconciliation: bool,
    /// Whether files are kept until the usage scan has restored the references that a forced layout has lost.
    needs_references: bool,
    ownership: Ownership,
}

/// The conditions of each job; `None` if it removes nothing.
fn conditions(job: Job) -> Option<Conditions> {
    let (clock, needs_reconciliation, needs_references, ownership) = match job {
        Job::Collector => (Clock::Collection, true, true, Ownership::Collectable),
        Job::Handover => (Clock::Writes, true, true, Ownership::Left),
        Job::UsageScan => (Clock::Any, true, false, Ownership::Unretained),
        Job::Conversion => (Clock::Any, false, false, Ownership::SameView),
        Job::TombstoneGc | Job::Lifecycle | Job::UploadExpiry => (Clock::Expiry, true, false, Ownership::Served),
        Job::Sharding | Job::Scrub => (Clock::Any, true, false, Ownership::Served),
        Job::Migration | Job::Comparison | Job::Membership | Job::Webhooks => return None,
    };
    Some(Conditions { clock, needs_reconciliation, needs_references, ownership })
}

/// The data that a permit is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Rows and K2V items that the node serves.
    Rows,
    /// The rows and K2V items of an earlier epoch.
    Epoch(PartitionEpoch),
    /// A reference of a dead version.
    DeadReference(Partition),
    /// The files of a marked block, with the evidence of a quorum that it is unused.
    UnusedBlock(Unused),
    /// A reference of a former owner that is dead, or that the owners under this view have taken over.
    HandedOverReference(Partition, View),
    /// The files of a block that the owners under this view have verified.
    HandedOverFiles(Partition, View),
    /// A file without any record, which a usage scan has proven unused.
    UnreferencedFile(Partition),
    /// The copies or fragments that the shares under this view make redundant.
    Pieces(Partition, View),
}

impl Removal {
    /// The partition, if this removal takes all files of a block.
    fn partition_of_files(self) -> Option<Partition> {
        match self {
            Removal::UnusedBlock(unused) => Some(unused.marked().partition),
            Removal::HandedOverFiles(partition, _) | Removal::UnreferencedFile(partition) => Some(partition),
            Removal::Rows | Removal::Epoch(_) | Removal::Pieces(..) => None,
            Removal::DeadReference(_) | Removal::HandedOverReference(..) => None,
        }
    }
}

/// The state of a node on which permits depend.
pub(crate) trait Node {
    fn recovery(&self) -> &RecoveryState;
    fn layouts(&self) -> &Layouts;
    fn cleared(&self) -> &ClearedVersions;
    fn trust(&self) -> Trust;
}

/// Shows that the conditions of a job held a moment ago. A job requests one for each page or step.
#[derive(Clone, Copy, Debug)]
pub struct Permit(Removal);

impl Permit {
    pub(crate) fn issue(node: &dyn Node, job: Job, removal: Removal) -> Option<Permit> {
        let awaits_references = |partition| partitions_awaiting_references(node).contains(&partition);
        let is_suspended =
            conditions(job)?.needs_references && removal.partition_of_files().is_some_and(awaits_references);
        (may_run(node, job) && !is_suspended && owns(node, job, removal)).then_some(Permit(removal))
    }

    /// Panics unless this is a permit for `removal`.
    pub fn assert_for(&self, removal: Removal) {
        assert_eq!(self.0, removal, "a permit covers only the removal for which it was issued");
    }

    /// Whether a permit of the handover still holds. Its evidence is valid only under its view: under a later one, the
    /// owners may have relied on this node in turn.
    pub(crate) fn is_left(&self, snapshot: &LayoutSnapshot, cleared: &ClearedVersions) -> bool {
        is_left(snapshot, cleared, self.0)
    }
}

impl Clock {
    pub(crate) fn of(job: Job) -> Clock {
        conditions(job).map_or(Clock::Any, |conditions| conditions.clock)
    }

    pub(crate) fn allows(self, trust: Trust) -> bool {
        match self {
            Clock::Any => true,
            Clock::Writes => trust.allows_writes(),
            Clock::Collection => trust.allows_collection(),
            Clock::Expiry => trust.allows_expiry(),
        }
    }
}

/// Whether the conditions hold that do not depend on the data.
pub(crate) fn may_run(node: &dyn Node, job: Job) -> bool {
    conditions(job).is_some_and(|conditions| {
        conditions.clock.allows(node.trust()) && (!conditions.needs_reconciliation || is_reconciled(node))
    })
}

pub(crate) fn is_reconciled(node: &dyn Node) -> bool {
    node.recovery().now().allows_deletion::<NodeRules>()
}

/// The partitions in which a forced layout may have lost references that this node has yet to restore.
pub(crate) fn partitions_awaiting_references(node: &dyn Node) -> BTreeSet<Partition> {
    let forced = node.recovery().now().forced;
    let restored = node.recovery().usage_scan().restored;
    if may_delete_blocks::<NodeRules>(forced, restored) {
        return BTreeSet::new();
    }
    damaged_partitions(&node.layouts().now().peer.knowledge, restored)
}

/// Whether the condition on ownership holds.
fn owns(node: &dyn Node, job: Job, removal: Removal) -> bool {
    let snapshot = node.layouts().now();
    let retains = |partition| node.cleared().retains(&snapshot.peer, partition);
    conditions(job).is_some_and(|conditions| match (conditions.ownership, removal) {
        (Ownership::Served | Ownership::Collectable, Removal::Rows) => true,
        // The block stays until a quorum has shown that it is unused, even in a partition that the node has left.
        (Ownership::Collectable, Removal::DeadReference(_)) => true,
        // The deletion checks the block's mark and the view under the block's lock.
        (Ownership::Collectable, Removal::UnusedBlock(unused)) => !retains(unused.marked().partition),
        (Ownership::Left, removal) => is_left(&snapshot, node.cleared(), removal),
        (Ownership::Unretained, Removal::UnreferencedFile(partition)) => !retains(partition),
        (Ownership::SameView, Removal::Pieces(partition, view)) => snapshot.peer.knowledge.view(partition) == view,
        _ => false,
    })
}

/// Whether the layouts and the announcements allow a former owner to remove this data.
pub(crate) fn is_left(snapshot: &LayoutSnapshot, cleared: &ClearedVersions, removal: Removal) -> bool {
    let Peer { me, knowledge } = &snapshot.peer;
    let announcements = snapshot.announcements();
    match removal {
        Removal::Epoch(epoch) => announcements.is_obsolete::<NodeRules>(knowledge, *me, epoch.partition, epoch.entered),
        Removal::HandedOverReference(partition, view) | Removal::HandedOverFiles(partition, view) => {
            let droppable = announcements.droppable::<NodeRules>(knowledge, *me, partition, cleared.get(partition));
            knowledge.view(partition) == view && droppable.is_some()
        }
        Removal::Rows | Removal::Pieces(..) => false,
        Removal::DeadReference(_) | Removal::UnusedBlock(_) | Removal::UnreferencedFile(_) => false,
    }
}
