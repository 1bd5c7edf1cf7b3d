//! Tests of the constraints on a placement: a [barred] node must not receive a partition, and a *pinned* partition must
//! stay on its nodes.

use super::*;

fn nodes(ids: &[u64]) -> Vec<NodeSpec> {
    ids.iter().map(|id| storage(*id, &format!("{id}"), TIB)).collect()
}

/// Requires four partitions on these nodes.
fn four_partitions_on(ids: &[u64]) -> Requirements {
    Requirements { partitions: 4, ..requirements(nodes(ids)) }
}

fn ids(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().map(|id| NodeId(*id)).collect()
}

#[test]
fn nodes_that_left_in_an_active_layout_are_barred() {
    assert_eq!(barred(&[]), BTreeSet::new());
    assert_eq!(barred(&[ids(&[1, 2, 3])]), BTreeSet::new());
    let chain = [ids(&[1, 2, 3]), ids(&[1, 2, 4]), ids(&[1, 4, 5])];
    assert_eq!(barred(&chain), BTreeSet::from([NodeId(2), NodeId(3)]));
}

#[test]
fn barred_node_does_not_get_the_partition() {
    let barred = BTreeMap::from([(Partition(1), BTreeSet::from([NodeId(4)]))]);
    let history = History { previous: vec![ids(&[1, 2, 3]); 4], barred, ..History::default() };
    let (placement, _) = solve(&[], &history, &four_partitions_on(&[1, 2, 4, 5]));
    assert_eq!(placement.replicas[1], ids(&[1, 2, 5]));
    assert_eq!(placement.proof.left, BTreeSet::new());
}

#[test]
fn partition_without_a_legal_set_stays_unchanged() {
    // Layout 2 replaced node 3 with node 4. Before that transition has finished, node 3 should replace node 1.
    let history = History {
        previous: vec![ids(&[1, 2, 4]); 4],
        barred: (0..2).map(|number| (Partition(number), barred(&[ids(&[1, 2, 3]), ids(&[1, 2, 4])]))).collect(),
        ..History::default()
    };
    let mut requirements = four_partitions_on(&[1, 2, 3, 4]);
    requirements.nodes[0].zone = "4".to_string();
    let (placement, plan) = solve(&requirements.nodes, &history, &requirements);
    assert_eq!(placement.proof.left, BTreeSet::from([Partition(0), Partition(1)]));
    assert_eq!(placement.replicas[0], ids(&[1, 2, 4]));
    assert!(placement.replicas[2].contains(&NodeId(3)));
    assert_eq!((plan.moves, plan.left), (2, placement.proof.left.clone()));
}

#[test]
fn pinned_partition_keeps_even_an_illegal_set() {
    let history = History {
        previous: vec![ids(&[1, 2]), ids(&[1, 2, 3]), ids(&[1, 2, 3]), ids(&[1, 2, 3])],
        pinned: BTreeSet::from([Partition(0)]),
        ..History::default()
    };
    let (placement, _) = solve(&[], &history, &four_partitions_on(&[1, 2, 3, 4]));
    assert_eq!(placement.replicas[0], ids(&[1, 2]));
    assert!(placement.replicas[1..].iter().all(|nodes| nodes.len() == 3));
}

#[test]
fn partition_that_can_neither_move_nor_stay_is_stuck() {
    let history = History {
        previous: vec![ids(&[1, 2, 4]); 4],
        barred: BTreeMap::from([(Partition(2), BTreeSet::from([NodeId(3)]))]),
        ..History::default()
    };
    assert_eq!(assign(&four_partitions_on(&[1, 2, 3]), &history), Err(AssignError::Stuck(Partition(2))));
    let first = History { pinned: BTreeSet::from([Partition(1)]), ..History::default() };
    assert_eq!(assign(&four_partitions_on(&[1, 2, 3]), &first), Err(AssignError::Stuck(Partition(1))));
}

#[test]
fn number_of_partitions_cannot_change() {
    let history = History { previous: vec![ids(&[1, 2, 3]); 8], ..History::default() };
    assert_eq!(
        assign(&four_partitions_on(&[1, 2, 3]), &history),
        Err(AssignError::PartitionsChanged { before: 8, now: 4 })
    );
}
