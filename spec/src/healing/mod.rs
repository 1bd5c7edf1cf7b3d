//! Automatic re-replication (*healing*): when a node may propose a layout without an operator.
//!
//! A storage node that has been offline for the *period* is *left out*: the next layout makes it
//! [absent](crate::layout::assign::Role::Absent), so that other nodes copy its data. After a period online, it is
//! *readmitted*. Each storage node measures these times ([`Timers`]), collects the [`Observation`]s of its peers, and
//! calls [`decide`].
//!
//! A proposal is an ordinary candidate in the [election](crate::layout::election), which resolves rival proposals. A
//! wrong decision therefore costs copying, but not consistency. The guards keep it from costing availability or fault
//! tolerance (claim `healing`, and `docs/design/healing.md`).

mod evidence;
mod guards;
mod history;
mod timers;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

pub use evidence::{DiskSpace, Evidence, Observation};
pub use guards::{FLAPPING_WINDOW_MS, KEPT_PERCENT_MIN, USED_PERCENT_MAX};
pub use timers::{Sample, Timers};

use crate::flaw::Rules;
use crate::layout::assign::Role;
use crate::layout::{Layout, Member};
use crate::quorum::NodeId;
use guards::Guards;

/// A change of a node's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RoleChange {
    /// An offline storage node becomes absent.
    LeaveOut,
    /// An absent node that is online stores data again.
    Readmit,
}

/// The guard that prevents a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Blocker {
    /// An operator has suspended healing.
    Hold,
    /// Fewer than a majority of the storage nodes are reachable and serving.
    NoMajority,
    /// This node is connected to the node that would be left out.
    SeenBy(NodeId),
    /// The node has been revoked.
    Revoked,
    /// The node was left out twice within [`FLAPPING_WINDOW_MS`].
    Flapping,
    /// A partition has no quorum, so it cannot be copied.
    NoQuorum,
    /// The migration to the newest layout has not finished.
    Migration,
    /// This node has not reconciled its buckets since a forced layout.
    Reconciliation(NodeId),
    /// This node and all other nodes of its zone are offline.
    SiteOutage(NodeId),
    /// The remaining nodes cannot provide the replication factor and the zone redundancy.
    NoPlacement,
    /// Fewer than [`KEPT_PERCENT_MIN`] percent of the storage nodes are online.
    MassFailure,
    /// A partition would span fewer zones.
    FewerZones,
    /// This node would receive data, but is offline, does not serve, or has a faulty disk.
    UnhealthyReceiver(NodeId),
    /// The size of some partition is unknown.
    Uncounted,
    /// This node would reach [`USED_PERCENT_MAX`] percent of its capacity.
    Capacity(NodeId),
    /// This node would reach [`USED_PERCENT_MAX`] percent of its disk space.
    DiskSpace(NodeId),
    /// A zone would hold more fragments of a block than the erasure code can lose.
    ZoneLoss,
}

/// A change that healing will make, unless a guard prevents it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pending {
    /// The node whose role would change.
    pub node: NodeId,
    /// The change.
    pub change: RoleChange,
    /// The rest of the period, in milliseconds. The change is due at zero.
    pub remaining_ms: u64,
    /// The first guard that prevents the change, or that would prevent it if it were due now.
    pub blocker: Option<Blocker>,
}

/// A layout that may be proposed now.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Proposal {
    /// The change.
    pub change: RoleChange,
    /// The nodes whose roles change.
    pub nodes: BTreeSet<NodeId>,
    /// The candidate for the next layout. It differs from the newest one only in these roles and in its assignment.
    pub layout: Layout,
}

/// The result of [`decide`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// All changes that are counting down, due or blocked.
    pub pending: Vec<Pending>,
    /// The layout to propose, if any.
    pub proposal: Option<Proposal>,
}

impl RoleChange {
    /// The change that a member is heading for while it stays online, or stays offline. A witness is never left out,
    /// because no storage node can take its place.
    pub fn of(member: &Member, is_online: bool) -> Option<Self> {
        match (member.role, is_online) {
            (Role::Storage { .. }, false) => (!member.is_witness()).then_some(RoleChange::LeaveOut),
            (Role::Absent { .. }, true) => Some(RoleChange::Readmit),
            (Role::Storage { .. }, true) | (Role::Absent { .. }, false) | (Role::Gateway, _) => None,
        }
    }
}

/// Decides whether a layout may be proposed, and reports the countdown or the blocking guard of every pending change.
/// Leaving nodes out takes precedence over readmitting others, because it restores redundancy.
pub fn decide<R: Rules>(evidence: &Evidence) -> Decision {
    let mut decision = Decision::default();
    if let Some(guards) = Guards::<R>::new(evidence) {
        for change in [RoleChange::LeaveOut, RoleChange::Readmit] {
            evaluate(&guards, change, &mut decision);
        }
    }
    decision
}

/// Evaluates one kind of change. The nodes that are due change together, because the data of one may have no placement
/// while another is offline.
fn evaluate<R: Rules>(guards: &Guards<'_, R>, change: RoleChange, decision: &mut Decision) {
    let mut pending = guards.pending(change);
    let eligible = pending.iter().filter(|pending| pending.blocker.is_none());
    let due = eligible.clone().filter(|pending| pending.remaining_ms == 0);
    let due: BTreeSet<NodeId> = due.map(|pending| pending.node).collect();
    let all: BTreeSet<NodeId> = eligible.map(|pending| pending.node).collect();
    let due_plan = (!due.is_empty()).then(|| guards.plan(change, &due));
    let later_plan = (all != due).then(|| guards.plan(change, &all));
    for pending in pending.iter_mut().filter(|pending| pending.blocker.is_none()) {
        let plan = if pending.remaining_ms == 0 { &due_plan } else { &later_plan };
        pending.blocker = plan.as_ref().and_then(|plan| plan.as_ref().err().copied());
    }
    decision.pending.extend(pending);
    if let (None, Some(Ok(layout))) = (&decision.proposal, due_plan) {
        let nodes = due;
        decision.proposal = Some(Proposal { change, nodes, layout });
    }
}
