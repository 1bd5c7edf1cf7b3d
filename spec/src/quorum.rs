//! Quorums: a majority of the partition's replicas in every active [layout](crate::layout).
//!
//! If replicas have been declared lost ([`crate::layout::Forced`]), only the survivors are consulted. The quorum size
//! is unchanged, unless there are fewer survivors than that. All of them must then reply, because an acknowledged value
//! may be on only one.
//!
//! A quorum test has three outcomes, because a coordinator must distinguish "not yet" from "never".

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};

/// The ID of a storage node within a cluster: the first bytes of the hash of its key and its disk ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

/// One replica's vote in a protocol phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Vote {
    /// The replica agreed.
    Yes,
    /// The replica rejected the request, and will not agree in this phase.
    No,
    /// The replica has not replied.
    Open,
}

/// The result of a quorum test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Verdict {
    /// A quorum has agreed.
    Reached,
    /// No quorum has agreed yet, but the outstanding replies could complete one.
    Pending,
    /// No quorum can agree, regardless of the outstanding replies.
    Impossible,
}

/// The size of a majority of `replicas`.
pub const fn majority(replicas: usize) -> usize {
    replicas / 2 + 1
}

/// The replicas of one partition in one layout that may be queried, and the number of them that form a quorum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaSet {
    nodes: Vec<NodeId>,
    needed: usize,
}

/// How much of a replica set survives when some replicas are declared lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SurvivorLevel {
    /// A majority survives, so no acknowledged write is lost.
    Enough,
    /// Only a minority survives. An acknowledged write may have been stored only on the lost replicas.
    TooFew,
    /// No replica survives, so all data is lost.
    None,
}

/// The replicas of one partition in every active layout, oldest first. A phase is complete when each set has a quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaSets(Vec<ReplicaSet>);

impl Verdict {
    /// The result for a quorum of `needed` replicas, if `yes` have agreed and `open` have not replied.
    pub const fn of(needed: usize, yes: usize, open: usize) -> Self {
        if yes >= needed {
            Verdict::Reached
        } else if yes + open >= needed {
            Verdict::Pending
        } else {
            Verdict::Impossible
        }
    }
}

impl SurvivorLevel {
    /// Classifies a set of `replicas` of which `survivors` survive.
    pub const fn of(survivors: usize, replicas: usize) -> Self {
        match survivors {
            0 => SurvivorLevel::None,
            survivors if survivors < majority(replicas) => SurvivorLevel::TooFew,
            _ => SurvivorLevel::Enough,
        }
    }
}

impl ReplicaSet {
    /// A set without lost replicas, whose quorum is a majority of `nodes`.
    pub fn all(nodes: Vec<NodeId>) -> Self {
        let needed = majority(nodes.len());
        ReplicaSet { nodes, needed }
    }

    /// The set of the surviving replicas. Its quorum is a majority of the original set or, if fewer survive, all
    /// survivors. Returns `None` if no replica survives.
    pub(crate) fn survivors_of<R: Rules>(mut nodes: Vec<NodeId>, is_lost: impl Fn(NodeId) -> bool) -> Option<Self> {
        let original_majority = majority(nodes.len());
        if R::has_flaw(Flaw::ForcedWaitsForLost) {
            return Some(ReplicaSet { nodes, needed: original_majority });
        }
        let replicas = nodes.len();
        nodes.retain(|node| !is_lost(*node));
        let needed = match SurvivorLevel::of(nodes.len(), replicas) {
            SurvivorLevel::None => return None,
            SurvivorLevel::TooFew if R::has_flaw(Flaw::ForcedSkipsLeft) => return None,
            SurvivorLevel::TooFew if R::has_flaw(Flaw::ForcedAsksOne) => 1,
            SurvivorLevel::TooFew => nodes.len(),
            SurvivorLevel::Enough if R::has_flaw(Flaw::ForcedMajorityOfLeft) => majority(nodes.len()),
            SurvivorLevel::Enough => original_majority,
        };
        Some(ReplicaSet { nodes, needed })
    }

    /// The same replicas, all of which must reply.
    pub(crate) fn unanimous(self) -> Self {
        let needed = self.nodes.len();
        ReplicaSet { needed, ..self }
    }

    /// The replicas, in the order in which they were given.
    pub fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    /// The number of replicas that form a quorum.
    pub fn quorum_size(&self) -> usize {
        self.needed
    }

    /// The same set and quorum size, with each node ID mapped by `map_id`.
    pub(crate) fn with_mapped_ids(&self, map_id: impl Fn(NodeId) -> NodeId) -> Self {
        ReplicaSet { nodes: self.nodes.iter().copied().map(map_id).collect(), needed: self.needed }
    }

    fn verdict(&self, quorum_reduction: usize, vote: &impl Fn(NodeId) -> Vote) -> Verdict {
        let needed = self.needed.saturating_sub(quorum_reduction).max(1);
        let count = |kind| self.nodes.iter().filter(|node| vote(**node) == kind).count();
        Verdict::of(needed, count(Vote::Yes), count(Vote::Open))
    }
}

impl ReplicaSets {
    /// The sets that a read queries. With sound rules, these are all sets.
    pub(crate) fn for_reads<R: Rules>(mut self) -> Self {
        if R::has_flaw(Flaw::ReadOfOldest) {
            self.0.truncate(1);
        }
        self
    }

    /// The sets of the active layouts, oldest first, without any lost replicas.
    pub fn new(sets: Vec<Vec<NodeId>>) -> Self {
        sets.into_iter().map(ReplicaSet::all).collect()
    }

    /// The replicas of all sets, sorted by ID and without duplicates.
    pub fn members(&self) -> Vec<NodeId> {
        let mut members: Vec<NodeId> = self.0.iter().flat_map(|set| set.nodes.iter().copied()).collect();
        members.sort();
        members.dedup();
        members
    }

    /// The sets, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &ReplicaSet> {
        self.0.iter()
    }

    /// Removes a node from the last `count` sets, whose quorum sizes are unchanged.
    pub(crate) fn exclude_from_last(&mut self, count: usize, node: NodeId) {
        for set in self.0.iter_mut().rev().take(count) {
            set.nodes.retain(|member| *member != node);
        }
    }

    /// Keeps only the newest set. Only flawed rules use this.
    pub(crate) fn newest_only(mut self) -> Self {
        self.0.drain(..self.0.len().saturating_sub(1));
        self
    }

    /// Tests whether every set has a quorum of `Yes` votes.
    pub fn verdict(&self, vote: impl Fn(NodeId) -> Vote) -> Verdict {
        self.verdict_short_of(0, vote)
    }

    /// Whether the replicas for which `is_counted` holds include a quorum of every set.
    pub fn has_quorum(&self, is_counted: impl Fn(NodeId) -> bool) -> bool {
        self.verdict(|node| if is_counted(node) { Vote::Yes } else { Vote::Open }) == Verdict::Reached
    }

    /// Whether some set has no quorum without the replicas for which `is_excluded` holds.
    pub fn lacks_quorum_without(&self, is_excluded: impl Fn(NodeId) -> bool) -> bool {
        self.verdict(|node| if is_excluded(node) { Vote::No } else { Vote::Open }) == Verdict::Impossible
    }

    /// Like [`verdict`](Self::verdict), but each quorum is smaller by `quorum_reduction`, which is zero except in
    /// flawed rules.
    pub(crate) fn verdict_short_of(&self, quorum_reduction: usize, vote: impl Fn(NodeId) -> Vote) -> Verdict {
        self.0.iter().map(|set| set.verdict(quorum_reduction, &vote)).max().unwrap_or(Verdict::Impossible)
    }
}

impl FromIterator<ReplicaSet> for ReplicaSets {
    fn from_iter<T: IntoIterator<Item = ReplicaSet>>(sets: T) -> Self {
        ReplicaSets(sets.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::flaw::Sound;

    fn sets(sets: &[&[u64]]) -> ReplicaSets {
        ReplicaSets::new(sets.iter().map(|set| set.iter().map(|id| NodeId(*id)).collect()).collect())
    }

    fn votes(yes: &'static [u64], no: &'static [u64]) -> impl Fn(NodeId) -> Vote {
        move |node| match (yes.contains(&node.0), no.contains(&node.0)) {
            (true, _) => Vote::Yes,
            (_, true) => Vote::No,
            _ => Vote::Open,
        }
    }

    #[test]
    fn single_set_needs_a_majority() {
        let three_replicas = sets(&[&[1, 2, 3]]);
        assert_eq!(three_replicas.verdict(votes(&[1], &[2])), Verdict::Pending);
        assert_eq!(three_replicas.verdict(votes(&[1, 3], &[2])), Verdict::Reached);
        assert_eq!(three_replicas.verdict(votes(&[1], &[2, 3])), Verdict::Impossible);
        assert_eq!(sets(&[&[1]]).verdict(votes(&[1], &[])), Verdict::Reached);
        assert_eq!(sets(&[&[1, 2]]).verdict(votes(&[1], &[])), Verdict::Pending);
    }

    #[test]
    fn every_set_needs_its_own_majority() {
        let in_transition = sets(&[&[1, 2, 3], &[3, 4, 5]]);
        assert_eq!(in_transition.verdict(votes(&[1, 2, 3], &[])), Verdict::Pending);
        assert_eq!(in_transition.verdict(votes(&[2, 3, 4], &[])), Verdict::Reached);
        assert_eq!(in_transition.verdict(votes(&[1, 2, 3], &[4, 5])), Verdict::Impossible);
        assert_eq!(in_transition.members(), vec![NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)]);
    }

    fn survivors_of(replicas: u64, lost: &'static [u64]) -> Option<ReplicaSet> {
        let nodes = (1..=replicas).map(NodeId).collect();
        ReplicaSet::survivors_of::<Sound>(nodes, |node| lost.contains(&node.0))
    }

    #[test]
    fn quorum_size_is_unchanged_if_a_majority_survives() {
        let five_replicas: ReplicaSets = survivors_of(5, &[4, 5]).into_iter().collect();
        assert_eq!(five_replicas.verdict(votes(&[1, 2], &[])), Verdict::Pending);
        assert_eq!(five_replicas.verdict(votes(&[1, 2, 3], &[])), Verdict::Reached);
        assert_eq!(five_replicas.verdict(votes(&[1, 2, 4, 5], &[])), Verdict::Pending, "lost replicas do not count");
        assert_eq!(five_replicas.verdict(votes(&[1, 2], &[3])), Verdict::Impossible);
        let three_replicas: ReplicaSets = survivors_of(3, &[2]).into_iter().collect();
        assert_eq!(three_replicas.members(), vec![NodeId(1), NodeId(3)]);
        assert_eq!(three_replicas.verdict(votes(&[1], &[])), Verdict::Pending);
    }

    #[test]
    fn quorum_needs_every_survivor_if_only_a_minority_survives() {
        let six_replicas: ReplicaSets = survivors_of(6, &[4, 5, 6]).into_iter().collect();
        assert_eq!(
            six_replicas.verdict(votes(&[1, 2], &[])),
            Verdict::Pending,
            "a majority of the survivors is not enough"
        );
        assert_eq!(six_replicas.verdict(votes(&[1, 2, 3], &[])), Verdict::Reached);
        assert_eq!(six_replicas.verdict(votes(&[1, 2, 4, 5, 6], &[])), Verdict::Pending);
        let one_survivor: ReplicaSets = survivors_of(3, &[2, 3]).into_iter().collect();
        assert_eq!(one_survivor.verdict(votes(&[1], &[])), Verdict::Reached);
        assert_eq!(survivors_of(3, &[1, 2, 3]), None);
    }

    #[test]
    fn quorum_is_impossible_without_replica_sets() {
        assert_eq!(sets(&[]).verdict(votes(&[1], &[])), Verdict::Impossible);
    }
}
