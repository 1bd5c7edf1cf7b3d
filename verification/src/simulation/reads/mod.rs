//! The workload for local reads and searches. [`history::reads`](crate::history::reads) checks its responses.
//!
//! A *local read* is served by one replica instead of a quorum, with bounded staleness or a session token
//! (docs/design/local-reads.md). An *offline* read is a local read on a node that cannot reach a quorum.
//!
//! The bounds of the buckets are a few seconds, so that faults outlast them. Clients pass their tokens between nodes,
//! and keep reading a key while its tombstone is purged. The S3 server verifies that a content-addressed body matches
//! its key, so the simulation covers only the reading side of claim A1.

mod buckets;
mod client;
pub(super) mod outage;
mod requests;
mod search;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_env::simulation::SimulatedNode;
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::bucket::BucketInfo;

use super::World;
use super::clients::session::{ObjectPath, Session, WaitMode};
use super::records::journal::scope;
use crate::history::Outcome;
use crate::history::reads::{Claim, History};
use buckets::{Bucket, Kind};
use client::{Client, Role};

pub(super) use buckets::consistency;

/// The [seeded bugs](crate::workload::seeded) that only this workload detects, and the claims that they violate.
pub const SEEDED_READ_BUGS: &[(&str, Claim)] =
    &[("unconfirmed-row-served", Claim::L1), ("stale-replica-serves", Claim::L2), ("token-ballot-ignored", Claim::L4)];
/// The client that prepares the buckets and reads the result.
const OPERATOR: u32 = 0;

/// The state that all clients of a run share.
#[derive(Clone)]
pub(super) struct Workload {
    world: World,
    buckets: Vec<Bucket>,
    /// The history without its operations, which are in the journal.
    history: Arc<Mutex<History>>,
}

impl Workload {
    pub(super) async fn create(world: &World) -> Self {
        Workload { buckets: buckets::create(world).await, world: world.clone(), history: Arc::default() }
    }

    /// The unversioned bucket that other workloads also use.
    pub(super) fn shared_bucket(&self) -> BucketInfo {
        self.buckets[0].info.clone()
    }

    /// The buckets that accept any body under any key.
    pub(super) fn writable_buckets(&self) -> Vec<BucketInfo> {
        let buckets = self.buckets.iter();
        let writable = buckets.filter(|bucket| matches!(bucket.kind, Kind::Unversioned | Kind::Versioned));
        writable.map(|bucket| bucket.info.clone()).collect()
    }

    pub(super) async fn run(&self, client_host: &SimulatedNode, until: Duration) {
        let params = &self.world.params;
        let writers = (1..=params.clients).map(|number| Client::new(number, self, Role::Writer));
        // A writer mostly waits while its node is cut off, so each node also has a client that only reads.
        let readers = (params.clients + 1..).zip(0..params.local_reads.map_or(0, |_| params.nodes));
        let readers = readers.map(|(number, node)| Client::new(number, self, Role::Reader(node)));
        let results = join_all(writers.chain(readers).map(|client| client_host.run(client.run(until)))).await;
        assert!(results.iter().all(Result::is_ok), "clients do not crash");
    }

    /// A key that clients currently use, if the bucket belongs to this workload.
    pub(super) fn active_key(&self, info: &BucketInfo) -> Option<String> {
        let bucket = self.buckets.iter().find(|bucket| bucket.info.id == info.id)?;
        Some(bucket.current_key(&self.world).key)
    }

    /// Reads every key from a quorum. Such a final read shows whether the last local reads returned chosen values.
    pub(super) async fn read_all_keys(&self) {
        let world = &self.world;
        let names = self.world.journal.keys();
        let session = Session::new(OPERATOR, world, WaitMode::Forever);
        for Bucket { info, .. } in &self.buckets {
            for key in names.iter().filter_map(|name| name.strip_prefix(&scope(info))) {
                let bucket = info.clone();
                let key = key.to_owned();
                let path = ObjectPath { bucket, key };
                let node = world.sim.below(world.cluster.len());
                if let Outcome::Unknown { reason } = session.get(node, &path).await {
                    let problem = format!("without faults, node {node} cannot read it: {reason}");
                    world.journal.fail_key(path.name(), problem);
                }
            }
        }
    }

    /// Removes and returns the record of which operations were local reads and searches.
    pub(super) fn take_history(&self) -> History {
        std::mem::take(&mut self.history())
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }
}
