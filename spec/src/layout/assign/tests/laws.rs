//! Property tests of placement, on generated [`Requirements`] and [histories](History).

use proptest::collection::{btree_map, btree_set, vec as vectors};
use proptest::prelude::{Just, ProptestConfig, Strategy, any, prop_assert, prop_assert_eq, proptest};
use proptest::sample::{Index, select, subsequence};

use super::brute_force::{allowed_sets, size_and_moves};
use super::*;

/// A placement problem with enough nodes and zones.
#[derive(Clone, Debug)]
pub(super) struct Instance {
    pub(super) requirements: Requirements,
    pub(super) history: History,
}

/// Generates problems with up to `nodes_max` nodes, 2^`partitions_log_max` partitions and `replicas_max` replicas.
pub(super) fn instances(
    nodes_max: usize,
    partitions_log_max: u32,
    replicas_max: u8,
) -> impl Strategy<Value = Instance> {
    let specs = vectors((0..4_usize, 0..60_u64, 1..8_u64), 1..=nodes_max).prop_map(|nodes| {
        let spec = |(id, (zone, bytes, scale)): (u64, (usize, u64, u64))| match bytes {
            0 => gateway(id, ["a", "b", "c", "d"][zone]),
            bytes => storage(id, ["a", "b", "c", "d"][zone], bytes * scale),
        };
        (1..).zip(nodes).map(spec).collect::<Vec<NodeSpec>>()
    });
    let numbers = (0..=partitions_log_max, 1..=replicas_max, 0..=replicas_max);
    let solvable = (specs, numbers).prop_filter_map("too few nodes or zones", |(nodes, numbers)| {
        let (partitions_log, replication_factor, zones) = numbers;
        let redundancy = match zones {
            0 => ZoneRedundancy::Maximum,
            zones => ZoneRedundancy::AtLeast(zones),
        };
        let requirements = Requirements { nodes, partitions: 1 << partitions_log, replication_factor, redundancy };
        match assign(&requirements, &History::default()) {
            Ok(_) | Err(AssignError::CapacityTooSmall { .. }) => Some(requirements),
            Err(_) => None,
        }
    });
    solvable.prop_flat_map(move |requirements| {
        let history = histories(nodes_max as u64, &requirements);
        (Just(requirements), history).prop_map(|(requirements, history)| Instance { requirements, history })
    })
}

/// Generates an empty or arbitrary previous placement, which can include removed nodes.
fn histories(nodes_max: u64, requirements: &Requirements) -> impl Strategy<Value = History> + use<> {
    let ids: Vec<NodeId> = (1..=nodes_max + 1).map(NodeId).collect();
    let partitions = requirements.partitions as usize;
    let sets = subsequence(ids.clone(), 1..=ids.len().min(4)).prop_shuffle();
    let previous = vectors(sets, partitions).prop_flat_map(|previous| select(vec![vec![], previous.clone(), previous]));
    let partition = (0..requirements.partitions as u16).prop_map(Partition);
    let some_nodes = btree_set((0..ids.len()).prop_map(move |index| ids[index]), 0..3);
    let barred = btree_map(partition.clone(), some_nodes, 0..partitions.min(5));
    let pinned = btree_set(partition, 0..2);
    (previous, barred, pinned).prop_map(|(previous, barred, pinned)| History {
        pinned: if previous.is_empty() { BTreeSet::new() } else { pinned },
        previous,
        barred,
    })
}

/// Whether every partition is on a set that is allowed for it.
fn is_legal(instance: &Instance, replicas: &[Vec<NodeId>]) -> bool {
    let sets = (0..).zip(replicas);
    sets.fold(true, |legal, (partition, set)| {
        legal && allowed_sets(instance, partition).is_some_and(|sets| sets.contains(set))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]

    #[test]
    fn computed_placement_is_legal_and_verifies(instance in instances(9, 5, 4)) {
        if let Ok(placement) = assign(&instance.requirements, &instance.history) {
            prop_assert!(is_legal(&instance, &placement.replicas));
            let verified = check(&instance.requirements, &instance.history, &placement).unwrap();
            let (size, moves) = size_and_moves(&instance, &placement.replicas);
            prop_assert!(size >= placement.proof.partition_bytes);
            prop_assert_eq!(verified.moves(), moves);
            prop_assert_eq!(Plan::new(&[], &instance.history, &instance.requirements, &placement).moves, moves);
        }
    }

    #[test]
    fn placement_does_not_depend_on_input_order(
        (instance, shuffled) in instances(8, 4, 3).prop_flat_map(|instance| {
            let nodes = Just(instance.requirements.nodes.clone()).prop_shuffle();
            (Just(instance), nodes)
        })
    ) {
        let mut other = instance.clone();
        other.requirements.nodes = shuffled;
        other.history.previous.iter_mut().for_each(|set| set.reverse());
        prop_assert_eq!(assign(&instance.requirements, &instance.history), assign(&other.requirements, &other.history));
    }

    #[test]
    fn solving_unchanged_requirements_again_moves_nothing(instance in instances(8, 4, 3)) {
        let fresh = History::default();
        if let Ok(placement) = assign(&instance.requirements, &fresh) {
            let resolved = assign(&instance.requirements, &history_of(&placement)).unwrap();
            prop_assert_eq!(&resolved.replicas, &placement.replicas);
            prop_assert_eq!(resolved.proof.partition_bytes, placement.proof.partition_bytes);
        }
    }

    #[test]
    fn mutated_placement_verifies_only_if_it_is_still_optimal(
        instance in instances(6, 3, 3),
        changes in vectors((any::<Index>(), any::<Index>(), any::<Index>()), 1..4),
    ) {
        if let Ok(placement) = assign(&instance.requirements, &instance.history) {
            let mut changed = placement.clone();
            for (partition, replica, node) in changes {
                let set = partition.get_mut(&mut changed.replicas);
                if !set.is_empty() {
                    *replica.get_mut(set) = node.get(&instance.requirements.nodes).node;
                    set.sort();
                }
            }
            let (size, moves) = size_and_moves(&instance, &changed.replicas);
            let is_as_good = is_legal(&instance, &changed.replicas)
                && size >= placement.proof.partition_bytes
                && moves == size_and_moves(&instance, &placement.replicas).1;
            let accepted = check(&instance.requirements, &instance.history, &changed);
            prop_assert!(accepted.is_err() || is_as_good, "{:?}", accepted);
        }
    }

    #[test]
    fn forged_proof_is_rejected(instance in instances(6, 3, 3), decrease in any::<u64>(), increase in any::<u64>()) {
        let Ok(placement) = assign(&instance.requirements, &instance.history) else { return Ok(()) };
        let decrease = 1 + decrease % placement.proof.partition_bytes;
        let forgeries: [fn(&mut Placement, u64, u64); 8] = [
            |forged, _, _| forged.proof.partition_bytes -= 1,
            |forged, decrease, _| forged.proof.partition_bytes -= decrease,
            |forged, _, increase| forged.proof.partition_bytes += 1 + increase % (1 << 40),
            |forged, _, _| forged.proof.bottleneck.clear(),
            |forged, _, _| forged.replicas[0].clear(),
            |forged, _, _| forged.replicas.clear(),
            |forged, _, _| forged.replicas[0].extend_from_within(..1),
            |forged, _, _| forged.proof.left = BTreeSet::from_iter(forged.proof.left.is_empty().then_some(Partition(0))),
        ];
        for (number, forge) in forgeries.iter().enumerate() {
            let mut changed = placement.clone();
            forge(&mut changed, decrease, increase);
            prop_assert!(check(&instance.requirements, &instance.history, &changed).is_err(), "forgery {}", number);
        }
    }
}

/// Generates realistic clusters of 3 to 100 nodes in up to ten zones, before and after nodes are removed and added.
fn clusters() -> impl Strategy<Value = (Requirements, Requirements)> {
    let zone = |zone: usize| ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"][zone];
    (3..=100_usize, 1..=10_usize).prop_flat_map(move |(nodes, zones)| {
        let specs = vectors((0..zones, 1..=16_u64), nodes + 5);
        (specs, 0..=nodes / 4).prop_map(move |(specs, removed)| {
            let specs = (1..).zip(specs);
            let specs: Vec<NodeSpec> = specs.map(|(id, (index, tib))| storage(id, zone(index), tib * TIB)).collect();
            (requirements(specs[..nodes].to_vec()), requirements(specs[removed..].to_vec()))
        })
    })
}

/// `solve_change` verifies that both placements have the maximum partition size and the minimum number of moves.
fn verify_large_placements(cases: u32) {
    proptest!(ProptestConfig::with_cases(cases), |((first, second) in clusters())| {
        let (placement, plan) = solve_change(&first, &second);
        prop_assert_eq!(placement.replicas.len(), 256);
        prop_assert!(plan.moves <= 3 * 256);
    });
}

#[test]
fn placements_of_up_to_100_nodes_verify() {
    verify_large_placements(10);
}

mod extended {
    #[test]
    #[ignore = "extended"]
    fn placements_of_up_to_100_nodes_verify() {
        super::verify_large_placements(200);
    }
}
