//! Plans the best next layout for the operator's requirements and the current state of the cluster. Planning changes
//! nothing: only an [election](trellis_cluster::transition::elect) commits a layout.
//!
//! Nodes that have been offline for a long time are *left out*: their partitions move to other nodes, if those can take
//! them. A node that was left out gets partitions again once it is back.

mod capacity;
mod disks;
pub mod draft;
mod duration;
mod footprint;
pub mod losses;
mod sizes;
mod survivors;
mod unrecoverable;

use std::collections::BTreeSet;
use std::sync::Arc;

use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::folder::NodeName;
use trellis_cluster::health::absence::long_absent_nodes;
use trellis_cluster::layouts::LayoutSnapshot;
use trellis_env::CollectTree;
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Forced, Knowledge, Layout, LayoutRequirements, Member, Partition};
use trellis_spec::quorum::{NodeId, Verdict, Vote};

pub use capacity::{CapacityCheck, CapacityError, CapacityShortfall};
pub use disks::{DiskCheck, LowDisk};
pub use draft::{Draft, DraftError, draft, draft_forced};
pub(crate) use duration::RateLimits;
pub use losses::{BucketLoss, LossOutcome, Losses, losses};
pub use sizes::{MigrationSize, PartitionSizes};
pub use survivors::{Survivors, unused_former_owners};
pub(crate) use unrecoverable::UnrecoverableBlocks;

/// Plans layouts from a snapshot of the node's layout knowledge. `IsReachable` reports whether a node is currently
/// reachable.
pub struct Planner<'a, IsReachable> {
    coordinator: &'a Coordinator,
    is_reachable: IsReachable,
    /// The layout knowledge at the time when the planner was created.
    pub known: Arc<LayoutSnapshot>,
}

/// A candidate layout, and the sizes of the partitions that it moves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The candidate layout.
    pub draft: Draft,
    /// The sizes of the partitions.
    pub stock: PartitionSizes,
}

/// A node that keeps its partitions although it has been offline for a long time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedNode {
    /// The node.
    pub node: NodeName,
    /// The reason why it keeps them.
    pub why: RetainedNodeReason,
}

/// The reason why the partitions of an offline node cannot move to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RetainedNodeReason {
    /// No layout is possible without the node.
    NoLayout(DraftError),
    /// The other nodes do not have enough capacity or free disk space.
    NoCapacity,
    /// Some of the partitions would move to nodes that are also offline.
    OthersOffline,
}

impl<'a, IsReachable: Fn(&Member) -> bool + Sync> Planner<'a, IsReachable> {
    /// Creates a planner for the successor of the newest known layout.
    pub fn new(coordinator: &'a Coordinator, is_reachable: IsReachable) -> Self {
        Planner { coordinator, is_reachable, known: coordinator.layouts().now() }
    }

    /// Plans the best layout that meets the requirements. Unless `keep_offline_nodes` is set, it leaves out nodes that
    /// have been offline for a long time, where possible. Also returns the nodes that could not be left out.
    pub async fn plan(
        &self,
        requirements: &LayoutRequirements,
        keep_offline_nodes: bool,
    ) -> (Result<Planned, DraftError>, Vec<RetainedNode>) {
        let long_offline = if keep_offline_nodes { Vec::new() } else { self.long_offline_nodes(requirements) };
        let all_nodes = [long_offline.clone()];
        // First try to leave out all long-offline nodes, because the nodes of a site go offline together. Then try each
        // node separately, because the other nodes may have capacity for the data of only some.
        let single_nodes = long_offline.iter().map(|node| vec![*node]).filter(|_| long_offline.len() > 1);
        let mut left_out = self.left_out();
        let mut best = None;
        let mut retained = Vec::new();
        for nodes in all_nodes.into_iter().chain(single_nodes).filter(|nodes| !nodes.is_empty()) {
            let mut excluded = left_out.clone();
            excluded.extend(nodes.iter().map(NodeName::id));
            let reason = match self.plan_without(requirements, &excluded).await {
                Err(error @ DraftError::Interrupted(_)) => return (Err(error), retained),
                Err(error) => RetainedNodeReason::NoLayout(error),
                Ok(planned) if planned.draft.fits(&planned.stock).is_err() => RetainedNodeReason::NoCapacity,
                Ok(planned) if DiskCheck::of(&planned.draft, &planned.stock).overflows() => {
                    RetainedNodeReason::NoCapacity
                }
                Ok(planned) if self.moves_to_unreachable_node(&planned.draft) => RetainedNodeReason::OthersOffline,
                Ok(planned) => {
                    (left_out, best) = (excluded, Some(planned));
                    if nodes.len() == long_offline.len() {
                        break;
                    }
                    continue;
                }
            };
            if let [node] = *nodes {
                retained.push(RetainedNode { node, why: reason });
            }
        }
        let planned = match best {
            Some(planned) => Ok(planned),
            None => self.plan_without(requirements, &left_out).await,
        };
        (planned, retained)
    }

    /// Plans the best layout without the nodes that `forced` declares lost.
    pub async fn plan_forced(&self, requirements: LayoutRequirements, forced: Forced) -> Result<Draft, DraftError> {
        let excluded = self.left_out();
        self.draft(move |knowledge| draft_forced(knowledge, requirements, &excluded, forced)).await
    }

    /// Plans a layout that repeats the newest one.
    pub(crate) async fn plan_unchanged(&self) -> Result<Planned, DraftError> {
        Ok(self.count(self.draft(Draft::unchanged).await?).await)
    }

    /// The nodes that are left out, or have been offline long enough for that.
    pub(crate) fn absent_nodes(&self, requirements: &LayoutRequirements) -> BTreeSet<NodeId> {
        let mut nodes = self.left_out();
        nodes.extend(self.long_offline_nodes(requirements).iter().map(NodeName::id));
        nodes
    }

    /// Counts the data in the partitions that a draft moves.
    pub async fn count(&self, draft: Draft) -> Planned {
        let sizes = PartitionSizes::count(self.coordinator, &draft).await;
        Planned { draft, stock: sizes }
    }

    async fn plan_without(
        &self,
        requirements: &LayoutRequirements,
        excluded: &BTreeSet<NodeId>,
    ) -> Result<Planned, DraftError> {
        let requirements = requirements.clone();
        let excluded = excluded.clone();
        let draft = self.draft(move |knowledge| draft(knowledge, requirements, &excluded)).await?;
        Ok(self.count(draft).await)
    }

    /// Runs `draft` on a blocking thread, because planning is slow for large clusters.
    async fn draft(
        &self,
        draft: impl FnOnce(&Knowledge) -> Result<Draft, DraftError> + Send + 'static,
    ) -> Result<Draft, DraftError> {
        let snapshot = self.known.clone();
        let planning = tokio::task::spawn_blocking(move || draft(&snapshot.peer.knowledge));
        planning.await.unwrap_or_else(|error| Err(DraftError::Interrupted(error.to_string())))
    }

    /// The nodes that were left out of the newest layout and are still unreachable.
    fn left_out(&self) -> BTreeSet<NodeId> {
        let newest = self.known.peer.knowledge.newest();
        let members = newest.into_iter().flat_map(|newest| &newest.members);
        let left_out =
            members.filter(|member| matches!(member.role, Role::Absent { .. }) && !(self.is_reachable)(member));
        left_out.map(|member| member.id).collect_tree()
    }

    /// The nodes that store data now and would continue to, but have been offline long enough to be left out.
    fn long_offline_nodes(&self, requirements: &LayoutRequirements) -> Vec<NodeName> {
        let newest = self.known.peer.knowledge.newest();
        let long_offline = long_absent_nodes(self.coordinator);
        let old_member = |member: &Member| newest.and_then(|newest| newest.member(member.id));
        let stores_data = |member: &Member| old_member(member).is_some_and(|old_member| old_member.role.stores());
        let members = requirements.members.iter().filter(|member| !member.is_witness());
        let candidates =
            members.filter(|member| member.role.stores() && stores_data(member) && long_offline.contains(&member.id));
        candidates.filter(|member| !(self.is_reachable)(member)).map(NodeName::of).collect()
    }

    /// Whether the draft moves a partition to an unreachable node.
    fn moves_to_unreachable_node(&self, draft: &Draft) -> bool {
        let mut unreachable = self.unreachable_nodes(&draft.next);
        unreachable.any(|member| draft.plan.nodes.get(&member.id).is_some_and(|node| node.change.gains > 0))
    }

    /// The storage nodes of a layout that are unreachable.
    pub fn unreachable_nodes<'l>(&'l self, layout: &'l Layout) -> impl Iterator<Item = &'l Member> {
        let members = layout.members.iter();
        members.filter(|member| member.role.stores() && !(self.is_reachable)(member))
    }

    /// The number of row partitions that would have no reachable majority in `next`.
    pub fn partitions_without_quorum(&self, next: &Layout) -> usize {
        let knowledge = Knowledge::of(next.clone());
        let is_reachable = |node| next.member(node).is_some_and(&self.is_reachable);
        let vote = |node| if is_reachable(node) { Vote::Yes } else { Vote::No };
        let has_no_quorum = |partition: &Partition| {
            let sets = knowledge.replica_sets::<NodeRules>(*partition, knowledge.view(*partition));
            sets.verdict(vote) != Verdict::Reached
        };
        next.row_partitions().filter(has_no_quorum).count()
    }
}
