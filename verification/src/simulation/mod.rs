//! Deterministic simulation of complete nodes, with concurrent clients and injected faults.
//!
//! A run has two phases:
//!
//! 1. In the *fault phase*, clients put, read, delete, copy, list and run multipart uploads through several nodes.
//!    Meanwhile nodes crash at any await point and restart with their durable state, links are cut in one or both
//!    directions, messages are lost, duplicated and delayed, disks fill up, slow down and fail, clocks are skewed, and
//!    the layout changes.
//! 2. In the *recovery phase*, all faults have ended. Every operation must succeed again, and every key must have the
//!    same value through every node, even while any one node is down.
//!
//! The checkers in [`crate::history`] validate the responses from both phases.
//!
//! The [`FaultProfile`] selects the workload and the faults. For example, a *storm* is a short run with rapid layout
//! changes over delayed links, in which the disks are continuously compared with the acknowledged operations.
//!
//! The nodes are those that the binary runs, from the object store down to the rules of `trellis-spec`. Only the
//! network, disks, clocks and randomness are simulated. Every random choice is drawn from one seed, so the same seed
//! gives the same run, down to the order of polls. [`Sabotage`] injects a bug between a node and its disk, or between
//! two nodes, to confirm that the checks detect it.

mod backup;
mod checks;
mod clients;
mod cluster;
mod config;
mod dates;
mod faults;
mod inspection;
mod interceptor;
mod items;
mod reads;
mod records;
mod sabotage;
pub mod scenario;
mod shards;
mod slot;
mod snapshots;
mod uplinks;
mod versions;

use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use trellis_model::trace::TraceFile;
use trellis_node::testing::simulation::Simulation;
use trellis_s3api::bucket::BucketInfo;

use crate::history::anomaly::Kind;
use crate::history::{self, Operation};
use checks::recovery;
use clients::client::Client;
use clients::preload;
use cluster::SimulatedCluster;
use config::params::Params;
use config::sim::SimHandle;
use faults::{inject, relayout};
use records::journal::Journal;
use records::ledger::Ledger;
use records::recording::Recording;
use records::reporter::Reporter;

pub use config::setup::{FaultClass, FaultProfile, Scale, Setup};
pub use config::shrink::shrink;
pub use items::ITEM_OPERATIONS;
pub use reads::SEEDED_READ_BUGS;
pub use records::counters::Counters;
pub use records::journal::InjectedFault;
pub use sabotage::Sabotage;
pub use uplinks::SEEDED_TRANSFER_BUG;
pub use versions::VERSIONED_OPERATIONS;

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The run reached its final checks.
    Regular,
    /// A task panicked, or the run stopped making progress.
    Aborted,
}

/// The result of a run.
#[derive(Debug)]
pub struct Run {
    /// The inputs that reproduce it.
    pub setup: Setup,
    /// How it ended.
    pub ending: Ending,
    /// A hash of the run's events, which is equal for identical runs.
    pub digest: u64,
    /// The parameters that were drawn for it, formatted for display.
    pub params: String,
    /// The simulated duration.
    pub virtual_time: Duration,
    /// The clients' requests and responses.
    pub history: Vec<Operation>,
    /// The injected faults, with their times.
    pub faults: Vec<InjectedFault>,
    /// Descriptions of the violations. Empty if the run passed.
    pub violations: Vec<String>,
    /// The kinds of the anomalies in the history.
    pub kinds: BTreeSet<Kind>,
    /// How often each event occurred.
    pub counters: Counters,
}

/// The state that all clients, fault injectors and checks of a run share.
#[derive(Clone)]
pub(crate) struct World {
    sim: SimHandle,
    params: Params,
    cluster: Arc<SimulatedCluster>,
    /// The requests, responses, faults and failed checks.
    journal: Journal,
    /// The acknowledged values that the disks must hold.
    ledger: Ledger,
    counters: Counters,
}

/// The records that remain available if a run aborts.
struct PartialRun {
    params: String,
    journal: Journal,
    counters: Counters,
}

/// Runs one seed. If a node panics or the run stops making progress, the run ends early and reports that as a
/// violation.
pub fn run(setup: Setup) -> Run {
    run_catching_panics(setup, run_workload)
}

fn run_catching_panics(setup: Setup, workload: impl AsyncFnOnce(Setup, Simulation, World) -> Run) -> Run {
    let (original_setup, partial) = (setup.clone(), Arc::new(OnceLock::new()));
    let shared_partial = Arc::clone(&partial);
    let result = catch_unwind(AssertUnwindSafe(|| {
        Simulation::run(setup.seed, async move |simulation| {
            let world = World::begin(&setup, &simulation, &Recording::off());
            _ = shared_partial.set(PartialRun {
                params: format!("{:?}", world.params),
                journal: world.journal.clone(),
                counters: world.counters.clone(),
            });
            workload(setup, simulation, world).await
        })
    }));
    result.unwrap_or_else(|panic| Run::aborted(original_setup, partial.get(), panic.as_ref()))
}

/// Like [`run`], but also returns the traces that the nodes recorded. A panic is not caught.
pub fn run_recorded(setup: Setup) -> (Run, Vec<TraceFile>) {
    let (seed, recording) = (setup.seed, Recording::on());
    let shared_recording = recording.clone();
    let run = Simulation::run(seed, async move |simulation| {
        let world = World::begin(&setup, &simulation, &shared_recording);
        run_workload(setup, simulation, world).await
    });
    (run, recording.take())
}

async fn run_workload(setup: Setup, simulation: Simulation, world: World) -> Run {
    let is_versioned = match world.params.local_reads {
        Some(reads) if !reads.is_versioned => {
            return Box::pin(reads::run_workload(setup, simulation, world, reads)).await;
        }
        Some(_) => true,
        None => world.params.sharding.is_some_and(|sharding| sharding.is_versioned),
    };
    match if is_versioned {
        FaultProfile::Versions
    } else {
        setup.profile
    } {
        FaultProfile::Versions => return versions::run_workload(setup, simulation, world).await,
        FaultProfile::K2v => return items::run_workload(setup, simulation, world).await,
        FaultProfile::Dates => Box::pin(dates::run_workload(&world, &simulation)).await,
        FaultProfile::Uplinks => Box::pin(uplinks::run_workload(&world, &simulation)).await,
        FaultProfile::Snapshots => Box::pin(snapshots::run_workload(&world, &simulation)).await,
        FaultProfile::Varied
        | FaultProfile::Storm
        | FaultProfile::Plenty
        | FaultProfile::Decay
        | FaultProfile::Shards
        | FaultProfile::Reads => {
            Box::pin(run_ordinary_workload(&world, &simulation)).await;
        }
    }
    conclude(setup, &simulation, world)
}

async fn run_ordinary_workload(world: &World, simulation: &Simulation) {
    recovery::set_up(world).await;
    if world.params.profile == FaultProfile::Plenty {
        preload::fill(world).await;
    }
    let faults_ended = Cell::new(false);
    let faults_and_recovery = async {
        fault_phase(world, simulation).await;
        inject::end(world).await;
        relayout::await_transitions(world).await;
        faults_ended.set(true);
    };
    match world.params.profile {
        FaultProfile::Varied
        | FaultProfile::Plenty
        | FaultProfile::Decay
        | FaultProfile::Versions
        | FaultProfile::K2v
        | FaultProfile::Shards
        | FaultProfile::Reads
        | FaultProfile::Dates
        | FaultProfile::Snapshots
        | FaultProfile::Uplinks => faults_and_recovery.await,
        FaultProfile::Storm => {
            _ = tokio::join!(
                faults_and_recovery,
                inspection::run(world, &faults_ended),
                inspection::poll_redundancy(world, &faults_ended),
            )
        }
    }
    recovery::verify(world).await;
}

/// Checks the history, and collects the violations of the run.
fn conclude(setup: Setup, simulation: &Simulation, world: World) -> Run {
    let (failures, faults) = (world.journal.failures(), world.journal.faults());
    let (history, _) = world.journal.take();
    let verdict = history::check(&history);
    let reporter = Reporter {
        history: &history,
        faults: &faults,
    };
    let mut violations = reporter.failures(&failures);
    violations.extend(reporter.anomalies(&verdict));
    world
        .counters
        .add("keys whose history was decided", verdict.keys - verdict.undecided.len());
    world
        .counters
        .add("keys whose history was undecided", verdict.undecided.len());
    Run {
        setup,
        ending: Ending::Regular,
        digest: simulation.digest(),
        params: format!("{:?}", world.params),
        virtual_time: simulation.now(),
        history,
        faults,
        violations,
        kinds: verdict.findings.iter().map(|finding| finding.kind).collect(),
        counters: world.counters,
    }
}

/// Runs the clients and the fault injectors until the fault phase ends.
async fn fault_phase(world: &World, simulation: &Simulation) {
    let client_host = simulation.node("clients");
    let until = simulation.now() + world.params.fault_time;
    let injection = client_host.run(inject::run(world.clone(), until));
    let work = Box::pin(async { tokio::join!(run_clients(world, simulation, 1, until), injection) });
    let active_key = |_: &BucketInfo| world.key(world.sim.below(world.params.keys));
    _ = shards::with_operator(world, until, &active_key, work).await;
}

/// Runs the ordinary clients until `until`. Their numbers start at `first`, and must not have been used before.
async fn run_clients(world: &World, simulation: &Simulation, first: u32, until: Duration) {
    let client_host = simulation.node("clients");
    let clients =
        (first..first + world.params.clients).map(|number| client_host.run(Client::new(number, world).run(until)));
    let results = join_all(clients).await;
    assert!(results.iter().all(Result::is_ok), "clients do not crash");
}

impl World {
    fn begin(setup: &Setup, simulation: &Simulation, recording: &Recording) -> Self {
        let sim = SimHandle::new(simulation);
        let params = Params::draw(&sim, setup);
        let (counters, journal) = (Counters::default(), Journal::new(simulation));
        let cluster = SimulatedCluster::new(simulation, &params, setup.sabotage, recording, &counters);
        World {
            sim,
            params,
            cluster: Arc::new(cluster),
            journal,
            ledger: Ledger::default(),
            counters,
        }
    }

    /// The number of the set of keys that is currently in use.
    fn key_set(&self) -> u128 {
        self.sim.now().as_millis() / self.params.key_period.as_millis().max(1)
    }

    /// A key from the current set.
    fn key(&self, number: usize) -> String {
        format!("{:04}/{number:02}", self.key_set())
    }
}

impl Run {
    /// The result of an aborted run: the panic message and the preceding faults. `partial` is `None` if the cluster
    /// could not even be created.
    fn aborted(setup: Setup, partial: Option<&PartialRun>, panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let message = text.or_else(|| panic.downcast_ref::<&str>().copied());
        let mut run = Run {
            setup,
            ending: Ending::Aborted,
            digest: 0,
            params: String::new(),
            virtual_time: Duration::ZERO,
            history: Vec::new(),
            faults: Vec::new(),
            violations: vec![format!("PANIC: {}", message.unwrap_or("see above"))],
            kinds: BTreeSet::new(),
            counters: Counters::default(),
        };
        if let Some(PartialRun {
            params,
            journal,
            counters,
        }) = partial
        {
            run.params.clone_from(params);
            run.virtual_time = journal.latest();
            run.faults = journal.faults();
            run.history = journal.take().0;
            run.counters = counters.clone();
            let (history, faults) = (&run.history, &run.faults);
            run.violations[0] += &format!("\n{}", Reporter { history, faults }.faults_until(Duration::MAX));
        }
        run
    }

    /// Whether the run passed.
    pub fn is_good(&self) -> bool {
        self.violations.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aborted_run_reports_the_preceding_faults() {
        let run = run_catching_panics(Setup::new(1, 1), async |_, _, world| {
            world.journal.log_fault("node 1 is cut off".to_owned());
            world.counters.count("a node was cut off");
            panic!("a node failed")
        });
        assert_eq!((run.ending, run.faults.len()), (Ending::Aborted, 1));
        assert_eq!(run.counters.get("a node was cut off"), 1);
        let [violation] = &run.violations[..] else {
            panic!("{:?}", run.violations)
        };
        assert!(
            violation.starts_with("PANIC: a node failed") && violation.contains("node 1 is cut off"),
            "{violation}"
        );
    }
}
