//! The checks after the faults: every move finishes, the rows that have moved are removed, and the usage is exact.
//!
//! A *move* transfers a range of keys between [shards](super) (docs/design/sharding.md).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::versions::{VersionBound, VersionScan};
use trellis_spec::shard::ShardMap;
use trellis_spec::usage::Usage;
use trellis_store::ClusterStore;

use super::{count_finished, permanent_buckets};
use crate::simulation::clients::transient::bucket_name;
use crate::simulation::cluster::Response;
use crate::simulation::inspection::location::departed_row;
use crate::simulation::{Feature, World, attributes, items};

/// The time allowed for the checks to pass. It is enough for several moves, and for anti-entropy repair to bring the
/// last fence to every replica.
const DEADLINE: Duration = Duration::from_secs(10 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// A bucket according to one node.
struct Snapshot {
    bucket: BucketInfo,
    map: ShardMap,
    /// The number of listed versions and K2V items, and their total size with annotations.
    listed: (u64, u64),
    usage: Option<Usage>,
}

/// In a run with shards, waits until all checks pass, and then stops the background workers that move ranges. Later
/// checks require a definite outcome of every conditional write, with which a move could conflict.
pub(crate) async fn verify(world: &World) {
    if !world.params.has(Feature::Shards) {
        return;
    }
    let deadline = world.sim.now() + DEADLINE;
    loop {
        match Box::pin(check(world)).await {
            Ok(()) => {
                break world.counters.count("shards: all moves finished, and the usage was exact");
            }
            Err(problem) if world.sim.now() > deadline => {
                break world.journal.fail(format!("without faults, {problem}"));
            }
            Err(_) => world.sim.sleep(POLL_INTERVAL).await,
        }
    }
    world.cluster.balancers().stop();
}

/// Whether a node finds no move in progress in any permanent bucket.
pub(crate) async fn has_no_move(world: &World, node: usize) -> bool {
    for bucket in permanent_buckets(world) {
        let map = (world.cluster).send(node, None, |store| async move { store.sharding.map(&bucket).await });
        if !matches!(map.await, Response::Received(Ok(map)) if map.current_move().is_none()) {
            return false;
        }
    }
    true
}

async fn check(world: &World) -> Result<(), String> {
    let buckets = world.journal.buckets();
    let names: BTreeSet<&str> = buckets.iter().map(|bucket| bucket.name.as_str()).collect();
    for node in 0..world.cluster.len() {
        for name in &names {
            check_bucket(world, node, name).await?;
        }
    }
    (0..world.cluster.len()).try_for_each(|node| match departed_row(world, node) {
        Some(row) => Err(format!("node {node} stores the row {} beyond the end of its shard", row.escape_ascii())),
        None => Ok(()),
    })
}

async fn check_bucket(world: &World, node: usize, name: &str) -> Result<(), String> {
    let response = world.cluster.send(node, None, |store| snapshot(store, bucket_name(name)));
    let Snapshot { bucket, map, listed, usage } = match response.await {
        Response::Received(Ok(snapshot)) => snapshot,
        Response::Received(Err(StoreError::NoSuchBucket)) => return Ok(()),
        Response::Received(Err(error)) => return Err(format!("node {node} cannot list {name}: {error}")),
        Response::NotSent | Response::Crashed | Response::Abandoned => {
            return Err(format!("node {node} does not respond"));
        }
    };
    count_finished(world, &bucket, &map);
    if map.current_move().is_some() {
        return Err(format!("a move in {name} does not finish: {map:?}"));
    }
    if usage.is_some_and(|usage| usage.is_exact && (usage.objects, usage.bytes) == listed) {
        Ok(())
    } else {
        Err(format!(
            "node {node} lists {listed:?} versions or items and bytes in {name}, but reports {usage:?} under {map:?}"
        ))
    }
}

async fn snapshot(store: ClusterStore, name: BucketName) -> Result<Snapshot, StoreError> {
    let bucket = store.bucket(&name).await?;
    // This refreshes the node's cached map. The listing then stores the fences, without which the background task that
    // plans moves would not find a small bucket.
    let map = store.sharding.map(&bucket).await?;
    let mut listed = items::usage(&store, &bucket).await?;
    let mut next = Some(VersionBound::Key(Bound::Unbounded));
    while let Some(from) = next {
        let prefix = String::new();
        let limit = 1000;
        let page = store.scan_versions(&bucket, VersionScan::new(prefix, from, limit)).await?;
        for version in page.entries {
            listed.0 += 1;
            listed.1 += attributes::annotation_bytes(&store, &bucket, &version.key).await?;
            listed.1 += version.object.map_or(0, |object| object.size);
        }
        next = page.resume;
    }
    let usage = store.buckets.usage(std::slice::from_ref(&bucket)).await.remove(&bucket.id);
    Ok(Snapshot { bucket, map, listed, usage })
}
