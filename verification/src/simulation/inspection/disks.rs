//! Reads rows and blocks directly from the simulated disks.
//!
//! A [`Cell`] is one replica's Paxos state for one *row* (metadata record). A node stores the rows of a partition under
//! the layout version at which it *entered* the partition, that is, became its replica.

use std::sync::Arc;

use trellis_cluster::{LayoutSnapshot, decode};
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::register::Cell;
use trellis_spec::row::{Block, Object, Row, RowKey, VersionId};
use trellis_spec::stamp::Stamp;

use crate::allowances::Allowance;
use crate::simulation::World;
use crate::simulation::records::journal::scope;
use crate::stored;

/// A node's knowledge of layouts, unless it is down.
pub(crate) fn layout_state(world: &World, node: usize) -> Option<Arc<LayoutSnapshot>> {
    Some(world.cluster.layouts(node)?.now())
}

/// Whether a node is down. It may then have dropped data for a reason that no other node knows yet.
pub(super) fn is_excused_as_down(world: &World, node: usize) -> bool {
    (world.counters).allow_if(!world.cluster.is_up(node), Allowance::StoppedNodeHoldsData)
}

pub(crate) fn nodes_of(world: &World, layout: &Layout, partition: Partition) -> Vec<usize> {
    let replicas = layout.replicas(partition).into_iter();
    replicas.filter_map(|node| world.cluster.index_of(node)).collect()
}

/// All durable copies of a row on all disks, whichever layout their nodes entered the partition with.
pub(super) fn cells(
    world: &World,
    layout_state: &LayoutSnapshot,
    partition: Partition,
    row: &RowKey,
) -> Vec<Cell<Row>> {
    let layouts = layout_state.peer.knowledge.since(LayoutVersion::default());
    let versions: Vec<LayoutVersion> = layouts.map(|layout| layout.version).collect();
    let nodes = 0..world.cluster.len();
    let cells_of_node = |node| versions.iter().filter_map(move |entered| cell(world, node, partition, *entered, row));
    nodes.flat_map(cells_of_node).collect()
}

/// The durable state of a row on a node, which would survive a crash.
pub(crate) fn cell(
    world: &World,
    node: usize,
    partition: Partition,
    entered: LayoutVersion,
    row: &RowKey,
) -> Option<Cell<Row>> {
    let stored = world.cluster.row_disk(node).durable(&stored::row(partition, entered, row))?;
    decode(&stored).ok()
}

pub(crate) fn purge_watermark(world: &World, node: usize, partition: Partition, entered: LayoutVersion) -> Stamp {
    let stored = world.cluster.row_disk(node).durable(&stored::purge_watermark(partition, entered));
    stored.and_then(|stored| decode(&stored).ok()).unwrap_or(Stamp::ZERO)
}

/// Whether a node has both the block's data and this version's reference to it.
pub(crate) fn has_block(world: &World, node: usize, partition: Partition, block: &Block, version: VersionId) -> bool {
    has_reference(world, node, partition, block, version) && has_data(world, node, block)
}

pub(crate) fn has_reference(
    world: &World,
    node: usize,
    partition: Partition,
    block: &Block,
    version: VersionId,
) -> bool {
    let reference = stored::reference(partition, block.name, version);
    world.cluster.row_disk(node).durable(&reference).is_some()
}

pub(super) fn has_data(world: &World, node: usize, block: &Block) -> bool {
    world.cluster.block_disk(node).has(block.name)
}

pub(crate) fn ballot_of(cell: &Cell<Row>) -> Stamp {
    cell.accepted.as_ref().map_or(Stamp::ZERO, |accepted| accepted.ballot)
}

pub(crate) fn object_of(cell: &Cell<Row>) -> Option<&Object> {
    cell.accepted.as_ref()?.content.live()?.object()
}

pub(super) fn etag_of(cell: &Cell<Row>) -> Option<&str> {
    object_of(cell).map(|object| object.etag.as_str())
}

pub(super) fn version_of(cell: &Cell<Row>) -> Option<VersionId> {
    object_of(cell).map(|object| object.version)
}

/// The name in the history of the object that a row of the main bucket stores.
pub(super) fn name_of(world: &World, row: &RowKey) -> String {
    let scope = world.journal.main_bucket().map(|bucket| scope(&bucket)).unwrap_or_default();
    // Skip the table tag and the bucket ID.
    let key = row.get(17..).unwrap_or_default();
    format!("{scope}{}", String::from_utf8_lossy(key))
}
