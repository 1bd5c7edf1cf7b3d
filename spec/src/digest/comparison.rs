//! Determining which parts of a partition a node may be missing, from the digests of all replicas.
//!
//! The replicas report the roots of their trees ([`Tree`]). If a quorum has the same root as the comparing node, the
//! node is missing nothing: every value acknowledged before the comparison is on a quorum, the two quorums share a
//! replica, and that replica holds the same data as the node. Otherwise, the replicas with different roots report their
//! leaves, and the same argument applies to each leaf, possibly with a different quorum. The remaining leaves may be
//! incomplete, and are synced.
//!
//! A sync for a new layout starts in the same way ([`Sources::compare`](crate::layout::Sources::compare)).

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::leaves::{Digest, Leaf, LeafSet, Tree};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::stamp::Stamp;

/// The state that a digest of a partition of rows covers. A digest of a partition of blocks always covers all
/// references, and whether their data is present unless `tombstones_since_us` is `u64::MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DigestScope {
    /// Live values and recent tombstones, which replicas compare for anti-entropy repair.
    Values {
        /// The time of the oldest tombstones that are included, in microseconds.
        tombstones_since_us: u64,
    },
    /// Live values, all tombstones and promises, which a sync for a new layout compares.
    Everything,
}

impl DigestScope {
    /// All values and all tombstones, but no promises.
    pub const ALL_ROWS: DigestScope = DigestScope::Values { tombstones_since_us: 0 };
}

/// A replica's report on its copy of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Summary {
    /// The hash tree over the replica's contents.
    pub tree: Tree,
    /// For a partition of rows, the [purge watermark](crate::tombstone) at the time of the report.
    pub watermark: Stamp,
}

/// The participants in a comparison.
#[derive(Clone, Copy, Debug)]
pub struct Comparison<'a> {
    /// The node that checks its own copy. It is one of the replicas.
    pub me: NodeId,
    /// The replicas of the partition.
    pub sets: &'a ReplicaSets,
}

/// The result of comparing the roots that have been reported so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Roots {
    /// A quorum has the same root as this node.
    Alike,
    /// No quorum can have this node's root, but a quorum has replied and can be queried for leaves.
    Differing,
    /// The result depends on roots that are still outstanding.
    Open,
    /// Too few replicas will reply for any conclusion.
    TooFew,
}

impl Comparison<'_> {
    /// Evaluates the roots that have arrived. `is_silent` is true for the replicas from which no reply is expected any
    /// more.
    pub fn evaluate_roots(self, roots: &BTreeMap<NodeId, Digest>, is_silent: impl Fn(NodeId) -> bool) -> Roots {
        let count = |is_counted: &dyn Fn(&Digest) -> bool| {
            self.sets.verdict(|node| match roots.get(&node) {
                Some(root) if is_counted(root) => Vote::Yes,
                Some(_) => Vote::No,
                None if is_silent(node) => Vote::No,
                None => Vote::Open,
            })
        };
        let reported = count(&|_| true);
        let Some(local) = roots.get(&self.me) else {
            let is_impossible = reported == Verdict::Impossible || is_silent(self.me);
            return if is_impossible { Roots::TooFew } else { Roots::Open };
        };
        match (count(&|root| root == local), reported) {
            (Verdict::Reached, _) => Roots::Alike,
            (Verdict::Pending, _) | (Verdict::Impossible, Verdict::Pending) => Roots::Open,
            (Verdict::Impossible, Verdict::Reached) => Roots::Differing,
            (Verdict::Impossible, Verdict::Impossible) => Roots::TooFew,
        }
    }

    /// The leaves in which this node may be missing data, given its own summary and those of the other replicas.
    /// Returns `None` if there are too few summaries.
    pub fn suspect_leaves(self, reported: &BTreeMap<NodeId, Summary>) -> Option<LeafSet> {
        let local = &reported.get(&self.me)?.tree;
        differing_leaves(local, reported, |is_counted| self.is_quorum(is_counted))
    }

    fn is_quorum(self, is_counted: impl Fn(NodeId) -> bool) -> bool {
        let vote = |node| if is_counted(node) { Vote::Yes } else { Vote::No };
        self.sets.verdict(vote) == Verdict::Reached
    }
}

/// The leaves for which no quorum reports the same digest as `local`. Returns `None` if no quorum has reported.
pub(crate) fn differing_leaves(
    local: &Tree,
    reported: &BTreeMap<NodeId, Summary>,
    is_quorum: impl Fn(&dyn Fn(NodeId) -> bool) -> bool,
) -> Option<LeafSet> {
    if !is_quorum(&|node| reported.contains_key(&node)) {
        return None;
    }
    let is_in_sync = |leaf: &Leaf| {
        let has_same = |summary: &Summary| summary.tree.leaf(*leaf) == local.leaf(*leaf);
        reported.values().all(has_same) || is_quorum(&|node| reported.get(&node).is_some_and(has_same))
    };
    Some(Leaf::all().filter(|leaf| !is_in_sync(leaf)).collect())
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use proptest::collection::vec as vectors;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::*;

    const NODES: u64 = 5;

    fn sets() -> ReplicaSets {
        ReplicaSets::new(vec![(0..NODES).map(NodeId).collect()])
    }

    /// The tree of one node. Bit `n` of `rows[key]` is set if node `n` holds that row.
    fn tree(node: u64, rows: &[u8]) -> Tree {
        let mut tree = Tree::default();
        let stored = (0_u8..).zip(rows).filter(|(_, holders)| **holders >> node & 1 == 1);
        stored.for_each(|(key, _)| tree.add(&[key], &[]));
        tree
    }

    fn summaries(trees: impl IntoIterator<Item = (NodeId, Tree)>) -> BTreeMap<NodeId, Summary> {
        let watermark = Stamp::ZERO;
        let reported = trees.into_iter().map(|(node, tree)| (node, Summary { tree, watermark }));
        reported.collect()
    }

    fn per_node<T>(value_of: impl Fn(u64) -> T) -> BTreeMap<NodeId, T> {
        (0..NODES).map(|node| (NodeId(node), value_of(node))).collect()
    }

    proptest! {
        #[test]
        fn every_acknowledged_row_missing_on_the_node_is_in_a_suspect_leaf(
            rows in vectors(any::<u8>(), 0..12),
            reported in any::<u8>(),
        ) {
            let sets = sets();
            let me = NodeId(0);
            let comparison = Comparison { me, sets: &sets };
            let trees = per_node(|node| tree(node, &rows));
            let has_reported = |node: NodeId| node == me || reported >> node.0 & 1 == 1;
            let mut roots = per_node(|node| trees[&NodeId(node)].root());
            roots.retain(|node, _| has_reported(*node));
            let reported = summaries(trees.into_iter().filter(|(node, _)| has_reported(*node)));

            let suspects = comparison.suspect_leaves(&reported);
            prop_assert_eq!(suspects.is_some(), roots.len() > 2);
            let result = comparison.evaluate_roots(&roots, |_| true);
            let expected = match suspects {
                None => Roots::TooFew,
                Some(_) if roots.values().filter(|root| **root == roots[&me]).count() > 2 => Roots::Alike,
                Some(_) => Roots::Differing,
            };
            prop_assert_eq!(result, expected);
            let Some(suspects) = suspects else { return Ok(()) };
            for (key, holders) in (0_u8..).zip(&rows) {
                let is_acknowledged = (holders & 0b11111).count_ones() > 2;
                if is_acknowledged && holders & 1 == 0 {
                    prop_assert!(result != Roots::Alike && suspects.has(Leaf::of(&[key])));
                }
            }
        }
    }

    #[test]
    fn leaf_is_suspect_only_if_no_quorum_agrees_on_it() {
        let sets = sets();
        let me = NodeId(0);
        let comparison = Comparison { me, sets: &sets };
        // Different quorums agree with this node on the first two rows. On the last row, no quorum agrees with it.
        let rows = [0b00111, 0b11001, 0b11111, 0b00011];
        let trees = per_node(|node| tree(node, &rows));
        let roots = per_node(|node| trees[&NodeId(node)].root());
        assert_eq!(comparison.evaluate_roots(&roots, |_| false), Roots::Differing);
        let suspects: Vec<Leaf> = comparison.suspect_leaves(&summaries(trees)).unwrap().iter().collect();
        assert_eq!(suspects, [Leaf::of(&[3])]);
    }

    #[test]
    fn comparison_waits_while_outstanding_roots_could_form_a_quorum() {
        let sets = sets();
        let me = NodeId(0);
        let comparison = Comparison { me, sets: &sets };
        let mut roots = BTreeMap::from([(NodeId(1), Digest([1; 8])), (NodeId(2), Digest([1; 8]))]);
        assert_eq!(comparison.evaluate_roots(&roots, |_| false), Roots::Open, "the node's own root is outstanding");
        assert_eq!(
            comparison.evaluate_roots(&roots, |node| node == me),
            Roots::TooFew,
            "the node's own root will not arrive"
        );
        roots.insert(me, Digest([2; 8]));
        assert_eq!(comparison.evaluate_roots(&roots, |_| false), Roots::Open);
        assert_eq!(comparison.evaluate_roots(&roots, |node| node == NodeId(4)), Roots::Differing);
        let two_roots = BTreeMap::from([(me, Digest([2; 8])), (NodeId(1), Digest([1; 8]))]);
        assert_eq!(comparison.evaluate_roots(&two_roots, |node| node == NodeId(4)), Roots::Open);
        assert_eq!(comparison.evaluate_roots(&two_roots, |node| node > NodeId(1)), Roots::TooFew);
        roots.insert(NodeId(3), Digest([2; 8]));
        roots.insert(NodeId(4), Digest([2; 8]));
        assert_eq!(comparison.evaluate_roots(&roots, |_| false), Roots::Alike);
    }
}
