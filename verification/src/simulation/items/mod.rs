//! The [K2V workload](crate::k2v) on simulated nodes, under the faults of another profile.

mod backend;
mod deletion;
mod replicas;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use trellis_node::testing::simulation::Simulation;

use super::checks::{recovery, redundancy};
use super::clients::session::{Session, WaitMode};
use super::faults::{inject, relayout};
use super::records::reporter::Reporter;
use super::{Ending, Run, Setup, World};
use crate::k2v::{self, ClientPlan, Log, nanos};
use backend::SimulatedBackend;

/// The name under which [`Counters`](super::Counters) counts the operations of the K2V workload.
pub const ITEM_OPERATIONS: &str = "operations on K2V items";
/// The amount by which all clocks are advanced at the end. It is longer than all tombstone ages and clock errors.
const CLOCK_STEP: Duration = Duration::from_secs(2 * 24 * 60 * 60);

pub(super) async fn run_workload(setup: Setup, simulation: Simulation, world: World) -> Run {
    recovery::set_up(&world).await;
    let bucket = world.journal.main_bucket().expect("the bucket has been created");
    let (log, clock_offset, params) = (Log::default(), Cell::default(), &world.params);
    let session = |wait_mode| {
        let backend = SimulatedBackend {
            session: Session::new(0, &world, wait_mode),
            bucket: &bucket.name,
            clock_offset: &clock_offset,
        };
        k2v::Session::new(backend, &log)
    };
    let (clients, verifier) = (session(WaitMode::MayAbandon), session(WaitMode::Forever));
    // Under faults, the first write can take most of a run.
    if world.sim.percent(80) {
        verifier.initialize().await;
    }
    let plan = ClientPlan {
        clients: params.clients,
        keys: params.keys,
        duration: params.fault_time,
        period: params.key_period,
        pause_max: params.think_time,
        seed: simulation.draw(u64::MAX),
    };
    let until = simulation.now() + params.fault_time;
    let injection = async {
        tokio::join!(
            k2v::run_clients(&clients, plan),
            deletion::race_repeatedly(&world, until),
            inject::run(world.clone(), until),
        );
        inject::end(&world).await;
        relayout::await_transitions(&world).await;
    };
    verifier.with_waiting_polls(injection).await;

    // Reads repair replicas, so anti-entropy must finish before the first one.
    redundancy::verify(&world).await;
    replicas::check_redundancy(&world, &bucket);
    verifier.verify().await;
    if relayout::replicas(&world) >= 3 {
        let offline = world.sim.below(world.cluster.len());
        world.cluster.node(offline).crash();
        verifier.read_all().await;
        world.cluster.start(offline);
    }
    clock_offset.set(CLOCK_STEP);
    world.cluster.advance_clocks((nanos(CLOCK_STEP) / 1000).cast_signed());
    verifier.await_purge().await;
    replicas::await_convergence(&world, &bucket).await;
    verifier.verify().await;
    conclude(setup, &simulation, &world, &log)
}

fn conclude(setup: Setup, simulation: &Simulation, world: &World, log: &Log) -> Run {
    world.counters.add(ITEM_OPERATIONS, log.operations());
    for (event, times) in log.events() {
        world.counters.add(event, times);
    }
    let faults = world.journal.faults();
    let reporter = Reporter {
        history: &[],
        faults: &faults,
    };
    // One clock dates a tombstone, and another one measures its age.
    let clock_error = 2 * inject::clock_error_max(&world.params);
    let purge_age = Duration::from_secs(world.params.limits.tombstone_age_s).saturating_sub(clock_error);
    let problems = log.problems(purge_age).into_iter();
    let problems = problems.map(|problem| format!("{}\n{}", problem.description, reporter.faults_until(problem.time)));
    let failures = world.journal.failures();
    let violations = problems.chain(failures.iter().map(ToString::to_string)).collect();
    Run {
        setup,
        ending: Ending::Regular,
        digest: simulation.digest(),
        params: format!("{:?}", world.params),
        virtual_time: simulation.now(),
        history: Vec::new(),
        faults,
        violations,
        kinds: BTreeSet::new(),
        counters: world.counters.clone(),
    }
}
