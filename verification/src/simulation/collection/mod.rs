//! Two workloads in which a node's own rows suggest that live blocks are garbage, and the check that real garbage
//! disappears. The [check of removals](super::removals) reports a block that is deleted wrongly.
//!
//! They run after all other checks, on the cluster that those leave behind, because they advance the clocks.

mod older_rows;
mod progress;
mod renames;
mod retention;

use std::time::Duration;

use bytes::Bytes;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::Timestamp;

use super::config::forced::Choice;
use super::faults::inject;
use super::lasting::keys::{Key, Kind, send};
use super::lasting::workload::create_named_bucket;
use super::operator::eventually;
use super::{FaultClass, World};
use crate::allowances::Allowance;

pub(super) use progress::verify_progress;
pub(super) use retention::{Retention, await_handovers, may_retain};

/// The longest interval of the collector with which a run waits for it. Longer waits cost too much CPU time.
const GC_INTERVAL_MAX_MS: u64 = 2_000;
/// The longest grace period, for the same reason.
const GRACE_MAX_MS: u64 = 5_000;
/// The time in which the nodes read each other's clocks, and accept a node that has restarted.
const STATUS_EXCHANGE_TIME: Duration = Duration::from_secs(3);
const RENAMES_PERCENT: u32 = 50;
const OLDER_ROWS_PERCENT: u32 = 80;

/// The last step of a run with random faults.
pub(super) async fn run(world: &World) {
    let sim = &world.sim;
    let params = &world.params;
    let is_prompt = params.limits.gc_interval_ms <= GC_INTERVAL_MAX_MS;
    // The other checks have ignored the files that a node may retain.
    let is_selected = sim.choose(Choice::Collection, is_prompt || retention::has_forced_layout(world));
    if !is_selected || !world.journal.failures().is_empty() {
        return;
    }
    inject::heal(world);
    // Parts and pages wait for the grace period in running time, which no advance of the clocks shortens.
    if params.limits.gc_grace_ms > GRACE_MAX_MS {
        let event = "all nodes restart with a shorter grace period";
        world.journal.log_fault(event.to_owned());
        world.cluster.restart_with_grace(GRACE_MAX_MS);
    }
    sim.sleep(STATUS_EXCHANGE_TIME).await;
    let has_workload = is_prompt && params.injects(FaultClass::Processes);
    let steps = async {
        if has_workload && params.nodes == 1 && sim.decide(Choice::OlderRows, OLDER_ROWS_PERCENT) {
            Box::pin(older_rows::run(world)).await?;
        }
        if has_workload && params.nodes >= 3 && sim.decide(Choice::Renames, RENAMES_PERCENT) {
            Box::pin(renames::run(world)).await?;
        }
        Box::pin(verify_progress(world)).await
    };
    if let Err(problem) = steps.await {
        world.journal.fail(problem);
    }
}

/// Passes every deadline and grace period so far, and gives each collector the time for a round.
async fn let_collectors_run(world: &World) {
    world.advance_clocks();
    let interval = Duration::from_millis(world.params.limits.gc_interval_ms);
    world.sim.sleep(STATUS_EXCHANGE_TIME + interval).await;
}

/// Repeats a request until it succeeds, although no fault is active.
async fn retry(
    world: &World,
    problem: &str,
    mut request: impl AsyncFnMut() -> Result<(), String>,
) -> Result<(), String> {
    let attempt = async || {
        let result = request().await;
        world.counters.allow_if(result.is_err(), Allowance::RetryWithoutFaults);
        result
    };
    eventually(world, problem, attempt).await
}

/// The bucket of a workload, which is not part of the history. Its requests are repeated until they succeed, because an
/// outcome can be unknown even without faults.
struct Objects<'a> {
    world: &'a World,
    bucket: BucketInfo,
}

impl<'a> Objects<'a> {
    async fn create(world: &'a World) -> Result<Self, String> {
        let mut bucket = None;
        let mut attempts = 0;
        let create = async || {
            attempts += 1;
            bucket = Some(create_named_bucket(world, Kind::Plain, &format!("collection-{attempts}")).await?);
            Ok(())
        };
        retry(world, "without faults, a bucket cannot be created", create).await?;
        let bucket = bucket.expect("the last attempt has succeeded");
        Ok(Objects { world, bucket })
    }

    fn key(&self, name: String) -> Key {
        Key::new(Kind::Plain, self.bucket.clone(), name)
    }

    /// Writes objects that are too large to be inline, and that share no block.
    async fn write(&self, prefix: &str, count: usize) -> Result<Vec<Key>, String> {
        let world = self.world;
        let mut keys = Vec::new();
        for number in 0..count {
            let mut key = self.key(format!("{prefix}/{number}"));
            let mut body = vec![0; 2 * world.params.limits.inline_max_bytes];
            fastrand::Rng::with_seed(world.journal.next_body_number()).fill(&mut body);
            let body = Bytes::from(body);
            let put = async || {
                let request = |store| key.clone().put(store, body.clone(), Timestamp::from_ms(0));
                let write = send(world, world.running_node(), request).await?;
                key.writes.push(write);
                Ok(())
            };
            retry(world, "without faults, an object cannot be written", put).await?;
            keys.push(key);
        }
        Ok(keys)
    }

    async fn delete(&self, key: &Key) -> Result<(), String> {
        let world = self.world;
        let delete = async || send(world, world.running_node(), |store| key.clone().remove(store)).await;
        retry(world, "without faults, an object cannot be deleted", delete).await
    }

    /// Requires that each key returns its last write.
    async fn verify(&self, keys: &[Key]) -> Result<(), String> {
        let world = self.world;
        for key in keys {
            let read = async || key.read(world, world.running_node()).await;
            retry(world, "without faults, an object cannot be read", read).await?;
        }
        Ok(())
    }
}
