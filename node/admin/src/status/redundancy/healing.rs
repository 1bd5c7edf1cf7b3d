//! The state of [automatic re-replication](trellis_spec::healing): its countdowns, and the guards that block it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_spec::healing::{Blocker, KEPT_PERCENT_MIN, Pending, RoleChange, USED_PERCENT_MAX};
use trellis_spec::layout::Layout;
use trellis_spec::layout::assign::Role;
use trellis_spec::quorum::NodeId;

use crate::context::AdminContext;
use crate::layout::short_id;
use crate::status::peers::links::node_id;

/// The settings and the progress of automatic re-replication.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HealingReport {
    /// The time for which a node must be offline before it is left out, and online before it is readmitted. Null if
    /// automatic re-replication is off.
    pub after_s: Option<u64>,
    /// The remaining time of the hold. Null if there is none.
    pub hold_left_s: Option<u64>,
    /// The reason why the layout is too small for any node to be left out, if it is.
    pub warning: Option<String>,
    /// The changes that are counting down or blocked, as of the node's last evaluation, at most a minute ago.
    pub pending: Vec<PendingHealing>,
}

/// A change that automatic re-replication will make, unless a guard blocks it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PendingHealing {
    /// The ID of the node whose role changes.
    pub id: String,
    /// The change.
    pub change: HealingChange,
    /// The time until the change is due.
    pub seconds_left: u64,
    /// The guard that blocks the change, or that would block it if it were due now. Null if there is none.
    pub blocked: Option<HealingGuard>,
}

/// An automatic change of a node's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HealingChange {
    /// The data of an offline node is re-replicated to other nodes.
    LeaveOut,
    /// A node that was left out stores data again.
    Readmit,
}

/// A guard that blocks automatic re-replication.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HealingGuard {
    /// The name of the guard, such as `zones`.
    pub guard: String,
    /// The cause and the next step.
    pub reason: String,
}

impl AdminContext {
    /// The state of automatic re-replication, with settings that are at most `max_age` old if a quorum is reachable.
    /// `None` if the node has never been able to read them.
    pub(crate) async fn healing(&self, max_age: Duration) -> Option<HealingReport> {
        let progress = self.store().healer.recent_progress(max_age).await;
        let policy = progress.policy?;
        let snapshot = self.layouts();
        let newest = snapshot.newest_layout()?;
        let describe = |pending: &Pending| {
            // A newer layout may already have made the change.
            let is_online = pending.change == RoleChange::Readmit;
            let member = newest.member(pending.node);
            let member = member.filter(|member| RoleChange::of(member, is_online).is_some())?;
            Some(PendingHealing {
                id: NodeName::of(member).to_string(),
                change: match pending.change {
                    RoleChange::LeaveOut => HealingChange::LeaveOut,
                    RoleChange::Readmit => HealingChange::Readmit,
                },
                seconds_left: pending.remaining_ms.div_ceil(1000),
                blocked: pending.blocker.map(|blocker| self.explain(blocker, newest)),
            })
        };
        let due_ms = self.coordinator().due_us() / 1000;
        let hold_left_ms = policy.hold_until_ms.saturating_sub(due_ms.max(self.now_ms()));
        Some(HealingReport {
            after_s: policy.after_s,
            hold_left_s: (due_ms < policy.hold_until_ms).then_some(hold_left_ms.div_ceil(1000)),
            warning: policy.after_s.and_then(|_| too_few_nodes(newest)),
            pending: progress.pending.iter().filter_map(describe).collect(),
        })
    }

    fn explain(&self, blocker: Blocker, newest: &Layout) -> HealingGuard {
        let nodes = self.nodes();
        let name = |node: NodeId| {
            let status = nodes.iter().find(|status| node_id(status) == Some(node));
            let id = || Some(short_id(&NodeName::of(newest.member(node)?)).to_string());
            status.map(|status| status.name.clone()).or_else(id).unwrap_or_default()
        };
        let (guard, reason) = match blocker {
            Blocker::Hold => ("hold", "a hold is in effect; `trellis layout hold off` ends it".to_owned()),
            Blocker::NoMajority => ("majority", "this node cannot reach a majority of the storage nodes".to_owned()),
            Blocker::SeenBy(node) => {
                ("agreement", format!("{} is still connected to it; check the network", name(node)))
            }
            Blocker::Revoked => ("revoked", "it was revoked; remove it with `trellis layout remove`".to_owned()),
            Blocker::Flapping => (
                "flapping",
                "it was left out twice within 30 days; once it is reliable, run `trellis layout apply`".to_owned(),
            ),
            Blocker::NoQuorum => (
                "quorum",
                "some partitions have no quorum; start the offline nodes, or see docs/operate/disaster-recovery.md"
                    .to_owned(),
            ),
            Blocker::Migration => {
                ("migration", "a migration is in progress; `trellis layout history` shows it".to_owned())
            }
            Blocker::Reconciliation(node) => {
                ("reconciliation", format!("{} is still reconciling its buckets after a forced layout", name(node)))
            }
            Blocker::SiteOutage(node) => (
                "site-outage",
                format!(
                    "all nodes of zone {} are offline; if they will not return, run `trellis layout preview`",
                    newest.member(node).map_or("", |member| member.zone.as_str())
                ),
            ),
            Blocker::NoPlacement => (
                "placement",
                "the other nodes are too few for the replication factor or the zone redundancy; add a node".to_owned(),
            ),
            Blocker::MassFailure => (
                "mass-failure",
                format!(
                    "fewer than {KEPT_PERCENT_MIN}% of the storage nodes would remain; start, replace or remove the \
                     offline nodes"
                ),
            ),
            Blocker::FewerZones => {
                ("zones", "some partitions would span fewer zones; replace the node, or add one in its zone".to_owned())
            }
            Blocker::ZoneLoss => (
                "zones",
                "the loss of one zone would destroy coded data; replace the node, or apply a layout yourself"
                    .to_owned(),
            ),
            Blocker::UnhealthyReceiver(node) => {
                ("unhealthy-receiver", format!("{} would receive data, but is offline or has a fault", name(node)))
            }
            Blocker::Uncounted => ("uncounted", "the nodes are still counting their data".to_owned()),
            Blocker::Capacity(node) => (
                "capacity",
                format!("{} would reach {USED_PERCENT_MAX}% of its capacity; add capacity or delete data", name(node)),
            ),
            Blocker::DiskSpace(node) => (
                "disk-space",
                format!("{} would reach {USED_PERCENT_MAX}% of its disk space; add a disk or delete data", name(node)),
            ),
        };
        let guard = guard.to_owned();
        HealingGuard { guard, reason }
    }
}

/// Explains why no node can be left out of a layout that has no absent node, if it is too small.
fn too_few_nodes(layout: &Layout) -> Option<String> {
    let nodes = layout.members.iter().filter(|member| member.role != Role::Gateway).count();
    let needed = (usize::from(layout.replication_factor) + 1).max(100_usize.div_ceil(100 - KEPT_PERCENT_MIN));
    (nodes < needed)
        .then(|| format!("no node can be left out until there are {needed} storage nodes; the layout has {nodes}"))
}
