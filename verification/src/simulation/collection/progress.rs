//! The progress of garbage collection: after the faults, every file that nothing uses disappears, unless its node
//! [may retain](super::retention) it and its status counts it. After the operator has freed those files, none remain.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_spec::row::{BlockName, BlockReference};
use trellis_storage::fragment::common_prefix;

use super::let_collectors_run;
use super::retention::{may_retain, may_retain_in};
use crate::simulation::World;
use crate::simulation::config::forced::Choice;
use crate::simulation::faults::relayout::newest_layout;
use crate::simulation::inspection::pieces::references;

/// The time allowed for the collection. It covers a sweep, and several retries of a handover.
const TIMEOUT: Duration = Duration::from_secs(20 * 60);

pub(crate) async fn verify_progress(world: &World) -> Result<(), String> {
    await_collection(world, true).await?;
    let mut has_freed = false;
    for node in world.operator().serving_nodes() {
        has_freed |= world.operator().free_retained_files(node).await?;
    }
    if has_freed {
        await_collection(world, false).await?;
        world.counters.count("collection: retained files were freed");
    }
    world.counters.count("collection: no unused file remained");
    Ok(())
}

async fn await_collection(world: &World, allows_retention: bool) -> Result<(), String> {
    let started = world.sim.now();
    let timeout = world.sim.choose_duration(Choice::CollectionTimeoutMs, TIMEOUT);
    loop {
        let mut leftover = None;
        for node in world.operator().serving_nodes() {
            leftover = leftover.or(describe_leftover(world, node, allows_retention).await?);
        }
        let Some(leftover) = leftover else { return Ok(()) };
        let waited = world.sim.now() - started;
        if waited > timeout {
            let moment =
                if allows_retention { "without faults" } else { "after the operator has freed the retained files" };
            return Err(format!("{moment}, {leftover}"));
        }
        let_collectors_run(world).await;
        world.sim.sleep(waited / 4).await;
    }
}

/// Describes the unused files that a node must still delete or count, if there are any. Returns an error if the node
/// reports files that it may not retain, because waiting would not change that.
async fn describe_leftover(world: &World, node: usize, allows_retention: bool) -> Result<Option<String>, String> {
    let cluster = &world.cluster;
    let counted_bytes = world.operator().retained_bytes(node).await;
    let mut partitions = cluster.first_layout().block_partitions();
    let is_count_justified = allows_retention && partitions.any(|partition| may_retain_in(world, node, partition));
    if let Some(bytes) = counted_bytes.filter(|_| !is_count_justified) {
        return Err(format!("node {node} retains {bytes} bytes that no force justifies"));
    }
    let nodes = world.operator().serving_nodes().into_iter();
    let references = BTreeSet::from_iter(nodes.flat_map(|node| references(world, node)));
    let references = Vec::from_iter(references);
    let mut files = cluster.removals().unused_files(cluster.id(node), &references);
    // The references of a file show why it remains, so a report prefers a file that has some.
    files.sort_by_cached_key(|file| references_to(file, &references).next().is_none());
    let is_justified = |file: &BlockName| allows_retention && may_retain(world, node, file);
    if let Some(file) = files.iter().find(|file| !is_justified(file)) {
        let file = describe_file(world, node, file, &references);
        return Ok(Some(format!("node {node} keeps an unused file that no force justifies: {file}")));
    }
    let Some(file) = files.first() else { return Ok(None) };
    let unused_bytes = bytes_of(world, node, &files);
    if counted_bytes.is_some_and(|counted| counted >= unused_bytes) {
        return Ok(None);
    }
    let file = describe_file(world, node, file, &references);
    Ok(Some(format!(
        "node {node} keeps {unused_bytes} unused bytes, and its status counts {counted_bytes:?}; one file is {file}"
    )))
}

fn bytes_of(world: &World, node: usize, files: &[BlockName]) -> u64 {
    let disk = world.cluster.block_disk(node).copy();
    let all_bytes = disk.used_bytes();
    for file in files {
        disk.lose(*file);
    }
    all_bytes - disk.used_bytes()
}

fn references_to<'a>(file: &'a BlockName, all: &'a [BlockReference]) -> impl Iterator<Item = &'a BlockReference> {
    all.iter().filter(move |reference| common_prefix(&reference.block) == common_prefix(file))
}

fn describe_file(world: &World, node: usize, file: &BlockName, references: &[BlockReference]) -> String {
    let (layout, _) = newest_layout(world);
    let partition = layout.block_partition_of(&file.0);
    let role = if layout.holds(world.cluster.id(node), partition) { "owns" } else { "has left" };
    let removals = world.cluster.removals();
    let references = references_to(file, references).map(|reference| removals.describe_reference(reference));
    let references = String::from_iter(references.map(|reference| format!("\n{reference}")));
    format!("{file} in partition {}, which it {role}{references}", partition.0)
}
