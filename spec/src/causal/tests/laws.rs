//! Property tests of [`VersionVector`], a set of write identifiers ([`Dot`]), and of merging K2V writes.

use alloc::collections::BTreeSet;

use proptest::collection::{btree_set, vec as vec_of};
use proptest::prelude::{Just, Strategy, any, proptest};

use super::*;

/// Generates dots whose numbers are near zero or near `u64::MAX`.
fn any_dot() -> impl Strategy<Value = Dot> {
    (0..3_u64, 0..12_u64).prop_map(|(by, number)| dot(by, number.wrapping_sub(4)))
}

fn vector(dots: impl IntoIterator<Item = Dot>) -> VersionVector {
    let mut vector = VersionVector::default();
    dots.into_iter().for_each(|dot| vector.insert(dot));
    vector
}

/// Generates writes to two items. Each replaces some of the earlier writes of its item.
fn writes() -> impl Strategy<Value = Vec<(Key, Value<Bytes>)>> {
    vec_of((0..2_u8, any::<u8>()), 1..8).prop_map(|writes| {
        let write = |(index, (key, replaced_mask)): (usize, &(Key, u8))| {
            let replaces = (0..index).filter(|earlier| writes[*earlier].0 == *key && replaced_mask >> earlier & 1 == 1);
            let replaces: Vec<u64> = replaces.map(|earlier| earlier as u64 + 1).collect();
            (*key, value(index as u64 + 1, &replaces))
        };
        writes.iter().enumerate().map(write).collect()
    })
}

/// A replica that has received the writes whose bit is set.
fn node_with(writes: &[(Key, Value<Bytes>)], received: u8) -> Node {
    let mut node = Node::default();
    let received = writes.iter().filter(|(_, value)| received >> (value.dot.number - 1) & 1 == 1);
    received.for_each(|(key, value)| node.write(*key, value));
    node
}

/// The durable state, without the records of writes that were replaced before they arrived, which are pruned later.
fn state(mut node: Node) -> (VersionVector, BTreeMap<Key, ItemRows<Bytes>>) {
    node.prune();
    (node.replica.vector().clone(), node.rows)
}

fn join(mut node: Node, source: &Node) -> Node {
    node.repair(source);
    node
}

proptest! {
    #![proptest_config(seeded_config())]

    #[test]
    fn vector_is_an_exact_set(a in vec_of(any_dot(), 0..30), b in btree_set(any_dot(), 0..20), probe in any_dot()) {
        let left = vector(a.clone());
        let right = vector(b.clone());
        let mut a = BTreeSet::from_iter(a);
        assert_eq!(left, vector(a.clone()));
        assert_eq!(left.contains(probe), a.contains(&probe));
        assert_eq!(left.intersection(&right), vector(&a & &b));
        let mut union = left.clone();
        union.merge(&right);
        assert_eq!(union, vector(&a | &b));
        let mut rest = left;
        rest.remove(probe);
        a.remove(&probe);
        assert_eq!(rest, vector(a));
    }

    #[test]
    fn collecting_dots_equals_inserting_them(dots in vec_of(any_dot(), 0..30)) {
        assert_eq!(VersionVector::from_iter(dots.clone()), vector(dots));
    }

    #[test]
    fn vector_and_marker_cover_exactly_their_subsets(
        dots in btree_set(any_dot(), 0..20),
        subset_mask in any::<u32>(),
        extra in any_dot(),
    ) {
        let subset = dots.iter().enumerate().filter(|(index, _)| subset_mask >> index & 1 == 1);
        let all = vector(dots.clone());
        let mut other = vector(subset.map(|(_, dot)| *dot));
        let marker = Marker(all.clone());
        assert!(all.contains_all(&other) && marker.covers(&other));
        assert_eq!(other.contains_all(&all), other == all);
        other.insert(extra);
        assert_eq!(all.contains_all(&other), dots.contains(&extra));
        assert_eq!(marker.covers(&other), dots.contains(&extra));
    }

    #[test]
    fn order_and_repetition_of_writes_do_not_matter(
        (writes, shuffled) in writes().prop_flat_map(|writes| {
            (Just(writes.clone()), Just([&writes[..], &writes].concat()).prop_shuffle())
        })
    ) {
        let node = node_with(&shuffled, u8::MAX);
        for key in 0..2 {
            let is_replaced = |dot| writes.iter().any(|(_, value)| value.entry.replaces.contains(&dot));
            let surviving = writes.iter().filter(|(write_key, value)| *write_key == key && !is_replaced(value.dot));
            assert_eq!(node.numbers(key), Vec::from_iter(surviving.map(|(_, value)| value.dot.number)));
        }
        assert_eq!(state(node), state(node_with(&writes, u8::MAX)));
    }

    #[test]
    fn sync_is_commutative_associative_and_idempotent(writes in writes(), received in any::<[u8; 3]>()) {
        let [a, b, c] = received.map(|received| node_with(&writes, received));
        let ab = join(a.clone(), &b);
        assert_eq!(state(ab.clone()), state(node_with(&writes, received[0] | received[1])));
        assert_eq!(state(ab.clone()), state(join(b.clone(), &a)));
        assert_eq!(state(join(ab, &c)), state(join(a.clone(), &join(b, &c))));
        assert_eq!(state(join(a.clone(), &a)), state(a));
    }

    #[test]
    fn undisturbed_read_needs_at_most_two_offers_with_one_replica_down(writes in writes(), received in any::<[u8; 3]>()) {
        let mut cluster = Cluster {
            nodes: received.map(|received| node_with(&writes, received)),
            ..Cluster::default()
        };
        let siblings = cluster.read(KEY, &[0, 1]);
        let offers = cluster.requests.iter().filter(|request| matches!(request, Request::Offer(_)));
        assert!(offers.count() <= 2);
        assert_eq!(siblings.values(), node_with(&writes, received[0] | received[1]).rows(KEY).to_values());
    }
}
