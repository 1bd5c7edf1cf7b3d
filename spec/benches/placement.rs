//! Measures the time to compute and to check a placement: `cargo bench -p trellis-spec`.
//!
//! Times are the shortest of a few runs: a busy machine makes them longer, and nothing makes them shorter.

#![expect(clippy::print_stdout, reason = "the benchmark prints a table")]
#![expect(clippy::unwrap_used, reason = "a benchmark fails like a test")]
#![expect(clippy::disallowed_types, reason = "the benchmark measures wall time")]

use std::time::Instant;

use trellis_spec::layout::assign::{History, NodeSpec, Placement, Requirements, Role, ZoneRedundancy, assign, check};
use trellis_spec::quorum::NodeId;

const TIB: u64 = 1 << 40;
const RUNS: usize = 5;
const ZONES: [&str; 5] = ["a", "b", "c", "d", "e"];

fn main() {
    println!("| partitions | nodes | change | place, ms | check, ms | usable, TiB | moves |");
    println!("|---|---|---|---|---|---|---|");
    for (partitions, nodes) in [(256, 10), (256, 30), (256, 100), (4096, 30), (4096, 100)] {
        time_changes(partitions, nodes);
    }
}

/// Nodes of 1 to 8 TiB in five zones of different size.
fn cluster(nodes: u64) -> Requirements {
    requirements((1..=nodes).map(node).collect(), 256)
}

fn node(id: u64) -> NodeSpec {
    NodeSpec {
        node: NodeId(id.wrapping_mul(0x9E37_79B9_7F4A_7C15)),
        zone: ZONES[(id % 7 % 5) as usize].to_owned(),
        role: Role::Storage { capacity_bytes: (1 + id * 5 % 8) * TIB },
        tags: Vec::new(),
    }
}

fn requirements(nodes: Vec<NodeSpec>, partitions: u32) -> Requirements {
    Requirements { nodes, partitions, replication_factor: 3, redundancy: ZoneRedundancy::AtLeast(2) }
}

/// The changes to a cluster of `nodes` nodes that are measured: a name, and the requirements after the change.
fn changes(nodes: u64) -> [(&'static str, Requirements); 5] {
    let all = cluster(nodes).nodes;
    let without =
        |dropped: u64| requirements(all.iter().filter(|spec| spec.node != node(dropped).node).cloned().collect(), 256);
    let mut replaced = without(2);
    replaced.nodes.push(NodeSpec { zone: node(2).zone, ..node(nodes + 1) });
    let without_zone = all.iter().filter(|spec| spec.zone != "b").cloned().collect();
    let doubled = (1..=2 * nodes).map(node).collect();
    [
        ("one node more", cluster(nodes + 1)),
        ("one node fewer", without(1)),
        ("one node replaced", replaced),
        ("one zone lost", requirements(without_zone, 256)),
        ("twice the nodes", requirements(doubled, 256)),
    ]
}

fn time_changes(partitions: u32, nodes: u64) {
    let first = Requirements { partitions, ..cluster(nodes) };
    let before = time("first", &first, &History::default());
    let history = History { previous: before.replicas, ..History::default() };
    for (name, requirements) in changes(nodes) {
        time(name, &Requirements { partitions, ..requirements }, &history);
    }
}

/// Measures one placement and its check, and prints a row of the table.
fn time(name: &str, requirements: &Requirements, history: &History) -> Placement {
    let (place_ms, placement) = shortest_run(|| assign(requirements, history).unwrap());
    let (check_ms, moves) = shortest_run(|| check(requirements, history, &placement).unwrap().moves());
    println!(
        "| {} | {} | {name} | {place_ms:.1} | {check_ms:.1} | {:.2} | {moves} |",
        requirements.partitions,
        requirements.nodes.len(),
        placement.usable_bytes() as f64 / TIB as f64,
    );
    placement
}

/// Calls `run` several times, and returns the shortest duration in milliseconds with the result of that call.
fn shortest_run<T>(run: impl Fn() -> T) -> (f64, T) {
    let timed = || {
        let start = Instant::now();
        let result = run();
        (start.elapsed().as_secs_f64() * 1e3, result)
    };
    let runs = (0..RUNS).map(|_| timed());
    runs.min_by(|a, b| a.0.total_cmp(&b.0)).unwrap()
}
