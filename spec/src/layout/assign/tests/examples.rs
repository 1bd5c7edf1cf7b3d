//! Typical clusters, whose optimal placements can be worked out by hand.

use super::*;

fn three_nodes() -> Vec<NodeSpec> {
    vec![storage(1, "a", TIB), storage(2, "b", TIB), storage(3, "c", TIB)]
}

fn three_nodes_and(node: NodeSpec) -> Vec<NodeSpec> {
    [three_nodes(), vec![node]].concat()
}

#[test]
fn three_equal_zones_each_hold_every_partition() {
    let (placement, plan) = solve(&[], &History::default(), &requirements(three_nodes()));
    assert_eq!([1, 2, 3].map(|node| load(&placement, node)), [256; 3]);
    assert_eq!((placement.proof.partition_bytes, placement.usable_bytes()), (TIB / 256, TIB));
    assert_eq!((plan.moves, plan.bytes_to_move_at_most), (768, 0));
    assert!(placement.proof.prices.is_empty() && placement.proof.left.is_empty());
}

#[test]
fn large_zone_adds_no_capacity_if_every_zone_is_required() {
    let large = three_nodes_and(storage(4, "c", 9 * TIB));
    let (placement, _) = solve(&[], &History::default(), &requirements(large));
    assert_eq!([1, 2].map(|node| load(&placement, node)), [256; 2]);
    assert_eq!(load(&placement, 3) + load(&placement, 4), 256);
    assert_eq!(placement.usable_bytes(), TIB);
}

#[test]
fn small_zones_share_the_replicas_that_must_be_outside_a_large_zone() {
    let nodes = vec![storage(1, "a", TIB), storage(2, "b", TIB), storage(3, "c", 9 * TIB), storage(4, "c", 9 * TIB)];
    let two_zones = Requirements { redundancy: ZoneRedundancy::AtLeast(2), ..requirements(nodes) };
    let (placement, _) = solve(&[], &History::default(), &two_zones);
    assert_eq!([1, 2, 3, 4].map(|node| load(&placement, node)), [128, 128, 256, 256]);
    assert_eq!(placement.usable_bytes(), 2 * TIB);
    assert_eq!(placement.proof.bottleneck, BTreeSet::from([NodeId(1), NodeId(2)]));
}

#[test]
fn adding_a_fourth_zone_moves_only_its_replicas() {
    let (placement, plan) =
        solve_change(&requirements(three_nodes()), &requirements(three_nodes_and(storage(4, "d", TIB))));
    assert_eq!([1, 2, 3, 4].map(|node| load(&placement, node)), [192; 4]);
    assert_eq!((plan.moves, plan.bytes_to_move_at_most), (192, 192 * (TIB / 256)));
    assert_eq!((plan.usable_bytes_before, plan.usable_bytes_after), (TIB, TIB / 192 * 256));
    assert_eq!(plan.zones["d"], Change { capacity_bytes: TIB, before: 0, after: 192, gains: 192, loses: 0 });
    assert_eq!(plan.nodes[&NodeId(1)].change.loses, 64);
}

#[test]
fn node_that_adds_no_usable_capacity_gets_no_replicas() {
    let (placement, plan) =
        solve_change(&requirements(three_nodes()), &requirements(three_nodes_and(storage(4, "a", TIB))));
    assert_eq!((plan.moves, load(&placement, 4)), (0, 0));
    assert_eq!(placement.usable_bytes(), TIB);
}

#[test]
fn removing_a_node_moves_only_its_replicas() {
    let (placement, plan) =
        solve_change(&requirements(three_nodes_and(storage(4, "d", TIB))), &requirements(three_nodes()));
    assert_eq!([1, 2, 3].map(|node| load(&placement, node)), [256; 3]);
    assert_eq!(plan.moves, 192);
    let removed = &plan.nodes[&NodeId(4)];
    assert_eq!((removed.change.capacity_bytes, removed.change.after, removed.change.loses), (0, 0, 192));
}

#[test]
fn replacement_node_gets_the_replicas_of_its_predecessor() {
    let replaced = vec![storage(1, "a", TIB), storage(2, "b", TIB), storage(4, "c", TIB)];
    let (placement, plan) = solve_change(&requirements(three_nodes()), &requirements(replaced));
    assert_eq!((plan.moves, load(&placement, 4)), (256, 256));
    assert_eq!(plan.zones["c"].gains, 256);
}

#[test]
fn plan_counts_previous_replicas_in_the_old_zone_of_a_relocated_node() {
    let moved = vec![storage(1, "a", TIB), storage(2, "b", TIB), storage(3, "b", TIB)];
    let (_, plan) = solve_change(&requirements(three_nodes()), &requirements(moved));
    let replicas = |zone: &str| (plan.zones[zone].before, plan.zones[zone].after);
    assert_eq!((replicas("b"), replicas("c"), plan.moves), ((256, 512), (256, 0), 0));
}

#[test]
fn zone_with_only_gateways_does_not_count() {
    let nodes = three_nodes_and(gateway(4, "d"));
    let (placement, plan) = solve(&[], &History::default(), &requirements(nodes.clone()));
    assert_eq!((load(&placement, 4), placement.usable_bytes()), (0, TIB));
    assert_eq!(plan.zones["d"], Change::default());
    let four_zones = Requirements {
        replication_factor: 4,
        redundancy: ZoneRedundancy::AtLeast(4),
        ..requirements([nodes, vec![storage(5, "a", TIB)]].concat())
    };
    assert_eq!(assign(&four_zones, &History::default()), Err(AssignError::TooFewZones { zones: 3, wanted: 4 }));
}

#[test]
fn only_raising_the_replication_factor_causes_moves() {
    let two_replicas = Requirements { replication_factor: 2, ..requirements(three_nodes()) };
    let (placement, plan) = solve_change(&requirements(three_nodes()), &two_replicas);
    assert_eq!((plan.moves, placement.usable_bytes()), (0, TIB / 171 * 256));
    let (placement, plan) = solve_change(&two_replicas, &requirements(three_nodes()));
    assert_eq!((plan.moves, placement.usable_bytes()), (256, TIB));
}

#[test]
fn single_node_suffices_for_one_replica() {
    let single_node = Requirements { replication_factor: 1, ..requirements(vec![storage(7, "a", 1000)]) };
    let (placement, _) = solve(&[], &History::default(), &single_node);
    assert_eq!((load(&placement, 7), placement.proof.partition_bytes), (256, 3));
}

#[test]
fn node_shares_partitions_with_all_nodes_of_other_zones() {
    let nodes = (1..=12).map(|id| storage(id, ["a", "b", "c"][id as usize % 3], TIB));
    let (placement, _) = solve(&[], &History::default(), &requirements(nodes.collect()));
    let sets_of_node_1 = placement.replicas.iter().filter(|nodes| nodes.contains(&NodeId(1)));
    let partners: BTreeSet<&NodeId> = sets_of_node_1.flatten().collect();
    // The partners are the eight nodes of the other two zones, and the node itself.
    assert_eq!(partners.len(), 9);
}

#[test]
fn price_on_a_node_with_free_capacity_is_rejected() {
    let before = requirements(three_nodes());
    let grown = requirements(three_nodes_and(storage(4, "c", TIB)));
    let (first, _) = solve(&[], &History::default(), &before);
    let (mut forged, _) = solve(&[], &history_of(&first), &grown);
    // The forged placement moves everything from node 3 to node 4. Its proof sets a price on node 3, so that staying
    // there costs as much as moving.
    forged.replicas = vec![[1, 2, 4].map(NodeId).to_vec(); 256];
    forged.proof.prices = BTreeMap::from([(NodeId(3), 1)]);
    assert_eq!(check(&grown, &history_of(&first), &forged), Err(Violation::Price(NodeId(3))));
    forged.proof.prices.clear();
    assert_eq!(check(&grown, &history_of(&first), &forged), Err(Violation::Moves(Partition(0))));
}

#[test]
fn assignment_uses_indices_into_all_members() {
    let member = |id| Member {
        id: NodeId(id),
        role: match id {
            2 => Role::Gateway,
            _ => Role::Storage { capacity_bytes: TIB },
        },
        ..Member::test(id, &format!("{id}"))
    };
    let members: Vec<Member> = (1..=4).map(member).collect();
    let (placement, _) = solve(&[], &History::default(), &requirements(members.iter().map(NodeSpec::from).collect()));
    assert_eq!(placement.to_member_indices(&members), Some(vec![vec![0, 2, 3]; 256]));
    assert_eq!(placement.to_member_indices(&members[..3]), None);
}

#[test]
fn invalid_requirements_are_rejected_with_advice() {
    let assert_rejected = |requirements: Requirements, error: AssignError| {
        assert_eq!(assign(&requirements, &History::default()), Err(error.clone()));
        assert!(error.to_string().contains(": "), "{error}");
    };
    let modified = |change: &dyn Fn(&mut Requirements)| {
        let mut requirements = requirements(three_nodes());
        change(&mut requirements);
        requirements
    };
    assert_rejected(modified(&|requirements| requirements.partitions = 100), AssignError::Partitions(100));
    assert_rejected(modified(&|requirements| requirements.partitions = 65_536), AssignError::Partitions(65_536));
    assert_rejected(modified(&|requirements| requirements.partitions = 0), AssignError::Partitions(0));
    assert_rejected(modified(&|requirements| requirements.replication_factor = 0), AssignError::NoReplicas);
    assert_rejected(
        modified(&|requirements| requirements.replication_factor = 4),
        AssignError::TooFewNodes { storage_nodes: 3, replication_factor: 4 },
    );
    assert_rejected(
        modified(&|requirements| requirements.redundancy = ZoneRedundancy::AtLeast(4)),
        AssignError::Redundancy { zones: 4, replication_factor: 3 },
    );
    assert_rejected(
        modified(&|requirements| requirements.nodes[1].zone = "a".to_string()).with_zones(3),
        AssignError::TooFewZones { zones: 2, wanted: 3 },
    );
    assert_rejected(
        modified(&|requirements| requirements.nodes[2] = storage(3, "c", 0)),
        AssignError::NoCapacity(NodeId(3)),
    );
    assert_rejected(
        modified(&|requirements| requirements.nodes[2] = storage(2, "c", 1)),
        AssignError::NamedTwice(NodeId(2)),
    );
    assert_rejected(
        modified(&|requirements| requirements.nodes[2] = storage(3, "c", u64::MAX)),
        AssignError::CapacityTooLarge,
    );
    assert_rejected(requirements((0..1025).map(|id| storage(id, "a", 1)).collect()), AssignError::TooManyNodes(1025));
    assert_rejected(
        modified(&|requirements| requirements.nodes[2] = storage(3, "c", 255)),
        AssignError::CapacityTooSmall { nodes: vec![NodeId(3)], replicas: 256 },
    );
}

impl Requirements {
    fn with_zones(mut self, zones: u8) -> Self {
        self.redundancy = ZoneRedundancy::AtLeast(zones);
        self
    }
}
