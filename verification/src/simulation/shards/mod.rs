//! Splits and merges [range shards](trellis_spec::shard) during another workload, and checks the result after the
//! faults.
//!
//! A *move* transfers a range of a bucket's keys from one shard to another, and the *shard map* lists the shards.

mod balancers;
mod operator;
mod recovery;

use trellis_s3api::bucket::BucketInfo;
use trellis_spec::row::RowKey;
use trellis_spec::shard::ShardMap;

use super::clients::transient;
use super::inspection::location::current_map;
use super::{Feature, World};

pub(super) use balancers::Balancers;
pub(super) use operator::{operate, request_move};
pub(super) use recovery::{has_no_move, verify};

/// The buckets that clients do not delete during the faults.
fn permanent_buckets(world: &World) -> Vec<BucketInfo> {
    let mut buckets = world.journal.buckets();
    buckets.retain(|bucket| !transient::NAMES.contains(&bucket.name.as_str()));
    buckets
}

/// Whether a range of a permanent bucket is moving. Takes no time and draws no random number.
pub(super) fn is_moving(world: &World) -> bool {
    let has_move = |bucket: &BucketInfo| current_map(world, bucket).current_move().is_some();
    world.params.has(Feature::Shards) && permanent_buckets(world).iter().any(has_move)
}

/// Counts an event if a range of a permanent bucket is moving.
pub(super) fn count_if_moving(world: &World, event: &'static str) {
    if is_moving(world) {
        world.counters.count(event);
    }
}

/// Counts the moves that have finished since the last observed map in which nothing was moving. The counts are lower
/// bounds, because a boundary between shards can appear and disappear between two maps.
fn count_finished(world: &World, bucket: &BucketInfo, map: &ShardMap) {
    if map.current_move().is_some() {
        return;
    }
    let previous = world.journal.replace_shard_map(map);
    if previous.version() == map.version() {
        return;
    }
    let starts = |map: &ShardMap| -> Vec<RowKey> { map.shards().iter().map(|shard| shard.start.clone()).collect() };
    let before = starts(&previous);
    let after = starts(map);
    let common = before.iter().filter(|start| after.contains(start)).count();
    world.counters.add("shards: a split finished", after.len() - common);
    world.counters.add("shards: a merge finished", before.len() - common);
    if before != after {
        world.journal.record_use(Feature::Shards, bucket);
    }
    let starts: Vec<_> = after.iter().map(|start| String::from_utf8_lossy(start)).collect();
    let name = &bucket.name;
    let version = map.version();
    world.journal.log_fault(format!("shard map {version} of {name} has no move, and shards at {starts:?}"));
}
