//! `trellis node forget`: removes a node that no longer has a role from every node's list of known nodes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::in_use;
use trellis_env::CollectTree;
use trellis_spec::layout::{Knowledge, Layout};

use crate::context::AdminContext;
use crate::error::AdminError;
use crate::layout::{StagedError, find, short_id};
use crate::status::local::no_role::NoRole;

/// A request to remove a node from the list of known nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ForgetNode {
    /// The node ID, or a unique prefix of it.
    pub node: String,
}

/// A node that was removed from the list of known nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ForgottenNode {
    /// The node ID.
    pub id: String,
    /// Whether the node was known before this request.
    pub was_known: bool,
    /// Whether the node's directories should be kept because they may hold data that was lost when a layout was forced.
    pub keep_folders: bool,
}

/// Makes all nodes forget a node. The node must be disconnected, and no active layout may include it.
pub(crate) async fn forget(
    context: &AdminContext,
    ForgetNode { node }: ForgetNode,
) -> Result<ForgottenNode, AdminError> {
    let layouts = context.layouts();
    let knowledge = &layouts.peer.knowledge;
    let name = find_node(context, knowledge, &node)?;
    if let Some(reason) = blocking_reason(context, knowledge, name) {
        return Err(AdminError::conflict(reason));
    }
    let was_known = context.membership().forget(name).await;
    Ok(ForgottenNode {
        id: name.to_string(),
        was_known: was_known.map_err(|error| AdminError::conflict(error.to_string()))?,
        keep_folders: NoRole::of(knowledge, name.id()) == Some(NoRole::Kept),
    })
}

/// Resolves a prefix of a node ID. Nodes that `trellis node list` shows take precedence over former nodes, because the
/// operator chose the prefix from that list.
pub(crate) fn find_node(context: &AdminContext, knowledge: &Knowledge, prefix: &str) -> Result<NodeName, AdminError> {
    let membership = context.membership();
    let members = |layout: &Layout| layout.members.iter().map(NodeName::of).collect::<Vec<_>>();
    let mut listed_nodes: BTreeSet<NodeName> = in_use(knowledge).flat_map(members).collect_tree();
    listed_nodes.extend(membership.known_peers().into_iter().map(|peer| peer.name));
    listed_nodes.insert(membership.own_contact().name);
    let mut former_nodes: BTreeSet<NodeName> = knowledge.newest_first().flat_map(members).collect_tree();
    former_nodes.extend(membership.forgotten());
    let found = match find(&listed_nodes, prefix) {
        Err(StagedError::UnknownNode(_)) => find(&former_nodes, prefix),
        found => found,
    };
    found.map_err(|error| {
        let message = if let StagedError::UnknownNode(_) = error {
            format!("no node ID starts with {prefix:?}; run `trellis node list` to see the known nodes")
        } else {
            error.to_string()
        };
        AdminError::invalid(message)
    })
}

/// Why the node cannot be forgotten yet, and the next step. `None` if it can be forgotten.
fn blocking_reason(context: &AdminContext, knowledge: &Knowledge, name: NodeName) -> Option<String> {
    let id = short_id(&name);
    let includes_node = |layout: &Layout| layout.member(name.id()).is_some();
    if name == context.membership().own_contact().name {
        return Some(format!(
            "node {id} cannot forget itself. To remove it from the cluster, run `trellis layout remove {id}`, \
             `trellis layout preview` and `trellis layout apply --wait`; then stop it, and run \
             `trellis node forget {id}` on another node"
        ));
    }
    if knowledge.newest().is_some_and(includes_node) {
        return Some(format!(
            "node {id} still has a role in the layout. First run `trellis node replace {id} NEW` to replace it, or \
             `trellis layout remove {id}` to remove it; then run `trellis layout preview` and \
             `trellis layout apply --wait`"
        ));
    }
    if in_use(knowledge).any(includes_node) {
        return Some(format!(
            "node {id} was removed from the layout, but data is still being migrated; wait until \
             `trellis layout history` shows no migration in progress"
        ));
    }
    context.is_connected(name.key).then(|| {
        format!(
            "node {id} is connected and would rejoin immediately; stop it first, and make sure that it does not restart"
        )
    })
}
