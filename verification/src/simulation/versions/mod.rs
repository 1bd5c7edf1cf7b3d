//! The workload for versioned buckets. [`history::versions`](crate::history::versions) checks its responses.
//!
//! The buckets start with unversioned objects. Depending on the features, versioning is repeatedly enabled and
//! suspended in one bucket, another gets Object Lock, and a lifecycle rule expires noncurrent versions and delete
//! markers. Clients write inline, block and multipart objects, and list, read, restore, tag, lock and delete versions.
//!
//! After the faults, listings must not depend on pagination, and the lifecycle rule must remove every noncurrent
//! version without a legal hold. Deleting the rest must leave no block, row or usage. If other workloads store objects
//! too, that check covers only the rows and references that name these buckets.

mod buckets;
mod client;
mod listings;
mod log;
mod recovery;
mod requests;

use std::time::Duration;

use futures_util::future::join_all;
use trellis_env::simulation::SimulatedNode;
use trellis_s3api::bucket::BucketInfo;

use super::World;
use super::clients::session::{ObjectPath, Size, WaitMode};
use super::records::reporter::Reporter;
use crate::history::Condition;
use crate::history::versions::{Attributes, Outcome};
use buckets::{Buckets, OPERATOR};
use client::Client;
use log::Log;
use requests::Requester;

pub use log::OPERATIONS as VERSIONED_OPERATIONS;

/// The state that all clients of a run share.
pub(super) struct Workload {
    log: Log,
    world: World,
    buckets: Buckets,
    /// The time from which the sets of keys are counted.
    started: Duration,
}

impl Workload {
    pub(super) async fn create(world: &World) -> Self {
        let log = Log::new(world);
        let buckets = buckets::create(&Requester::new(OPERATOR, world, &log, WaitMode::Forever)).await;
        Workload { log, world: world.clone(), buckets, started: world.sim.now() }
    }

    fn requester(&self, number: u32, wait_mode: WaitMode) -> Requester {
        Requester::new(number, &self.world, &self.log, wait_mode)
    }

    /// The bucket that other workloads also use: the one with Object Lock, if there is one.
    pub(super) fn shared_bucket(&self) -> BucketInfo {
        let bucket = self.buckets.all().last().copied().cloned();
        bucket.expect("the workload has a bucket")
    }

    pub(super) async fn run(&self, client_host: &SimulatedNode, until: Duration) {
        let client = |number| client_host.run(Client::new(number, self).run(until));
        let operator = self.requester(OPERATOR, WaitMode::Forever);
        let (results, ()) = tokio::join!(
            join_all((1..=self.world.params.clients).map(client)),
            buckets::change_versioning(&operator, &self.buckets, until),
        );
        assert!(results.iter().all(Result::is_ok), "clients do not crash");
    }

    /// A key that clients currently use, if the bucket belongs to this workload.
    pub(super) fn active_key(&self, bucket: &BucketInfo) -> Option<String> {
        let world = &self.world;
        let bucket = self.buckets.all().into_iter().find(|own| own.id == bucket.id)?;
        let key_set = buckets::current_key_set(world, self.started);
        Some(world.sim.pick(&buckets::keys(world, bucket, key_set)).key.clone())
    }

    /// Writes and reads a key of each bucket through a node, and returns whether everything succeeded.
    pub(super) async fn write_once(&self, node: usize) -> bool {
        let operator = self.requester(OPERATOR, WaitMode::Forever);
        for bucket in self.buckets.all() {
            let bucket = bucket.clone();
            let key = "progress".to_owned();
            let path = ObjectPath { bucket, key };
            let put = operator.put(node, &path, Size::Large, Attributes::default(), Condition::Always);
            if !matches!(put.await, Outcome::Written(..))
                || !matches!(operator.get(node, &path, None).await, Outcome::Found(..))
            {
                return false;
            }
        }
        true
    }

    /// Checks the histories, and describes their violations.
    pub(super) fn violations(&self, reporter: &Reporter<'_>) -> Vec<String> {
        self.log.violations(reporter)
    }
}
