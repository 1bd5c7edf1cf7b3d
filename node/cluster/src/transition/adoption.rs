//! [Adopts](trellis_spec::layout::Forced::adoption) data directories that were restored from backups.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::{Knowledge, Layout};
use trellis_spec::quorum::{NodeId, Verdict, Vote};

use super::elect::{ElectError, ElectionResult, can_trust_electors, check_force, run_election, store_elected};
use crate::coordinator::Coordinator;
use crate::peers::active_layouts::active_layouts;
use crate::peers::trust::acceptance::RecallQuery;
use crate::peers::trust::{PeerTrust, Standing};

/// The members of the active layouts that matter for an adoption.
#[derive(Debug, Default)]
pub struct RestoredNodes {
    /// The nodes that are rejected as older copies.
    pub rejected: BTreeSet<NodeId>,
    /// The storage nodes that did not reply.
    pub offline: BTreeSet<NodeId>,
}

/// Learns the newest layout from any reachable node, and then queries all members.
pub async fn find_restored_nodes(coordinator: &Coordinator) -> RestoredNodes {
    coordinator.calls.exchange_with_all().await;
    let snapshot = coordinator.layouts().now();
    let mut members = BTreeSet::new();
    let mut storage = BTreeSet::new();
    for member in active_layouts(&snapshot).flat_map(|layout| &layout.members) {
        if !snapshot.peer.knowledge.lost().contains(&member.id) {
            members.insert(member.id);
            storage.extend(member.role.stores().then_some(member.id));
        }
    }
    let members = Vec::from_iter(members);
    let replies = join_all(members.clone().into_iter().map(|node| standing_of(coordinator, node))).await;
    let mut nodes = RestoredNodes::default();
    for (node, reply) in members.into_iter().zip(replies) {
        match reply {
            Some(standing) => nodes.rejected.extend(standing.is_older_copy.then_some(node)),
            None => nodes.offline.extend(storage.get(&node)),
        }
    }
    nodes
}

/// Returns `None` without a reply.
async fn standing_of(coordinator: &Coordinator, node: NodeId) -> Option<Standing> {
    if node == coordinator.me() {
        return coordinator.replica.peer_trust().map(PeerTrust::standing);
    }
    let (_, standing) = coordinator.calls.send_once(node, &RecallQuery).await?;
    Some(standing)
}

/// Whether these nodes cannot be replaced, because the others are no quorum of the electors or of some partition.
pub fn are_irreplaceable(knowledge: &Knowledge, nodes: &BTreeSet<NodeId>) -> bool {
    let vote = |node| if nodes.contains(&node) { Vote::No } else { Vote::Yes };
    let has_quorum = |partition| {
        let sets = knowledge.replica_sets::<NodeRules>(partition, knowledge.view(partition));
        sets.verdict(vote) == Verdict::Reached
    };
    let mut partitions = knowledge.newest().into_iter().flat_map(Layout::partitions);
    !can_trust_electors(knowledge, nodes) || !partitions.all(has_quorum)
}

/// Makes the adoption `next` the next layout.
pub async fn adopt(
    coordinator: &Coordinator,
    next: &Layout,
    nodes: &RestoredNodes,
) -> Result<ElectionResult, ElectError> {
    let snapshot = check_force(coordinator, next, next.forced.as_ref().ok_or(ElectError::Changed)?)?;
    let knowledge = &snapshot.peer.knowledge;
    // Nodes that can elect a layout may be voting on another one.
    if can_trust_electors(knowledge, &(&nodes.rejected | &nodes.offline)) {
        return run_election(coordinator, knowledge, next).await;
    }
    store_elected(coordinator, next).await?;
    Ok(ElectionResult::Won)
}
