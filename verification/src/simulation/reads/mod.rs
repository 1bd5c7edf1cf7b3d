//! The workload for local reads and searches. It runs under the faults of another profile, and
//! [`history::reads`](crate::history::reads) checks its responses.
//!
//! A *local read* is served by one replica instead of a quorum, with bounded staleness or a session token
//! (docs/design/local-reads.md). An *offline* read is a local read on a node that cannot reach a quorum.

mod buckets;
mod client;
mod outage;
mod requests;
mod search;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use trellis_node::testing::simulation::Simulation;
use trellis_s3api::bucket::BucketInfo;

use super::clients::session::{ObjectPath, Session, WaitMode};
use super::config::params::LocalReads;
use super::faults::{inject, relayout};
use super::records::journal::scope;
use super::records::reporter::Reporter;
use super::{Ending, Run, Setup, World, shards};
use crate::history::Outcome;
use crate::history::reads::{Claim, Explanation, History};
use buckets::Bucket;
use client::{Client, Role};

pub(super) use buckets::consistency;

/// The [seeded bugs](crate::workload::seeded) that only this workload detects, and the claims that they violate.
pub const SEEDED_READ_BUGS: &[(&str, Claim)] = &[
    ("unconfirmed-row-served", Claim::L1),
    ("stale-replica-serves", Claim::L2),
    ("token-ballot-ignored", Claim::L4),
];
/// The client that prepares the buckets and reads the result.
const OPERATOR: u32 = 0;

/// The state that all clients of a run share.
#[derive(Clone)]
struct Workload {
    world: World,
    buckets: Vec<Bucket>,
    /// The history without its operations, which are in the journal.
    history: Arc<Mutex<History>>,
}

pub(super) async fn run_workload(setup: Setup, simulation: Simulation, world: World, reads: LocalReads) -> Run {
    let workload = Workload {
        buckets: buckets::create(&world, reads).await,
        world,
        history: Arc::default(),
    };
    let world = &workload.world;
    let until = simulation.now() + outage::duration(reads) * u32::from(reads.has_outage) + world.params.fault_time;

    // A writer mostly waits while its node is cut off, so each node also has a client that only reads.
    let writers = (1..=world.params.clients).map(|number| Client::new(number, &workload, Role::Writer));
    let readers = (world.params.clients + 1..).zip(0..world.cluster.len());
    let readers = readers.map(|(number, node)| Client::new(number, &workload, Role::Reader(node)));
    let client_host = simulation.node("clients");
    let clients = join_all(writers.chain(readers).map(|client| client_host.run(client.run(until))));
    let injection = async {
        if reads.has_outage {
            outage::run(&workload, reads).await;
        }
        inject::run(world.clone(), until).await;
    };
    let active_key = |info: &BucketInfo| {
        let bucket = workload.buckets.iter().find(|bucket| bucket.info.id == info.id);
        bucket.map_or_else(|| world.key(0), |bucket| bucket.current_key(world).key)
    };
    let work = Box::pin(async { tokio::join!(clients, injection) });
    let (results, ()) = shards::with_operator(world, until, &active_key, work).await;
    assert!(results.iter().all(Result::is_ok), "clients do not crash");
    inject::end(world).await;
    relayout::await_transitions(world).await;
    read_all_keys(&workload).await;
    conclude(setup, &simulation, &workload)
}

/// Reads every key from a quorum. Such a final read shows whether the last local reads returned chosen values.
async fn read_all_keys(workload: &Workload) {
    let (world, names) = (&workload.world, workload.world.journal.keys());
    let session = Session::new(OPERATOR, world, WaitMode::Forever);
    for Bucket { info, .. } in &workload.buckets {
        for key in names.iter().filter_map(|name| name.strip_prefix(&scope(info))) {
            let (bucket, key) = (info.clone(), key.to_owned());
            let (path, node) = (ObjectPath { bucket, key }, world.sim.below(world.cluster.len()));
            if let Outcome::Unknown { reason } = session.get(node, &path).await {
                let problem = format!("without faults, node {node} cannot read it: {reason}");
                world.journal.fail_key(path.name(), problem);
            }
        }
    }
}

fn conclude(setup: Setup, simulation: &Simulation, workload: &Workload) -> Run {
    let world = &workload.world;
    let (failures, faults) = (world.journal.failures(), world.journal.faults());
    let history = &mut *workload.history();
    history.operations = world.journal.take().0;
    let verdict = history.check();
    let reporter = Reporter {
        history: &history.operations,
        faults: &faults,
    };
    let mut violations = Vec::new();
    for violation in &verdict.violations {
        let indices = violation.finding.operations.iter();
        let end = indices
            .filter_map(|index| history.operations[*index].response_time)
            .max();
        let preceding_faults = reporter.faults_until(Duration::from_nanos(end.unwrap_or(0)));
        violations.push(format!("{}{preceding_faults}", Explanation { violation, history }));
    }
    violations.extend(reporter.failures(&failures));
    let (counters, undecided) = (world.counters.clone(), verdict.undecided.len());
    counters.add("keys whose history was decided", verdict.keys - undecided);
    counters.add("keys whose history was undecided", undecided);
    let kinds: BTreeSet<_> = verdict
        .violations
        .iter()
        .map(|violation| violation.finding.kind)
        .collect();
    Run {
        setup,
        ending: Ending::Regular,
        digest: simulation.digest(),
        params: format!("{:?}", world.params),
        virtual_time: simulation.now(),
        history: history.with_horizons(),
        faults,
        violations,
        kinds,
        counters,
    }
}

impl Workload {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
