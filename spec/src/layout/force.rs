//! Forced layouts: recovery when too many nodes are lost for an election or for a partition's quorum.
//!
//! A forced layout is an ordinary next layout with two exceptions. First, it declares some nodes *lost*: every node
//! that knows it disregards them in all layouts, and they can never be members again. Second, if most of its electors
//! are lost, it is not elected, but imposed by an operator on one surviving node. The operator also chooses its
//! *epoch*, which is higher than that of any earlier forced layout.
//!
//! The older active layouts are then read through their survivors ([`ReplicaSet`](crate::quorum::ReplicaSet)). If a
//! majority survives, the quorum size is unchanged, and acknowledged values are preserved as in any transition. If
//! fewer survive, all of them must reply, because an acknowledged value may be on only one of them, or only on lost
//! nodes. A set without survivors is skipped. The [other steps of a transition](super) work as usual.
//!
//! An *adoption* is a forced layout that declares no node lost, and every partition doubtful. It accepts data
//! directories that were restored from backups. Any of them may have forgotten an acknowledged value, so all replicas of
//! the older layouts must reply.
//!
//! This is correct only if the lost nodes have really stopped. If both parts of a cluster keep running, they become two
//! clusters whose layouts have the same versions and differ only in their hashes. The higher epoch wins ([`Decree`]),
//! and nodes that followed the lower one can rejoin only as new nodes.

use alloc::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::table::{Layout, LayoutHash, Partition};
use super::view::Knowledge;
use crate::quorum::{NodeId, SurvivorLevel};

/// The number that an operator assigns to a forced layout. Zero means that no layout was forced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch(pub u64);

/// Identifies a forced layout. If two conflict, nodes follow the greater one.
///
/// Operators on disconnected sides of a cluster can choose the same epoch. The hash then breaks the tie, which is
/// arbitrary but the same on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Decree {
    /// The epoch that the operator chose, or zero if no layout was forced.
    pub epoch: Epoch,
    /// The hash of the forced layout.
    pub layout: LayoutHash,
}

/// The parameters of a forced layout, and the data that it may have lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Forced {
    /// The epoch that the operator chose. It exceeds all earlier epochs.
    pub epoch: Epoch,
    /// The nodes that are permanently excluded from all quorums and future layouts.
    pub lost: BTreeSet<NodeId>,
    /// The partitions that may have lost data.
    ///
    /// If less than a majority of an active layout survived, the latest acknowledged writes may be lost, and older
    /// versions may reappear. A block partition is also listed if a transition still depended on a lost node, because
    /// it may have been waiting for blocks that no other node has.
    pub doubtful: BTreeSet<Partition>,
    /// The partitions with no survivor in the oldest active layout. Only data that newer layouts had copied remains.
    pub gone: BTreeSet<Partition>,
}

impl Forced {
    /// Determines from `knowledge` which partitions may lose data if the nodes in `lost` are declared lost.
    pub fn assess(knowledge: &Knowledge, epoch: Epoch, lost: BTreeSet<NodeId>) -> Self {
        let mut forced = Forced { epoch, lost, doubtful: BTreeSet::new(), gone: BTreeSet::new() };
        let Some(newest) = knowledge.newest() else {
            return forced;
        };
        for partition in newest.partitions() {
            let levels = knowledge.survivors(partition, &forced.lost);
            // Data that newer layouts have not copied yet exists only in the oldest one.
            if levels.first().is_none_or(|oldest| *oldest == SurvivorLevel::None) {
                forced.gone.insert(partition);
            } else if levels.iter().any(|level| *level != SurvivorLevel::Enough)
                || newest.is_block_partition(partition) && is_in_older_layout(knowledge, partition, &forced.lost)
            {
                forced.doubtful.insert(partition);
            }
        }
        forced
    }

    /// The adoption that follows the layouts in `knowledge`.
    pub fn adoption(knowledge: &Knowledge) -> Self {
        let partitions = knowledge.newest().into_iter().flat_map(Layout::partitions);
        Forced {
            epoch: Epoch(knowledge.epoch().0.saturating_add(1)),
            doubtful: partitions.collect(),
            ..Forced::default()
        }
    }

    /// Whether this layout adopts restored data directories.
    pub fn is_adoption(&self) -> bool {
        self.lost.is_empty() && !self.doubtful.is_empty()
    }

    /// Also marks as doubtful the partitions whose transition still involves a lost node. A row there whose metadata is
    /// corrupt may then [revert](crate::register::loss::Loss::Revert).
    #[must_use]
    pub fn with_stalled_transitions(mut self, knowledge: &Knowledge) -> Self {
        let partitions = knowledge.newest().into_iter().flat_map(Layout::partitions);
        let stalled = partitions.filter(|partition| is_in_older_layout(knowledge, *partition, &self.lost));
        self.doubtful.extend(stalled);
        self
    }

    /// Whether the forced layout may have lost data in this partition.
    pub(super) fn may_have_lost_data(&self, partition: Partition) -> bool {
        self.doubtful.contains(&partition) || self.gone.contains(&partition)
    }

    /// Whether the loss in the later assessment `current` is no worse than the loss in this one.
    ///
    /// Transitions continue between drafting a layout and forcing it, so the assessment can change. For example, a
    /// partition that no longer needs an older layout may have less to lose.
    pub fn covers(&self, current: &Forced) -> bool {
        let mut doubtful = current.doubtful.iter();
        current.gone.is_subset(&self.gone) && doubtful.all(|partition| self.may_have_lost_data(*partition))
    }
}

/// Whether one of these nodes is a replica in an active layout other than the newest. A majority has every acknowledged
/// row, but if its disks have since lost a block, the new replicas wait for the unreachable nodes.
fn is_in_older_layout(knowledge: &Knowledge, partition: Partition, nodes: &BTreeSet<NodeId>) -> bool {
    let active = knowledge.replicas(partition, knowledge.view(partition));
    let older = active.iter().rev().skip(1);
    older.flatten().any(|node| nodes.contains(node))
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use super::*;
    use crate::flaw::Sound;
    use crate::layout::{Certificate, Health, Layout, LayoutVersion, Member, Refusal, Sources, View};
    use crate::quorum::{Verdict, Vote};

    const P: Partition = Partition(0);

    /// Layout 1, with replicas on the first three of five nodes.
    fn first_layout() -> Layout {
        Layout::test(5, 1, &[0, 1, 2])
    }

    /// A transition from the first three of five nodes to the last three.
    fn in_transition() -> Knowledge {
        let mut knowledge = Knowledge::of(first_layout());
        knowledge.learn(first_layout().followed_by(&[2, 3, 4])).unwrap();
        knowledge
    }

    /// Adds a forced layout that declares the nodes in `lost` lost, and assigns the partition to `replicas`.
    fn with_forced_layout(mut knowledge: Knowledge, lost: &[u64], replicas: &[u64]) -> Knowledge {
        let newest = knowledge.newest().unwrap().clone();
        let lost: BTreeSet<NodeId> = lost.iter().copied().map(NodeId).collect();
        let survivors = newest.members.iter().filter(|member| !lost.contains(&member.id));
        let members: Vec<Member> = survivors.cloned().collect();
        let index = |id: &u64| members.iter().position(|member| member.id.0 == *id).unwrap() as u16;
        let next = Layout {
            version: newest.version.next(),
            previous: newest.hash(),
            replication_factor: replicas.len() as u8,
            assignment: vec![replicas.iter().map(index).collect()],
            forced: Some(Forced::assess(&knowledge, Epoch(1), lost)),
            members,
            ..newest
        };
        knowledge.learn(next).unwrap();
        knowledge
    }

    fn is_quorum(knowledge: &Knowledge, voters: &[u64]) -> bool {
        let vote = |node: NodeId| if voters.contains(&node.0) { Vote::Yes } else { Vote::No };
        let sets = knowledge.replica_sets::<Sound>(P, knowledge.view(P));
        sets.verdict(vote) == Verdict::Reached
    }

    #[test]
    fn possible_loss_is_assessed_per_partition() {
        let knowledge = Knowledge::of(first_layout());
        let assess = |lost: &[u64]| {
            let forced = Forced::assess(&knowledge, Epoch(1), lost.iter().copied().map(NodeId).collect());
            (forced.doubtful.len(), forced.gone.len())
        };
        assert_eq!(assess(&[]), (0, 0));
        assert_eq!(assess(&[1, 4, 5]), (0, 0));
        assert_eq!(assess(&[1, 2]), (2, 0), "the row and block partitions");
        assert_eq!(assess(&[1, 2, 3]), (0, 2));
    }

    #[test]
    fn transition_may_lose_data_if_only_one_layout_keeps_a_majority() {
        let knowledge = in_transition();
        let forced = Forced::assess(&knowledge, Epoch(1), BTreeSet::from([4, 5].map(NodeId)));
        assert_eq!((forced.doubtful.len(), forced.gone.len()), (2, 0));
    }

    #[test]
    fn losing_one_old_owner_in_a_transition_puts_only_blocks_at_risk() {
        let assess = |lost: u64| Forced::assess(&in_transition(), Epoch(1), BTreeSet::from([NodeId(lost)]));
        let blocks: BTreeSet<Partition> = first_layout().block_partitions().collect();
        assert_eq!((assess(1).doubtful, assess(1).gone.len()), (blocks, 0));
        assert!(assess(5).doubtful.is_empty(), "a new owner is not a source");
    }

    #[test]
    fn assessment_covers_a_smaller_loss_but_not_a_larger_one() {
        let mut migrated = in_transition();
        let lo = LayoutVersion(2);
        let hi = LayoutVersion(2);
        for partition in first_layout().partitions() {
            migrated.adopt_view(partition, View { lo, hi });
        }
        let assess = |knowledge: &Knowledge, lost: &[u64]| {
            let lost = lost.iter().copied().map(NodeId).collect();
            Forced::assess(knowledge, Epoch(1), lost)
        };
        // With one node lost, the migration takes the blocks out of `doubtful`. With four, it moves all partitions from
        // `gone` to `doubtful`.
        for lost in [&[1][..], &[1, 2, 3, 4]] {
            let drafted = assess(&in_transition(), lost);
            let current = assess(&migrated, lost);
            assert!(drafted.covers(&drafted) && drafted.covers(&current), "{lost:?}");
            assert!(!current.covers(&drafted), "{lost:?}");
        }
        let lost = [3, 4, 5];
        let drafted = assess(&in_transition(), &lost);
        let current = assess(&migrated, &lost);
        assert!(!drafted.covers(&current), "partitions that were at risk now have no survivor");
    }

    #[test]
    fn only_a_transition_away_from_a_lost_node_counts_as_stalled() {
        let is_stalled = |knowledge: Knowledge, lost| {
            let forced = Forced::assess(&knowledge, Epoch(1), BTreeSet::from([NodeId(lost)]));
            forced.with_stalled_transitions(&knowledge).doubtful.contains(&P)
        };
        assert!(is_stalled(in_transition(), 1));
        assert!(!is_stalled(in_transition(), 5) && !is_stalled(Knowledge::of(first_layout()), 1));
        assert!(!with_forced_layout(Knowledge::of(first_layout()), &[1], &[2, 3, 4]).accepts_loss_in(P));
    }

    #[test]
    fn adoption_needs_all_replicas_and_accepts_a_loss_until_the_older_layout_retires() {
        let mut knowledge = Knowledge::of(first_layout());
        let adoption = Forced::adoption(&knowledge);
        assert_eq!(adoption.epoch, Epoch(1));
        assert!(adoption.is_adoption() && !Forced::default().is_adoption());
        let mut next = first_layout().followed_by(&[0, 1, 2]);
        next.forced = Some(adoption);
        knowledge.learn(next).unwrap();
        assert!(is_quorum(&knowledge, &[1, 2, 3]) && !is_quorum(&knowledge, &[1, 2]));
        assert!(knowledge.accepts_loss_in(P));
        let lo = LayoutVersion(2);
        let hi = LayoutVersion(2);
        knowledge.adopt_view(P, View { lo, hi });
        assert!(is_quorum(&knowledge, &[1, 2]) && !knowledge.accepts_loss_in(P));
    }

    #[test]
    fn quorum_size_is_unchanged_if_a_majority_survives() {
        let knowledge = with_forced_layout(Knowledge::of(first_layout()), &[1], &[2, 3, 4]);
        assert!(is_quorum(&knowledge, &[2, 3]));
        assert!(!is_quorum(&knowledge, &[2, 4]), "the old layout has no majority");
        assert!(!is_quorum(&knowledge, &[1, 2, 4]), "lost nodes do not count");
    }

    #[test]
    fn quorum_needs_all_survivors_if_a_majority_is_lost() {
        let knowledge = with_forced_layout(Knowledge::of(first_layout()), &[1, 2], &[3, 4, 5]);
        assert!(is_quorum(&knowledge, &[3, 4]));
        assert!(!is_quorum(&knowledge, &[4, 5]));
        let sources = Sources::of::<Sound>(&knowledge, NodeId(4), P, Health::Whole);
        assert_eq!(sources.pull_nodes(), vec![NodeId(3)]);
        assert_eq!(sources.settle_nodes(), vec![NodeId(3), NodeId(4), NodeId(5)]);
    }

    #[test]
    fn new_owners_sync_from_each_other_if_no_old_owner_survives() {
        let knowledge = with_forced_layout(Knowledge::of(first_layout()), &[1, 2, 3], &[4, 5]);
        assert!(is_quorum(&knowledge, &[4, 5]));
        let sources = Sources::of::<Sound>(&knowledge, NodeId(4), P, Health::Whole);
        assert_eq!(sources.pull_nodes(), vec![NodeId(4), NodeId(5)]);
        let certificate = |lo| Certificate::of::<Sound>(&knowledge, NodeId(4), P, lo, |_| LayoutVersion(2));
        assert_eq!(certificate(LayoutVersion(1)), None, "layout 1 has no survivors");
        assert!(certificate(LayoutVersion(2)).is_some());
    }

    #[test]
    fn retirement_needs_a_synced_majority_of_surviving_nodes() {
        let knowledge = in_transition();
        let certificate = |knowledge: &Knowledge, synced: &'static [u64]| {
            let synced = |node: NodeId| LayoutVersion(if synced.contains(&node.0) { 2 } else { 1 });
            Certificate::of::<Sound>(knowledge, NodeId(1), P, LayoutVersion(2), synced)
        };
        assert!(certificate(&knowledge, &[4, 5]).is_some());
        let one_lost = with_forced_layout(knowledge.clone(), &[5], &[1, 2, 3]);
        assert_eq!(certificate(&one_lost, &[4, 5]), None, "lost nodes do not count");
        assert!(certificate(&one_lost, &[3, 4, 5]).is_some());
        // Node 3 may have missed a write that was acknowledged by nodes 4 and 5 and by two survivors of layout 1.
        let two_lost = with_forced_layout(knowledge, &[4, 5], &[1, 2, 3]);
        assert_eq!(certificate(&two_lost, &[3, 4, 5]), None);
    }

    #[test]
    fn node_rejects_requests_once_it_learns_that_it_is_lost() {
        let knowledge = with_forced_layout(Knowledge::of(first_layout()), &[1], &[2, 3, 4]);
        let view = View { lo: LayoutVersion(1), hi: LayoutVersion(2) };
        let admit = |node| knowledge.admit::<Sound>(NodeId(node), P, view).map(|_| ());
        assert_eq!(admit(1), Err(Refusal::NotOwner(view)));
        assert_eq!(admit(2), Ok(()));
        assert_eq!(knowledge.epoch(), Epoch(1));
    }
}
