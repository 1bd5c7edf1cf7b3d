//! Clocks that are wrong by years: nothing may be deleted early, and every key must be writable once they are right.
//!
//! While [`faults`] changes the dates, an additional client writes data that such a date would expire.
//!
//! No purge watermark may pass half of `tombstone_age_s` before the correct time. Blocks are exempt from the check for
//! early deletions if the workload for versions shortens the grace period.

mod canaries;
mod faults;
mod slow_put;

use std::time::Duration;

use trellis_cluster::decode;
use trellis_spec::stamp::Stamp;

use super::World;
use super::clients::session::{ObjectPath, Session, Size, WaitMode};
use super::config::forced::Choice;
use super::lifecycle::EXPIRING;
use super::records::counters::BLOCK_DELETED;
use super::records::journal::scope;
use crate::allowances::Allowance;
use crate::history::{Condition, Outcome};
use crate::stored;
use canaries::Canaries;
use slow_put::SlowPut;

pub(super) use faults::{inject, set_wrong_date};
pub(super) use slow_put::HEAD_START;

/// The numbers of the additional clients, above those of all others.
const CANARY_WRITER: u32 = 100;
const FINAL_WRITER: u32 = 101;
/// The time in which every background worker of a restarted node runs once.
const WORKER_TIME: Duration = Duration::from_secs(8);
/// The most keys that are overwritten at the end. Only a large bucket has more.
const KEYS_MAX: usize = 200;
/// The number of attempts of a write. The first attempt can fail because the replicas have a newer stamp (version
/// number) than its node has seen. The second then succeeds.
const WRITE_ATTEMPTS: usize = 2;

/// The data that is exposed to wrong dates.
pub(super) struct Dates {
    world: World,
    canaries: Canaries,
}

impl Dates {
    pub(super) async fn create(world: &World) -> Self {
        let canaries = Canaries::create(world).await;
        Dates { world: world.clone(), canaries }
    }

    pub(super) async fn run(&self, until: Duration) {
        self.canaries.exercise(until).await;
    }

    /// Stalls a PUT until `faults` has ended, and checks its result. The faults must start after [`HEAD_START`].
    pub(super) async fn with_slow_put<T>(&self, faults: impl Future<Output = T>) -> T {
        let slow_put = SlowPut::new(&self.world, &self.canaries);
        let faults = async {
            let result = faults.await;
            slow_put.resume();
            result
        };
        let (result, outcome) = tokio::join!(faults, Box::pin(slow_put.send()));
        slow_put.verify(outcome).await;
        result
    }

    /// Checks that nothing was deleted early, and that every key is writable.
    pub(super) async fn verify(&self) {
        let world = &self.world;
        // Nodes expire uploads soon after they start. The checks must pass both with and without a restart.
        if world.sim.decide(Choice::RestartAfterDates, 50) {
            world.journal.log_fault("all nodes restart".to_owned());
            (0..world.cluster.len()).for_each(|node| world.cluster.start(node));
            world.sim.sleep(WORKER_TIME).await;
        }
        self.canaries.verify().await;
        let is_in_grace_period = world.sim.now() < Duration::from_millis(world.params.limits.gc_grace_ms);
        if is_in_grace_period && world.counters.get(BLOCK_DELETED) > 0 {
            fail_early_deletion(world, "a block, before its grace period ended");
        }
        write_every_key(world).await;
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
        let watermarks = row_store
            .and_then(|rows| rows.scan(&[stored::PURGE_WATERMARKS], &[stored::PURGE_WATERMARKS + 1], usize::MAX).ok());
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
    let session = Session::new(FINAL_WRITER, world, WaitMode::Forever);
    let names = world.journal.keys();
    let keys = names.iter().filter_map(|name| name.strip_prefix(&scope(&bucket)));
    for key in keys.filter(|key| !key.starts_with(EXPIRING)).rev().take(KEYS_MAX) {
        let bucket = bucket.clone();
        let key = key.to_owned();
        let path = ObjectPath { bucket, key };
        let node = world.sim.below(world.cluster.len());
        for attempt in 1..=WRITE_ATTEMPTS {
            let outcome = session.put(node, &path, Size::Large, Condition::Always).await;
            if outcome == Outcome::Done {
                world.counters.count("dates: a key was writable afterwards");
                break;
            } else if attempt == WRITE_ATTEMPTS {
                let problem = format!("not writable with correct clocks, through node {node}: {outcome:?}");
                world.journal.fail_key(path.name(), problem);
            }
            world.counters.allow(Allowance::WriteAfterWrongDate);
        }
    }
}
