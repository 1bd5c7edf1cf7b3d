//! Tests of placement: worked examples, property tests on random inputs, and a comparison with a brute-force solver.

mod brute_force;
mod constraints;
mod examples;
mod laws;
mod zones;

use alloc::string::ToString;
use alloc::{format, vec};

use super::*;

const TIB: u64 = 1 << 40;

fn storage(id: u64, zone: &str, capacity_bytes: u64) -> NodeSpec {
    NodeSpec { node: NodeId(id), zone: zone.to_string(), role: Role::Storage { capacity_bytes }, tags: vec![] }
}

fn gateway(id: u64, zone: &str) -> NodeSpec {
    NodeSpec { role: Role::Gateway, ..storage(id, zone, 0) }
}

/// Requires 256 partitions with three replicas, in as many zones as possible.
fn requirements(nodes: Vec<NodeSpec>) -> Requirements {
    Requirements { nodes, partitions: 256, replication_factor: 3, redundancy: ZoneRedundancy::Maximum }
}

fn history_of(placement: &Placement) -> History {
    History { previous: placement.replicas.clone(), ..History::default() }
}

/// Computes and verifies a placement, and returns it with its plan. `before` lists the previous nodes.
fn solve(before: &[NodeSpec], history: &History, requirements: &Requirements) -> (Placement, Plan) {
    let placement = assign(requirements, history).unwrap();
    let verified = check(requirements, history, &placement).unwrap();
    let plan = Plan::new(before, history, requirements, &placement);
    assert_eq!((verified.placement(), verified.moves()), (&placement, plan.moves));
    (placement, plan)
}

/// Solves `first` for a new cluster, and returns the solution after the requirements change to `second`.
fn solve_change(first: &Requirements, second: &Requirements) -> (Placement, Plan) {
    let (before, _) = solve(&[], &History::default(), first);
    solve(&first.nodes, &history_of(&before), second)
}

/// The number of partitions that a node holds.
fn load(placement: &Placement, node: u64) -> usize {
    let holds = |nodes: &&Vec<NodeId>| nodes.contains(&NodeId(node));
    placement.replicas.iter().filter(holds).count()
}
