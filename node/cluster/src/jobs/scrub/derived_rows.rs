//! Restores corrupt gates and fences from the row of their bucket ([`trellis_spec::derived`]).
//!
//! Their ballots are those of the bucket's state, so they cannot be settled. Another replica's copy can be older than
//! the lost one, but the bucket's row, read after the corruption was found, cannot.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::settings::versioning::Versioning;
use trellis_spec::derived;
use trellis_spec::gate::Gate;
use trellis_spec::listing::ReplyFilter;
use trellis_spec::register::{Accepted, Content, Fetch};
use trellis_spec::row::{Address, BucketId, Placement, Row, RowKey};
use trellis_spec::shard::ShardId;

use crate::common::keyspace::{CellsError, PartitionEpoch, unconditional};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Spread, Target};
use crate::replica::shards::row_of;
use crate::replica::versions::GATE_OP;
use crate::wire::{shard_map_in, versioning_in};

/// The shard of a gate or a fence. The ID of a bucket is that of its first shard.
pub(super) fn shard_of(row: &[u8]) -> Option<ShardId> {
    let (b'f' | b'g', rest) = row.split_first()? else {
        return None;
    };
    Some(BucketId(*rest.first_chunk()?))
}

/// Restores the gate or fence in `row`, unless its bucket cannot be read.
#[boxed]
pub(super) async fn restore<'a>(
    coordinator: &'a Coordinator,
    epoch: PartitionEpoch,
    row: &'a RowKey,
    shard: ShardId,
) -> Result<(), CellsError> {
    let Some(bucket) = bucket_of_shard(coordinator, shard).await else {
        return Ok(());
    };
    let derived_row = if row.starts_with(b"f") {
        (bucket.content.live().and_then(shard_map_in)).map(|map| row_of(&map.fence(shard)))
    } else {
        gate_of(&bucket, *row != Address::gate(shard, 0).key)
    };
    let Some(mut newest) = derived_row else { return Ok(()) };
    let place = coordinator.place_of(epoch.partition, Spread::Majorities);
    let timeout = Duration::from_millis(coordinator.limits.straggler_timeout_ms);
    for node in place.sets.members() {
        let copy = coordinator.fetch_stored(&place, node, row, timeout).await;
        newest = derived::newest::<_, NodeRules>(newest, copy);
    }
    let restore = || coordinator.replica.row_repair().restore_derived(epoch, row, newest.clone());
    coordinator.replica.read(restore).await
}

/// The row of the bucket that a shard belongs to, according to a quorum.
async fn bucket_of_shard(coordinator: &Coordinator, shard: ShardId) -> Option<Accepted<Row>> {
    match read_bucket(coordinator, coordinator.shard_maps.bucket_of(shard).unwrap_or(shard)).await {
        Some(bucket) => Some(bucket),
        None => read_bucket(coordinator, find_bucket(coordinator, shard).await?).await,
    }
}

async fn read_bucket(coordinator: &Coordinator, id: BucketId) -> Option<Accepted<Row>> {
    let target = Target::of(Address::bucket(id));
    coordinator.read_row(&target, Fetch::Full).await.ok()?.accepted
}

/// Searches the shard maps of all buckets.
async fn find_bucket(coordinator: &Coordinator, shard: ShardId) -> Option<BucketId> {
    let mut span = coordinator.span(Placement::System, b"b".to_vec(), b"c".to_vec());
    loop {
        let page = coordinator.list_rows(&span, ReplyFilter::All).await.ok()?.page;
        let mut maps = page.live().filter_map(|(_, row)| shard_map_in(row));
        if let Some(map) = maps.find(|map| map.gates().contains(&shard)) {
            return Some(map.bucket());
        }
        span.from = page.bound.clone()?;
    }
}

/// The gate that reflects this state of a bucket. Versioning does not affect the gates of K2V items.
fn gate_of(bucket: &Accepted<Row>, is_item_gate: bool) -> Option<Accepted<Row>> {
    let row = bucket.content.live()?;
    let open_gate = match versioning_in(row)? {
        Versioning::Enabled if !is_item_gate => Gate::Enabled,
        Versioning::Suspended if !is_item_gate => Gate::Suspended,
        Versioning::Unversioned | Versioning::Enabled | Versioning::Suspended => Gate::Open,
    };
    let gate = derived::gate::<NodeRules>(&row.bucket()?.state, open_gate);
    Some(unconditional(bucket.ballot, GATE_OP, Content::Value(Row::Gate(gate))))
}
