//! Deterministic simulation of complete nodes, with concurrent clients and injected faults.
//!
//! The seed selects the [`Feature`]s of a run, each independently of the others, and a [`FaultProfile`] can filter
//! them. A run has three phases:
//!
//! 1. In the *fault phase*, clients use the selected features through several nodes. Meanwhile nodes crash at any await
//!    point and restart with their durable state, links are cut in one or both directions, messages are lost,
//!    duplicated and delayed, disks fill up, slow down and fail, clocks are skewed, and the selected faults occur.
//! 2. In the *progress phase*, only one node is still faulty. The others must complete writes, shard moves and layout
//!    changes. This detects a step that waits for every node.
//! 3. In the *recovery phase*, all faults have ended. Every operation must succeed again, and every key must have the
//!    same value through every node, even while any one node is down. A cluster that reports itself as healthy must
//!    survive the failures that it states. In runs that collect garbage, the clocks finally advance past all deadlines.
//!    Every unused file must then disappear, unless the status reports it as retained.
//!
//! Some profiles replace these phases with their own course. In all of them, one check covers every removal of data,
//! and others compare the status with the disks. The checkers in [`crate::history`] validate the recorded responses.
//! A run also fails if they cannot decide a history, or if a node logs an error that no injected fault explains.
//!
//! The nodes are those that the binary runs, from the object store down to the rules of `trellis-spec`. Only the
//! network, disks, clocks and randomness are simulated. Every random choice is drawn from one seed, so the same seed
//! gives the same run, down to the order of polls. [`Sabotage`] injects a bug between a node and its disk, or between
//! two nodes, to confirm that the checks detect it. [`Forced`] replaces single random choices, so that a test gets the
//! faults that it needs without searching for a seed.

mod attributes;
mod backup;
mod busy;
mod checks;
mod clients;
mod cluster;
mod collection;
mod config;
mod dates;
mod disasters;
mod faults;
mod healing;
pub mod http;
mod idle;
mod inspection;
mod interceptor;
mod items;
mod lasting;
mod lifecycle;
mod monitors;
mod operator;
mod reads;
mod records;
mod relays;
mod removals;
mod sabotage;
pub mod scenario;
mod shards;
mod shares;
mod slot;
mod snapshots;
mod uplinks;
mod versions;
mod workloads;

use std::any::Any;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use tracing::dispatcher::DefaultGuard;
use trellis_env::simulation::Simulation;
use trellis_model::trace::TraceFile;

use crate::history::Operation;
use crate::history::anomaly::Kind;
use checks::status::StatusPause;
use checks::{progress, tolerance};
use cluster::SimulatedCluster;
use collection::Retention;
use config::forced::Choice;
use config::params::Params;
use config::profile::Pace;
use config::sim::SimHandle;
use faults::theft::Theft;
use faults::{inject, relayout};
use records::errors::LoggedErrors;
use records::journal::Journal;
use records::ledger::Ledger;
use records::recording::Recording;
use records::reporter::Reporter;
use workloads::{Workloads, if_any};

pub use config::features::{Feature, Features};
pub use config::forced::Forced;
pub use config::options::SetupOptions;
pub use config::profile::FaultProfile;
pub use config::setup::{FaultClass, Scale, Setup};
pub use config::shrink::shrink;
pub use healing::guards::healing_scenarios;
pub use items::ITEM_OPERATIONS;
pub use lasting::SEEDED_LASTING_BUGS;
pub use reads::SEEDED_READ_BUGS;
pub use records::counters::Counters;
pub use records::coverage::Pairs;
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
    /// The pairs of features that had an effect on the same data.
    pub pairs: Pairs,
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
    errors: LoggedErrors,
    status_pause: StatusPause,
    retention: Retention,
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
    let original_setup = setup.clone();
    let partial = Arc::new(OnceLock::new());
    let shared_partial = Arc::clone(&partial);
    let result = catch_unwind(AssertUnwindSafe(|| {
        Simulation::run(setup.seed, async move |simulation| {
            let (world, _watch) = World::begin(&setup, &simulation, &Recording::off());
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
    let seed = setup.seed;
    let recording = Recording::on();
    let shared_recording = recording.clone();
    let run = Simulation::run(seed, async move |simulation| {
        let (world, _watch) = World::begin(&setup, &simulation, &shared_recording);
        run_workload(setup, simulation, world).await
    });
    (run, recording.take())
}

async fn run_workload(setup: Setup, simulation: Simulation, world: World) -> Run {
    let workloads = Box::pin(Workloads::create(&world, &simulation)).await;
    let course = match (setup.profile, world.params.lasting) {
        (FaultProfile::Busy, _) => Some(busy::run_workload(&world, setup.seed).boxed_local()),
        (FaultProfile::Idle, _) => Some(idle::run_workload(&world).boxed_local()),
        (FaultProfile::HealingGuards, _) => {
            let scenario = healing::guards::run(&world, setup.healing_scenario());
            Some(scenario.map(drop).boxed_local())
        }
        (FaultProfile::Disasters, _) => Some(disasters::run(&world).boxed_local()),
        (_, plan) => plan.map(|plan| lasting::run(&world, plan).boxed_local()),
    };
    match course {
        Some(course) => monitors::watch_during(&world, &workloads, course).await,
        None => Box::pin(run_phases(&world, &workloads, setup.seed)).await,
    }
    conclude(setup, &simulation, &world, &workloads)
}

/// The three phases of a run with random faults.
async fn run_phases(world: &World, workloads: &Workloads, seed: u64) {
    relays::install_routers(world);
    if world.params.pace == Pace::Uplinks {
        Box::pin(uplinks::transfer_before_faults(world)).await;
    }
    if !world.journal.failures().is_empty() {
        return;
    }
    let theft = world.params.rotates_secret.then(Theft::default);
    let faults = async {
        let is_intact = Box::pin(fault_phase(world, workloads, theft.as_ref())).await;
        if is_intact {
            Box::pin(progress::verify(world, workloads)).await;
            inject::end(world, theft.as_ref()).await;
            if_any(world.params.heals.then(|| healing::turn_off(world))).await;
            relayout::await_transitions(world).await;
        }
        is_intact
    };
    let faults = monitors::watch_during(world, workloads, faults.boxed_local());
    if workloads.with_waiting_requests(faults.boxed_local()).await {
        Box::pin(workloads.verify()).await;
        relays::count_events(world);
        Box::pin(tolerance::verify(world, seed)).await;
        Box::pin(collection::run(world)).await;
    }
}

/// Runs the clients while faults are injected. Two tests control the links and processes themselves: the outage that
/// tests offline reads runs before the random faults, and the restore of a snapshot after them. Returns whether the
/// data of the cluster can still be checked.
async fn fault_phase(world: &World, workloads: &Workloads, theft: Option<&Theft>) -> bool {
    let sim = &world.sim;
    let params = &world.params;
    let head_start = dates::HEAD_START * u32::from(workloads.dates.is_some());
    let outage = (workloads.reads.as_ref()).zip(params.local_reads.filter(|reads| reads.has_outage));
    let outage_time = outage.map_or(Duration::ZERO, |(_, reads)| reads::outage::duration(reads));
    let healing_time = healing::DURATION * u32::from(params.heals);
    let random_until = sim.now() + head_start + outage_time + healing_time + params.fault_time;
    let is_restored_under_load = params.has(Feature::Snapshots) && sim.decide(Choice::RestoreUnderLoad, 50);
    let until = random_until + snapshots::DURATION * u32::from(is_restored_under_load);

    let transfers = (params.pace == Pace::Uplinks).then(|| uplinks::transfer_during_faults(world, until));
    let faults = async {
        sim.sleep(head_start).await;
        if_any(outage.map(|(workload, reads)| reads::outage::run(workload, reads))).await;
        if_any(params.heals.then(|| healing::run(world))).await;
        let injection = inject::run(world, random_until);
        match theft {
            Some(theft) => _ = tokio::join!(injection, Box::pin(theft.run(world, random_until))),
            None => injection.await,
        }
        if is_restored_under_load {
            let layouts = params.has(Feature::Layouts).then(|| relayout::run(world, until));
            tokio::join!(Box::pin(snapshots::run(world, true)), if_any(layouts));
        }
    };
    tokio::join!(Box::pin(workloads.run(until)), if_any(transfers), faults);
    !params.has(Feature::Snapshots) || is_restored_under_load || Box::pin(snapshots::run(world, false)).await
}

/// Checks the histories, and collects the violations of the run.
fn conclude(setup: Setup, simulation: &Simulation, world: &World, workloads: &Workloads) -> Run {
    let journal = &world.journal;
    let counters = world.counters.clone();
    if world.cluster.disk_loads() > 0 {
        counters.count("a read was repeated after a cache miss");
        journal.record_fault(Feature::ColdDisks);
    }
    let failures = journal.failures();
    let faults = journal.faults();
    let history = workloads.take_history();
    let verdict = history.check();
    let reporter = Reporter { history: &history.operations, faults: &faults };
    let mut violations = reporter.anomalies(&history, &verdict);
    violations.extend(workloads.violations(&reporter));
    violations.extend(reporter.failures(&failures));
    violations.extend(reporter.undecided(&verdict));
    violations.extend(world.errors.violations(world, &reporter));
    for (allowance, uses) in history.allowances() {
        counters.add(allowance.counter(), uses);
    }
    counters.add("keys whose history was decided", verdict.keys - verdict.undecided.len());

    let kinds = verdict.violations.iter().map(|violation| violation.finding.kind);
    Run {
        setup,
        ending: Ending::Regular,
        digest: simulation.digest(),
        params: format!("{:?}", world.params),
        virtual_time: simulation.now(),
        history: history.with_horizons(),
        faults,
        violations,
        kinds: kinds.collect(),
        counters,
        pairs: journal.pairs(),
    }
}

impl World {
    /// Starts the nodes. Their errors are recorded for as long as the guard lives.
    fn begin(setup: &Setup, simulation: &Simulation, recording: &Recording) -> (Self, DefaultGuard) {
        let errors = LoggedErrors::default();
        let watch = errors.watch(simulation);
        let sim = SimHandle::new(simulation, setup.forced.clone());
        let params = Params::draw(&sim, setup);
        let counters = Counters::default();
        let journal = Journal::new(simulation);
        let cluster = SimulatedCluster::new(simulation, &params, setup.sabotage, recording, &journal, &counters);
        let world = World {
            sim,
            params,
            cluster: Arc::new(cluster),
            journal,
            ledger: Ledger::default(),
            counters,
            errors,
            status_pause: StatusPause::default(),
            retention: Retention::default(),
        };
        (world, watch)
    }

    /// Advances all clocks past every retention period, upload deadline, clock error and tombstone age so far.
    fn advance_clocks(&self) {
        const DAY: Duration = Duration::from_secs(24 * 60 * 60);
        let mut offset = self.journal.add_clock_offset(2 * DAY);
        // A single node has no peers to reveal its wrong clock, so its writes can be dated up to 40 years ahead.
        if self.params.has(Feature::WrongClocks) && self.params.nodes == 1 && offset == 2 * DAY {
            offset = self.journal.add_clock_offset(41 * 365 * DAY);
        }
        self.cluster.advance_clocks(self.journal.clock_offset_us());
        self.journal.log_fault(format!("all clocks advance to {offset:?} ahead"));
    }

    fn running_nodes(&self) -> Vec<usize> {
        let nodes = 0..self.cluster.len();
        nodes.filter(|node| self.cluster.is_up(*node)).collect()
    }

    /// A random node that is up, or the first node if none is.
    fn running_node(&self) -> usize {
        match &self.running_nodes()[..] {
            [] => 0,
            nodes => *self.sim.pick(nodes),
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
            pairs: Pairs::default(),
        };
        if let Some(PartialRun { params, journal, counters }) = partial {
            run.params.clone_from(params);
            run.virtual_time = journal.latest();
            run.faults = journal.faults();
            run.history = journal.take().0;
            run.counters = counters.clone();
            let history = &run.history;
            let faults = &run.faults;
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
    use crate::history::{Action, Condition, Outcome};

    #[test]
    fn undecided_history_fails_the_run() {
        let setup = Setup::with_profile(FaultProfile::Storm, 1, 3);
        let run = run_catching_panics(setup, async |setup, simulation, world| {
            let workloads = Box::pin(Workloads::create(&world, &simulation)).await;
            let put = |call, number: u32, condition| {
                let key = "contended".to_owned();
                let value = number.to_string();
                let action = Action::Put { key, value, condition };
                world.journal.record(number, call, action, Outcome::Done);
            };
            put(world.journal.now(), 0, Condition::Always);
            // Any subset of these concurrent writes can precede the first, which is too many for the search.
            let call = world.journal.now();
            (1..=1_000).for_each(|number| put(call, number, Condition::Present));
            conclude(setup, &simulation, &world, &workloads)
        });
        let [violation] = &run.violations[..] else { panic!("{:?}", run.violations) };
        assert!(violation.starts_with("key \"contended\": its history is undecided"), "{violation}");
    }

    #[test]
    fn aborted_run_reports_the_preceding_faults() {
        let run = run_catching_panics(Setup::new(1, 1), async |_, _, world| {
            world.journal.log_fault("node 1 is cut off".to_owned());
            world.counters.count("a node was cut off");
            panic!("a node failed")
        });
        assert_eq!((run.ending, run.faults.len()), (Ending::Aborted, 1));
        assert_eq!(run.counters.get("a node was cut off"), 1);
        let [violation] = &run.violations[..] else { panic!("{:?}", run.violations) };
        assert!(
            violation.starts_with("PANIC: a node failed") && violation.contains("node 1 is cut off"),
            "{violation}"
        );
    }
}
