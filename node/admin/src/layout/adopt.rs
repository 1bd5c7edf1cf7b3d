//! Adopts restored data directories, if so many nodes are rejected as older copies that they cannot be replaced.
//!
//! See `docs/design/stale-copies.md`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trellis_cluster::ElectionResult;
use trellis_cluster::folder::NodeName;
use trellis_cluster::transition::adoption::{self, RestoredNodes, are_irreplaceable, find_restored_nodes};
use trellis_env::CollectTree;
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Forced, Knowledge, Layout};
use trellis_spec::quorum::NodeId;

use super::messages::join_short_ids;
use super::shares::adoption::warnings;
use super::{Tolerance, election_error, internal_error, known_nodes, newest};
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::plan::draft_forced;

/// A request to adopt restored data directories.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Adopt {
    /// Adopt them. Otherwise, the effects are only reported.
    pub confirm: bool,
    /// Proceed although storage nodes are offline.
    pub allow_offline: bool,
}

/// The expected or actual effects of an adoption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AdoptionReport {
    /// The version of the layout that records the adoption.
    pub version: u64,
    /// The IDs of the nodes that are rejected as older copies.
    pub rejected: Vec<String>,
    /// The IDs of the storage nodes that are offline.
    pub offline: Vec<String>,
    /// The failures that the cluster survives once the nodes have exchanged their data.
    pub tolerance: Tolerance,
    /// With an erasure code or a witness: the risk of unreadable objects, and how to return to the backups.
    pub warnings: Vec<String>,
}

/// Reports the effects of an adoption, and commits it if the request confirms it.
pub async fn adopt(context: &AdminContext, request: Adopt) -> Result<AdoptionReport, AdminError> {
    let nodes = find_restored_nodes(context.coordinator()).await;
    let snapshot = context.layouts();
    let knowledge = &snapshot.peer.knowledge;
    if let Some(reason) = objection(knowledge, &nodes, &request) {
        return Err(AdminError::conflict(format!("{reason}. Nothing was changed")));
    }
    let next = draft(knowledge.clone(), newest(&snapshot)?).await?;
    if request.confirm {
        let result = adoption::adopt(context.coordinator(), &next, &nodes).await;
        if result.map_err(|error| election_error(&error, &known_nodes(context, knowledge)))? != ElectionResult::Won {
            let message = "another layout was committed concurrently, and nothing was adopted; run the command again";
            return Err(AdminError::conflict(message));
        }
    }
    let ids = |nodes| names(knowledge, nodes).iter().map(ToString::to_string).collect();
    Ok(AdoptionReport {
        version: next.version.0,
        rejected: ids(&nodes.rejected),
        offline: ids(&nodes.offline),
        tolerance: Tolerance::after_migration(&next, &nodes.offline, &context.relayed_links()),
        warnings: warnings(knowledge, &(&nodes.rejected | &nodes.offline), request.confirm),
    })
}

fn objection(knowledge: &Knowledge, nodes: &RestoredNodes, request: &Adopt) -> Option<String> {
    let list = |nodes| join_short_ids(&names(knowledge, nodes));
    if nodes.rejected.is_empty() {
        return Some("no reachable node is rejected as an older copy, so there is nothing to adopt".to_owned());
    }
    if !nodes.offline.is_empty() && !request.allow_offline {
        return Some(format!(
            "these nodes are offline, and may have newer data: {}. Start them or, if they have failed permanently, pass \
             --allow-offline",
            list(&nodes.offline)
        ));
    }
    (!are_irreplaceable(knowledge, &(&nodes.rejected | &nodes.offline))).then(|| {
        format!(
            "the other nodes have every quorum without {}, so `trellis node replace` recovers without any loss",
            list(&nodes.rejected)
        )
    })
}

/// The next layout, with unchanged roles. It depends only on the known layouts, so concurrent requests on two nodes
/// commit the same one.
async fn draft(knowledge: Knowledge, newest: &Layout) -> Result<Layout, AdminError> {
    let left_out: BTreeSet<NodeId> = (newest.members.iter())
        .filter(|member| matches!(member.role, Role::Absent { .. }))
        .map(|member| member.id)
        .collect_tree();
    let requirements = newest.requirements();
    let plan = move || draft_forced(&knowledge, requirements, &left_out, Forced::adoption(&knowledge));
    match tokio::task::spawn_blocking(plan).await {
        Ok(Ok(draft)) => Ok(draft.next),
        failure => Err(internal_error(format!("cannot compute the next layout: {failure:?}"))),
    }
}

fn names(knowledge: &Knowledge, nodes: &BTreeSet<NodeId>) -> Vec<NodeName> {
    let member = |node: &NodeId| knowledge.newest_first().find_map(|layout| layout.member(*node));
    nodes.iter().filter_map(member).map(NodeName::of).collect()
}
