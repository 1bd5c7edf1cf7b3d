//! The record of a run: requests and responses, bodies, injected faults and failed checks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_env::simulation::Simulation;
use trellis_locks::Mutex;
use trellis_s3api::bucket::{BucketId, BucketInfo};
use trellis_spec::shard::ShardMap;

use super::coverage::{Effect, Pairs};
use crate::history::{Action, Operation, Outcome};
use crate::k2v::nanos;
use crate::simulation::Feature;

/// The name of the bucket that no client deletes.
pub(crate) const MAIN_BUCKET: &str = "lasting";

/// An injected fault, or another change to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InjectedFault {
    /// The time since the start of the run.
    pub time: Duration,
    /// The description.
    pub description: String,
}

/// A violation that a check detected directly, without the history.
#[derive(Clone, Debug)]
pub(crate) struct FailedCheck {
    /// When it was detected.
    pub(crate) time: Duration,
    /// The key concerned, if any.
    pub(crate) key: Option<String>,
    description: String,
}

impl Display for FailedCheck {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.key {
            Some(key) => write!(f, "{:?}: key {key:?}: {}", self.time, self.description),
            None => write!(f, "{:?}: {}", self.time, self.description),
        }
    }
}

impl Display for InjectedFault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:>11.6} s  {}", self.time.as_secs_f64(), self.description)
    }
}

/// The journal of a run. Clones share their state.
#[derive(Clone)]
pub(crate) struct Journal {
    simulation: Simulation,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    last_timestamp: u64,
    history: Vec<Operation>,
    failures: Vec<FailedCheck>,
    faults: Vec<InjectedFault>,
    /// The body for each ETag.
    bodies: BTreeMap<String, Bytes>,
    buckets: BTreeMap<BucketId, BucketInfo>,
    /// The last recorded shard map of each bucket.
    shard_maps: BTreeMap<BucketId, ShardMap>,
    effects: BTreeSet<Effect>,
    body_count: u64,
    /// How far all clocks have been advanced.
    clock_offset: Duration,
}

impl Journal {
    pub(crate) fn new(simulation: &Simulation) -> Self {
        Journal { simulation: simulation.clone(), state: Arc::default() }
    }

    /// Nanoseconds since the start of the run. Every call returns a greater value, so the order of events is preserved.
    pub(crate) fn now(&self) -> u64 {
        let now = u64::try_from(self.simulation.now().as_nanos()).unwrap_or(u64::MAX);
        let mut state = self.state.lock();
        state.last_timestamp = now.max(state.last_timestamp + 1);
        state.last_timestamp
    }

    /// Like [`Self::now`], plus the time by which all clocks have been advanced.
    pub(crate) fn advanced_now(&self) -> u64 {
        self.now() + nanos(self.state.lock().clock_offset)
    }

    /// The time by which all clocks have been advanced.
    pub(crate) fn clock_offset_us(&self) -> i64 {
        (nanos(self.state.lock().clock_offset) / 1000).cast_signed()
    }

    /// Records that all clocks are advanced by `step`, and returns their total offset.
    pub(crate) fn add_clock_offset(&self, step: Duration) -> Duration {
        let mut state = self.state.lock();
        state.clock_offset += step;
        state.clock_offset
    }

    /// Records that a feature had an effect in a bucket.
    pub(crate) fn record_use(&self, feature: Feature, bucket: &BucketInfo) {
        self.state.lock().effects.insert((feature, Some(bucket.id)));
    }

    /// Records that a feature had an effect on the cluster.
    pub(crate) fn record_fault(&self, feature: Feature) {
        self.state.lock().effects.insert((feature, None));
    }

    /// The pairs of features that have had an effect on the same data.
    pub(crate) fn pairs(&self) -> Pairs {
        Pairs::exercised(&self.state.lock().effects)
    }

    /// A number that no other body has.
    pub(crate) fn next_body_number(&self) -> u64 {
        let mut state = self.state.lock();
        state.body_count += 1;
        state.body_count
    }

    /// Records an operation that started at `call` and has just finished. Returns its index in the history.
    pub(crate) fn record(&self, client: u32, call: u64, action: Action, outcome: Outcome) -> usize {
        let response_time = Some(self.now());
        let history = &mut self.state.lock().history;
        history.push(Operation { client, call, response_time, action, outcome });
        history.len() - 1
    }

    /// Records a failed check.
    pub(crate) fn fail(&self, description: String) {
        self.add_failure(None, description);
    }

    /// Records a failed check that concerns a key. The report will include the operations on that key.
    pub(crate) fn fail_key(&self, key: String, description: String) {
        self.add_failure(Some(key), description);
    }

    fn add_failure(&self, key: Option<String>, description: String) {
        let time = self.simulation.now();
        self.state.lock().failures.push(FailedCheck { time, key, description });
    }

    pub(crate) fn failures(&self) -> Vec<FailedCheck> {
        self.state.lock().failures.clone()
    }

    /// Records an injected fault, or another change to the cluster.
    pub(crate) fn log_fault(&self, description: String) {
        let time = self.simulation.now();
        self.state.lock().faults.push(InjectedFault { time, description });
    }

    /// Records the body that has this ETag.
    pub(crate) fn add_body(&self, etag: &str, body: &Bytes) {
        self.state.lock().bodies.insert(etag.to_owned(), body.clone());
    }

    /// The body that was recorded for an ETag.
    pub(crate) fn body(&self, etag: &str) -> Option<Bytes> {
        self.state.lock().bodies.get(etag).cloned()
    }

    /// Records a bucket that a client created or found.
    pub(crate) fn add_bucket(&self, bucket: &BucketInfo) {
        self.state.lock().buckets.insert(bucket.id, bucket.clone());
    }

    /// Removes a bucket from the record.
    pub(crate) fn remove_bucket(&self, bucket: &BucketInfo) {
        self.state.lock().buckets.remove(&bucket.id);
    }

    /// Records a bucket's shard map, and returns the previous one.
    pub(crate) fn replace_shard_map(&self, map: &ShardMap) -> ShardMap {
        let previous = self.state.lock().shard_maps.insert(BucketId(map.bucket().0), map.clone());
        previous.unwrap_or_else(|| ShardMap::single(map.bucket()))
    }

    /// The bucket that no client deletes.
    pub(crate) fn main_bucket(&self) -> Option<BucketInfo> {
        self.buckets().into_iter().find(|bucket| bucket.name.as_str() == MAIN_BUCKET)
    }

    /// Every bucket that a client created or found.
    pub(crate) fn buckets(&self) -> Vec<BucketInfo> {
        self.state.lock().buckets.values().cloned().collect()
    }

    /// Every key that a request named explicitly.
    pub(crate) fn keys(&self) -> Vec<String> {
        let state = self.state.lock();
        let named_keys = state.history.iter().filter_map(|operation| match &operation.action {
            Action::Get { key, .. } | Action::Put { key, .. } | Action::Delete { key, .. } => Some(key.clone()),
            Action::List { .. } => None,
        });
        let mut keys: Vec<String> = named_keys.collect();
        keys.sort();
        keys.dedup();
        keys
    }

    /// The time since the last injected fault or other change to the cluster.
    pub(crate) fn time_since_fault(&self) -> Duration {
        let last_fault = self.state.lock().faults.last().map(|fault| fault.time);
        self.simulation.now() - last_fault.unwrap_or_default()
    }

    /// The time of the latest entry, which is the best estimate of when an aborted run ended.
    pub(crate) fn latest(&self) -> Duration {
        let state = self.state.lock();
        let last_fault = state.faults.last().map_or(Duration::ZERO, |fault| fault.time);
        last_fault.max(Duration::from_nanos(state.last_timestamp))
    }

    pub(crate) fn faults(&self) -> Vec<InjectedFault> {
        self.state.lock().faults.clone()
    }

    /// Removes and returns the history and the descriptions of the failed checks.
    pub(crate) fn take(&self) -> (Vec<Operation>, Vec<String>) {
        let mut state = self.state.lock();
        let failures = std::mem::take(&mut state.failures);
        (std::mem::take(&mut state.history), failures.iter().map(FailedCheck::to_string).collect())
    }
}

/// The prefix of a bucket's keys in the history.
pub(crate) fn scope(bucket: &BucketInfo) -> String {
    let id: String = bucket.id.0.iter().take(4).map(|byte| format!("{byte:02x}")).collect();
    format!("{id}/")
}
