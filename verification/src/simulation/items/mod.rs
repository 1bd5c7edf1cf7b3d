//! The [K2V workload](crate::k2v) on simulated nodes.

mod backend;
mod deletion;
mod replicas;

use std::time::Duration;

use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::{ItemStore, KeyRange};
use trellis_store::ClusterStore;

use super::World;
use super::clients::session::{Session, WaitMode};
use super::config::forced::Choice;
use super::faults::{inject, relayout};
use super::records::reporter::Reporter;
use super::relays::is_only_relay;
use crate::allowances::Allowance;
use crate::k2v::{self, ClientPlan, Log};
use backend::SimulatedBackend;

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
        tokio::join!(k2v::run_clients(&clients, plan), deletion::race_repeatedly(world, until));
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
        replicas::check_redundancy(world, &self.bucket);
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
        replicas::await_convergence(&self.world, &self.bucket).await;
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
