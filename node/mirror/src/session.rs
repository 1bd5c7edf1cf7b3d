//! The state that all tasks of a run share.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;
use trellis_env::Env;
use trellis_locks::{Mutex, MutexGuard};

use crate::error::{Error, Result};
use crate::listing::Entry;
use crate::loss::Loss;
use crate::options::Options;
use crate::report::{Counts, Finding, Phase, Progress, Report};
use crate::xml::format_time;

const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The size from which a body is large.
const LARGE_BYTES: u64 = 1 << 20;
/// Under a rate limit, each transfer of a large body gets at least this rate, so that stores do not time it out.
const STREAM_MIN_BYTES_PER_S: u64 = 256 << 10;
/// The lateness for which the rate limit compensates. Timers are not exact, so the rate would otherwise be too low.
const BURST: Duration = Duration::from_millis(50);

pub(crate) struct Session {
    pub(crate) env: Env,
    pub(crate) options: Options,
    /// Cancelled when the run must end early.
    pub(crate) stop: CancellationToken,
    /// Limits the concurrent transfers of large bodies.
    streams: Semaphore,
    /// In a restore, receives each change that a dry run would make to an object.
    pub(crate) preview: Mutex<Option<fn(&Finding)>>,
    report: Mutex<Report>,
    /// The kinds of findings in each bucket. The report has only the first examples.
    reported: Mutex<BTreeSet<(String, Option<Loss>)>>,
    progress: Mutex<Progress>,
    /// The monotonic times until which the rate limit is used up, in each direction.
    receiving_until: Mutex<Duration>,
    sending_until: Mutex<Duration>,
}

impl Session {
    pub(crate) fn new(env: Env, options: Options) -> Session {
        let by_rate = options.bytes_per_s.map_or(u64::MAX, |rate| rate / STREAM_MIN_BYTES_PER_S);
        let streams = u64::from(options.concurrency / 2).min(by_rate).max(1);
        Session {
            env,
            options,
            stop: CancellationToken::new(),
            streams: Semaphore::new(streams as usize),
            preview: Mutex::default(),
            report: Mutex::default(),
            reported: Mutex::default(),
            progress: Mutex::default(),
            receiving_until: Mutex::default(),
            sending_until: Mutex::default(),
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.env.clock.wall_us() / 1000
    }

    pub(crate) fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock()
    }

    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    pub(crate) fn start_phase(&self, bucket: &str, phase: Phase, total: u64) {
        let mut progress = self.progress();
        (progress.bucket, progress.phase) = (bucket.to_owned(), phase);
        (progress.done, progress.total) = (0, total);
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.report().counts);
    }

    pub(crate) fn lose(&self, loss: Loss, bucket: &str, key: Option<&str>, detail: String) {
        let is_accepted = self.options.accepts(loss);
        self.reported.lock().insert((bucket.to_owned(), Some(loss)));
        self.report().add_loss(loss, is_accepted, Finding::new(bucket, key, detail));
    }

    pub(crate) fn fail(&self, bucket: &str, key: Option<&str>, detail: String) {
        self.reported.lock().insert((bucket.to_owned(), None));
        self.report().add_failure(Finding::new(bucket, key, detail));
    }

    /// Whether this kind of loss has been reported for a bucket; with `None`, whether a failure has.
    pub(crate) fn has_reported(&self, bucket: &str, loss: Option<Loss>) -> bool {
        self.reported.lock().contains(&(bucket.to_owned(), loss))
    }

    pub(crate) fn note(&self, note: &str) {
        self.report().add_note(note);
    }

    /// Adds a note that can concern many buckets, and so must not contain the name of this one.
    pub(crate) fn note_bucket(&self, bucket: &str, note: &str) {
        self.report().add_bucket_note(note, bucket);
    }

    /// In the dry run of a restore, reports the copy of a version, or else a change of an object's attributes.
    pub(crate) fn preview(&self, bucket: &str, key: &str, copied: Option<&Entry>) {
        let Some(preview) = self.preview.lock().filter(|_| self.options.dry_run) else {
            return;
        };
        let detail = match copied {
            Some(entry) if entry.is_marker() => "would get a delete marker".to_owned(),
            Some(entry) => format!("would be restored as of {}", format_time(entry.modified_ms)),
            None => "would get its tags, ACL, lock or annotations back".to_owned(),
        };
        let finding = Finding::new(bucket, Some(key), detail);
        preview(&finding);
        self.report().add_change(finding);
    }

    /// Ends the run with a failure, unless it has been ended already.
    pub(crate) fn halt(&self, reason: String) {
        if !self.stop.is_cancelled() {
            self.stop.cancel();
            self.fail("", None, reason);
        }
    }

    /// Runs a step that can be abandoned at any point.
    pub(crate) async fn unless_stopped<T>(&self, step: impl Future<Output = Result<T>>) -> Result<T> {
        let result = self.stop.run_until_cancelled(step).await;
        result.unwrap_or_else(|| Err(Error::Other("interrupted".to_owned())))
    }

    /// Waits until a body of this size may be transferred.
    pub(crate) async fn stream_permit(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        if bytes >= LARGE_BYTES { self.streams.acquire().await.ok() } else { None }
    }

    /// Waits before a retry. The first retry has the number 0.
    pub(crate) async fn back_off(&self, retry: u32) {
        let delay = BACKOFF_MIN.saturating_mul(1 << retry.min(16)).min(BACKOFF_MAX);
        let percent = 75 + (self.env.random_u64() % 50) as u32;
        self.env.clock.sleep(delay * percent / 100).await;
    }

    /// Counts received bytes, and waits until the rate limit allows them.
    pub(crate) async fn throttle(&self, bytes: usize) {
        self.progress().bytes += bytes as u64;
        self.pace(&self.receiving_until, bytes).await;
    }

    /// Waits until the rate limit allows sending bytes that were buffered. A stream is paced by its download.
    pub(crate) async fn throttle_upload(&self, bytes: usize) {
        self.pace(&self.sending_until, bytes).await;
    }

    async fn pace(&self, busy_until: &Mutex<Duration>, bytes: usize) {
        let Some(rate) = self.options.bytes_per_s else { return };
        let now = self.env.clock.monotonic();
        let delay = {
            let mut busy_until = busy_until.lock();
            let duration = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            *busy_until = (*busy_until).max(now.saturating_sub(BURST)) + duration;
            busy_until.saturating_sub(now)
        };
        if !delay.is_zero() {
            self.env.clock.sleep(delay).await;
        }
    }
}
