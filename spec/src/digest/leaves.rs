//! A two-level hash tree over a node's replica of a partition.
//!
//! Each row, or each block reference, belongs to one leaf. Replicas compare their roots, then their leaves if the roots
//! differ, and sync the leaves that differ ([`crate::digest::comparison`]). A row's leaf depends only on the hash of
//! its key. All replicas therefore agree on it regardless of their other contents, and leaves are of similar size even
//! if keys are similar. With about a thousand leaves, no intermediate level is needed.
//!
//! A leaf's digest is the sum of the hashes of its entries. Entries can be added and subtracted in any order, so a node
//! updates the tree with each change to a row.
//!
//! # Collisions
//!
//! Two different leaves have the same 64-bit sum with a probability of about 10^-19. At a million differences per
//! second, that is once in half a million years. A client cannot cause a collision by choosing keys, because an entry's
//! hash also covers the ballot, which is assigned later, and the operation ID, which is not disclosed. An attacker who
//! learned both values for all of their own rows could delete some rows so that the remaining hashes sum to zero,
//! regardless of the width of the sum. This would only delay the repair of a replica that is missing exactly those rows
//! and nothing else in their leaf.

use alloc::vec::Vec;
use core::fmt::{self, Debug, Display, Formatter};

use blake2::digest::consts::U8;
use blake2::{Blake2b, Digest as _};
use serde::{Deserialize, Serialize};

use crate::quorum::NodeId;

/// The number of leaves per partition. One differing row causes about a thousandth of the partition to be compared. A
/// message with all leaves takes 10 KiB, and a set of leaves at most 160 bytes.
pub const LEAVES: u16 = 1024;

type Hash = Blake2b<U8>;

/// One leaf of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Leaf(u16);

/// A set of leaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeafSet([u32; LEAVES as usize / WORD_BITS]);

const WORD_BITS: usize = u32::BITS as usize;

/// The part of a partition that a request covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Extent {
    /// The entire partition.
    Everything,
    /// The entries in these leaves.
    Leaves(LeafSet),
}

/// The digest of a leaf or a tree, which is equal for equal contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 8]);

/// The digests of a partition's leaves, in order. Empty leaves are omitted, so the tree of a small partition is small.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<(Leaf, Digest)>")]
pub struct Tree(Vec<(Leaf, Digest)>);

/// The error for a list of leaves that are out of range, out of order or empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotATree;

impl Leaf {
    /// The leaf that contains this key. The key of a block reference is the block's hash.
    pub fn of(key: &[u8]) -> Self {
        let [low, high, ..]: [u8; 8] = Hash::digest(key).into();
        Leaf(u16::from_le_bytes([low, high]) % LEAVES)
    }

    /// Every leaf.
    pub fn all() -> impl Iterator<Item = Leaf> {
        (0..LEAVES).map(Leaf)
    }

    fn index(self) -> usize {
        usize::from(self.0)
    }
}

impl LeafSet {
    /// Adds a leaf to the set.
    pub fn insert(&mut self, leaf: Leaf) {
        self.0[leaf.index() / WORD_BITS] |= 1 << (leaf.index() % WORD_BITS);
    }

    /// Whether the set contains `leaf`.
    pub fn has(&self, leaf: Leaf) -> bool {
        self.0[leaf.index() / WORD_BITS] & 1 << (leaf.index() % WORD_BITS) != 0
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        *self == LeafSet::default()
    }

    /// The intersection of the two sets.
    pub fn intersection(mut self, other: &LeafSet) -> Self {
        self.0.iter_mut().zip(other.0).for_each(|(word, mask)| *word &= mask);
        self
    }

    /// The leaves in the set, in order.
    pub fn iter(&self) -> impl Iterator<Item = Leaf> {
        Leaf::all().filter(|leaf| self.has(*leaf))
    }

    /// The number of leaves in the set.
    pub fn count(&self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }
}

impl Extend<Leaf> for LeafSet {
    fn extend<T: IntoIterator<Item = Leaf>>(&mut self, leaves: T) {
        leaves.into_iter().for_each(|leaf| self.insert(leaf));
    }
}

impl FromIterator<Leaf> for LeafSet {
    fn from_iter<T: IntoIterator<Item = Leaf>>(leaves: T) -> Self {
        let mut set = LeafSet::default();
        set.extend(leaves);
        set
    }
}

impl Extent {
    /// Whether the extent contains the entry with this key.
    pub fn has(&self, key: &[u8]) -> bool {
        match self {
            Extent::Everything => true,
            Extent::Leaves(leaves) => leaves.has(Leaf::of(key)),
        }
    }
}

impl Digest {
    fn from_sum(sum: u64) -> Self {
        Digest(sum.to_le_bytes())
    }

    fn sum(self) -> u64 {
        u64::from_le_bytes(self.0)
    }
}

impl Tree {
    /// Adds an entry. The fields in `fields` are hashed without separators, so their lengths must be the same for all
    /// entries of a tree.
    pub fn add(&mut self, key: &[u8], fields: &[&[u8]]) {
        self.add_to_leaf(Leaf::of(key), hash(key, fields));
    }

    /// Removes an entry that was added with the same arguments.
    pub fn remove(&mut self, key: &[u8], fields: &[&[u8]]) {
        self.add_to_leaf(Leaf::of(key), hash(key, fields).wrapping_neg());
    }

    /// Adds all entries of another tree.
    pub fn add_all(&mut self, other: &Tree) {
        other.0.iter().for_each(|(leaf, digest)| self.add_to_leaf(*leaf, digest.sum()));
    }

    /// Mixes the node's ID into every leaf that is non-empty in `other`, so that those leaves match on no other node.
    pub fn salt_leaves(&mut self, other: &Tree, node: NodeId) {
        let salt = |digest: &Digest| hash(&digest.0, &[&node.0.to_le_bytes()]);
        other.0.iter().for_each(|(leaf, digest)| self.add_to_leaf(*leaf, salt(digest)));
    }

    fn add_to_leaf(&mut self, leaf: Leaf, delta: u64) {
        let changed = Digest::from_sum(self.leaf(leaf).sum().wrapping_add(delta));
        match self.position(leaf) {
            Ok(at) if changed == Digest::default() => _ = self.0.remove(at),
            Ok(at) => self.0[at].1 = changed,
            Err(_) if changed == Digest::default() => {}
            Err(at) => self.0.insert(at, (leaf, changed)),
        }
    }

    /// The digest of the entire tree.
    pub fn root(&self) -> Digest {
        let mut hash = Hash::new();
        for (leaf, digest) in &self.0 {
            hash.update(leaf.0.to_le_bytes());
            hash.update(digest.0);
        }
        Digest(hash.finalize().into())
    }

    /// The digest of one leaf.
    pub fn leaf(&self, leaf: Leaf) -> Digest {
        self.position(leaf).map_or(Digest::default(), |at| self.0[at].1)
    }

    /// The index of a leaf or, if it is empty, the index at which it would be inserted.
    fn position(&self, leaf: Leaf) -> Result<usize, usize> {
        self.0.binary_search_by_key(&leaf, |(leaf, _)| *leaf)
    }
}

/// The hash of one entry.
pub(crate) fn hash(key: &[u8], fields: &[&[u8]]) -> u64 {
    let mut hash = Hash::new_with_prefix((key.len() as u64).to_le_bytes());
    hash.update(key);
    fields.iter().for_each(|part| hash.update(part));
    u64::from_le_bytes(hash.finalize().into())
}

impl Debug for Tree {
    /// Prints only the root, because a thousand digests would be unreadable.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tree").field(&self.root()).finish()
    }
}

impl TryFrom<Vec<(Leaf, Digest)>> for Tree {
    type Error = NotATree;

    fn try_from(leaves: Vec<(Leaf, Digest)>) -> Result<Self, NotATree> {
        let is_valid = |(leaf, digest): &(Leaf, Digest)| leaf.0 < LEAVES && *digest != Digest::default();
        let is_tree = leaves.iter().all(is_valid) && leaves.is_sorted_by(|(first, _), (next, _)| first < next);
        is_tree.then_some(Tree(leaves)).ok_or(NotATree)
    }
}

impl Display for NotATree {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "invalid Merkle tree leaves")
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::vec;

    use proptest::collection::{btree_map, vec as vectors};
    use proptest::prelude::{Strategy, any, prop_assert, prop_assert_eq, proptest};
    use proptest::sample::Index;

    use super::*;

    type Rows = BTreeMap<Vec<u8>, u8>;

    fn rows() -> impl Strategy<Value = Rows> {
        btree_map(vectors(any::<u8>(), 0..6), any::<u8>(), 1..60)
    }

    fn tree<'a>(rows: impl IntoIterator<Item = (&'a Vec<u8>, &'a u8)>) -> Tree {
        let mut tree = Tree::default();
        rows.into_iter().for_each(|(key, value)| tree.add(key, &[&[*value]]));
        tree
    }

    fn differing(first: &Tree, other: &Tree) -> Vec<Leaf> {
        Leaf::all().filter(|leaf| first.leaf(*leaf) != other.leaf(*leaf)).collect()
    }

    proptest! {
        #[test]
        fn one_differing_row_changes_only_the_root_and_its_leaf(rows in rows(), at in any::<Index>(), delta in 1_u8..) {
            let (key, value) = rows.iter().nth(at.index(rows.len())).unwrap();
            let mut without_row = rows.clone();
            let mut changed = rows.clone();
            without_row.remove(key);
            changed.insert(key.clone(), value.wrapping_add(delta));
            let full_tree = tree(&rows);
            for other in [tree(&without_row), tree(&changed)] {
                prop_assert_eq!(differing(&full_tree, &other), [Leaf::of(key)]);
                prop_assert!(full_tree.root() != other.root());
            }
            prop_assert_eq!(tree(&rows).root(), full_tree.root());
        }

        #[test]
        fn tree_depends_only_on_the_current_entries(
            steps in vectors((0..8_u8, any::<u8>()), 0..60),
            other_rows in rows(),
        ) {
            let mut changed = Tree::default();
            let mut expected = Rows::new();
            for (key, value) in steps {
                let key = vec![key];
                // Repeating the current value removes the entry.
                let after = Some(value).filter(|value| expected.get(&key) != Some(value));
                if let Some(after) = after {
                    changed.add(&key, &[&[after]]);
                }
                if let Some(before) = expected.remove(&key) {
                    changed.remove(&key, &[&[before]]);
                }
                expected.extend(after.map(|after| (key, after)));
                prop_assert_eq!(&changed, &tree(&expected));
            }
            prop_assert_eq!(&tree(expected.iter().rev()), &changed);
            let mut all = changed;
            all.add_all(&tree(&other_rows));
            prop_assert_eq!(all, tree(expected.iter().chain(&other_rows)));
        }

        #[test]
        fn salting_makes_exactly_the_given_leaves_differ_between_nodes(rows in rows(), salted_rows in rows()) {
            let full_tree = tree(&rows);
            let others = tree(&salted_rows);
            let salted_tree = |node| {
                let mut tree = full_tree.clone();
                tree.salt_leaves(&others, NodeId(node));
                tree
            };
            let leaves: LeafSet = salted_rows.keys().map(|key| Leaf::of(key)).collect();
            for (first, other) in [(salted_tree(1), salted_tree(2)), (salted_tree(1), full_tree.clone())] {
                prop_assert_eq!(differing(&first, &other), leaves.iter().collect::<Vec<_>>());
            }
            prop_assert_eq!(salted_tree(1), salted_tree(1));
        }

        #[test]
        fn complementary_extents_cover_each_key_exactly_once(rows in rows(), split_at in 0..=LEAVES) {
            let (lower, others): (Vec<Leaf>, Vec<Leaf>) = Leaf::all().partition(|leaf| leaf.0 < split_at);
            let halves = [lower, others].map(|leaves| Extent::Leaves(leaves.into_iter().collect()));
            for key in rows.keys() {
                prop_assert_eq!(halves.iter().filter(|half| half.has(key)).count(), 1);
                prop_assert!(Extent::Everything.has(key));
            }
            // A leaf's digest depends only on the rows in that leaf.
            let half_trees = halves.map(|half| tree(rows.iter().filter(|(key, _)| half.has(key))));
            let full_tree = tree(&rows);
            let empty = Tree::default();
            for leaf in Leaf::all() {
                let reported: Vec<Digest> = half_trees.iter().map(|half| half.leaf(leaf)).collect();
                prop_assert!(reported.contains(&full_tree.leaf(leaf)) && reported.contains(&empty.leaf(leaf)));
            }
        }
    }

    #[test]
    fn similar_keys_are_spread_over_all_leaves() {
        let keys = (0..20_000_u32).map(|number| [&[b'o'; 17][..], &number.to_be_bytes()].concat());
        let mut counts = BTreeMap::<Leaf, usize>::new();
        keys.for_each(|key| *counts.entry(Leaf::of(&key)).or_default() += 1);
        assert_eq!(counts.len(), usize::from(LEAVES));
        assert!(counts.values().all(|count| *count < 60), "expected about twenty keys per leaf");
    }

    #[test]
    fn leaf_set_contains_exactly_the_inserted_leaves() {
        let is_chosen = |leaf: &Leaf| leaf.0.is_multiple_of(7) || leaf.0 == LEAVES - 1;
        let set: LeafSet = Leaf::all().filter(is_chosen).collect();
        assert!(Leaf::all().all(|leaf| set.has(leaf) == is_chosen(&leaf)));
        assert_eq!(set.count() as usize, Leaf::all().filter(is_chosen).count());
        assert!(LeafSet::default().is_empty() && !set.is_empty());
    }

    #[test]
    fn intersection_keeps_the_leaves_in_both_sets() {
        let every = |nth: u16| Leaf::all().filter(move |leaf| leaf.0.is_multiple_of(nth));
        let twos: LeafSet = every(2).collect();
        let threes: LeafSet = every(3).collect();
        assert_eq!(twos.intersection(&threes), every(6).collect());
    }

    #[test]
    fn unordered_empty_or_out_of_range_leaves_are_rejected() {
        let leaf = |leaf, sum| (Leaf(leaf), Digest::from_sum(sum));
        let valid = vec![leaf(0, 1), leaf(7, 2), leaf(LEAVES - 1, 1)];
        assert_eq!(Tree::try_from(valid.clone()), Ok(Tree(valid)));
        for invalid in [[leaf(7, 1), leaf(7, 2)], [leaf(7, 1), leaf(6, 2)], [leaf(1, 1), leaf(2, 0)]] {
            assert_eq!(Tree::try_from(invalid.to_vec()), Err(NotATree));
        }
        assert_eq!(Tree::try_from(vec![leaf(LEAVES, 1)]), Err(NotATree));
    }
}
