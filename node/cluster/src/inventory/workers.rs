//! The state, progress and last error of each background job of a node. None of it is persisted.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_env::Env;
use trellis_locks::Mutex;
use trellis_spec::layout::Partition;

use super::retries::RetryEvents;
use crate::common::amount::Amount;
use crate::common::job::Job;

/// The progress of runs that are shorter than this is not reported to peers.
const LONG_RUN_S: u64 = 5;
/// The recent throughput of a worker covers between one and two of these periods.
const RATE_PERIOD: Duration = Duration::from_secs(30);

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
    pub worker: Job,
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

/// The progress of all jobs of a node, and the events that wake them.
#[derive(Debug, Default)]
pub struct Workers {
    table: Mutex<BTreeMap<Job, Work>>,
    pub(crate) retry_events: RetryEvents,
    /// Whether an operator has requested a sweep for garbage.
    pub(crate) is_sweep_requested: AtomicBool,
    /// Signals that an operator has requested a usage scan.
    pub(crate) usage_scan: Notify,
}

/// Records the progress of one job.
#[derive(Clone, Copy)]
pub struct Progress<'a> {
    workers: &'a Workers,
    env: &'a Env,
    job: Job,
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
    pub fn idle(job: Job) -> Self {
        Work::default().report(job, Duration::ZERO)
    }
}

impl Progress<'_> {
    /// Starts a run with this number of steps; 0 if the number is unknown.
    pub fn begin(self, steps: u64) {
        let now = self.env.clock.monotonic();
        self.update(|work| {
            work.state = WorkerState::Working;
            work.paused = None;
            (work.steps, work.steps_done, work.done) = (steps, 0, Amount::default());
            (work.started, work.duration) = (now, Duration::ZERO);
            (work.rate_samples, work.estimate) = ([(now, 0); 2], None);
        });
    }

    /// Counts a completed step.
    pub fn step(self) {
        self.update(|work| work.steps_done += 1);
    }

    /// Sets the progress of a run that can resume, or whose steps do not cover all its work.
    pub(crate) fn set(self, steps_done: u64, steps: u64, estimate: Estimate) {
        self.update(|work| (work.steps_done, work.steps, work.estimate) = (steps_done, steps, Some(estimate)));
    }

    /// Adds to the amount of processed data.
    pub fn add(self, amount: Amount) {
        self.update(|work| work.done = work.done.plus(amount));
    }

    /// Counts rows that were removed or changed.
    pub fn add_rows(self, rows: u64) {
        self.update(|work| work.done.rows += rows);
    }

    /// Records an error.
    pub fn failed(self, error_message: &impl ToString) {
        let what = error_message.to_string();
        let at_ms = self.env.clock.wall_us() / 1000;
        self.update(|work| work.last_error = Some(WorkerError { what, at_ms }));
    }

    /// Ends the run. If work remains, `blocked_by` is the reason, and the job is listed as paused.
    pub fn end(self, blocked_by: Option<String>) {
        let now = self.env.clock.monotonic();
        let at_ms = self.env.clock.wall_us() / 1000;
        self.update(|work| {
            work.rest(blocked_by);
            work.duration = now.saturating_sub(work.started);
            work.runs += 1;
            work.ended_ms = Some(at_ms);
            work.partitions.clear();
        });
    }

    /// Lists the job as paused for this reason, or as idle, unless it is in a run.
    pub(crate) fn set_paused(self, reason: Option<String>) {
        self.update(|work| {
            if work.state != WorkerState::Working {
                work.rest(reason);
            }
        });
    }

    pub fn report(self) -> WorkerReport {
        let table = self.workers.table.lock();
        let idle = Work::default();
        let work = table.get(&self.job).unwrap_or(&idle);
        work.report(self.job, self.env.clock.monotonic())
    }

    fn update(self, change: impl FnOnce(&mut Work)) {
        self.workers.update(self.job, change);
    }
}

impl Workers {
    pub fn progress<'a>(&'a self, env: &'a Env, job: Job) -> Progress<'a> {
        let workers = self;
        Progress { workers, env, job }
    }

    /// Lists a worker as idle before its first run.
    pub fn register(&self, job: Job) {
        self.update(job, |_| {});
    }

    /// Counts a completed step.
    pub fn step(&self, job: Job) {
        self.update(job, |work| work.steps_done += 1);
    }

    /// Sets the number of steps that remain after those in progress.
    pub fn set_remaining_steps(&self, job: Job, steps: usize) {
        self.update(job, |work| {
            work.steps = work.steps_done + (work.partitions.len() + steps) as u64;
        });
    }

    /// Records that work on a partition has started.
    pub fn enter(&self, env: &Env, job: Job, partition: Partition) {
        let entry = (env.clock.monotonic(), Amount::default());
        self.update(job, |work| _ = work.partitions.insert(partition, entry));
    }

    /// Adds to the amount of data that was copied for a partition.
    pub fn copied(&self, job: Job, partition: Partition, amount: Amount) {
        self.update(job, |work| {
            work.done = work.done.plus(amount);
            if let Some((_, done)) = work.partitions.get_mut(&partition) {
                *done = done.plus(amount);
            }
        });
    }

    /// Records that work on a partition has ended, successfully or not.
    pub fn leave(&self, job: Job, partition: Partition) {
        self.update(job, |work| _ = work.partitions.remove(&partition));
    }

    /// The reports of all jobs that have registered or run.
    pub fn report(&self, env: &Env) -> Vec<WorkerReport> {
        let now = env.clock.monotonic();
        let table = self.table.lock();
        table.iter().map(|(job, work)| work.report(*job, now)).collect()
    }

    /// The progress of the long runs that are in progress.
    pub(crate) fn long_runs(&self, env: &Env) -> Vec<WorkProgress> {
        let now = env.clock.monotonic();
        let table = self.table.lock();
        let progress = |(job, work): (&Job, &Work)| {
            let (since, bytes_before) = work.rate_samples[0];
            let millis = now.saturating_sub(since).as_millis().max(1);
            let bytes_per_s = u128::from(work.done.bytes.saturating_sub(bytes_before)) * 1000 / millis;
            WorkProgress::of(&work.report(*job, now), bytes_per_s.try_into().unwrap_or(u64::MAX))
        };
        let workers = table.iter().filter(|(job, _)| job.parent().is_none());
        workers.filter_map(progress).collect()
    }

    /// Advances the period of the recent throughput of each worker. It must be called every few seconds.
    pub(crate) fn sample(&self, now: Duration) {
        for work in self.table.lock().values_mut() {
            if now.saturating_sub(work.rate_samples[1].0) >= RATE_PERIOD {
                work.rate_samples = [work.rate_samples[1], (now, work.done.bytes)];
            }
        }
    }

    /// The report of one worker, if it has registered or run.
    pub fn of(&self, env: &Env, job: Job) -> Option<WorkerReport> {
        let now = env.clock.monotonic();
        self.table.lock().get(&job).map(|work| work.report(job, now))
    }

    fn update(&self, job: Job, change: impl FnOnce(&mut Work)) {
        change(self.table.lock().entry(job).or_default());
    }
}

impl Work {
    fn rest(&mut self, paused: Option<String>) {
        self.state = paused.as_ref().map_or(WorkerState::Idle, |_| WorkerState::Paused);
        self.paused = paused;
    }

    fn report(&self, job: Job, now: Duration) -> WorkerReport {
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
            worker: job,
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
