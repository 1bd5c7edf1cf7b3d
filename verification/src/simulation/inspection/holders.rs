//! Finds the disks that really hold the acknowledged data.

use trellis_spec::layout::Layout;

use super::Inspection;
use super::disks::{has_data, name_of, nodes_of};
use crate::simulation::World;

/// The name of each row and block in the ledger, with those of its replicas that store it durably.
pub(crate) fn holders(world: &World, layout: &Layout) -> Vec<(String, Vec<usize>)> {
    let (mut inspection, mut found) = (Inspection::default(), Vec::new());
    inspection.learn(world);
    for (location, acked) in inspection.ledger(world, layout) {
        let (partition, row) = (location.partition, &location.row);
        let Some(current) = inspection.current(world, partition, row, &acked) else {
            continue;
        };
        let mut nodes = nodes_of(world, layout, partition);
        nodes.retain(|node| inspection.holds(world, *node, partition, layout.version, row, current.acked.ballot));
        found.push((name_of(world, row), nodes));
        for block in &current.blocks {
            let mut nodes = nodes_of(world, layout, layout.block_partition_of(&block.name.0));
            nodes.retain(|node| has_data(world, *node, block));
            found.push((format!("block {} of {}", block.name, name_of(world, row)), nodes));
        }
    }
    found
}
