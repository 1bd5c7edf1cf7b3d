//! Clocks that are wrong by years: nothing may be deleted early, and every key must be writable once they are right.
//!
//! The ordinary clients run while [`faults`] changes the dates. No period in these runs ends before the run does, so any
//! deletion by a lifecycle rule, upload expiry or the block collector is early.

mod canaries;
mod faults;
mod slow_put;

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_node::cluster::decode;
use trellis_node::testing::simulation::Simulation;
use trellis_spec::stamp::Stamp;

use super::checks::recovery;
use super::clients::session::{ObjectPath, Session, Size, WaitMode};
use super::cluster::BLOCK_DELETED;
use super::config::setup::FaultClass;
use super::faults::inject;
use super::records::journal::scope;
use super::{World, run_clients};
use crate::history::{Condition, Outcome};
use crate::stored;
use canaries::Canaries;
use slow_put::SlowPut;

/// The numbers of the additional clients, above those of all others.
const CANARY_WRITER: u32 = 100;
const FINAL_WRITER: u32 = 101;
/// Enough for every worker of a restarted node to run.
const WORKER_TIME: Duration = Duration::from_secs(8);
/// A write that first learns of a newer stamp from the replicas can fail, and then succeeds when it is repeated.
const WRITE_TRIES: usize = 2;

pub(super) async fn scenario(world: &World, simulation: &Simulation) {
    recovery::set_up(world).await;
    let canaries = Canaries::create(world).await;
    let slow_put = SlowPut::new(world, &canaries);
    let faulty = async {
        let until = world.sim.now() + world.params.fault_time;
        let has_bad_links = !world.params.spared.contains(&FaultClass::Links) && world.sim.percent(25);
        let links = async {
            world.sim.sleep(slow_put::HEAD_START).await;
            inject::disrupt_links(world, if has_bad_links { until } else { Duration::ZERO }).await;
        };
        let (wrong, ..) = tokio::join!(
            faults::inject(world, until),
            run_clients(world, simulation, 1, until),
            canaries.exercise(until),
            links,
        );
        inject::end(world).await;
        slow_put.resume();
        wrong
    };
    let (wrong, outcome): (BTreeSet<usize>, _) = tokio::join!(Box::pin(faulty), Box::pin(slow_put.send()));
    slow_put.verify(outcome, &wrong).await;

    // Upload expiry runs soon after a start, and a restart must not be needed or harmful.
    if world.sim.percent(50) {
        world.journal.log_fault("all nodes restart".to_owned());
        (0..world.cluster.len()).for_each(|at| world.cluster.start(at));
        world.sim.sleep(WORKER_TIME).await;
    }
    canaries.verify().await;
    if world.counters.of(BLOCK_DELETED) > 0 {
        fail_early_deletion(world, "a block, before its grace period ended");
    }
    write_every_key(world).await;
    if world.journal.failures().is_empty() {
        Box::pin(recovery::verify(world)).await;
    }
}

fn fail_early_deletion(world: &World, what: &str) {
    world.journal.fail(format!("deleted early: {what}"));
}

/// Checks that no node has purged a tombstone that is not yet old by the correct time.
fn verify_purge_watermarks(world: &World) {
    // A replica purges a tombstone on request once it has reached half of the configured age.
    let latest_us = world.cluster.correct_time_us() - world.params.limits.tombstone_age_s * 1_000_000 / 2;
    for at in 0..world.cluster.len() {
        let table = world.cluster.table(at);
        let floors = table.and_then(|rows| rows.scan(&[stored::FLOORS], &[stored::FLOORS + 1], usize::MAX).ok());
        let floors = floors.into_iter().flat_map(|floors| floors.value);
        let newest = floors.filter_map(|(_, value)| decode::<Stamp>(&value).ok()).max();
        if let Some(floor) = newest.filter(|floor| floor.time > latest_us) {
            fail_early_deletion(world, &format!("a tombstone at node {at}, up to {floor:?}"));
        }
    }
}

/// Overwrites every key of the ordinary clients with an object that needs blocks. Only such a write has a deadline.
async fn write_every_key(world: &World) {
    let Some(bucket) = world.journal.main_bucket() else {
        return;
    };
    let (session, names) = (
        Session::new(FINAL_WRITER, world, WaitMode::Forever),
        world.journal.keys(),
    );
    for key in names.iter().filter_map(|name| name.strip_prefix(&scope(&bucket))) {
        let (bucket, key) = (bucket.clone(), key.to_owned());
        let (path, at) = (ObjectPath { bucket, key }, world.sim.below(world.cluster.len()));
        for tries in 1..=WRITE_TRIES {
            let outcome = session.put(at, &path, Size::Large, Condition::Always).await;
            if outcome == Outcome::Done {
                world.counters.count("dates: a key was writable afterwards");
                break;
            } else if tries == WRITE_TRIES {
                let problem = format!("not writable with correct clocks, through node {at}: {outcome:?}");
                world.journal.fail_key(path.name(), problem);
            }
        }
    }
}
