//! `trellis node forget`: a node that has no part in the cluster any more leaves the lists of all nodes.

use std::collections::BTreeSet;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::in_use;
use trellis_spec::layout::{Knowledge, Layout};

use crate::layout::{StagedError, find, short};
use crate::refusal::{Refused, refused};
use crate::status::no_role::NoRole;
use crate::status::observer::Observer;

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

/// Has all nodes forget one that no layout in use names and that does not run.
pub(super) async fn forget(observer: &Observer, ForgetNode { node }: ForgetNode) -> Result<ForgottenNode, Refused> {
    let layouts = observer.layouts();
    let knowledge = &layouts.peer.knowledge;
    let name = find_node(observer, knowledge, &node)?;
    if let Some(why) = why_not(observer, knowledge, name) {
        return Err(refused(StatusCode::CONFLICT, why));
    }
    let was_known = observer.membership().forget(name).await;
    Ok(ForgottenNode {
        id: name.to_string(),
        was_known: was_known.map_err(|full| refused(StatusCode::CONFLICT, full.to_string()))?,
        keep_folders: NoRole::of(knowledge, name.id()) == Some(NoRole::Kept),
    })
}

/// Those that are listed come first: who looks at the list cannot know of others.
fn find_node(observer: &Observer, knowledge: &Knowledge, prefix: &str) -> Result<NodeName, Refused> {
    let membership = observer.membership();
    let members = |layout: &Layout| layout.members.iter().map(NodeName::of).collect::<Vec<_>>();
    let mut listed: BTreeSet<NodeName> = in_use(knowledge).flat_map(members).collect();
    listed.extend(membership.known().into_iter().map(|known| known.name));
    listed.insert(membership.mine().name);
    let mut past: BTreeSet<NodeName> = knowledge.newest_first().flat_map(members).collect();
    past.extend(membership.forgotten());
    let found = match find(&listed, prefix) {
        Err(StagedError::UnknownNode(_)) => find(&past, prefix),
        found => found,
    };
    found.map_err(|error| {
        let message = if let StagedError::UnknownNode(_) = error {
            format!("no node ID starts with {prefix:?}; run `trellis node list` to see the known nodes")
        } else {
            error.to_string()
        };
        refused(StatusCode::BAD_REQUEST, message)
    })
}

/// What has to be done before the node can be forgotten.
fn why_not(observer: &Observer, knowledge: &Knowledge, name: NodeName) -> Option<String> {
    let id = short(&name);
    let names_it = |layout: &Layout| layout.member(name.id()).is_some();
    if name == observer.membership().mine().name {
        return Some(format!(
            "node {id} cannot forget itself. To remove it from the cluster, run `trellis layout remove {id}`, \
             `trellis layout preview` and `trellis layout apply --wait`; then stop it, and run \
             `trellis node forget {id}` on another node"
        ));
    }
    if knowledge.newest().is_some_and(names_it) {
        return Some(format!(
            "node {id} still has a role in the layout. First run `trellis node replace {id} NEW` to replace it, or \
             `trellis layout remove {id}` to remove it; then run `trellis layout preview` and \
             `trellis layout apply --wait`"
        ));
    }
    if in_use(knowledge).any(names_it) {
        return Some(format!(
            "node {id} was removed from the layout, but data is still being migrated; wait until \
             `trellis layout history` shows no migration in progress"
        ));
    }
    observer.is_connected(name.key).then(|| {
        format!(
            "node {id} is connected and would rejoin immediately; stop it first, and make sure that it does not restart"
        )
    })
}
