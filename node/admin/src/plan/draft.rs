//! A layout that may follow the newest one, and what it changes.

use std::collections::BTreeSet;

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::assign::{self, AssignError, Plan, Violation};
use trellis_spec::layout::{Forced, Knowledge, Layout, Member, Unfit, Wanted, barred, fit, successor};
use trellis_spec::quorum::NodeId;

/// The next layout, and what it changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Draft {
    /// The layout before.
    pub newest: Layout,
    /// The layout.
    pub next: Layout,
    /// What it changes.
    pub plan: Plan,
}

/// Why there is none. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DraftError {
    /// What is wanted is what the newest layout is.
    Unchanged,
    /// No placement is possible.
    Assign(AssignError),
    /// What was found is not proven to be the best: the planner is wrong, and nobody shall follow it.
    NotProven(Violation),
    /// It may not follow yet.
    Unfit(Unfit),
    /// The planner ended without a result.
    Interrupted(String),
}

/// The best layout that provides what is wanted while these nodes are away, if it may follow now.
pub fn draft(knowledge: &Knowledge, wanted: Wanted, away: &BTreeSet<NodeId>) -> Result<Draft, DraftError> {
    let newest = knowledge.newest().ok_or(DraftError::Unchanged)?;
    let wanted = wanted.without(|node| away.contains(&node));
    let lo = |partition| knowledge.view(partition).lo;
    let next = successor(newest, wanted, barred(knowledge, lo)).map_err(DraftError::Assign)?;
    if next.wanted() == newest.wanted() && next.assignment == newest.assignment {
        return Err(DraftError::Unchanged);
    }
    Draft::of(knowledge, newest, next)
}

/// The best layout that provides what is wanted, without the nodes that `forced` says are lost.
pub fn draft_forced(
    knowledge: &Knowledge,
    wanted: Wanted,
    away: &BTreeSet<NodeId>,
    forced: Forced,
) -> Result<Draft, DraftError> {
    let newest = knowledge.newest().ok_or(DraftError::Unchanged)?;
    let mut wanted = wanted.without(|node| away.contains(&node));
    wanted.members.retain(|member| !forced.lost.contains(&member.id));
    let barred = barred(knowledge, |partition| knowledge.view(partition).lo);
    let next = successor(newest, wanted, barred).map_err(DraftError::Assign)?;
    let forced = Some(forced);
    Draft::of(knowledge, newest, Layout { forced, ..next })
}

impl Draft {
    /// Of a layout that may follow.
    fn of(knowledge: &Knowledge, newest: &Layout, next: Layout) -> Result<Self, DraftError> {
        next.check(Some(newest)).map_err(DraftError::NotProven)?;
        let lo = |partition| knowledge.view(partition).lo;
        fit::<NodeRules>(knowledge, &next, lo).map_err(DraftError::Unfit)?;
        let plan = Plan::new(
            &newest.demand().nodes,
            &next.past(Some(newest)),
            &next.demand(),
            &next.placement(),
        );
        Ok(Draft {
            newest: newest.clone(),
            next,
            plan,
        })
    }

    /// Nodes that store something now, and nothing then, for they are away.
    pub fn left_out(&self) -> impl Iterator<Item = &Member> {
        let stored = |member: &&Member| self.newest.member(member.id).is_some_and(|before| before.role.stores());
        let absent = self
            .next
            .members
            .iter()
            .filter(|member| matches!(member.role, assign::Role::Absent { .. }));
        absent.filter(stored)
    }
}
