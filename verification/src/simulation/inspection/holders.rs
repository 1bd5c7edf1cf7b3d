//! Finds the disks that really hold the acknowledged data.

use trellis_spec::layout::Layout;

use super::Inspection;
use super::disks::{has_data, name_of, nodes_of};
use super::pieces::has_share;
use crate::simulation::World;

/// The name of each row and block in the ledger, with those of its replicas that store it durably. Of the owners
/// of fragments, k - 1 are omitted, so that any data is lost only if as many nodes are lost as are listed.
pub(crate) fn holders(world: &World, layout: &Layout) -> Vec<(String, Vec<usize>)> {
    let mut inspection = Inspection::default();
    let mut found = Vec::new();
    inspection.learn(world);
    for (location, acked) in inspection.ledger(world, layout) {
        let partition = location.partition;
        let row = &location.row;
        let Some(current) = inspection.current(world, partition, row, &acked) else {
            continue;
        };
        let mut nodes = nodes_of(world, layout, partition);
        nodes.retain(|node| inspection.holds(world, *node, partition, layout.version, row, current.acked.ballot));
        found.push((name_of(world, row), nodes));
        for block in &current.blocks {
            let mut nodes = nodes_of(world, layout, layout.block_partition_of(&block.name.0));
            let owners = nodes.iter().copied().filter(|node| has_share(world, layout, *node, block.name));
            let coded =
                Vec::from_iter(owners.skip(layout.code().map_or(usize::MAX, |code| usize::from(code.data()) - 1)));
            nodes.retain(|node| has_data(world, *node, block));
            let nodes = std::cmp::max_by_key(nodes, coded, Vec::len);
            found.push((format!("block {} of {}", block.name, name_of(world, row)), nodes));
        }
    }
    found
}
