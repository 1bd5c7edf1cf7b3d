//! Clocks that are wrong by years: nothing may be deleted early, and every key must be writable once they are right.
//!
//! The ordinary clients run while [`faults`] changes the dates. No period in these runs ends before the run does, so
//! any deletion by a lifecycle rule, upload expiry or the block collector is early.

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
use super::config::setup::FaultClass;
use super::faults::inject;
use super::records::counters::BLOCK_DELETED;
use super::records::journal::scope;
use super::{World, run_clients};
use crate::history::{Condition, Outcome};
use crate::stored;
use canaries::Canaries;
use slow_put::SlowPut;

/// The numbers of the additional clients, above those of all others.
const CANARY_WRITER: u32 = 100;
const FINAL_WRITER: u32 = 101;
/// The time in which every background worker of a restarted node runs once.
const WORKER_TIME: Duration = Duration::from_secs(8);
/// The number of attempts of a write. One that first learns of a newer stamp (version number) from the replicas can
/// fail, and then succeeds when it is repeated.
const WRITE_ATTEMPTS: usize = 2;

pub(super) async fn run_workload(world: &World, simulation: &Simulation) {
    recovery::set_up(world).await;
    let canaries = Canaries::create(world).await;
    let slow_put = SlowPut::new(world, &canaries);
    let fault_phase = async {
        let until = world.sim.now() + world.params.fault_time;
        let has_bad_links = !world.params.disabled_faults.contains(&FaultClass::Links) && world.sim.percent(25);
        let links = async {
            world.sim.sleep(slow_put::HEAD_START).await;
            inject::disrupt_links(world, if has_bad_links { until } else { Duration::ZERO }).await;
        };
        let (skewed_nodes, ..) = tokio::join!(
            faults::inject(world, until),
            run_clients(world, simulation, 1, until),
            canaries.exercise(until),
            links,
        );
        inject::end(world).await;
        slow_put.resume();
        skewed_nodes
    };
    let (skewed_nodes, outcome): (BTreeSet<usize>, _) = tokio::join!(Box::pin(fault_phase), Box::pin(slow_put.send()));
    slow_put.verify(outcome, &skewed_nodes).await;

    // Upload expiry runs soon after a start, and a restart must not be needed or harmful.
    if world.sim.percent(50) {
        world.journal.log_fault("all nodes restart".to_owned());
        (0..world.cluster.len()).for_each(|node| world.cluster.start(node));
        world.sim.sleep(WORKER_TIME).await;
    }
    canaries.verify().await;
    if world.counters.get(BLOCK_DELETED) > 0 {
        fail_early_deletion(world, "a block, before its grace period ended");
    }
    write_every_key(world).await;
    if world.journal.failures().is_empty() {
        Box::pin(recovery::verify(world)).await;
    }
}

fn fail_early_deletion(world: &World, data: &str) {
    world.journal.fail(format!("deleted early: {data}"));
}

/// Checks that no node has purged a tombstone that is not yet old by the correct time.
fn verify_purge_watermarks(world: &World) {
    // A replica purges a tombstone on request once it has reached half of the configured age.
    let latest_us = world.cluster.correct_time_us() - world.params.limits.tombstone_age_s * 1_000_000 / 2;
    for node in 0..world.cluster.len() {
        let row_store = world.cluster.row_store(node);
        let watermarks = row_store.and_then(|rows| {
            rows.scan(&[stored::PURGE_WATERMARKS], &[stored::PURGE_WATERMARKS + 1], usize::MAX)
                .ok()
        });
        let watermarks = watermarks.into_iter().flat_map(|watermarks| watermarks.value);
        let newest = watermarks.filter_map(|(_, value)| decode::<Stamp>(&value).ok()).max();
        if let Some(watermark) = newest.filter(|watermark| watermark.time > latest_us) {
            fail_early_deletion(world, &format!("a tombstone at node {node}, up to {watermark:?}"));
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
        let (path, node) = (ObjectPath { bucket, key }, world.sim.below(world.cluster.len()));
        for attempt in 1..=WRITE_ATTEMPTS {
            let outcome = session.put(node, &path, Size::Large, Condition::Always).await;
            if outcome == Outcome::Done {
                world.counters.count("dates: a key was writable afterwards");
                break;
            } else if attempt == WRITE_ATTEMPTS {
                let problem = format!("not writable with correct clocks, through node {node}: {outcome:?}");
                world.journal.fail_key(path.name(), problem);
            }
        }
    }
}
