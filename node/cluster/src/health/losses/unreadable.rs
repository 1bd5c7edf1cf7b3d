//! Lists the *unreadable* objects: those with a block that no reachable node can supply, but that an offline node or a
//! missing disk may have. Unlike [lost](super::objects) objects, they must not be deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_env::{CollectTree, boxed};
use trellis_spec::quorum::NodeId;

use super::objects::{LostObjects, objects_needing};
use crate::coordinator::Coordinator;
use crate::folder::NodeName;
use crate::health::condition::Inquiry;
use crate::health::reason::Reason;
use crate::health::redundancy::Redundancy;
use crate::inventory::disks::DiskState;
use crate::inventory::lost::PossibleHolders;
use crate::replica::Replica;
use crate::replica::serve::Serve;

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The objects that can be read only if one of the same nodes or disks returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UnreadableObjects {
    /// The IDs of the unreachable nodes that may have their blocks.
    pub nodes: Vec<String>,
    /// The missing or failing disks that may have their blocks.
    pub disks: Vec<NeededDisk>,
    #[serde(flatten)]
    pub objects: LostObjects,
}

/// A disk that a running node cannot read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NeededDisk {
    /// The ID of the node.
    pub node: String,
    /// The block directory. Null unless the node reports it as missing.
    pub directory: Option<String>,
}

/// The query for the possible holders of the blocks that are unavailable to a node.
#[derive(Serialize, Deserialize)]
pub(crate) struct HoldersQuery;

/// The reply to [`HoldersQuery`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HoldersReply {
    possible_holders: BTreeSet<PossibleHolders>,
}

impl Serve for HoldersQuery {
    async fn serve(self, replica: &Replica) -> Option<HoldersReply> {
        let unavailable = replica.repairs().copies.unavailable();
        let possible_holders = unavailable.values().flat_map(|blocks| blocks.keys()).cloned().collect_tree();
        Some(HoldersReply { possible_holders })
    }
}

/// The possible holders of all unavailable blocks. Only the nodes that a survey has found to be missing data are queried,
/// so a healthy cluster sends no request.
pub async fn possible_holders(coordinator: &Coordinator, survey: &Redundancy) -> BTreeSet<PossibleHolders> {
    let is_missing_data = |reason: Reason| reason != Reason::Offline && !reason.is_only_unverified();
    let incomplete = survey.lacks.iter().filter(|missing| is_missing_data(missing.why));
    let nodes = incomplete.map(|missing| missing.node).collect_tree();
    holders_known_to(coordinator, nodes).await
}

/// The possible holders of the blocks that these nodes have failed to repair or to sync.
#[boxed]
async fn holders_known_to(coordinator: &Coordinator, nodes: BTreeSet<NodeId>) -> BTreeSet<PossibleHolders> {
    let query = |node| coordinator.calls.ask_within(node, HoldersQuery, QUERY_TIMEOUT);
    let replies = join_all(nodes.into_iter().map(query)).await.into_iter().flatten();
    let mut all: BTreeSet<PossibleHolders> = replies.flat_map(|reply| reply.possible_holders).collect_tree();
    // The next attempt can be minutes away, but the blocks are readable as soon as their nodes have returned.
    let nodes: BTreeSet<NodeId> = all.iter().flat_map(|holders| holders.unreachable.clone()).collect_tree();
    let check = |node| async move { is_out_of_service(coordinator, node).await.then_some(node) };
    let absent = Vec::from_iter(join_all(nodes.into_iter().map(check)).await.into_iter().flatten());
    all.retain(|holders| !holders.failing.is_empty() || absent.iter().any(|node| holders.unreachable.contains(node)));
    all
}

/// Whether a node is disconnected from this one, or reports that it rejects all requests. Otherwise the fault is in the
/// connection of the node that has failed to fetch from it.
async fn is_out_of_service(coordinator: &Coordinator, node: NodeId) -> bool {
    if !coordinator.is_connected(node) {
        return true;
    }
    let condition = coordinator.calls.ask_within(node, Inquiry::Condition, QUERY_TIMEOUT).await;
    condition.is_some_and(|condition| condition.is_excluded || condition.closed.is_some())
}

/// Lists the unreadable objects. Examines at most `max` of them, until the monotonic time `deadline`.
#[boxed]
pub(super) async fn unreadable_objects(
    coordinator: &Coordinator,
    max: usize,
    deadline: Duration,
) -> Vec<UnreadableObjects> {
    let snapshot = coordinator.layouts().now();
    let knowledge = &snapshot.peer.knowledge;
    let name = |node: NodeId| {
        let member = knowledge.newest_first().find_map(|layout| layout.member(node));
        member.map_or_else(|| format!("{:016x}", node.0), |member| NodeName::of(member).to_string())
    };
    let members = knowledge.newest().into_iter().flat_map(|newest| &newest.members);
    let members = members.map(|member| member.id).collect_tree();
    let mut groups = Vec::new();
    let mut remaining = max;
    for holders in holders_known_to(coordinator, members).await {
        let (objects, _) = objects_needing(coordinator, &holders, remaining, deadline).await;
        remaining = remaining.saturating_sub(objects.objects.len());
        if objects == LostObjects::default() {
            continue;
        }
        let mut disks = Vec::new();
        for node in holders.failing {
            let directories = needed_directories(coordinator, node).await.into_iter();
            disks.extend(directories.map(|directory| NeededDisk { node: name(node), directory }));
        }
        groups.push(UnreadableObjects { nodes: holders.unreachable.into_iter().map(name).collect(), disks, objects });
    }
    groups
}

/// The missing directories of a node, or a single unknown one.
async fn needed_directories(coordinator: &Coordinator, node: NodeId) -> Vec<Option<String>> {
    let condition = coordinator.calls.ask_within(node, Inquiry::Condition, QUERY_TIMEOUT).await;
    let disks = condition.iter().flat_map(|condition| &condition.disks);
    let missing = disks.filter(|disk| disk.state == DiskState::Offline);
    let directories: Vec<_> = missing.map(|disk| Some(disk.directory.clone())).collect();
    if directories.is_empty() { vec![None] } else { directories }
}
