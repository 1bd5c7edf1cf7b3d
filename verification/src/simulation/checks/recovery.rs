//! The setup before the faults, and the checks of the recovery phase after them.
//!
//! The [simulation module](crate::simulation) describes the phases.

use std::time::Duration;

use trellis_s3api::bucket::BucketInfo;

use crate::allowances::Allowance;
use crate::history::{Condition, Outcome};
use crate::simulation::World;
use crate::simulation::clients::session::{ObjectPath, Session, Size, WaitMode};
use crate::simulation::clients::transient::{self, BucketLookup};
use crate::simulation::config::params::ClockSkew;
use crate::simulation::faults::relayout;
use crate::simulation::lifecycle::EXPIRING;
use crate::simulation::records::journal::{MAIN_BUCKET, scope};
use crate::simulation::relays::is_only_relay;

/// The number of the client that runs the setup and the checks. Other clients are numbered from one.
const INSPECTOR: u32 = 0;
/// The attempts of an operation that can need a retry even without faults.
const ATTEMPTS_MAX: usize = 5;
/// The delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The delay before keys are overwritten in a run with large clock skew. It exceeds the largest skew. Until then, a row
/// that was written with a clock far ahead may not be overwritable, and an interrupted completion of an upload may
/// still count as in progress.
const LARGE_SKEW_RECOVERY_TIME: Duration = Duration::from_secs(40 * 60);
/// The maximum number of existing keys that are overwritten.
const REWRITTEN_MAX: usize = 12;
/// The number of new keys that are written.
const NEW_KEYS: usize = 6;
/// If a run has more keys, only a sample of this size is read. All keys are listed.
const KEYS_READ_MAX: usize = 200;

/// Creates the main bucket, which no client deletes.
pub(crate) async fn set_up(world: &World) {
    let session = Session::new(INSPECTOR, world, WaitMode::Forever);
    for _ in 0..ATTEMPTS_MAX {
        let created = session.create_bucket(0, MAIN_BUCKET).await;
        // The outcome is unknown if anti-entropy repair runs a Paxos round on the row before the write finishes.
        if created != Outcome::Done {
            world.counters.allow(Allowance::RetryWithoutFaults);
            drop(session.find_bucket(0, MAIN_BUCKET).await);
        }
        if world.journal.main_bucket().is_some() {
            break;
        }
    }
    assert!(world.journal.main_bucket().is_some(), "no fault has been injected yet");
}

/// Checks that all nodes return the same data from the main bucket, if the run has one.
pub(crate) async fn read_main_bucket(world: &World) {
    let (inspector, Some(bucket)) = (Inspector::new(world), world.journal.main_bucket()) else {
        return;
    };
    inspector.read_everywhere(&inspector.paths(&bucket)).await;
    inspector.list_everywhere(&bucket).await;
}

/// Writes, reads and conditionally writes a key, and returns whether each request had a definite outcome.
pub(crate) async fn write_once(world: &World, node: usize, bucket: BucketInfo) -> bool {
    let session = Session::new(INSPECTOR, world, WaitMode::Forever);
    let key = "progress".to_owned();
    let path = ObjectPath { bucket, key };
    session.put(node, &path, Size::Large, Condition::Always).await == Outcome::Done
        && matches!(session.get(node, &path).await, Outcome::Found { .. })
        && session.put(node, &path, Size::Small, Condition::Present).await == Outcome::Done
}

/// Checks that every operation of the ordinary workload succeeds again, and that reads tolerate any one node's failure.
pub(crate) async fn verify_writes(world: &World) {
    let (inspector, Some(bucket)) = (Inspector::new(world), world.journal.main_bucket()) else {
        return;
    };
    let mut paths = inspector.paths(&bucket);
    inspector.read_with_each_node_down(&paths).await;
    inspector.write_new_keys(&bucket).await;
    if world.params.clocks == ClockSkew::Large {
        world.counters.allow(Allowance::SlowRecoveryFromSkew);
        world.sim.sleep(LARGE_SKEW_RECOVERY_TIME).await;
    }
    paths.retain(|path| !path.key.starts_with(EXPIRING));
    inspector.overwrite_keys(&paths).await;
    inspector.delete_buckets().await;
}

struct Inspector<'a> {
    session: Session,
    world: &'a World,
}

impl<'a> Inspector<'a> {
    fn new(world: &'a World) -> Self {
        let session = Session::new(INSPECTOR, world, WaitMode::Forever);
        Inspector { session, world }
    }

    fn nodes(&self) -> usize {
        self.world.cluster.len()
    }

    /// The keys that were ever used in a bucket, sampled down to [`KEYS_READ_MAX`].
    fn paths(&self, bucket: &BucketInfo) -> Vec<ObjectPath> {
        let scope = scope(bucket);
        let keys = self.world.journal.keys();
        let bucket_keys: Vec<&str> = keys.iter().filter_map(|key| key.strip_prefix(&scope)).collect();
        let step = bucket_keys.len().div_ceil(KEYS_READ_MAX).max(1);
        bucket_keys
            .into_iter()
            .step_by(step)
            .map(|key| ObjectPath { bucket: bucket.clone(), key: key.to_owned() })
            .collect()
    }

    fn fail(&self, path: &ObjectPath, problem: &str) {
        self.world.journal.fail_key(path.name(), format!("without faults, {problem}"));
    }

    /// Reads every key through every node. The history checker decides whether the results agree, because any read may
    /// return an unacknowledged write that only a few disks hold.
    async fn read_everywhere(&self, paths: &[ObjectPath]) {
        for path in paths {
            for node in 0..self.nodes() {
                self.read(node, path).await;
            }
        }
    }

    async fn read(&self, node: usize, path: &ObjectPath) -> Outcome {
        let outcome = self.session.get(node, path).await;
        if let Outcome::Unknown { reason } = &outcome {
            self.fail(path, &format!("node {node} cannot read it: {reason}"));
        }
        outcome
    }

    async fn list_everywhere(&self, bucket: &BucketInfo) {
        for node in 0..self.nodes() {
            let last = self.session.list_all_pages(node, bucket, 1_000).await;
            if !matches!(last, Outcome::Page { .. }) {
                let name = bucket.name.as_str();
                let failure = format!("without faults, {name} cannot be listed, starting at node {node}: {last:?}");
                self.world.journal.fail(failure);
            }
        }
    }

    /// Reads every key with each node down in turn. Every value that was read must be on a majority, with its blocks.
    /// The only relay stays up, because no majority is connected without it.
    async fn read_with_each_node_down(&self, paths: &[ObjectPath]) {
        if relayout::replicas(self.world) < 3 {
            return;
        }
        for offline in (0..self.nodes()).filter(|node| !is_only_relay(self.world, *node)) {
            self.world.cluster.node(offline).crash();
            let others: Vec<usize> = (0..self.nodes()).filter(|node| *node != offline).collect();
            for (number, path) in paths.iter().enumerate() {
                self.read(others[number % others.len()], path).await;
            }
            self.world.cluster.start(offline);
        }
    }

    /// Checks that every kind of write has a definite outcome on keys that were used during the faults.
    async fn overwrite_keys(&self, paths: &[ObjectPath]) {
        for (number, path) in paths.iter().rev().take(REWRITTEN_MAX).enumerate() {
            let nth_node = |offset: usize| (number + offset) % self.nodes();
            self.write(nth_node(0), path, Condition::Always, &[Outcome::Done]).await;
            self.write(nth_node(1), path, Condition::Absent, &[Outcome::Refused, Outcome::Done]).await;
            self.write(nth_node(2), path, Condition::Present, &[Outcome::Refused, Outcome::Done]).await;
            self.delete(nth_node(0), path).await;
        }
    }

    /// Checks that every kind of write has the expected outcome on new keys.
    async fn write_new_keys(&self, bucket: &BucketInfo) {
        for number in 0..NEW_KEYS {
            let nth_node = |offset: usize| (number + offset) % self.nodes();
            let path = ObjectPath { bucket: bucket.clone(), key: format!("peace/{number}") };
            self.write(nth_node(0), &path, Condition::Absent, &[Outcome::Done]).await;
            self.write(nth_node(1), &path, Condition::Absent, &[Outcome::Refused]).await;
            let Outcome::Found { value } = self.read(nth_node(2), &path).await else {
                self.fail(&path, "the object is missing after it was written");
                continue;
            };
            self.write(nth_node(1), &path, Condition::Is(value.clone()), &[Outcome::Done]).await;
            self.write(nth_node(2), &path, Condition::Is(value), &[Outcome::Refused]).await;
            self.delete(nth_node(0), &path).await;
            self.write(nth_node(2), &path, Condition::Present, &[Outcome::Refused]).await;
            self.write(nth_node(1), &path, Condition::Always, &[Outcome::Done]).await;
        }
    }

    /// Writes a key, and checks that the outcome is one of `expected`.
    async fn write(&self, node: usize, path: &ObjectPath, condition: Condition, expected: &[Outcome]) {
        let size = if self.world.sim.percent(50) { Size::Large } else { Size::Small };
        let outcome = self.session.put(node, path, size, condition.clone()).await;
        if !expected.contains(&outcome) {
            self.fail(
                path,
                &format!("a write at node {node} with {condition:?} returned {outcome:?}, not {expected:?}"),
            );
        }
    }

    async fn delete(&self, node: usize, path: &ObjectPath) {
        let outcome = self.session.delete(node, path, Condition::Always).await;
        if outcome != Outcome::Done {
            self.fail(path, &format!("deleting it at node {node} ended with {outcome:?}"));
        }
    }

    /// Checks that transient buckets can still be created and deleted, and that deleted buckets stay empty.
    async fn delete_buckets(&self) {
        for (number, name) in transient::NAMES.into_iter().enumerate() {
            let node = number % self.nodes();
            self.world.sim.sleep(RETRY_DELAY).await;
            self.remove_bucket(node, name).await;
            let created = self.session.create_bucket(node, name).await;
            // An earlier creation with an unknown outcome may still take effect.
            if !matches!(created, Outcome::Done | Outcome::Refused) {
                self.world.journal.fail(format!("without faults, creating {name} ended with {created:?}"));
            }
            self.remove_bucket((node + 1) % self.nodes(), name).await;
        }
        for bucket in self.world.journal.buckets() {
            if transient::NAMES.contains(&bucket.name.as_str()) {
                self.session.record_empty_since(self.world.journal.now(), &bucket);
            }
        }
    }

    async fn remove_bucket(&self, node: usize, name: &str) {
        let mut last = None;
        for _ in 0..ATTEMPTS_MAX {
            match self.session.find_bucket(node, name).await {
                Some(BucketLookup::Missing) => return,
                Some(BucketLookup::Bucket(bucket)) => last = Some(self.session.empty_and_delete(node, &bucket).await),
                None => {}
            }
            if last == Some(Outcome::Done) {
                return;
            }
            self.world.counters.allow(Allowance::RetryWithoutFaults);
            self.world.sim.sleep(RETRY_DELAY).await;
        }
        self.world.journal.fail(format!("without faults, deleting {name} at node {node} ended with {last:?}"));
    }
}
