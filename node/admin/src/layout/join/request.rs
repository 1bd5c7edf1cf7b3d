//! The stored request of `trellis join`, and the layout changes that remain of it.

use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::{NodeName, read_public};
use trellis_config::membership::Hint;
use trellis_config::membership::joining::Newcomer;
use trellis_env::blocking;
use trellis_env::secret_file::{self, SecretFileError};
use trellis_spec::layout::{Knowledge, LayoutVersion};

use crate::layout::{Change, Role, ShareChanges};
use crate::status::peers::nodes::find_nodes;
use crate::status::{NodeRole, NodeStatus};

const FILE: &str = "join.json";

/// A join that has not finished. It is stored in the data directory of the joining node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingJoin {
    /// The inviting node. The nodes of the initial layout may no longer exist.
    pub host: Hint,
    /// The newest layout of the inviting node when it admitted this one, or 0 if it did not report that.
    pub layout_version: u64,
    /// The roles to assign.
    pub goal: JoinGoal,
    /// Whether the operator has agreed to the change of the layout.
    pub is_confirmed: bool,
    /// The ID of an unreachable member that the operator was advised to start, or to replace with this node. If it
    /// leaves the layout in another way, the operator has made other plans, and the join is cancelled.
    pub awaited_member: Option<String>,
}

/// The roles that a join assigns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JoinGoal {
    /// These nodes become storage nodes or witnesses. The list is empty unless this is the last machine of its invitation.
    Add(Vec<Newcomer>),
    /// This node takes over the role of another one.
    Replace {
        /// The other node, as the operator named it.
        old: String,
        /// The zone, unless it is inherited.
        zone: Option<String>,
        /// The capacity, unless it is inherited.
        capacity_bytes: Option<u64>,
        /// The size of this node's disk, which limits an inherited capacity.
        disk_bytes: u64,
    },
}

impl PendingJoin {
    /// Reads the request, if there is one.
    pub fn load(data_dir: &Path) -> Result<Option<Self>, SecretFileError> {
        const EXPECTED: &str = "a request to join; remove it, and assign the role with `trellis layout assign`";
        let file = data_dir.join(FILE);
        let parse = |text: String| serde_json::from_str(&text).map_err(|_| secret_file::malformed(&file, EXPECTED));
        read_public(&file)?.map(parse).transpose()
    }

    /// Stores the request durably.
    pub fn save(&self, data_dir: &Path) -> Result<(), SecretFileError> {
        let text = serde_json::to_string_pretty(self).expect("a request has only strings as keys");
        secret_file::write_public(&data_dir.join(FILE), &text)
    }

    /// Removes the request, if there is one.
    pub fn remove(data_dir: &Path) -> Result<(), SecretFileError> {
        let file = data_dir.join(FILE);
        match blocking::run(|| std::fs::remove_file(&file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map_err(secret_file::io_error(&file)),
        }
    }

    /// Whether this node applies a layout without a further command.
    pub(super) fn will_change_layout(&self) -> bool {
        self.is_confirmed && self.goal != JoinGoal::Add(Vec::new())
    }

    /// The witnesses among the nodes to which these changes assign a role.
    pub(super) fn witnesses(&self, changes: &[Change]) -> ShareChanges {
        let mut shares = ShareChanges::default();
        if let JoinGoal::Add(newcomers) = &self.goal {
            let is_assigned =
                |id: &String| changes.iter().any(|change| matches!(change, Change::Assign { node, .. } if node == id));
            let ids = newcomers.iter().filter(|node| node.is_witness()).map(|node| node.id.to_string());
            shares.witnesses.extend(ids.filter(is_assigned).map(|id| (id, true)));
        }
        shares
    }

    /// The changes that remain for the node `me` to make, or the reason why the join is cancelled.
    ///
    /// A node that has ever had a role is never changed, because that role, or its removal, supersedes the request.
    pub(in crate::layout) fn changes(
        &self,
        knowledge: &Knowledge,
        me: NodeName,
        nodes: &[NodeStatus],
    ) -> Result<Vec<Change>, String> {
        let is_new = |node: NodeName| knowledge.newest_first().all(|layout| layout.member(node.id()).is_none());
        let members: Vec<NodeStatus> = nodes.iter().filter(|node| node.role != NodeRole::None).cloned().collect();
        let assign = |node: NodeName, zone: Option<String>, capacity: Option<u64>| Change::Assign {
            node: node.to_string(),
            zone,
            role: capacity.map(|capacity_bytes| Role::Storage { capacity_bytes }),
            tags: None,
        };
        match &self.goal {
            JoinGoal::Add(newcomers) => {
                let remaining = newcomers.iter().filter(|node| is_new(node.id));
                let changes =
                    remaining.map(|node| assign(node.id, Some(node.zone_name().to_owned()), Some(node.capacity_bytes)));
                let changes: Vec<Change> = changes.collect();
                match &self.awaited_member {
                    Some(id) if !changes.is_empty() && members.iter().all(|node| node.id != *id) => {
                        Err(format!("node {id:.16}, for which the join waited, was replaced or removed"))
                    }
                    Some(_) | None => Ok(changes),
                }
            }
            JoinGoal::Replace { .. } if !is_new(me) => Ok(Vec::new()),
            JoinGoal::Replace { old: name, zone, capacity_bytes, disk_bytes } => {
                let old = find_member(&members, name)?;
                // A zone or a tag passes to the node with which an operator has replaced the old one.
                if let Some(original) = knowledge.layout(LayoutVersion(self.layout_version)) {
                    let mut same_zone = original.members.iter().filter(|member| member.zone == old.zone);
                    if !same_zone.any(|member| NodeName::of(member).to_string() == old.id) {
                        return Err(format!("node {} got its role after this join had started", label(old)));
                    }
                }
                let reduced_capacity = (*disk_bytes < old.capacity_bytes).then_some(*disk_bytes);
                let replace = Change::Replace { old: old.id.clone(), new: me.to_string() };
                Ok(vec![replace, assign(me, zone.clone(), capacity_bytes.or(reduced_capacity))])
            }
        }
    }
}

/// The one member that `name` refers to. The new node is not a candidate, because it may have the old node's host name.
fn find_member<'a>(members: &'a [NodeStatus], name: &str) -> Result<&'a NodeStatus, String> {
    let mut found: Vec<&NodeStatus> = members.iter().filter(|node| node.zone == name).collect();
    if found.is_empty() {
        found = find_nodes(members, name);
    }
    let list = |nodes: Vec<&NodeStatus>| nodes.into_iter().map(label).collect::<Vec<_>>().join(", ");
    match found[..] {
        [node] => Ok(node),
        [] => Err(format!("no node of the layout matches {name:?}; its nodes are {}", list(members.iter().collect()))),
        _ => Err(format!("{name:?} matches several nodes: {}", list(found))),
    }
}

/// The name of a node, if it has one, and its abbreviated ID.
pub(super) fn label(node: &NodeStatus) -> String {
    match node.name.as_str() {
        "" => format!("{:.16}", node.id),
        name => format!("{name} ({:.16})", node.id),
    }
}
