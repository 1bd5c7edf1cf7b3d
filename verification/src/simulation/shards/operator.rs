//! An operator who requests splits and merges of [shards](super) through random nodes.
//!
//! Each split or merge is a *move* of a range of keys, which a background task, the *planner*, carries out.

use std::time::Duration;

use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::ObjectKey;
use trellis_spec::shard::ShardMap;
use trellis_store::ShardError;

use super::{count_finished, permanent_buckets};
use crate::simulation::World;
use crate::simulation::clients::session::{Session, WaitMode};
use crate::simulation::clients::transient::{self, BucketLookup};
use crate::simulation::cluster::Response;
use crate::simulation::workloads::Workloads;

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
pub(crate) async fn operate(world: &World, workloads: &Workloads, until: Duration) {
    let operator = Operator::new(world, workloads, None);
    let pause_max = Duration::from_millis(*world.sim.pick(&[200, 1_000]));
    while world.sim.now() < until {
        operator.send_random_request().await;
        world.sim.sleep_up_to(pause_max).await;
    }
}

/// Requests a split or a merge through a node, and returns whether a move is then in progress.
pub(crate) async fn request_move(world: &World, workloads: &Workloads, node: usize) -> bool {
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
