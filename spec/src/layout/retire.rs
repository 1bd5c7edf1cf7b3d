//! When the old *owners* of a partition, the nodes to which older layouts assign it, are no longer needed, and when
//! they may drop it.
//!
//! A node that has synced a partition for a layout ([`super::Sync`]) announces this to all nodes, and the announcement
//! never becomes false. Announcements from a majority of the layout's replicas form a [`Certificate`]: every previously
//! acknowledged value is on a majority of that layout, so quorums no longer need the older layouts. Raising the oldest
//! active layout needs neither consensus nor ordering, because a coordinator that does not know of it merely uses more
//! majorities than necessary until a replica informs it.
//!
//! If the layout has [shares](crate::share), a block partition needs the announcements of all its replicas, for exactly
//! that layout. A failed new owner then stalls the transition until a later layout replaces it.
//!
//! An old owner drops its rows ([`Droppable`]) only when *every* replica of the newest layout is synced. A majority
//! would suffice for reads, but would leave fewer replicas than the layout specifies (model-checked as claim C7r). A
//! failed node can therefore delay the drop until a later layout replaces it.

use serde::{Deserialize, Serialize};

use super::table::{Layout, LayoutVersion, Partition};
use super::view::Knowledge;
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, SurvivorLevel, Verdict, Vote};

/// Proof that a majority of a partition's replicas in a layout is synced for that layout. Announcements from nodes that
/// have since been declared lost do not count, because their data is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Certificate {
    partition: Partition,
    lo: LayoutVersion,
}

/// Proof that a node may delete its rows of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Droppable {
    partition: Partition,
    entered: LayoutVersion,
}

/// A node's statement that it has synced a partition for a layout. It never becomes false.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Announcement {
    /// The node that is synced.
    pub node: NodeId,
    /// The partition that it has synced.
    pub partition: Partition,
    /// The layout for which it is synced.
    pub version: LayoutVersion,
}

impl Certificate {
    /// Returns a certificate if `me` can make `lo` the oldest active layout of the partition. `synced` returns the
    /// newest layout for which a node is known to be synced.
    pub fn of<R: Rules>(
        knowledge: &Knowledge,
        me: NodeId,
        partition: Partition,
        lo: LayoutVersion,
        synced: impl Fn(NodeId) -> LayoutVersion,
    ) -> Option<Self> {
        let layout = knowledge.layout(lo)?;
        let replicas = knowledge.set::<R>(layout, partition)?;
        // A synced node has the values that were acknowledged before its sync. Later values are on a majority of this
        // layout, and if that majority is lost, they may survive only on replicas of the older layouts.
        let survivor_level = SurvivorLevel::of(replicas.nodes().len(), layout.replicas(partition).len());
        if survivor_level != SurvivorLevel::Enough && !R::has_flaw(Flaw::ForcedRetiresOnFew) {
            return None;
        }
        let has_shares = |layout: &Layout| layout.has_shares_in(partition);
        // A sync for a later layout obtains the share of that layout, which may be useless in this one.
        let counts_for_lo = |later: LayoutVersion| {
            !has_shares(layout) && !knowledge.layout(later).is_some_and(has_shares)
                || R::has_flaw(Flaw::RetireOnLaterSync)
        };
        let is_synced = |node| synced(node) == lo || synced(node) > lo && counts_for_lo(synced(node));
        // Every majority must be able to decode, so every owner needs its share. If one is lost, only a later layout
        // can replace the older ones.
        let has_share = |node: &NodeId| replicas.nodes().contains(node) && is_synced(*node);
        if has_shares(layout)
            && !layout.replicas(partition).iter().all(has_share)
            && !R::has_flaw(Flaw::RetireOnMajority)
        {
            return None;
        }
        let is_fully_synced = replicas.nodes().iter().all(|node| is_synced(*node));
        let counts_itself_alone = R::has_flaw(Flaw::RetiresAlone) && replicas.nodes().contains(&me) && is_synced(me);
        let quorum_reduction = usize::from(R::has_flaw(Flaw::RetiresEarly));
        let sets = ReplicaSets::from_iter([replicas]);
        let vote = |node| if is_synced(node) { Vote::Yes } else { Vote::No };
        let is_retirable = sets.verdict_short_of(quorum_reduction, vote) == Verdict::Reached;
        let is_retirable =
            (is_retirable || counts_itself_alone) && (is_fully_synced || !R::has_flaw(Flaw::RetiresWithAll));
        is_retirable.then_some(Certificate { partition, lo })
    }

    /// The partition to which the certificate applies.
    pub fn partition(&self) -> Partition {
        self.partition
    }

    /// The layout that can become the oldest active one.
    pub fn lo(&self) -> LayoutVersion {
        self.lo
    }
}

impl Droppable {
    /// Returns a proof if `me` has left the partition and can delete its rows. `synced` is as in [`Certificate::of`].
    pub fn of<R: Rules>(
        knowledge: &Knowledge,
        me: NodeId,
        partition: Partition,
        synced: impl Fn(NodeId) -> LayoutVersion,
    ) -> Option<Self> {
        let view = knowledge.view(partition);
        let newest = knowledge.newest()?;
        let is_retired = view.lo == view.hi || R::has_flaw(Flaw::DropsUnretired);
        let mut replicas = newest.replicas(partition).into_iter();
        let all_synced = replicas.all(|node| synced(node) >= newest.version) || R::has_flaw(Flaw::DropsEarly);
        let entered = knowledge.entered(me, partition)?;
        (is_retired && all_synced && !newest.holds(me, partition)).then_some(Droppable { partition, entered })
    }

    /// The partition whose rows can be deleted.
    pub fn partition(&self) -> Partition {
        self.partition
    }

    /// The layout at which the node had entered the partition. The rows stored under this layout can be deleted.
    pub fn entered(&self) -> LayoutVersion {
        self.entered
    }
}

/// Whether the next layout can assign `partition` to `node`.
///
/// A node cannot re-enter while a layout from before it left is still active, because it would have to discard rows
/// that this layout relies on. `lo` is the oldest layout that no certificate has retired.
///
/// A block partition with shares is exempt, so that a former owner can replace a failed one that stalls the transition.
pub fn may_enter<R: Rules>(knowledge: &Knowledge, node: NodeId, partition: Partition, lo: LayoutVersion) -> bool {
    let Some(newest) = knowledge.newest() else { return true };
    if newest.has_shares_in(partition) {
        // Entering discards no blocks or references. The node drops them only after it has retired all layouts in which
        // it was an owner, and it then rejects every view that includes one of those.
        return true;
    }
    let holds = |layout: &Layout| layout.holds(node, partition);
    let mut active = (lo.0..newest.version.0).filter_map(|version| knowledge.layout(LayoutVersion(version)));
    holds(newest) || !active.any(holds) || R::has_flaw(Flaw::ReadmitsAfterGap)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;
    use crate::layout::{Epoch, Forced, LayoutRequirements};
    use crate::share::Code;

    const P: Partition = Partition(0);
    const BLOCKS: Partition = Partition(1);

    /// A transition from nodes 1, 2 and 3 to nodes 2, 3 and 4.
    fn in_transition() -> Knowledge {
        let layout1 = Layout::test(4, 1, &[0, 1, 2]);
        let layout2 = layout1.followed_by(&[1, 2, 3]);
        let mut knowledge = Knowledge::of(layout1);
        knowledge.learn(layout2).unwrap();
        knowledge
    }

    fn synced(nodes: &'static [u64]) -> impl Fn(NodeId) -> LayoutVersion {
        |node| LayoutVersion(if nodes.contains(&node.0) { 2 } else { 1 })
    }

    #[test]
    fn a_majority_of_the_new_owners_retires_the_old_layout() {
        let mut knowledge = in_transition();
        let certificate =
            |nodes| Certificate::of::<Sound>(&in_transition(), NodeId(9), P, LayoutVersion(2), synced(nodes));
        assert_eq!(certificate(&[4]), None);
        assert_eq!(certificate(&[1, 4]), None);
        let certificate = certificate(&[2, 4]).unwrap();
        knowledge.retire(&certificate);
        assert_eq!(knowledge.view(P).lo, LayoutVersion(2));
    }

    fn copies(_: &mut Layout) {}

    fn witnessed(layout: &mut Layout) {
        layout.members[3].set_witness(true);
    }

    fn coded(layout: &mut Layout) {
        let mut requirements = LayoutRequirements {
            members: layout.members.clone(),
            replication_factor: layout.replication_factor,
            redundancy: layout.redundancy,
        };
        requirements.set_code(Some(Code::TwoOne));
        layout.members = requirements.members;
    }

    /// Whether layout 2 can become the oldest. Each of `changes` configures one layout after the first, on nodes 2, 3
    /// and 4. `announced` are the layouts for which these nodes are synced.
    fn retires(changes: &[fn(&mut Layout)], partition: Partition, announced: [u64; 3]) -> bool {
        let first = Layout::test(4, 1, &[0, 1, 2]);
        let mut knowledge = Knowledge::of(first.clone());
        for change in changes {
            let mut layout = knowledge.newest().unwrap().followed_by(&[1, 2, 3]);
            layout.members.clone_from(&first.members);
            change(&mut layout);
            knowledge.learn(layout).unwrap();
        }
        let synced = |node: NodeId| LayoutVersion(announced[node.0 as usize - 2]);
        Certificate::of::<Sound>(&knowledge, NodeId(9), partition, LayoutVersion(2), synced).is_some()
    }

    #[test]
    fn only_block_partitions_with_shares_wait_for_every_owner() {
        assert!(retires(&[copies], BLOCKS, [2, 2, 1]));
        for shares in [coded, witnessed] {
            assert!(retires(&[shares], P, [2, 2, 1]));
            assert!(!retires(&[shares], BLOCKS, [2, 2, 1]));
            assert!(retires(&[shares], BLOCKS, [2, 2, 2]));
        }
    }

    #[test]
    fn later_announcement_counts_only_if_neither_layout_has_shares() {
        assert!(retires(&[copies, copies], BLOCKS, [2, 3, 3]));
        assert!(retires(&[coded, coded], P, [2, 3, 3]));
        assert!(!retires(&[coded, copies], BLOCKS, [2, 2, 3]));
        assert!(!retires(&[copies, coded], BLOCKS, [2, 3, 3]));
    }

    #[test]
    fn layout_with_shares_and_a_lost_owner_retires_nothing() {
        fn loses_node_4(layout: &mut Layout) {
            layout.assignment = alloc::vec![alloc::vec![0, 1, 2]];
            layout.forced = Some(Forced::assess(&in_transition(), Epoch(1), [NodeId(4)].into()));
        }
        assert!(retires(&[copies, loses_node_4], BLOCKS, [2, 2, 2]));
        assert!(!retires(&[coded, loses_node_4], BLOCKS, [2, 2, 2]));
    }

    #[test]
    fn an_old_owner_keeps_its_rows_until_every_new_one_is_synced() {
        let mut knowledge = in_transition();
        let droppable =
            |knowledge: &Knowledge, me, nodes| Droppable::of::<Sound>(knowledge, NodeId(me), P, synced(nodes));
        assert_eq!(droppable(&knowledge, 1, &[2, 3, 4]), None, "layout 1 is active");
        knowledge
            .retire(&Certificate::of::<Sound>(&knowledge, NodeId(1), P, LayoutVersion(2), synced(&[2, 3])).unwrap());
        assert_eq!(droppable(&knowledge, 1, &[2, 3]), None);
        assert_eq!(droppable(&knowledge, 2, &[2, 3, 4]), None, "node 2 is still an owner");
        assert_eq!(droppable(&knowledge, 1, &[2, 3, 4]).unwrap().entered(), LayoutVersion(1));
    }

    #[test]
    fn only_block_partitions_with_shares_can_be_reentered_during_a_transition() {
        let may_reenter = |change: fn(&mut Layout), partition| {
            let first = Layout::test(4, 1, &[0, 1, 2]);
            let mut second = first.followed_by(&[1, 2, 3]);
            let mut knowledge = Knowledge::of(first);
            change(&mut second);
            knowledge.learn(second).unwrap();
            may_enter::<Sound>(&knowledge, NodeId(1), partition, LayoutVersion(1))
        };
        assert!(!may_reenter(copies, BLOCKS));
        for shares in [coded, witnessed] {
            assert!(may_reenter(shares, BLOCKS) && !may_reenter(shares, P));
        }
    }

    #[test]
    fn node_cannot_reenter_while_a_layout_from_before_it_left_is_active() {
        let knowledge = in_transition();
        let may_enter = |node, lo| may_enter::<Sound>(&knowledge, NodeId(node), P, LayoutVersion(lo));
        assert!(!may_enter(1, 1));
        assert!(may_enter(1, 2) && may_enter(2, 1) && may_enter(4, 1));
    }
}
