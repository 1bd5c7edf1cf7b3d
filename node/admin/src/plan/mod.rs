//! Planning the next layout: the best one for what operators want, as things are now. Nothing is decided here; an
//! [election](trellis_cluster::transition::elect) does that.
//!
//! What nodes store that have been away for long goes to others, if those can take it. Nodes that were left out and are back
//! get a part again.

pub mod draft;
pub mod losses;
mod room;
mod stock;

use std::collections::BTreeSet;
use std::sync::Arc;

use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::folder::NodeName;
use trellis_cluster::health::absence::long_absent_nodes;
use trellis_cluster::layouts::Known;
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Forced, Knowledge, Layout, Member, Partition, Wanted};
use trellis_spec::quorum::{NodeId, Verdict, Vote};

pub use draft::{Draft, DraftError, draft, draft_forced};
pub use losses::{BucketLoss, Fate, Losses, losses};
pub use room::{NoRoom, Room, TooSmall};
pub use stock::{Copies, Stock};

/// Plans with what is known of layouts when it is made. `IsHere` tells of a node whether it can be reached, at any moment.
pub struct Planner<'a, IsHere> {
    coordinator: &'a Coordinator,
    is_here: IsHere,
    /// What is known of layouts.
    pub known: Arc<Known>,
}

/// A layout that may follow, and how much there is of what it moves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The layout.
    pub draft: Draft,
    /// How much there is.
    pub stock: Stock,
}

/// A node that has been away for long, and keeps what it stores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stays {
    /// The node.
    pub node: NodeName,
    /// Why.
    pub why: WhyStays,
}

/// Why nobody takes over what a node stores that is away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhyStays {
    /// There is no layout without it.
    NoLayout(DraftError),
    /// Others have no room.
    NoRoom,
    /// Others that would get some of it are away, too.
    OthersAway,
}

impl<'a, IsHere: Fn(&Member) -> bool + Sync> Planner<'a, IsHere> {
    /// A planner for the layout after the newest one that is known now.
    pub fn new(coordinator: &'a Coordinator, is_here: IsHere) -> Self {
        Planner {
            coordinator,
            is_here,
            known: coordinator.layouts().now(),
        }
    }

    /// The best layout that provides what is wanted. Unless `keeps_away`, it is one without nodes that have been away for
    /// long, as far as there is one; those that stay are told as well.
    pub async fn plan(&self, wanted: &Wanted, keeps_away: bool) -> (Result<Planned, DraftError>, Vec<Stays>) {
        let long_away = if keeps_away { Vec::new() } else { self.long_away(wanted) };
        let all = [long_away.clone()];
        // Those of a site are away together. Otherwise each for itself: there may be room for what one of them stores.
        let each = long_away.iter().map(|node| vec![*node]).filter(|_| long_away.len() > 1);
        let (mut left_out, mut best, mut stay) = (self.left_out(), None, Vec::new());
        for nodes in all.into_iter().chain(each).filter(|nodes| !nodes.is_empty()) {
            let mut away = left_out.clone();
            away.extend(nodes.iter().map(NodeName::id));
            let why = match self.plan_without(wanted, &away).await {
                Err(error @ DraftError::Interrupted(_)) => return (Err(error), stay),
                Err(error) => WhyStays::NoLayout(error),
                Ok(planned) if planned.draft.fits(&planned.stock).is_err() => WhyStays::NoRoom,
                Ok(planned) if self.gives_to_absent(&planned.draft) => WhyStays::OthersAway,
                Ok(planned) => {
                    (left_out, best) = (away, Some(planned));
                    if nodes.len() == long_away.len() {
                        break;
                    }
                    continue;
                }
            };
            if let [node] = *nodes {
                stay.push(Stays { node, why });
            }
        }
        let planned = match best {
            Some(planned) => Ok(planned),
            None => self.plan_without(wanted, &left_out).await,
        };
        (planned, stay)
    }

    /// The best layout without the nodes that `forced` says are lost.
    pub async fn plan_forced(&self, wanted: Wanted, forced: Forced) -> Result<Draft, DraftError> {
        let away = self.left_out();
        self.draft(move |knowledge| draft_forced(knowledge, wanted, &away, forced))
            .await
    }

    /// Has everything counted that a layout moves.
    pub async fn count(&self, draft: Draft) -> Planned {
        let stock = Stock::take(self.coordinator, &draft).await;
        Planned { draft, stock }
    }

    async fn plan_without(&self, wanted: &Wanted, away: &BTreeSet<NodeId>) -> Result<Planned, DraftError> {
        let (wanted, away) = (wanted.clone(), away.clone());
        let draft = self.draft(move |knowledge| draft(knowledge, wanted, &away)).await?;
        Ok(self.count(draft).await)
    }

    /// Large clusters take a while to plan for.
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

    /// Nodes that were left out and are not back.
    fn left_out(&self) -> BTreeSet<NodeId> {
        let newest = self.known.peer.knowledge.newest();
        let members = newest.into_iter().flat_map(|newest| &newest.members);
        let left_out = members.filter(|member| matches!(member.role, Role::Absent { .. }) && !(self.is_here)(member));
        left_out.map(|member| member.id).collect()
    }

    /// Nodes that are to store something, have done so, and have been away for so long that others are to do it.
    fn long_away(&self, wanted: &Wanted) -> Vec<NodeName> {
        let (newest, long_away) = (self.known.peer.knowledge.newest(), long_absent_nodes(self.coordinator));
        let before = |member: &Member| newest.and_then(|newest| newest.member(member.id));
        let stored = |member: &Member| before(member).is_some_and(|before| before.role.stores());
        let members = wanted.members.iter();
        let away = members.filter(|member| member.role.stores() && stored(member) && long_away.contains(&member.id));
        away.filter(|member| !(self.is_here)(member))
            .map(NodeName::of)
            .collect()
    }

    /// Would somebody get something who is not here to take it?
    fn gives_to_absent(&self, draft: &Draft) -> bool {
        let mut absent = self.absent(&draft.next);
        absent.any(|member| {
            draft
                .plan
                .nodes
                .get(&member.id)
                .is_some_and(|node| node.change.gains > 0)
        })
    }

    /// Nodes that store something in a layout, and are not here.
    pub fn absent<'l>(&'l self, layout: &'l Layout) -> impl Iterator<Item = &'l Member> {
        let members = layout.members.iter();
        members.filter(|member| member.role.stores() && !(self.is_here)(member))
    }

    /// How many partitions of rows would have no majority of nodes that are here.
    pub fn out_of_reach(&self, next: &Layout) -> usize {
        let knowledge = Knowledge::of(next.clone());
        let is_here = |node| next.member(node).is_some_and(&self.is_here);
        let vote = |node| if is_here(node) { Vote::Yes } else { Vote::No };
        let lacks = |partition: &Partition| {
            let sets = knowledge.replica_sets::<NodeRules>(*partition, knowledge.view(*partition));
            sets.verdict(vote) != Verdict::Reached
        };
        next.row_partitions().filter(lacks).count()
    }
}
