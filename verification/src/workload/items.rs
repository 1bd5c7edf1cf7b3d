//! The [K2V workload](crate::k2v) on real processes. It runs alongside the S3 clients of [`mixed`](super::mixed), in a
//! separate bucket.

use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::Limits;

use super::mixed::Mixed;
use super::{Outcome, WorkloadError, prepare};
use crate::clock::Clock;
use crate::k2v::http::HttpBackend;
use crate::k2v::{ClientPlan, Log, Session, run_clients};
use crate::s3client::{Endpoint, Recorder, Target};

const CLIENTS: u32 = 8;
const KEY_PERIOD: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_millis(10);

/// The K2V clients of one run.
pub(super) struct Items {
    target: Target,
    plan: ClientPlan,
    clock: Clock,
    log: Log,
}

impl Items {
    /// Creates the bucket through `s3`, and writes its first item through the K2V `endpoints`.
    pub(super) async fn prepare(s3: &Target, endpoints: &[Endpoint], mixed: Mixed) -> Result<Self, WorkloadError> {
        let (_, mut target) = prepare(s3, &Arc::new(Recorder::start())).await?;
        target.endpoints = endpoints.to_vec();
        let plan = ClientPlan {
            clients: CLIENTS,
            keys: mixed.keys as usize,
            duration: mixed.duration,
            period: KEY_PERIOD,
            pause_max: PAUSE_MAX,
            seed: mixed.seed,
        };
        let items = Items { target, plan, clock: Clock::start(), log: Log::default() };
        items.session(None).initialize().await;
        Ok(items)
    }

    pub(super) async fn run(&self) {
        run_clients(&self.session(None), self.plan).await;
    }

    /// Keeps polls waiting until `faults` has ended, and checks that they can still be woken.
    pub(super) async fn with_waiting_polls<T>(&self, faults: impl Future<Output = T>) -> T {
        self.session(None).with_waiting_polls(faults).await
    }

    /// Checks the items, the index and the polls after the faults have ended.
    pub(super) async fn verify(&self) {
        self.session(None).verify().await;
    }

    /// Reads all items while one node is down.
    pub(super) async fn read_without(&self, node: usize) {
        self.session(Some(node)).read_all().await;
    }

    /// Checks the histories, and adds the result to the outcome.
    pub(super) fn conclude(&self, outcome: &mut Outcome) {
        // The margin is for clock skew.
        let purge_age = Duration::from_secs(Limits::default().tombstone_age_s) / 2;
        let problems = self.log.problems(purge_age).into_iter();
        outcome.violations.extend(problems.map(|problem| problem.description));
        outcome.add(&format!("{} operations on K2V items", self.log.operations()));
    }

    fn session(&self, offline_node: Option<usize>) -> Session<'_, HttpBackend> {
        let mut target = self.target.clone();
        if let Some(node) = offline_node {
            target.endpoints.remove(node);
        }
        Session::new(HttpBackend::new(target, self.clock), &self.log)
    }
}
