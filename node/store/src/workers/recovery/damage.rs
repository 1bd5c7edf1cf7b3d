//! Records which key ranges a forced layout has affected, before their shards can move.
//!
//! A [shard](trellis_spec::shard) is a range of a bucket's keys whose rows are stored in one partition.

use trellis_cluster::{BucketDamage, Coordinator, DamagedKeys, has_items, shard_map_in};
use trellis_env::boxed;
use trellis_s3api::error::StoreError;
use trellis_spec::layout::{Forced, Layout};
use trellis_spec::row::{BucketState, ITEM_SHARDS, Placement};
use trellis_spec::shard::ShardMap;

use crate::common::support::system_table;

/// Records the damage of the forced layouts that have no record yet. The buckets must have been reconciled.
#[boxed]
pub(super) async fn record_damage(coordinator: &Coordinator) -> Result<(), StoreError> {
    let losses = coordinator.recovery.losses();
    let layouts = coordinator.layouts().now();
    let recorded_layout = losses.recorded_layout();
    let rows = system_table(coordinator, b"b").await?;
    let mut damage = Vec::new();
    for layout in layouts.peer.knowledge.since(recorded_layout.next()) {
        let Some(forced) = &layout.forced else { continue };
        // A node that joins after the forced layout also finds buckets that were created since, and must skip them. A
        // member of that layout reconciles immediately, so it needs no such limit.
        let decided_ms = layouts.dates(layout.version).decided_ms;
        let decided_ms = decided_ms.filter(|_| layout.member(layouts.peer.me).is_none());
        let latest_ms = decided_ms.map_or(u64::MAX, |ms| ms.saturating_add(coordinator.limits.clock_skew_max_ms));
        for (_, row) in &rows {
            let bucket = row.bucket().filter(|bucket| bucket.state != BucketState::Deleted);
            let Some(bucket) = bucket.filter(|bucket| bucket.created_ms <= latest_ms) else {
                continue;
            };
            let map = shard_map_in(row).unwrap_or_else(|| ShardMap::single(bucket.id));
            let mut items = (0..ITEM_SHARDS).map(|shard| Placement::Items(bucket.id, shard));
            damage.push(BucketDamage {
                bucket: bucket.id,
                layout: layout.version,
                objects: damaged_keys(layout, forced, &map),
                affects_items: has_items(row) && items.any(|placement| is_damaged(layout, forced, placement)),
            });
        }
    }
    damage.retain(|damage| damage.affects_items || !damage.objects.is_empty());
    losses.record_damage(layouts.newest(), &damage);
    Ok(())
}

fn damaged_keys(layout: &Layout, forced: &Forced, map: &ShardMap) -> Vec<DamagedKeys> {
    // The shard map may have been rebuilt from the [fences](trellis_spec::shard::Fence). It then omits any shard that
    // was lost together with its fence.
    let may_hide_shards = map.version() > 0 && is_damaged(layout, forced, Placement::System);
    let mut ranges: Vec<DamagedKeys> = Vec::new();
    for (index, shard) in map.shards().iter().enumerate() {
        let placement = Placement::Index(shard.id, 0);
        let keys = map.span(index);
        if !may_hide_shards && !is_damaged(layout, forced, placement) {
            continue;
        }
        let has_surviving_replica = !forced.gone.contains(&placement.partition(layout));
        match ranges.last_mut() {
            Some(last)
                if last.to.as_ref() == Some(&keys.from) && last.has_surviving_replica == has_surviving_replica =>
            {
                last.to = keys.to;
            }
            Some(_) | None => ranges.push(DamagedKeys { from: keys.from, to: keys.to, has_surviving_replica }),
        }
    }
    ranges
}

/// Whether the forced layout may have lost rows of this placement's partition.
fn is_damaged(layout: &Layout, forced: &Forced, placement: Placement) -> bool {
    let partition = placement.partition(layout);
    forced.doubtful.contains(&partition) || forced.gone.contains(&partition)
}
