//! Drives the [rebuild](ShardMap::rebuilt) of a shard map that a forced layout has rolled back.
//!
//! Shards are *frozen* during the rebuild: their fences reject all clients.

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::gate::GateState;
use trellis_spec::row::{BlockName, BucketId, Placement};
use trellis_spec::shard::{Fence, FrozenShard, KeySpan, RebuildContext, ShardId, ShardMap};
use trellis_spec::stamp::Stamp;

use super::client::ShardClient;
use crate::coordinator::Coordinator;
use crate::coordinator::rows::operations::ClusterError;
use crate::wire::encode;

/// The map that must replace `map`, if the surviving data contradicts it. On return, the shards of the new map have
/// their rows, and reject all clients until the caller has stored that map. `surviving` must have been read before
/// `map`.
#[boxed]
pub async fn rebuild<'a>(
    coordinator: &'a Coordinator,
    map: &'a ShardMap,
    surviving: &'a [Fence],
    gate: GateState,
) -> Result<Option<ShardMap>, ClusterError> {
    let client = ShardClient::new(coordinator, map);
    let mut fences = map.frozen::<NodeRules>(surviving, false);
    if fences.is_none()
        && coordinator.recovery.is_metadata_suspect()
        && let Some((shard, keys)) = map.rival_merge()
    {
        fences = map.frozen::<NodeRules>(surviving, client.lowest_key(shard, &keys).await?.is_some());
    }
    let Some(fences) = fences else { return Ok(None) };
    let client = client.with_fences(&fences);
    let mut frozen = Vec::new();
    let mut watermark = Stamp::ZERO;
    for fence in &fences {
        watermark = watermark.max(client.fence(fence.shard).await?);
        frozen.push(FrozenShard {
            fence: fence.clone(),
            lowest_unclaimed: client.lowest_key(fence.shard, &fence.unclaimed()).await?,
            is_damaged: coordinator.is_damaged(&Placement::Index(fence.shard, 0)),
        });
    }
    let context = RebuildContext {
        watermark,
        forced: before_forces(coordinator),
        gate,
        now_ms: coordinator.env.clock.wall_us() / 1000,
    };
    let rebuilt = map.rebuilt::<NodeRules>(&frozen, context, |era, keys| new_shard(map.bucket(), era, keys));
    for merge in &rebuilt.merges {
        let fences = [merge.source.clone(), merge.destination.clone()];
        client.with_map(&rebuilt.map).with_fences(&fences).merge(merge).await?;
    }
    Ok(Some(rebuilt.map))
}

/// The ID of a shard that the rebuild creates. It is the same on every node, so that concurrent rebuilds fill the same
/// shard.
fn new_shard(bucket: BucketId, era: u64, keys: &KeySpan) -> ShardId {
    let hash = BlockName::of(&encode(&(bucket, era, keys)));
    BucketId(std::array::from_fn(|index| hash.0[index]))
}

/// A stamp below all writes that followed a forced layout that is not yet reconciled.
fn before_forces(coordinator: &Coordinator) -> Option<Stamp> {
    let snapshot = coordinator.layouts().now();
    let reconciled = coordinator.recovery.now().reconciled;
    let layouts = snapshot.peer.knowledge.newest_first();
    let first = layouts.filter(|layout| layout.forced.is_some() && layout.version > reconciled).last()?;
    let decided_ms = snapshot.dates(first.version).decided_ms?;
    let earliest_ms = decided_ms.saturating_sub(coordinator.limits.clock_skew_max_ms);
    Some(Stamp::new(earliest_ms.saturating_mul(1000), 0))
}
