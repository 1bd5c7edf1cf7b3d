//! Faults of the block disk of one node.

use trellis_node::cluster::{DiskContents, DiskReport, DiskState};

use crate::simulation::World;

/// The limit on background traffic during a rebuild, which then outlasts several rounds of queries for the status.
const REBUILD_BYTES_PER_S: u64 = 500;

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
    limit_bandwidth(world, REBUILD_BYTES_PER_S);
    cluster.start(node);
    world.counters.count("disasters: a block disk was replaced");
}

pub(super) fn lift_bandwidth_limits(world: &World) {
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
    set_state(world, node, DiskState::Away);
}

pub(super) fn mount(world: &World, node: usize) {
    (world.journal).log_fault(format!("the operator mounts the block disk of node {node}"));
    world.counters.count("advice: a disk was mounted");
    set_state(world, node, DiskState::InUse);
}

/// Changes the disk, and notifies the node as its monitor of the block directories would.
fn set_state(world: &World, node: usize, state: DiskState) {
    let cluster = &world.cluster;
    cluster.block_disk(node).set_offline(state == DiskState::Away);
    let report = DiskReport {
        folder: "blocks".to_owned(),
        holds: DiskContents::Blocks,
        size_bytes: None,
        free_bytes: None,
        state,
        why: None,
    };
    cluster.report_disk(node, report);
    if let Some((_, coordinator)) = cluster.coordinator(node) {
        coordinator.recheck_blocks();
    }
}
