//! Finds the shard that stores a row, from the shard maps and fences on the simulated disks.
//!
//! The *shard map* lists a bucket's shards. A *move* transfers a range of keys to another shard. In its *joint stage*,
//! requests go to both the source and the destination (docs/design/sharding.md).

use trellis_cluster::{LayoutSnapshot, decode, shard_map_in};
use trellis_s3api::bucket::BucketInfo;
use trellis_spec::flaw::Sound;
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::recovery::damaged_partitions;
use trellis_spec::register::Cell;
use trellis_spec::row::{Address, Block, BucketId, Placement, Row, RowKey};
use trellis_spec::shard::{Fence, ShardMap, object_key_of, relocate, shard_of_row};

use super::disks::{ballot_of, cell, cells, layout_state};
use crate::allowances::Allowance;
use crate::simulation::{Feature, World};
use crate::stored;

/// Where the row of an object is stored. In the joint stage of a move, this is the source.
pub(super) struct Location {
    pub(super) partition: Partition,
    /// The row's key, with the ID of the shard.
    pub(super) row: RowKey,
    /// Whether the key has left the bucket's first shard. A move copies rows only to a quorum, and can do so after a
    /// replica has synced, so neither a sync nor an earlier repair implies that a replica has such a row.
    pub(super) has_moved: bool,
}

impl Location {
    /// Locates a row under a shard map. The key `row` must contain the ID of the bucket, not that of a shard.
    pub(super) fn of(map: &ShardMap, layout: &Layout, mut row: RowKey) -> Self {
        let shard = map.route::<Sound>(&object_key_of(&row)).shard;
        relocate(&mut row, shard);
        Location { partition: Placement::Index(shard, 0).partition(layout), row, has_moved: shard != map.bucket() }
    }
}

/// The newest map on any disk, under the layouts in `state`. Paxos may not have chosen that map yet. Its shards
/// nevertheless have all acknowledged writes, because a range is handed over only after it has been transferred.
pub(super) fn stored_map(world: &World, state: &LayoutSnapshot, bucket: &BucketInfo) -> ShardMap {
    let id = BucketId(bucket.id.0);
    let Some(layout) = state.peer.knowledge.newest().filter(|_| world.params.has(Feature::Shards)) else {
        return ShardMap::single(id);
    };
    let address = Address::bucket(id);
    let cells = cells(world, state, address.placement.partition(layout), &address.key);
    let maps = cells.iter().filter_map(|cell| shard_map_in(live(cell)?));
    maps.max_by_key(ShardMap::version).unwrap_or_else(|| ShardMap::single(id))
}

/// The newest map on any disk, under the layouts that the running nodes know.
pub(crate) fn current_map(world: &World, bucket: &BucketInfo) -> ShardMap {
    let states = (0..world.cluster.len()).filter_map(|node| layout_state(world, node));
    match states.max_by_key(|state| state.newest()) {
        Some(state) => stored_map(world, &state, bucket),
        None => ShardMap::single(BucketId(bucket.id.0)),
    }
}

/// The blocks of the newest value on any disk of a key in an unversioned bucket.
pub(crate) fn stored_blocks(world: &World, bucket: &BucketInfo, key: &str) -> Vec<Block> {
    let states = (0..world.cluster.len()).filter_map(|node| layout_state(world, node));
    let Some(state) = states.max_by_key(|state| state.newest()) else {
        return Vec::new();
    };
    let row = Address::object(BucketId(bucket.id.0), 1, key.as_bytes()).key;
    let location = Location::of(&stored_map(world, &state, bucket), world.cluster.first_layout(), row);
    let cells = cells(world, &state, location.partition, &location.row).into_iter();
    cells.max_by_key(ballot_of).iter().flat_map(stored::blocks_of).collect()
}

/// Whether a stored row belongs to a shard, but none of the maps routes its key there. Such a row is a leftover of a
/// move.
pub(crate) fn is_unrouted(maps: &[ShardMap], row: &[u8]) -> bool {
    let is_routed = |shard| maps.iter().any(|map| map.route::<Sound>(&object_key_of(row)).includes(shard));
    shard_of_row(row).is_some_and(|shard| !is_routed(shard))
}

/// Finds a row in one of a node's current partitions whose key has moved to another shard, according to the node's own
/// fence.
pub(crate) fn departed_row(world: &World, node: usize) -> Option<RowKey> {
    let state = layout_state(world, node)?;
    let rows = world.cluster.row_store(node)?;
    let rows = rows.scan(&[stored::ROWS], &[stored::ROWS + 1], usize::MAX).ok()?;
    rows.value.into_iter().find_map(|(storage_key, value)| {
        let (partition, entered, row) = stored::parse(&storage_key)?;
        let fence = cell(world, node, partition, entered, &Fence::key(shard_of_row(&row)?))?;
        let departed = live(&fence)?.fence()?.removable_keys::<Sound>()?;
        let is_current = state.peer.knowledge.entered(state.peer.me, partition) == Some(entered)
            && !is_retained(world, node, partition);
        let has_value = decode::<Cell<Row>>(&value).ok()?.accepted.is_some();
        (is_current && has_value && departed.contains(&object_key_of(&row))).then_some(row)
    })
}

/// Whether a node keeps a partition's data permanently, as the former owner of a partition that a forced layout may
/// have damaged (docs/design/forced-layouts.md).
pub(crate) fn is_retained(world: &World, node: usize, partition: Partition) -> bool {
    layout_state(world, node).is_some_and(|state| {
        let knowledge = &state.peer.knowledge;
        let me = state.peer.me;
        let is_owner = knowledge.newest().is_some_and(|layout| layout.holds(me, partition));
        let is_retained = !is_owner && damaged_partitions(knowledge, LayoutVersion::default()).contains(&partition);
        world.counters.allow_if(is_retained, Allowance::RetainedAfterForce)
    })
}

/// Like [`is_retained`], for the rows that a node stored after it entered the partition with the layout `entered`. A
/// former owner keeps those even if it becomes an owner again, but no longer serves them.
pub(crate) fn are_rows_retained(world: &World, node: usize, partition: Partition, entered: LayoutVersion) -> bool {
    let is_earlier_tenure_retained = layout_state(world, node).is_some_and(|state| {
        let knowledge = &state.peer.knowledge;
        let me = state.peer.me;
        let has_reentered = knowledge.entered(me, partition).is_some_and(|latest| entered < latest);
        has_reentered && damaged_partitions(knowledge, entered).contains(&partition)
    });
    (world.counters).allow_if(is_earlier_tenure_retained, Allowance::RetainedAfterForce)
        || is_retained(world, node, partition)
}

fn live(cell: &Cell<Row>) -> Option<&Row> {
    cell.accepted.as_ref()?.content.live()
}
