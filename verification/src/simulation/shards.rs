//! Splits and merges [range shards](trellis_spec::shard) during another workload, and checks the result after the
//! faults.
//!
//! A *move* transfers a range of a bucket's keys from one shard to another, and the *shard map* lists the shards.
//!
//! In a storm, every acknowledged write must be on a majority of the shard that serves its key. The checks of single
//! replicas cover only keys that have never moved, because a move copies rows only to a quorum.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{AbortHandle, abortable};
use trellis_env::{Boxed, Env};
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::versions::{VersionBound, VersionScan};
use trellis_spec::row::RowKey;
use trellis_spec::shard::ShardMap;
use trellis_spec::usage::Usage;
use trellis_store::{ClusterStore, ShardError};

use super::clients::transient;
use super::inspection::location::current_map;
use super::{Feature, World};
use crate::simulation::clients::session::{Session, WaitMode};
use crate::simulation::clients::transient::{BucketLookup, bucket_name};
use crate::simulation::cluster::Response;
use crate::simulation::inspection::location::departed_row;
use crate::simulation::workloads::Workloads;
use crate::simulation::{attributes, items};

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

// The *balancers*: the nodes' background workers that plan and drive the moves of key ranges between
// shards.

/// The workers that have been started; `None` if nodes start without one.
pub(super) struct Balancers(Mutex<Option<Vec<AbortHandle>>>);

impl Balancers {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Balancers(Mutex::new(is_enabled.then(Vec::new)))
    }

    /// Starts the worker of a node that is starting, if workers are enabled.
    pub(crate) fn start(&self, worker: Boxed<'static, ()>, env: &Env) {
        if let Some(handles) = self.handles().as_mut() {
            let (worker, handle) = abortable(worker);
            handles.push(handle);
            env.spawner.spawn("balancer", Box::pin(worker.map(drop)));
        }
    }

    /// Stops all workers for the rest of the run.
    pub(crate) fn stop(&self) {
        let handles = self.handles().take();
        handles.iter().flatten().for_each(AbortHandle::abort);
    }

    fn handles(&self) -> MutexGuard<'_, Option<Vec<AbortHandle>>> {
        self.0.lock()
    }
}

// An operator who requests splits and merges of shards through random nodes.
//
// Each split or merge is a *move* of a range of keys, which a background task, the *planner*, carries out.

/// The operator abandons a request after this time.
const TIMEOUT: Duration = Duration::from_secs(6);
/// The longest timeout of the requests that are interrupted, for example before they have notified the planner.
const SHORT_TIMEOUT_MAX: Duration = Duration::from_millis(300);
/// With this many shards, the operator only merges.
const SHARDS_MAX: usize = 5;

struct Operator<'a> {
    session: Session,
    workloads: &'a Workloads,
    /// The node that receives all requests, or `None` for random ones.
    node: Option<usize>,
}

/// Requests splits and merges until `until`.
pub(super) async fn operate(world: &World, workloads: &Workloads, until: Duration) {
    let operator = Operator::new(world, workloads, None);
    let pause_max = Duration::from_millis(*world.sim.pick(&[200, 1_000]));
    while world.sim.now() < until {
        operator.send_random_request().await;
        world.sim.sleep_up_to(pause_max).await;
    }
}

/// Requests a split or a merge through a node, and returns whether a move is then in progress.
pub(super) async fn request_move(world: &World, workloads: &Workloads, node: usize) -> bool {
    Operator::new(world, workloads, Some(node)).send_random_request().await
}

impl<'a> Operator<'a> {
    fn new(world: &World, workloads: &'a Workloads, node: Option<usize>) -> Self {
        let session = Session::new(0, world, WaitMode::MayAbandon);
        Operator { session, workloads, node }
    }

    /// Returns whether a move is known to be in progress.
    async fn send_random_request(&self) -> bool {
        let world = &self.session.world;
        let sim = &self.session.world.sim;
        let Some((bucket, key)) = self.target().await else {
            return false;
        };
        let queried_bucket = bucket.clone();
        let map = world
            .cluster
            .send(self.random_node(), Some(TIMEOUT), |store| async move { store.sharding.map(&queried_bucket).await });
        let Response::Received(Ok(map)) = map.await else {
            return false;
        };
        count_finished(world, &bucket, &map);
        // Requests are rare during a move. A request notifies the planner of that move, which would hide a bug in which
        // no node resumes it automatically.
        if map.current_move().is_some() && sim.percent(90) {
            return true;
        }
        let boundary = self.boundary(&map);
        let key = match sim.below(10) {
            0..2 => None,
            2..6 => Some(key),
            _ => Some(format!("{key}~")),
        };
        let request = match (&boundary, &key) {
            (Some(boundary), _) => format!("merge at {:?}", boundary.as_str()),
            (None, Some(key)) => format!("split at {key:?}"),
            (None, None) => "split in the middle".to_owned(),
        };
        let key = key.map(|key| ObjectKey::parse(key).expect("keys of the workload are short"));
        let timeout = if sim.percent(5) { sim.up_to(SHORT_TIMEOUT_MAX) } else { TIMEOUT };
        let node = self.random_node();
        let name = bucket.name.clone();
        let response = world.cluster.send(node, Some(timeout), |store| async move {
            Ok(match boundary {
                Some(boundary) => store.sharding.merge(&bucket, &boundary).await,
                None => store.sharding.split(&bucket, key.as_ref()).await,
            })
        });
        let response = response.await;
        let has_started = matches!(response, Response::Received(Ok(Ok(_))));
        let outcome = match response {
            Response::Received(Ok(Ok(map))) => {
                world.counters.count("shards: the operator started a move");
                format!("started with map {}", map.version())
            }
            Response::Received(Err(error) | Ok(Err(ShardError::Store(error)))) => {
                self.session.count_error(&error);
                error.to_string()
            }
            Response::Crashed | Response::Abandoned => "no response".to_owned(),
            Response::Received(Ok(Err(_))) => {
                world.counters.count("shards: a request for a move was rejected");
                return false;
            }
            Response::NotSent => return false,
        };
        world.journal.log_fault(format!("{request} in {name}, from node {node}: {outcome}"));
        has_started
    }

    fn random_node(&self) -> usize {
        let world = &self.session.world;
        self.node.unwrap_or_else(|| world.sim.below(world.cluster.len()))
    }

    /// A bucket, and a key that clients use in it.
    async fn target(&self) -> Option<(BucketInfo, String)> {
        let world = &self.session.world;
        let sim = &self.session.world.sim;
        if world.params.deletes_buckets() && sim.percent(30) {
            let name = *sim.pick(&transient::NAMES);
            return match self.session.find_bucket(self.random_node(), name).await? {
                BucketLookup::Bucket(bucket) => Some((bucket, transient::random_key(sim))),
                BucketLookup::Missing => None,
            };
        }
        let bucket = if sim.percent(50) {
            self.workloads.shared_bucket.clone()
        } else {
            sim.pick(&permanent_buckets(world)).clone()
        };
        let key = self.workloads.active_key(&bucket)?;
        Some((bucket, key))
    }

    /// The boundary between two shards to remove, if the next request is a merge. The last one is preferred, because
    /// clients use the highest keys.
    fn boundary(&self, map: &ShardMap) -> Option<ObjectKey> {
        let sim = &self.session.world.sim;
        let shards = map.shards();
        let (last, others) = shards.get(1..)?.split_last()?;
        if shards.len() < SHARDS_MAX && sim.percent(55) {
            return None;
        }
        let shard = if others.is_empty() || sim.percent(60) { last } else { sim.pick(others) };
        ObjectKey::parse(String::from_utf8_lossy(&shard.start)).ok()
    }
}

// The checks after the faults: every move finishes, the rows that have moved are removed, and the usage is exact.
//
// A *move* transfers a range of keys between shards (docs/design/sharding.md).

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
pub(super) async fn verify(world: &World) {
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
pub(super) async fn has_no_move(world: &World, node: usize) -> bool {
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
