//! Drafts a successor to the newest layout.

use std::collections::BTreeSet;

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::assign::{self, AssignError, Plan, Violation};
use trellis_spec::layout::{
    CandidateError, Forced, Knowledge, Layout, LayoutRequirements, Member, check_candidate, check_next_layout,
    next_layout,
};
use trellis_spec::quorum::NodeId;

use super::footprint::downloads;

/// A candidate for the next layout, and the changes that it makes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Draft {
    /// The newest layout, which the candidate would follow.
    pub newest: Layout,
    /// The candidate.
    pub next: Layout,
    /// The differences between the two layouts.
    pub plan: Plan,
}

/// The reason why no layout could be drafted. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DraftError {
    /// The newest layout already meets the requirements.
    Unchanged,
    /// No placement is possible.
    Assign(AssignError),
    /// The computed layout failed its optimality proof. This is a bug in the planner, so the layout must not be used.
    NotProven(Violation),
    /// The layout cannot follow the newest one yet.
    Unfit(CandidateError),
    /// The planning task panicked or was cancelled.
    Interrupted(String),
}

/// Drafts the best layout that meets the requirements and stores nothing on the nodes in `offline`. Fails if that
/// layout cannot follow the newest one now.
pub fn draft(
    knowledge: &Knowledge,
    requirements: LayoutRequirements,
    offline: &BTreeSet<NodeId>,
) -> Result<Draft, DraftError> {
    let newest = knowledge.newest().ok_or(DraftError::Unchanged)?;
    let requirements = requirements.without_offline(|node| offline.contains(&node));
    let next = next_layout(knowledge, newest, requirements).map_err(DraftError::Assign)?;
    if next.requirements() == newest.requirements() && next.assignment == newest.assignment {
        return Err(DraftError::Unchanged);
    }
    Draft::of(knowledge, newest, next)
}

/// Drafts the best layout that meets the requirements without the nodes that `forced` declares lost.
pub fn draft_forced(
    knowledge: &Knowledge,
    requirements: LayoutRequirements,
    offline: &BTreeSet<NodeId>,
    forced: Forced,
) -> Result<Draft, DraftError> {
    let newest = knowledge.newest().ok_or(DraftError::Unchanged)?;
    let mut requirements = requirements.without_offline(|node| offline.contains(&node));
    requirements.members.retain(|member| !forced.lost.contains(&member.id));
    let next = next_layout(knowledge, newest, requirements).map_err(DraftError::Assign)?;
    let forced = Some(forced);
    Draft::of(knowledge, newest, Layout { forced, ..next })
}

impl Draft {
    /// Drafts a successor with the requirements of the newest layout, even if that changes nothing.
    pub(crate) fn unchanged(knowledge: &Knowledge) -> Result<Self, DraftError> {
        let newest = knowledge.newest().ok_or(DraftError::Unchanged)?;
        let next = next_layout(knowledge, newest, newest.requirements()).map_err(DraftError::Assign)?;
        Draft::of(knowledge, newest, next)
    }

    /// Verifies that `next` is optimal and can follow `newest`, and computes the differences.
    fn of(knowledge: &Knowledge, newest: &Layout, next: Layout) -> Result<Self, DraftError> {
        check_next_layout(newest, &next).map_err(DraftError::NotProven)?;
        let oldest_active = |partition| knowledge.view(partition).lo;
        check_candidate::<NodeRules>(knowledge, &next, oldest_active).map_err(DraftError::Unfit)?;
        let mut nodes_before = newest.placement_requirements().nodes;
        let witness = newest.witness();
        // The capacity of a witness does not limit the size of partitions.
        if let Some(spec) = nodes_before.iter_mut().find(|spec| Some(spec.node) == witness) {
            spec.role = assign::Role::Storage { capacity_bytes: u64::MAX };
        }
        let mut plan = Plan::new(
            &nodes_before,
            &next.placement_history(Some(newest)),
            &next.placement_requirements(),
            &next.placement(),
        );
        // An owner that stays, but has to rebuild its share, counts as a move too.
        for partition in next.block_partitions() {
            let owners = newest.replicas(partition).into_iter();
            plan.moves += owners.filter(|node| downloads(newest, &next, *node, partition)).count() as u64;
        }
        plan.bytes_to_move_at_most = plan.partition_bytes_before.saturating_mul(plan.moves);
        Ok(Draft { newest: newest.clone(), next, plan })
    }

    /// The storage nodes to which the draft assigns no partitions because they are offline.
    pub fn left_out(&self) -> impl Iterator<Item = &Member> {
        let stored_data =
            |member: &&Member| self.newest.member(member.id).is_some_and(|old_member| old_member.role.stores());
        let absent = self.next.members.iter().filter(|member| matches!(member.role, assign::Role::Absent { .. }));
        absent.filter(stored_data)
    }
}
