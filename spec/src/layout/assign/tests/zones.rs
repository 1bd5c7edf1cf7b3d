//! Tests of the limit on a partition's replicas in one zone.

use proptest::collection::vec as vectors;
use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};

use super::brute_force::{allowed_sets, optimum};
use super::laws::Instance;
use super::*;
use crate::layout::{initial, successor};

/// Requires four partitions on equal nodes, each of which is given as the letter of its zone.
fn cluster(zones: &str, replication_factor: u8) -> Requirements {
    let nodes = (0..).zip(zones.chars()).map(|(id, zone)| storage(id, &zone.to_string(), TIB));
    Requirements { partitions: 4, replication_factor, ..requirements(nodes.collect()) }
}

fn survives_any_zone(zones: &str, set: &[NodeId]) -> bool {
    let outside = |zone: u8| set.iter().filter(|node| zones.as_bytes()[node.0 as usize] != zone).count();
    zones.bytes().all(|zone| outside(zone) > set.len() / 2)
}

#[test]
fn limit_applies_only_if_it_is_possible_and_needed() {
    for (zones, factor, limit) in [
        ("aaabbcc", 5, Some(2)),
        ("aaabbcd", 6, Some(2)),
        ("aaabc", 5, None),
        ("aaabbb", 5, None),
        ("aaabcd", 5, None),
        ("aabbcc", 3, None),
        ("aabbcc", 4, None),
    ] {
        assert_eq!(zone_limit(&cluster(zones, factor)), limit, "{zones}, {factor}");
    }
    let mut explicit = cluster("aaabbcc", 5);
    explicit.redundancy = ZoneRedundancy::AtLeast(3);
    assert_eq!(zone_limit(&explicit), None);
}

#[test]
fn initial_layout_has_no_limit_and_its_successor_survives_any_zone() {
    let zones = "aaabbcc";
    let members = (0..).zip(zones.chars()).map(|(id, zone)| Member::test(id, &zone.to_string()));
    let first = initial(members.collect(), 5, 64).unwrap();
    let second = successor(&first, first.requirements(), BTreeMap::new()).unwrap();
    let survives =
        [&first, &second].map(|layout| layout.placement().replicas.iter().all(|set| survives_any_zone(zones, set)));
    assert_eq!(survives, [false, true]);
    assert_eq!((first.check(None), second.check(Some(&first))), (Ok(()), Ok(())));
}

#[test]
fn limit_does_not_prevent_a_removal_during_a_transition() {
    let history = History {
        previous: vec![[0, 1, 3, 5, 9].map(NodeId).to_vec(); 4],
        barred: BTreeMap::from([(Partition(0), BTreeSet::from([NodeId(4)]))]),
        ..History::default()
    };
    let (placement, _) = solve(&[], &history, &cluster("aaabbc", 5));
    assert_eq!(placement.replicas[0], [0, 1, 2, 3, 5].map(NodeId));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn limited_placement_has_the_same_optimum_as_brute_force(
        capacities in vectors(4..60_u64, 7),
        previous in vectors(vectors(0..8_u64, 3..6), 4),
        shape in 0..4_usize,
    ) {
        let (zones, factor) = [("aaabbcc", 5), ("aaaabbc", 5), ("aaabbbc", 5), ("aaabbcd", 6)][shape];
        let mut requirements = cluster(zones, factor);
        for (node, capacity_bytes) in requirements.nodes.iter_mut().zip(capacities) {
            node.role = Role::Storage { capacity_bytes };
        }
        let previous = previous.into_iter().map(|set| set.into_iter().map(NodeId).collect()).collect();
        let instance = Instance { requirements, history: History { previous, ..History::default() } };
        let mut sets = allowed_sets(&instance, 0).unwrap();
        sets.retain(|set| survives_any_zone(zones, set));
        let (placement, plan) = solve(&[], &instance.history, &instance.requirements);
        prop_assert_eq!(placement.replicas.iter().find(|set| !sets.contains(set)), None);
        prop_assert_eq!((placement.proof.partition_bytes, plan.moves), optimum(&instance, &vec![sets; 4]));
    }
}
