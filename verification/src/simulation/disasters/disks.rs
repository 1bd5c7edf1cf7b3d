//! Faults of the block disk of one node.

use crate::simulation::World;

/// A limit on background traffic under which a rebuild or a migration outlasts several rounds of queries for the status.
const SLOW_BYTES_PER_S: u64 = 500;

/// Restarts a node with an empty block disk, and limits the bandwidth of its sources.
pub(super) fn replace(world: &World, node: usize) {
    let cluster = &world.cluster;
    (world.journal).log_fault(format!("the block disk of node {node} is replaced"));
    cluster.node(node).crash();
    let disk = cluster.block_disk(node);
    for file in disk.names() {
        disk.lose(file);
    }
    cluster.removals().record_disaster();
    slow_down_transfers(world);
    cluster.start(node);
    world.counters.count("disasters: a block disk was replaced");
}

pub(crate) fn slow_down_transfers(world: &World) {
    limit_bandwidth(world, SLOW_BYTES_PER_S);
}

pub(crate) fn lift_bandwidth_limits(world: &World) {
    limit_bandwidth(world, 0);
}

/// A limit of 0 is no limit.
fn limit_bandwidth(world: &World, bytes_per_s: u64) {
    for (_, coordinator) in (0..world.cluster.len()).filter_map(|node| world.cluster.coordinator(node)) {
        coordinator.replica.bandwidth.configure(bytes_per_s);
    }
}

pub(super) fn unmount(world: &World, node: usize) {
    (world.journal).log_fault(format!("the block disk of node {node} is unmounted"));
    world.cluster.set_mounted(node, false);
    world.counters.count("disasters: a block disk was unmounted");
}
