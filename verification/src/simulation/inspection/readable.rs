//! Checks C10 for every value that a read may return, as the model does. This is more than clients are promised, but it
//! always holds on correct nodes. The next reader may write back an unacknowledged value, so its blocks must also be
//! stored.

use trellis_spec::quorum::majority;
use trellis_spec::register::Cell;
use trellis_spec::row::Row;

use super::disks::{cell, has_block, name_of, nodes_of, stamp, version_of};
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
    let held = replicas
        .iter()
        .filter_map(|at| cell(world, *at, partition, layout.version, &row));
    let mut held: Vec<Cell<Row>> = held.collect();
    held.sort_by_key(|cell| std::cmp::Reverse(stamp(cell)));
    // A read quorum can omit this many of the newest copies.
    let silent = replicas.len() - majority(replicas.len());
    for cell in held.iter().take(silent + 1) {
        let Some(version) = version_of(cell) else { continue };
        for block in blocks_of(cell) {
            let partition = layout.block_partition_of(&block.name.0);
            let replicas = nodes_of(world, layout, partition);
            let holders = replicas
                .iter()
                .filter(|at| has_block(world, **at, partition, &block, version));
            let count = holders.count();
            if count < majority(replicas.len()) {
                let what = format!(
                    "a read may find a version of which block {} is, with its reference, at {count} of {replicas:?}",
                    block.name
                );
                world.journal.fail_key(name_of(world, &row), what);
            }
        }
    }
}
