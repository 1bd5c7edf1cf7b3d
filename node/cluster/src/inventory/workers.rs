//! The state, progress and last error of each background worker of a node.
//!
//! Workers report their progress here, and are not affected by it. The state is not persisted.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::Env;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::Partition;

use crate::common::amount::Amount;

/// The progress of runs that are shorter than this is not reported to peers.
const LONG_RUN_S: u64 = 5;
/// The recent throughput of a worker covers between one and two of these periods.
const RATE_PERIOD: Duration = Duration::from_secs(30);

/// A background worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Worker {
    /// Copies the partitions that a new layout assigned to this node.
    Migration,
    /// Runs anti-entropy repair: compares data with the other replicas and copies the missing data.
    Comparison,
    /// Reads and verifies every block.
    Scrub,
    /// Reclaims the space of unreferenced data.
    Collector,
    /// Purges old tombstones.
    #[serde(rename = "forgetter")]
    TombstoneGc,
    /// Tracks the members of the cluster and their addresses.
    Membership,
    /// Applies lifecycle rules.
    Lifecycle,
    /// Aborts idle multipart uploads.
    UploadExpiry,
    /// Delivers event notifications.
    Webhooks,
    /// Moves ranges of keys between the shards of a bucket.
    Sharding,
}

impl Worker {
    /// The name of the worker in commands and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Worker::Migration => "migration",
            Worker::Comparison => "comparison",
            Worker::Scrub => "scrub",
            Worker::Collector => "collector",
            Worker::TombstoneGc => "forgetter",
            Worker::Membership => "membership",
            Worker::Lifecycle => "lifecycle",
            Worker::UploadExpiry => "upload-expiry",
            Worker::Webhooks => "webhooks",
            Worker::Sharding => "sharding",
        }
    }

    /// The unit of the worker's steps.
    pub fn unit(self) -> &'static str {
        match self {
            Worker::Migration | Worker::Comparison | Worker::TombstoneGc => "partitions",
            Worker::Scrub => "blocks",
            Worker::Collector => "rows",
            Worker::Membership => "nodes connected",
            Worker::Lifecycle => "buckets",
            Worker::UploadExpiry => "uploads",
            Worker::Webhooks => "events",
            Worker::Sharding => "MiB",
        }
    }
}

/// The progress of a long-running worker, as reported between nodes. The worker is a string because later versions may
/// add workers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "WorkProgress"))]
#[serde(default)]
pub struct WorkProgress {
    /// The name of the worker.
    pub worker: String,
    /// The unit of the steps.
    pub unit: String,
    /// The total steps of the run.
    pub steps: u64,
    /// The number of completed steps.
    pub steps_done: u64,
    /// The throughput during about the last minute, in bytes per second.
    pub bytes_per_s: u64,
    /// The estimated time until the run finishes.
    pub seconds_left: u64,
}

impl WorkProgress {
    /// The progress of the current run, if it is expected to take at least [`LONG_RUN_S`].
    fn of(report: &WorkerReport, bytes_per_s: u64) -> Option<Self> {
        let seconds_left = report.seconds_left.filter(|_| report.state == WorkerState::Working)?;
        (report.seconds + seconds_left >= LONG_RUN_S).then(|| WorkProgress {
            worker: report.worker.name().to_owned(),
            unit: report.worker.unit().to_owned(),
            steps: report.steps,
            steps_done: report.steps_done,
            bytes_per_s,
            seconds_left,
        })
    }
}

/// The state of a background worker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum WorkerState {
    /// The worker is waiting for its next run.
    #[default]
    Idle,
    /// The worker is running.
    Working,
    /// The worker is blocked; `paused` gives the reason.
    Paused,
}

/// The state and progress of a background worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkerReport {
    /// The worker.
    pub worker: Worker,
    /// The state of the worker.
    pub state: WorkerState,
    /// The reason why the worker is blocked, if it is.
    pub paused: Option<String>,
    /// The total steps of the current or last run: partitions, or blocks for the scrub. 0 if unknown.
    pub steps: u64,
    /// The number of completed steps.
    pub steps_done: u64,
    /// The data that was copied, read or deleted in the current or last run.
    pub done: Amount,
    /// The average throughput of the run, in rows per second.
    pub rows_per_s: u64,
    /// The average throughput of the run, in bytes per second.
    pub bytes_per_s: u64,
    /// The duration of the current or last run.
    pub seconds: u64,
    /// The estimated time until the run finishes, or null if it is unknown.
    pub seconds_left: Option<u64>,
    /// The number of runs that have finished since the process started.
    pub runs: u64,
    /// When the last run finished, in milliseconds since the Unix epoch.
    pub ended_ms: Option<u64>,
    /// The most recent error.
    pub last_error: Option<WorkerError>,
    /// The partitions that are being processed.
    pub partitions: Vec<PartitionWork>,
}

/// An error of a background worker. The worker retries automatically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WorkerError {
    /// The error message.
    pub what: String,
    /// The time of the error, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// A partition that a worker is processing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionWork {
    /// The partition number.
    pub partition: u16,
    /// The data that has been copied so far.
    pub done: Amount,
    /// The time since work on the partition started.
    pub seconds: u64,
}

/// The progress of a run in bytes, from which its remaining time is estimated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Estimate {
    /// The bytes since the run began. They exclude work from before a restart, whose duration is unknown.
    pub done_bytes: u64,
    pub remaining_bytes: u64,
}

/// All workers of a node.
#[derive(Debug, Default)]
pub struct Workers {
    table: Mutex<BTreeMap<Worker, Work>>,
}

#[derive(Debug, Default)]
struct Work {
    state: WorkerState,
    paused: Option<String>,
    steps: u64,
    steps_done: u64,
    done: Amount,
    estimate: Option<Estimate>,
    started: Duration,
    /// The starts of the previous and the current [`RATE_PERIOD`], with the bytes that were done by then.
    rate_samples: [(Duration, u64); 2],
    /// The duration of the last run.
    duration: Duration,
    runs: u64,
    ended_ms: Option<u64>,
    last_error: Option<WorkerError>,
    partitions: BTreeMap<Partition, (Duration, Amount)>,
}

impl WorkerReport {
    /// The report of a worker that has not run yet.
    pub fn idle(worker: Worker) -> Self {
        Work::default().report(worker, Duration::ZERO)
    }
}

impl Workers {
    /// Lists a worker as idle before its first run.
    pub fn register(&self, worker: Worker) {
        self.update(worker, |_| {});
    }

    /// Starts a run with this number of steps; 0 if the number is unknown.
    pub fn begin(&self, env: &Env, worker: Worker, steps: u64) {
        let now = env.clock.monotonic();
        self.update(worker, |work| {
            work.state = WorkerState::Working;
            work.paused = None;
            (work.steps, work.steps_done, work.done) = (steps, 0, Amount::default());
            (work.started, work.duration) = (now, Duration::ZERO);
            (work.rate_samples, work.estimate) = ([(now, 0); 2], None);
        });
    }

    /// Counts a completed step.
    pub fn step(&self, worker: Worker) {
        self.update(worker, |work| work.steps_done += 1);
    }

    /// Sets the progress of a run that can resume, or whose steps do not cover all its work.
    pub(crate) fn set_progress(&self, worker: Worker, steps_done: u64, steps: u64, estimate: Estimate) {
        self.update(worker, |work| {
            (work.steps_done, work.steps, work.estimate) = (steps_done, steps, Some(estimate));
        });
    }

    /// Sets the number of steps that remain after those in progress.
    pub fn set_remaining_steps(&self, worker: Worker, steps: usize) {
        self.update(worker, |work| {
            work.steps = work.steps_done + (work.partitions.len() + steps) as u64;
        });
    }

    /// Adds to the amount of processed data.
    pub fn record_processed(&self, worker: Worker, amount: Amount) {
        self.update(worker, |work| work.done = work.done.plus(amount));
    }

    /// Records that work on a partition has started.
    pub fn enter(&self, env: &Env, worker: Worker, partition: Partition) {
        let now = env.clock.monotonic();
        self.update(worker, |work| {
            work.partitions.insert(partition, (now, Amount::default()));
        });
    }

    /// Adds to the amount of data that was copied for a partition.
    pub fn copied(&self, worker: Worker, partition: Partition, amount: Amount) {
        self.update(worker, |work| {
            work.done = work.done.plus(amount);
            if let Some((_, done)) = work.partitions.get_mut(&partition) {
                *done = done.plus(amount);
            }
        });
    }

    /// Records that work on a partition has ended, successfully or not.
    pub fn leave(&self, worker: Worker, partition: Partition) {
        self.update(worker, |work| {
            work.partitions.remove(&partition);
        });
    }

    /// Records an error.
    pub fn failed(&self, env: &Env, worker: Worker, error_message: &impl ToString) {
        let error = WorkerError {
            what: error_message.to_string(),
            at_ms: env.clock.wall_us() / 1000,
        };
        self.update(worker, |work| work.last_error = Some(error));
    }

    /// Finishes the run.
    pub fn end(&self, env: &Env, worker: Worker) {
        let (now, at_ms) = (env.clock.monotonic(), env.clock.wall_us() / 1000);
        self.update(worker, |work| {
            work.state = WorkerState::Idle;
            work.duration = now.saturating_sub(work.started);
            work.runs += 1;
            work.ended_ms = Some(at_ms);
            work.partitions.clear();
        });
    }

    /// Ends an incomplete run that will be retried, and records the reason.
    pub fn pause(&self, env: &Env, worker: Worker, reason: String) {
        self.end(env, worker);
        self.update(worker, |work| {
            work.state = WorkerState::Paused;
            work.paused = Some(reason);
        });
    }

    /// Marks a paused worker as idle, because it has no work left.
    pub(crate) fn unpause(&self, worker: Worker) {
        self.update(worker, |work| {
            if work.state == WorkerState::Paused {
                work.state = WorkerState::Idle;
                work.paused = None;
            }
        });
    }

    /// The reports of all workers.
    pub fn report(&self, env: &Env) -> Vec<WorkerReport> {
        let now = env.clock.monotonic();
        let table = self.table();
        table.iter().map(|(worker, work)| work.report(*worker, now)).collect()
    }

    /// The progress of the long runs that are in progress.
    pub(crate) fn long_runs(&self, env: &Env) -> Vec<WorkProgress> {
        let (now, table) = (env.clock.monotonic(), self.table());
        let progress = |(worker, work): (&Worker, &Work)| {
            let (since, bytes_before) = work.rate_samples[0];
            let millis = now.saturating_sub(since).as_millis().max(1);
            let bytes_per_s = u128::from(work.done.bytes.saturating_sub(bytes_before)) * 1000 / millis;
            WorkProgress::of(&work.report(*worker, now), bytes_per_s.try_into().unwrap_or(u64::MAX))
        };
        table.iter().filter_map(progress).collect()
    }

    /// Advances the period of the recent throughput of each worker. It must be called every few seconds.
    pub(crate) fn sample(&self, now: Duration) {
        for work in self.table().values_mut() {
            if now.saturating_sub(work.rate_samples[1].0) >= RATE_PERIOD {
                work.rate_samples = [work.rate_samples[1], (now, work.done.bytes)];
            }
        }
    }

    /// The report of one worker, if it has registered or run.
    pub fn of(&self, env: &Env, worker: Worker) -> Option<WorkerReport> {
        let now = env.clock.monotonic();
        self.table().get(&worker).map(|work| work.report(worker, now))
    }

    fn update(&self, worker: Worker, change: impl FnOnce(&mut Work)) {
        change(self.table().entry(worker).or_default());
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<Worker, Work>> {
        // Every field is valid on its own, so a panic leaves the table consistent.
        self.table.lock()
    }
}

impl Work {
    fn report(&self, worker: Worker, now: Duration) -> WorkerReport {
        let duration = match self.state {
            WorkerState::Working => now.saturating_sub(self.started),
            WorkerState::Idle | WorkerState::Paused => self.duration,
        };
        let per_s = |count: u64| (u128::from(count) * 1000 / duration.as_millis().max(1)).try_into();
        let partition = |(partition, (started, done)): (&Partition, &(Duration, Amount))| PartitionWork {
            partition: partition.0,
            done: *done,
            seconds: now.saturating_sub(*started).as_secs(),
        };
        WorkerReport {
            worker,
            state: self.state,
            paused: self.paused.clone(),
            steps: self.steps,
            steps_done: self.steps_done,
            done: self.done,
            rows_per_s: per_s(self.done.rows).unwrap_or(u64::MAX),
            bytes_per_s: per_s(self.done.bytes).unwrap_or(u64::MAX),
            seconds: duration.as_secs(),
            seconds_left: self.time_left(duration).map(|remaining| remaining.as_secs()),
            runs: self.runs,
            ended_ms: self.ended_ms,
            last_error: self.last_error.clone(),
            partitions: self.partitions.iter().map(partition).collect(),
        }
    }

    /// Estimates the remaining time from the rate of the completed bytes or steps.
    fn time_left(&self, duration: Duration) -> Option<Duration> {
        let (done, remaining) = match self.estimate {
            Some(estimate) => (estimate.done_bytes, estimate.remaining_bytes),
            None => (self.steps_done, self.steps.checked_sub(self.steps_done)?),
        };
        let is_known = self.state == WorkerState::Working && done > 0;
        let millis = duration.as_millis() * u128::from(remaining) / u128::from(done.max(1));
        is_known.then(|| Duration::from_millis(millis.try_into().unwrap_or(u64::MAX)))
    }
}
