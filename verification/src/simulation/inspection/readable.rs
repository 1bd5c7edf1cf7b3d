//! Checks that the blocks of every value that a read may return are on a majority (claim C10 in docs/design/claims.md),
//! as the model does. This is more than clients are promised, but it always holds on correct nodes. The next reader may
//! write back an unacknowledged value, so its blocks must also be stored.

use trellis_spec::quorum::majority;
use trellis_spec::register::Cell;
use trellis_spec::row::Row;

use super::disks::{ballot_of, cell, has_block, name_of, nodes_of, version_of};
use super::{partition_of, row_of};
use crate::simulation::World;
use crate::stored::blocks_of;

/// Reports a version that some majority of replicas would return, but that has a block on too few replicas. The cluster
/// must have only one layout.
pub(crate) fn check(world: &World, name: &str) {
    let layout = world.cluster.first_layout();
    let (Some(partition), Some(row)) = (partition_of(world, layout), row_of(world, name)) else {
        return;
    };
    let replicas = nodes_of(world, layout, partition);
    let cells = replicas.iter().filter_map(|node| cell(world, *node, partition, layout.version, &row));
    let mut cells: Vec<Cell<Row>> = cells.collect();
    cells.sort_by_key(|cell| std::cmp::Reverse(ballot_of(cell)));
    // A read quorum can omit this many of the newest copies.
    let omitted_max = replicas.len() - majority(replicas.len());
    for cell in cells.iter().take(omitted_max + 1) {
        let Some(version) = version_of(cell) else { continue };
        for block in blocks_of(cell) {
            let partition = layout.block_partition_of(&block.name.0);
            let replicas = nodes_of(world, layout, partition);
            let holders = replicas.iter().filter(|node| has_block(world, **node, partition, &block, version));
            let count = holders.count();
            if count < majority(replicas.len()) {
                let problem = format!(
                    "a read may find a version of which block {} is, with its reference, at {count} of {replicas:?}",
                    block.name
                );
                world.journal.fail_key(name_of(world, &row), problem);
            }
        }
    }
}
