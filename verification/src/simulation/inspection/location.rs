//! Finds the shard that stores a row, from the shard maps and fences on the simulated disks.

use trellis_node::cluster::{LayoutSnapshot, decode, shard_map_in};
use trellis_s3api::bucket::BucketInfo;
use trellis_spec::flaw::Sound;
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::register::Cell;
use trellis_spec::row::{Address, BucketId, Placement, Row, RowKey};
use trellis_spec::shard::{Fence, ShardMap, position, relocate, shard_of_row};

use super::disks::{cell, cells, known};
use crate::simulation::World;
use crate::stored;

/// Where the row of an object is stored. In the joint stage of a move, this is the source.
pub(super) struct Location {
    pub(super) partition: Partition,
    /// The row's key, with the ID of the shard.
    pub(super) row: RowKey,
    /// Whether the key has left the bucket's first shard. A move copies rows only to a quorum, and can do so after a replica has
    /// synced, so neither a sync nor an earlier repair implies that a replica has such a row.
    pub(super) has_moved: bool,
}

impl Location {
    /// `row` has the ID of the bucket.
    pub(super) fn of(map: &ShardMap, layout: &Layout, mut row: RowKey) -> Self {
        let shard = map.route::<Sound>(&position(&row)).shard;
        relocate(&mut row, shard);
        Location {
            partition: Placement::Index(shard, 0).partition(layout),
            row,
            has_moved: shard != map.bucket(),
        }
    }
}

/// The newest map on any disk, under the layouts in `known`. The map may not have been chosen yet. Its shards have all
/// acknowledged writes nevertheless, because a range is handed over only after it has been transferred.
pub(super) fn stored_map(world: &World, known: &LayoutSnapshot, bucket: &BucketInfo) -> ShardMap {
    let id = BucketId(bucket.id.0);
    let Some(layout) = known
        .peer
        .knowledge
        .newest()
        .filter(|_| world.params.sharding.is_some())
    else {
        return ShardMap::single(id);
    };
    let address = Address::bucket(id);
    let cells = cells(world, known, address.placement.partition(layout), &address.key);
    let maps = cells.iter().filter_map(|cell| shard_map_in(live(cell)?));
    maps.max_by_key(ShardMap::version)
        .unwrap_or_else(|| ShardMap::single(id))
}

/// The newest map on any disk, under the layouts that the running nodes know.
pub(crate) fn current_map(world: &World, bucket: &BucketInfo) -> ShardMap {
    let known = (0..world.cluster.len()).filter_map(|at| known(world, at));
    match known.max_by_key(|known| known.newest()) {
        Some(known) => stored_map(world, &known, bucket),
        None => ShardMap::single(BucketId(bucket.id.0)),
    }
}

/// Whether a stored row belongs to a shard, but none of the maps routes its key there. Such a row is a leftover of a move.
pub(crate) fn is_unrouted(maps: &[ShardMap], row: &[u8]) -> bool {
    let is_routed = |shard| {
        maps.iter()
            .any(|map| map.route::<Sound>(&position(row)).includes(shard))
    };
    shard_of_row(row).is_some_and(|shard| !is_routed(shard))
}

/// A row in one of a node's current partitions that has departed according to the node's own fence.
pub(crate) fn departed_row(world: &World, at: usize) -> Option<RowKey> {
    let (known, rows) = (known(world, at)?, world.cluster.table(at)?);
    let rows = rows.scan(&[stored::ROWS], &[stored::ROWS + 1], usize::MAX).ok()?;
    rows.value.into_iter().find_map(|(physical, value)| {
        let (partition, entered, row) = stored::parse(&physical)?;
        let fence = cell(world, at, partition, entered, &Fence::key(shard_of_row(&row)?))?;
        let departed = live(&fence)?.fence()?.departed::<Sound>()?;
        let is_current = known.peer.knowledge.entered(known.peer.me, partition) == Some(entered);
        let has_value = decode::<Cell<Row>>(&value).ok()?.accepted.is_some();
        (is_current && has_value && departed.contains(&position(&row))).then_some(row)
    })
}

fn live(cell: &Cell<Row>) -> Option<&Row> {
    cell.accepted.as_ref()?.content.live()
}
