//! Plans the best next layout for the operator's requirements and the current state of the cluster. Planning changes
//! nothing: only an [election](trellis_cluster::transition::elect) commits a layout.
//!
//! The partitions of nodes that have been offline for a long time move to other nodes, if those can take them. Nodes
//! that were left out get partitions again once they are back.

mod capacity;
pub mod draft;
pub mod losses;
mod sizes;

use std::collections::BTreeSet;
use std::sync::Arc;

use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::folder::NodeName;
use trellis_cluster::health::absence::long_absent_nodes;
use trellis_cluster::layouts::LayoutSnapshot;
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Forced, Knowledge, Layout, LayoutRequirements, Member, Partition};
use trellis_spec::quorum::{NodeId, Verdict, Vote};

pub use capacity::{CapacityCheck, CapacityError, CapacityShortfall};
pub use draft::{Draft, DraftError, draft, draft_forced};
pub use losses::{BucketLoss, LossOutcome, Losses, losses};
pub use sizes::{MigrationSize, PartitionSizes};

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
    /// The other nodes do not have enough capacity.
    NoRoom,
    /// Some of the partitions would move to nodes that are also offline.
    OthersAway,
}

impl<'a, IsReachable: Fn(&Member) -> bool + Sync> Planner<'a, IsReachable> {
    /// Creates a planner for the successor of the newest known layout.
    pub fn new(coordinator: &'a Coordinator, is_reachable: IsReachable) -> Self {
        Planner {
            coordinator,
            is_reachable,
            known: coordinator.layouts().now(),
        }
    }

    /// Plans the best layout that meets the requirements. Unless `keeps_away` is set, it leaves out nodes that have
    /// been offline for a long time, where possible. Also returns the nodes that could not be left out.
    pub async fn plan(
        &self,
        wanted: &LayoutRequirements,
        keeps_away: bool,
    ) -> (Result<Planned, DraftError>, Vec<RetainedNode>) {
        let long_away = if keeps_away { Vec::new() } else { self.long_away(wanted) };
        let all = [long_away.clone()];
        // First try to leave out all of them, because the nodes of a site go offline together. Then try each one
        // separately, because there may be capacity for only some.
        let each = long_away.iter().map(|node| vec![*node]).filter(|_| long_away.len() > 1);
        let (mut left_out, mut best, mut stay) = (self.left_out(), None, Vec::new());
        for nodes in all.into_iter().chain(each).filter(|nodes| !nodes.is_empty()) {
            let mut away = left_out.clone();
            away.extend(nodes.iter().map(NodeName::id));
            let why = match self.plan_without(wanted, &away).await {
                Err(error @ DraftError::Interrupted(_)) => return (Err(error), stay),
                Err(error) => RetainedNodeReason::NoLayout(error),
                Ok(planned) if planned.draft.fits(&planned.stock).is_err() => RetainedNodeReason::NoRoom,
                Ok(planned) if self.moves_to_unreachable_node(&planned.draft) => RetainedNodeReason::OthersAway,
                Ok(planned) => {
                    (left_out, best) = (away, Some(planned));
                    if nodes.len() == long_away.len() {
                        break;
                    }
                    continue;
                }
            };
            if let [node] = *nodes {
                stay.push(RetainedNode { node, why });
            }
        }
        let planned = match best {
            Some(planned) => Ok(planned),
            None => self.plan_without(wanted, &left_out).await,
        };
        (planned, stay)
    }

    /// Plans the best layout without the nodes that `forced` declares lost.
    pub async fn plan_forced(&self, wanted: LayoutRequirements, forced: Forced) -> Result<Draft, DraftError> {
        let away = self.left_out();
        self.draft(move |knowledge| draft_forced(knowledge, wanted, &away, forced))
            .await
    }

    /// Counts the data in the partitions that a draft moves.
    pub async fn count(&self, draft: Draft) -> Planned {
        let stock = PartitionSizes::take(self.coordinator, &draft).await;
        Planned { draft, stock }
    }

    async fn plan_without(&self, wanted: &LayoutRequirements, away: &BTreeSet<NodeId>) -> Result<Planned, DraftError> {
        let (wanted, away) = (wanted.clone(), away.clone());
        let draft = self.draft(move |knowledge| draft(knowledge, wanted, &away)).await?;
        Ok(self.count(draft).await)
    }

    /// Runs `draft` on a blocking thread, because planning is slow for large clusters.
    async fn draft(
        &self,
        draft: impl FnOnce(&Knowledge) -> Result<Draft, DraftError> + Send + 'static,
    ) -> Result<Draft, DraftError> {
        let known = self.known.clone();
        let planning = tokio::task::spawn_blocking(move || draft(&known.peer.knowledge));
        planning
            .await
            .unwrap_or_else(|error| Err(DraftError::Interrupted(error.to_string())))
    }

    /// The nodes that were left out of the newest layout and are still unreachable.
    fn left_out(&self) -> BTreeSet<NodeId> {
        let newest = self.known.peer.knowledge.newest();
        let members = newest.into_iter().flat_map(|newest| &newest.members);
        let left_out =
            members.filter(|member| matches!(member.role, Role::Absent { .. }) && !(self.is_reachable)(member));
        left_out.map(|member| member.id).collect()
    }

    /// The nodes that store data now and would continue to, but have been offline long enough to be left out.
    fn long_away(&self, wanted: &LayoutRequirements) -> Vec<NodeName> {
        let (newest, long_away) = (self.known.peer.knowledge.newest(), long_absent_nodes(self.coordinator));
        let before = |member: &Member| newest.and_then(|newest| newest.member(member.id));
        let stored = |member: &Member| before(member).is_some_and(|before| before.role.stores());
        let members = wanted.members.iter();
        let away = members.filter(|member| member.role.stores() && stored(member) && long_away.contains(&member.id));
        away.filter(|member| !(self.is_reachable)(member))
            .map(NodeName::of)
            .collect()
    }

    /// Whether the draft moves a partition to an unreachable node.
    fn moves_to_unreachable_node(&self, draft: &Draft) -> bool {
        let mut absent = self.absent(&draft.next);
        absent.any(|member| {
            draft
                .plan
                .nodes
                .get(&member.id)
                .is_some_and(|node| node.change.gains > 0)
        })
    }

    /// The storage nodes of a layout that are unreachable.
    pub fn absent<'l>(&'l self, layout: &'l Layout) -> impl Iterator<Item = &'l Member> {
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

    /// The released name of [`Self::partitions_without_quorum`].
    #[doc(hidden)]
    pub fn out_of_reach(&self, next: &Layout) -> usize {
        self.partitions_without_quorum(next)
    }
}
