//! The state of the migration to the newest layout. All commands use this one definition of completion.
//!
//! A *share* in the field names is one replica of a row or block partition.
//!
//! A layout is *active* while quorums must include its replicas. A replica is *synced* once its data has been copied to
//! the node that the layout assigns it to.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trellis_cluster::LayoutSnapshot;
use trellis_cluster::folder::NodeName;
use trellis_env::CollectTree;
use trellis_link::PeerId;
use trellis_spec::layout::{Layout, Member, assign};
use trellis_spec::quorum::NodeId;

use crate::context::AdminContext;

/// The state of the migration to the current layout, as shown by `trellis layout apply --wait`, `trellis layout
/// history` and `trellis status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MigrationState"))]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum Transition {
    /// The migration is complete.
    #[default]
    Done,
    /// All reachable nodes are synced, but some unreachable nodes are missing data.
    Waiting {
        /// The IDs of the unreachable nodes.
        nodes: Vec<String>,
    },
    /// No older layout is needed any more, but some nodes are still copying their newly assigned partitions.
    Copying {
        /// The number of partition replicas that are not synced yet.
        shares: usize,
    },
    /// Older layouts remain active until enough data has been copied.
    Moving,
}

impl Transition {
    /// Derives the state from whether older layouts are still active, and from the progress of each node.
    pub fn of(state: LayoutState, roles: &[RoleReport]) -> Self {
        let unsynced = || roles.iter().filter(|role| role.shares_synced < role.shares);
        let copying = unsynced().filter(|role| role.is_connected);
        let shares = copying.map(|role| role.shares - role.shares_synced).sum();
        let nodes: Vec<String> = unsynced().map(|role| role.id.clone()).collect();
        match (state, shares, nodes.as_slice()) {
            (LayoutState::Moving, ..) => Transition::Moving,
            (LayoutState::Settled, 0, []) => Transition::Done,
            (LayoutState::Settled, 0, _) => Transition::Waiting { nodes },
            (LayoutState::Settled, shares, _) => Transition::Copying { shares },
        }
    }
}

/// Whether older layouts are still active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LayoutState {
    /// Only the current layout is active.
    Settled,
    /// Older layouts remain active until enough data has been copied.
    Moving,
}

impl LayoutState {
    pub fn of(active: usize) -> Self {
        match active {
            0 | 1 => LayoutState::Settled,
            _ => LayoutState::Moving,
        }
    }
}

/// The role of a node in a layout, with its capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum Role {
    /// The node stores partitions.
    Storage {
        /// The capacity of the node.
        capacity_bytes: u64,
    },
    /// The node serves clients and stores no data.
    Gateway,
    /// The node was offline when the layout was created. It has no partitions until it is back and another layout is
    /// applied.
    Absent {
        /// The capacity that the node will have when its role is restored.
        capacity_bytes: u64,
    },
}

impl Role {
    pub fn of(role: assign::Role) -> Self {
        match role {
            assign::Role::Storage { capacity_bytes } => Role::Storage { capacity_bytes },
            assign::Role::Gateway => Role::Gateway,
            assign::Role::Absent { capacity_bytes } => Role::Absent { capacity_bytes },
        }
    }

    pub(crate) fn in_layout(self) -> assign::Role {
        match self {
            Role::Storage { capacity_bytes } => assign::Role::Storage { capacity_bytes },
            Role::Gateway => assign::Role::Gateway,
            Role::Absent { capacity_bytes } => assign::Role::Absent { capacity_bytes },
        }
    }
}

/// A node of a layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LayoutNode"))]
pub struct RoleReport {
    /// The node ID.
    pub id: String,
    /// The zone of the node.
    pub zone: String,
    /// The role of the node.
    pub role: Role,
    /// Free-form labels.
    pub tags: Vec<String>,
    /// The number of partitions that the node stores.
    pub partitions: usize,
    /// The number of the node's partition replicas that are synced.
    pub shares_synced: usize,
    /// The number of partition replicas that are assigned to the node. Rows and blocks count separately.
    pub shares: usize,
    /// Whether the node is currently reachable.
    pub is_connected: bool,
}

/// The partitions that cannot be migrated because a majority of their replicas is unreachable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StuckPartitions"))]
pub struct Stuck {
    /// The number of affected partitions.
    pub partitions: u64,
    /// The total number of partitions.
    pub of: u64,
    /// The nodes that store those partitions and are not connected.
    #[serde(rename = "away")]
    pub offline: Vec<NodeName>,
}

/// A number of row and block partition replicas, and how many of them are synced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub synced: usize,
    pub shares: usize,
}

/// The sync progress of one node in a layout.
pub(crate) fn progress_of(snapshot: &LayoutSnapshot, layout: &Layout, node: NodeId) -> Progress {
    let assigned = layout.partitions().filter(|partition| layout.holds(node, *partition));
    assigned.fold(Progress::default(), |sum, partition| Progress {
        synced: sum.synced + usize::from(snapshot.synced(partition, node) >= layout.version),
        shares: sum.shares + 1,
    })
}

/// The versions of the layouts that are still active for some partition.
pub(crate) fn active_versions(snapshot: &LayoutSnapshot, newest: &Layout) -> BTreeSet<u64> {
    let versions_of = |partition| {
        let view = snapshot.peer.knowledge.view(partition);
        view.lo.0..=view.hi.0
    };
    newest.partitions().flat_map(versions_of).collect_tree()
}

/// The state of the migration to the newest layout.
pub(crate) fn transition(context: &AdminContext, snapshot: &LayoutSnapshot) -> Transition {
    let transition = |newest| {
        let state = LayoutState::of(active_versions(snapshot, newest).len());
        Transition::of(state, &roles(context, snapshot, newest))
    };
    snapshot.newest_layout().map(transition).unwrap_or_default()
}

pub(crate) fn roles(context: &AdminContext, snapshot: &LayoutSnapshot, newest: &Layout) -> Vec<RoleReport> {
    let role = |member: &Member| {
        let assigned = newest.row_partitions().filter(|partition| newest.holds(member.id, *partition));
        let progress = progress_of(snapshot, newest, member.id);
        RoleReport {
            id: NodeName::of(member).to_string(),
            zone: member.zone.clone(),
            role: Role::of(member.role),
            tags: member.labels(),
            partitions: assigned.count(),
            shares_synced: progress.synced,
            shares: progress.shares,
            is_connected: context.is_connected(PeerId(member.key)),
        }
    };
    let mut roles: Vec<RoleReport> = newest.members.iter().map(role).collect();
    roles.sort_by(|a, b| (&a.zone, &a.id).cmp(&(&b.zone, &b.id)));
    roles
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role(id: &str, shares_synced: usize, is_connected: bool) -> RoleReport {
        RoleReport {
            id: id.to_owned(),
            zone: String::new(),
            role: Role::Gateway,
            tags: Vec::new(),
            partitions: 0,
            shares_synced,
            shares: 4,
            is_connected,
        }
    }

    #[test]
    fn transition_is_done_when_every_node_is_synced() {
        let transition = |state, roles: &[RoleReport]| Transition::of(state, roles);
        let synced = [role("a", 4, true), role("b", 4, false)];
        assert_eq!(transition(LayoutState::Settled, &synced), Transition::Done);
        assert_eq!(transition(LayoutState::Moving, &synced), Transition::Moving);
        let one_offline = [role("a", 4, true), role("b", 3, false)];
        let nodes = vec!["b".to_owned()];
        assert_eq!(transition(LayoutState::Settled, &one_offline), Transition::Waiting { nodes });
        let copying = [role("a", 2, true), role("b", 3, false)];
        assert_eq!(transition(LayoutState::Settled, &copying), Transition::Copying { shares: 2 });
    }
}
