//! C10 for everything that a read may find, as the model has it: more than is promised to clients, and true of sound
//! nodes at every moment. What an unanswered write left behind may be carried on by the next reader, so that its blocks
//! must be there too.

use trellis_spec::quorum::majority;
use trellis_spec::register::Cell;
use trellis_spec::row::Row;

use super::disks::{cell, keeps, name_of, nodes_of, stamp, version_of};
use super::{partition_of, row_of};
use crate::simulation::World;
use crate::stored::blocks_of;

/// Complains of a version that some majority of replicas would show, and of which a block is not where it has to be. There
/// must be one layout.
pub(crate) fn look(world: &World, name: &str) {
    let layout = world.cluster.first_layout();
    let (Some(partition), Some(row)) = (partition_of(world, layout), row_of(world, name)) else {
        return;
    };
    let replicas = nodes_of(world, layout, partition);
    let held = replicas
        .iter()
        .filter_map(|at| cell(world, *at, partition, layout.version, &row));
    let mut held: Vec<Cell<Row>> = held.collect();
    held.sort_by_key(|cell| std::cmp::Reverse(stamp(cell)));
    // A read may do without so many of the newest.
    let silent = replicas.len() - majority(replicas.len());
    for cell in held.iter().take(silent + 1) {
        let Some(version) = version_of(cell) else { continue };
        for block in blocks_of(cell) {
            let partition = layout.block_partition_of(&block.name.0);
            let replicas = nodes_of(world, layout, partition);
            let holders = replicas
                .iter()
                .filter(|at| keeps(world, **at, partition, &block, version));
            let count = holders.count();
            if count < majority(replicas.len()) {
                let what = format!(
                    "a read may find a version of which block {} is, with its reference, at {count} of {replicas:?}",
                    block.name
                );
                world.journal.complain_of(name_of(world, &row), what);
            }
        }
    }
}
