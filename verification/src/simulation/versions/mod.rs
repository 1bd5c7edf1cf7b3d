//! The workload for versioned buckets. It runs under the faults of another profile, and
//! [`history::versions`](crate::history::versions) checks its responses.

mod buckets;
mod client;
mod log;
mod recovery;
mod requests;

use std::collections::BTreeSet;

use futures_util::future::join_all;
use trellis_node::testing::simulation::Simulation;
use trellis_s3api::bucket::BucketInfo;

use super::faults::{inject, relayout};
use super::records::reporter::Reporter;
use super::{Ending, Run, Setup, World, shards};
use client::Client;
use log::Log;
use requests::Requester;

pub use log::OPERATIONS as VERSIONED_OPERATIONS;

/// The state that all clients of a run share.
#[derive(Clone)]
struct Workload {
    world: World,
    log: Log,
}

pub(super) async fn run_workload(setup: Setup, simulation: Simulation, world: World) -> Run {
    let log = Log::new(&world);
    let workload = Workload { world, log };
    let world = &workload.world;
    let buckets = buckets::create(&workload).await;

    let (client_host, until) = (simulation.node("clients"), simulation.now() + world.params.fault_time);
    let client = |number| client_host.run(Client::new(number, &workload, &buckets).run(until));
    let work = Box::pin(async {
        tokio::join!(
            join_all((1..=world.params.clients).map(client)),
            client_host.run(inject::run(world.clone(), until)),
            buckets::change_versioning(&workload, &buckets, until),
            buckets::apply_lifecycle(world, until),
        )
    });
    let started = simulation.now();
    let active_key = |bucket: &BucketInfo| {
        let key_set = (simulation.now() - started).as_millis() / world.params.key_period.as_millis();
        world.sim.pick(&buckets::keys(world, bucket, key_set)).key.clone()
    };
    let (results, ..) = shards::with_operator(world, until, &active_key, work).await;
    assert!(results.iter().all(Result::is_ok), "clients do not crash");
    inject::end(world).await;
    relayout::await_transitions(world).await;
    recovery::verify(&workload, &buckets).await;

    let faults = world.journal.faults();
    let reporter = Reporter {
        history: &[],
        faults: &faults,
    };
    let mut violations = workload.log.violations(&reporter);
    violations.extend(world.journal.failures().iter().map(ToString::to_string));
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
