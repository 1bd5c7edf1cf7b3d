//! The [K2V workload](crate::k2v) on simulated nodes.
//!
//! Clients change their partition keys every few seconds, so that tombstones are purged during the run.
//!
//! After the faults, full redundancy must be reported, and be true, before any read repairs a replica. The index must
//! match the items, and writes must wake polls, including those that waited throughout the faults. Two days later, all
//! items with only tombstones must be purged, and the replicas must be equal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{
    Item, ItemKey, ItemStore, ItemWrite, KeyRange, PartitionCounts, PolledItem, RangePage, Tombstones,
};
use trellis_s3api_testing::changes::{RangeChanges, all_changes};
use trellis_spec::causal::DatedMarker;
use trellis_spec::quorum::majority;
use trellis_store::ClusterStore;

use super::World;
use super::clients::session::{Session, WaitMode};
use super::config::forced::Choice;
use super::faults::{inject, relayout};
use super::records::reporter::Reporter;
use super::relays::is_only_relay;
use crate::allowances::Allowance;
use crate::k2v::{self, Backend, ClientPlan, Failure, Log};
use crate::simulation::Feature;
use crate::simulation::clients::transient::bucket_name;
use crate::simulation::cluster::Response;
use crate::simulation::faults::cuts::Change;
use crate::simulation::inspection::location::is_retained;
use crate::stored::{self, ItemValue};

/// The name under which [`Counters`](super::Counters) counts the operations of the K2V workload.
pub const ITEM_OPERATIONS: &str = "operations on K2V items";

/// The items of a run. They are in the bucket of another workload, if there is one.
pub(super) struct Items {
    world: World,
    bucket: BucketInfo,
    log: Log,
}

impl Items {
    pub(super) async fn create(world: &World, bucket: BucketInfo) -> Self {
        let world = world.clone();
        let log = Log::default();
        let items = Items { world, bucket, log };
        // Under faults, the first write can take most of a run, so it is usually sent before they start.
        if items.world.sim.decide(Choice::EarlySetup, 80) {
            items.verifier().initialize().await;
        }
        items
    }

    fn session(&self, wait_mode: WaitMode, node: Option<usize>) -> k2v::Session<'_, SimulatedBackend<'_>> {
        let session = Session::new(0, &self.world, wait_mode);
        let bucket = &self.bucket;
        k2v::Session::new(SimulatedBackend { session, bucket, node }, &self.log)
    }

    fn verifier(&self) -> k2v::Session<'_, SimulatedBackend<'_>> {
        self.session(WaitMode::Forever, None)
    }

    pub(super) async fn run(&self, until: Duration) {
        let world = &self.world;
        let params = &self.world.params;
        let plan = ClientPlan {
            clients: params.clients,
            keys: params.keys,
            duration: until.saturating_sub(world.sim.now()),
            period: params.key_period,
            pause_max: params.think_time,
            seed: world.sim.between(0, u64::MAX),
        };
        let clients = self.session(WaitMode::MayAbandon, None);
        tokio::join!(k2v::run_clients(&clients, plan), race_repeatedly(world, until));
    }

    /// Polls idle items until `faults` has ended, and checks that a write then wakes the polls.
    pub(super) async fn with_waiting_polls<T>(&self, faults: impl Future<Output = T>) -> T {
        self.verifier().with_waiting_polls(faults).await
    }

    /// Writes and reads an item through a node, and returns whether both succeeded.
    pub(super) async fn write_once(&self, node: usize) -> bool {
        self.session(WaitMode::Forever, Some(node)).write_once().await
    }

    /// Checks the replicas and the items. Full redundancy must have been reported, and no item read since the faults.
    pub(super) async fn verify(&self) {
        let world = &self.world;
        let verifier = self.verifier();
        check_redundancy(world, &self.bucket);
        verifier.verify().await;
        if relayout::replicas(world) >= 3 {
            let offline = world.sim.below(world.cluster.len());
            if is_only_relay(world, offline) {
                return;
            }
            world.cluster.node(offline).crash();
            verifier.read_all().await;
            world.cluster.start(offline);
        }
    }

    /// Checks that all tombstones are purged, and that the replicas converge. The clocks must have been advanced.
    pub(super) async fn verify_purge(&self) {
        self.verifier().await_purge().await;
        await_convergence(&self.world, &self.bucket).await;
        self.verifier().verify().await;
    }

    /// Counts the events, checks the histories, and describes their violations.
    pub(super) fn violations(&self, reporter: &Reporter<'_>) -> Vec<String> {
        let world = &self.world;
        let log = &self.log;
        world.counters.add(ITEM_OPERATIONS, log.operations());
        for (event, times) in log.events() {
            world.counters.add(event, times);
        }

        // The error counts twice, because one node's clock dates a tombstone and another's measures its age.
        let clock_error = 2 * inject::clock_error_max(&world.params);
        let purge_age = Duration::from_secs(world.params.limits.tombstone_age_s).saturating_sub(clock_error);
        let problems = log.problems(purge_age).into_iter();
        world.counters.add(Allowance::PurgedDeletion.counter(), log.items_that_need_a_purge());
        problems.map(|problem| format!("{}\n{}", problem.description, reporter.faults_until(problem.time))).collect()
    }
}

/// The number and the total size of a bucket's live items, according to its index. Both are part of its usage.
pub(super) async fn usage(store: &ClusterStore, bucket: &BucketInfo) -> Result<(u64, u64), StoreError> {
    let mut range = KeyRange::default();
    let mut usage = (0, 0);
    loop {
        let page = store.read_index(bucket, &range, 1000).await?;
        for (_, counts) in page.entries {
            usage = (usage.0 + counts.entries, usage.1 + counts.bytes);
        }
        range.start = page.next;
        if range.start.is_none() {
            return Ok(usage);
        }
    }
}

// Sends the requests of the K2V workload to the stores of simulated nodes.

/// Sends each request to the store of a node.
struct SimulatedBackend<'a> {
    session: Session,
    bucket: &'a BucketInfo,
    /// The node that receives all requests, or `None` for random ones.
    node: Option<usize>,
}

impl SimulatedBackend<'_> {
    fn next_node(&self) -> usize {
        let world = &self.session.world;
        self.node.unwrap_or_else(|| world.sim.below(world.cluster.len()))
    }

    async fn send<T, F>(
        &self,
        request: impl FnOnce(ClusterStore, BucketInfo) -> F + Send + 'static,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        self.send_to(self.next_node(), request).await
    }

    /// Sends a request to a node. It looks up the bucket each time, as the K2V server does.
    async fn send_to<T, F>(
        &self,
        node: usize,
        request: impl FnOnce(ClusterStore, BucketInfo) -> F + Send + 'static,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let name = self.bucket.name.clone();
        let response = self.session.send(node, |store| async move {
            let bucket = store.bucket(&name).await?;
            request(store, bucket).await
        });
        match response.await {
            Response::Received(Ok(response)) => Ok(response),
            Response::Received(Err(
                error @ (StoreError::OutcomeUnknown
                | StoreError::Unavailable(_)
                | StoreError::SlowDown
                | StoreError::StorageFull),
            )) => Err(Failure::Unknown(error.to_string())),
            Response::Received(Err(error)) => Err(Failure::Unexpected(error.to_string())),
            Response::NotSent => Err(Failure::NotSent("the node is down".to_owned())),
            Response::Crashed | Response::Abandoned => Err(Failure::Unknown("no response".to_owned())),
        }
    }
}

impl Backend for SimulatedBackend<'_> {
    fn now(&self) -> u64 {
        self.session.world.journal.advanced_now()
    }

    async fn sleep(&self, duration: Duration) {
        self.session.world.sim.sleep(duration).await;
    }

    async fn write(&self, writes: Vec<ItemWrite>) -> Result<(), Failure> {
        let node = self.next_node();
        let _exposure = self.session.expose(Change::Items, node);
        let write = |store: ClusterStore, bucket| async move { store.write_items(&bucket, writes).await };
        self.send_to(node, write).await?;
        self.session.world.journal.record_use(Feature::K2v, self.bucket);
        Ok(())
    }

    async fn read(&self, key: ItemKey) -> Result<Option<Item>, Failure> {
        self.send(|store, bucket| async move { store.read_item(&bucket, &key).await }).await
    }

    async fn read_range(&self, partition: String, range: KeyRange, limit: usize) -> Result<RangePage<Item>, Failure> {
        self.send(move |store, bucket| async move {
            store.read_items(&bucket, &partition, &range, limit, Tombstones::Include).await
        })
        .await
    }

    async fn read_index(&self, range: KeyRange, limit: usize) -> Result<RangePage<PartitionCounts>, Failure> {
        self.send(move |store, bucket| async move { store.read_index(&bucket, &range, limit).await }).await
    }

    async fn poll_item(&self, key: ItemKey, token: String, timeout: Duration) -> Result<PolledItem, Failure> {
        self.send(move |store, bucket| async move { store.poll_item(&bucket, &key, &token, timeout).await }).await
    }

    async fn poll_range(
        &self,
        partition: String,
        range: KeyRange,
        marker: Option<String>,
        timeout: Duration,
    ) -> Result<Option<RangeChanges>, Failure> {
        // Most runs purge tombstones within seconds, and would reject every marker that has a date.
        let marker = marker.map(|text| DatedMarker::decode(&text).expect("a node issued it").seen.encode());
        self.send(move |store, bucket| async move {
            all_changes(store.poll_range(&bucket, &partition, &range, marker.as_deref(), timeout)).await
        })
        .await
    }
}

// Races between the insertion of a K2V item and the deletion of its bucket. At most one of them may be
// acknowledged (claim C12 in docs/design/claims.md).

const PAUSE_MAX: Duration = Duration::from_secs(1);
/// About the number of sequential flushes in the deletion of a bucket.
const DELETION_FLUSHES: u32 = 6;

async fn race_repeatedly(world: &World, until: Duration) {
    let session = Session::new(0, world, WaitMode::MayAbandon);
    for number in (0..).take_while(|_| world.sim.now() < until) {
        world.sim.sleep_up_to(PAUSE_MAX).await;
        let name = bucket_name(&format!("race-{number}"));
        let origin = session.origin(None);
        let created =
            session.send(random_node(world), |store| async move { store.create_bucket(&origin, &name, None).await });
        if let Response::Received(Ok(bucket)) = created.await {
            race(&session, &bucket).await;
        }
    }
}

async fn race(session: &Session, bucket: &BucketInfo) {
    let world = &session.world;
    // The first write prepares a bucket for items. Usually that happens here, and otherwise during the race.
    if world.sim.percent(70) {
        write(session, bucket, None).await;
    }
    let insert = async {
        world.sim.sleep_up_to(DELETION_FLUSHES * world.params.flush).await;
        write(session, bucket, Some(Bytes::from_static(b"live"))).await
    };
    let delete = async {
        let sim = &world.sim;
        let delay = world.sim.up_to(world.params.flush);
        sim.sleep(sim.choose_duration(Choice::DeletionDelayMs, delay)).await;
        let origin = session.origin(None);
        let bucket = bucket.clone();
        let node = random_node(world);
        let _exposure = session.expose(Change::DeleteBucket, node);
        let deleted = session.send(node, |store| async move { store.delete_bucket(&origin, &bucket).await });
        deleted.await
    };
    match tokio::join!(insert, delete) {
        (true, Response::Received(Ok(()))) => {
            let name = &bucket.name;
            world.journal.fail(format!("{name} was deleted, although an item in it was acknowledged"));
        }
        (false, Response::Received(Ok(()))) => world.counters.count("k2v: a bucket's deletion prevented an insert"),
        (true, Response::Received(Err(StoreError::BucketNotEmpty))) => {
            world.counters.count("k2v: an insert prevented a bucket's deletion");
        }
        _ => {}
    }
}

/// Writes a random item, and returns whether the write was acknowledged.
async fn write(session: &Session, bucket: &BucketInfo, value: Option<Bytes>) -> bool {
    let world = &session.world;
    let bucket = bucket.clone();
    let key = ItemKey { partition: world.sim.below(100).to_string(), sort: "item".to_owned() };
    let writes = vec![ItemWrite { key, token: None, value }];
    let node = random_node(world);
    let _exposure = session.expose(Change::Items, node);
    let response = session.send(node, |store| async move { store.write_items(&bucket, writes).await });
    matches!(response.await, Response::Received(Ok(())))
}

fn random_node(world: &World) -> usize {
    world.sim.below(world.cluster.len())
}

// Compares the values of K2V items that the replicas have on their disks, without the node's own
// comparison code.

/// The time allowed for convergence. It is longer than several rounds of anti-entropy and purging.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A value that only some of its replicas store.
struct Difference {
    value: ItemValue,
    holders: BTreeSet<usize>,
    replicas: BTreeSet<usize>,
}

/// Checks that a live value that a majority stores is on all replicas, as it must be once full redundancy has been
/// reported.
fn check_redundancy(world: &World, bucket: &BucketInfo) {
    let is_missing = |difference: &Difference| {
        difference.value.is_live && difference.holders.len() >= majority(difference.replicas.len())
    };
    if let Some(difference) = differences(world, bucket).into_iter().find(is_missing) {
        difference.report(world, "full redundancy is reported");
    }
}

/// Waits until all replicas store the same values and tombstones, which they eventually must.
async fn await_convergence(world: &World, bucket: &BucketInfo) {
    let deadline = world.sim.now() + CONVERGENCE_TIMEOUT;
    while let Some(difference) = differences(world, bucket).first() {
        if world.sim.now() > deadline {
            return difference.report(world, "the replicas do not converge");
        }
        world.sim.sleep(CHECK_INTERVAL).await;
    }
    world.counters.count("k2v: the replicas converged");
}

fn differences(world: &World, bucket: &BucketInfo) -> Vec<Difference> {
    let cluster = &world.cluster;
    let mut values = BTreeMap::new();
    for node_index in 0..cluster.len() {
        let (layouts, rows) = cluster.layouts(node_index).zip(cluster.row_store(node_index)).expect("all nodes are up");
        let knowledge = layouts.knowledge();
        let layout = knowledge.newest().expect("every node has a layout");
        let stored = stored::item_values(&*rows, &knowledge, cluster.id(node_index)).expect("the disks work again");
        let is_checked =
            |value: &ItemValue| value.key.starts_with(&bucket.id.0) && !is_retained(world, node_index, value.partition);
        for value in stored.into_iter().filter(is_checked) {
            let replicas = layout.replicas(value.partition).into_iter();
            let difference = values.entry(value.clone()).or_insert_with(|| Difference {
                value,
                holders: BTreeSet::new(),
                replicas: replicas.filter_map(|node| cluster.index_of(node)).collect(),
            });
            difference.holders.insert(node_index);
        }
    }
    values.into_values().filter(|difference| difference.holders != difference.replicas).collect()
}

impl Difference {
    fn report(&self, world: &World, context: &str) {
        let Difference { value, holders, replicas } = self;
        world.journal.fail(format!("{context}: {value} is on the nodes {holders:?} of {replicas:?}"));
    }
}
