//! Applies lifecycle rules: expires objects and versions, changes storage classes and aborts uploads.
//!
//! Every node scans its own rows of each bucket with rules, in rounds and at a limited rate. Those rows only provide
//! [`candidates`]. Each candidate is evaluated again on a quorum, and is changed only if its row has not changed since.
//! An object that has been overwritten meanwhile is therefore kept, even if it has the same content.
//!
//! Rules are evaluated at the [due date](trellis_spec::date), so one skewed clock cannot expire anything early.

mod candidates;
mod rules;
mod scan;
pub(crate) mod versions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_cluster::{Coordinator, Job, Permit, Runner};
use trellis_env::boxed;
use trellis_s3api::bucket::{BucketId, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{ObjectKey, Timestamp};
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::lifecycle::{Action, Lifecycle};
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{Row, UploadId};

use crate::buckets::Buckets;
use crate::common::cause::ChangeCause;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::data::commit::{Commit, CommitMode, Committer};
use crate::data::object::Objects;
use crate::data::object::attributes::STORAGE_CLASS;
use crate::data::uploads::Uploads;
use crate::read_failed;
use rules::Rules;
use scan::{BucketScan, EmptyScan};

/// The number of rounds per day. Actions become due at midnight.
const ROUNDS_PER_DAY: u64 = 24;
/// The number of rows that one step of a scan reads.
const STEP_ROWS: usize = 256;
/// The number of buckets whose scans advance concurrently.
const CONCURRENT_BUCKETS: usize = 4;
/// The number of steps that share one sleep of the rate limit, because timers are too coarse for a single step.
const STEPS_PER_SLEEP: u64 = 16;

/// The counters of the lifecycle worker since the process started.
#[derive(Debug, Default)]
pub struct LifecycleCounters {
    /// Expired objects and versions, and aborted uploads.
    pub expirations: AtomicU64,
    /// Completed rounds.
    pub rounds: AtomicU64,
}

/// The state of the worker between time slices.
#[derive(Default)]
struct Schedule {
    /// The unfinished scans, in the order of their next slices.
    queue: VecDeque<BucketScan>,
    /// The buckets whose last scan found nothing due.
    empty: BTreeMap<BucketId, EmptyScan>,
}

/// The worker that applies lifecycle rules.
#[derive(Clone)]
pub(crate) struct LifecycleWorker {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub objects: Arc<Objects>,
    pub uploads: Arc<Uploads>,
    pub(crate) committer: Arc<Committer>,
    /// The length of a day in lifecycle rules, in milliseconds.
    pub(crate) day_ms: u64,
    pub counters: Arc<LifecycleCounters>,
    /// The steps since the last sleep. The lock is held during a sleep, so that all actions share one rate limit.
    pub(crate) steps: Arc<tokio::sync::Mutex<u64>>,
}

impl LifecycleWorker {
    /// Applies the rules of all buckets until the node stops.
    #[boxed]
    pub(crate) async fn run(self: Arc<Self>) {
        self.coordinator.worker_progress().register(Job::Lifecycle);
        let progress = self.coordinator.progress(Job::Lifecycle);
        let mut runner = Runner::removing(&self.coordinator, Job::Lifecycle);
        let interval = Duration::from_millis((self.day_ms / ROUNDS_PER_DAY).max(1));
        let mut schedule = Schedule::default();
        loop {
            runner.after(interval).await;
            progress.begin(0);
            // If a backlog takes longer than the interval, the other buckets are scanned again meanwhile.
            loop {
                let listing = self.enqueue_buckets(&mut schedule).await;
                self.run_slices(&mut schedule, self.now() + interval).await;
                match listing {
                    Ok(()) => _ = self.counters.rounds.fetch_add(1, Ordering::Relaxed),
                    Err(error) => {
                        tracing::warn!(%error, "failed to list buckets for lifecycle rules; retrying in the next run");
                        progress.failed(&format!("cannot list the buckets: {error}"));
                    }
                }
                if schedule.queue.is_empty() {
                    break;
                }
            }
            progress.end(None);
        }
    }

    /// Adds a scan for each bucket that may have rules, unless one is in progress.
    async fn enqueue_buckets(&self, schedule: &mut Schedule) -> Result<(), StoreError> {
        let buckets = self.buckets.configured_buckets().await?;
        let queued: BTreeSet<BucketId> = schedule.queue.iter().map(|scan| scan.bucket.id).collect();
        let mut empty = std::mem::take(&mut schedule.empty);
        for bucket in buckets.into_iter().filter(|bucket| !queued.contains(&bucket.id)) {
            let previous = empty.remove(&bucket.id);
            schedule.queue.push_back(BucketScan::new(bucket, previous));
        }
        Ok(())
    }

    /// Advances the scans in round-robin order, until all have finished or the monotonic time is `until`.
    async fn run_slices(&self, schedule: &mut Schedule, until: Duration) {
        let progress = self.coordinator.progress(Job::Lifecycle);
        let mut slices = FuturesUnordered::new();
        loop {
            while slices.len() < CONCURRENT_BUCKETS
                && self.now() < until
                && let Some(mut scan) = schedule.queue.pop_front()
            {
                slices.push(async move {
                    self.coordinator.throttle_steps(1).await;
                    let result = self.advance(&mut scan).await;
                    (scan, result)
                });
            }
            let Some((scan, result)) = slices.next().await else {
                return;
            };
            let bucket = scan.bucket.name.as_str();
            let changes = scan.changes;
            match result {
                Ok(true) => {
                    schedule.queue.push_back(scan);
                    continue;
                }
                Ok(false) if changes > 0 => tracing::info!(bucket, changes, "applied lifecycle rules"),
                Ok(false) => schedule.empty.extend(scan.empty.map(|empty| (scan.bucket.id, empty))),
                Err(StoreError::NoSuchBucket) => {}
                Err(error) => {
                    tracing::warn!(bucket, %error, "failed to apply all lifecycle rules; retrying in the next run");
                    progress.failed(&format!("bucket {bucket}: {error}"));
                }
            }
            progress.step();
        }
    }

    /// Counts one step against the rate limit.
    async fn throttle(&self) {
        let mut steps = self.steps.lock().await;
        *steps += 1;
        if *steps >= STEPS_PER_SLEEP {
            self.coordinator.throttle_steps(std::mem::take(&mut *steps)).await;
        }
    }

    fn now(&self) -> Duration {
        self.coordinator.env.clock.monotonic()
    }

    /// The rules of a bucket, if it has any that this version understands and that are not paused.
    async fn rules_of(&self, bucket: &BucketInfo) -> Result<Option<Rules>, StoreError> {
        let Some(settings) = self.buckets.settings_for_lifecycle(bucket).await? else {
            return Ok(None);
        };
        let lifecycle = settings.get(Setting::Lifecycle).and_then(Lifecycle::parse);
        Ok(lifecycle.map(|lifecycle| Rules {
            lifecycle,
            now: Timestamp::from_ms(self.coordinator.due_ms()),
            day_ms: self.day_ms,
            has_expiring_lock: AtomicBool::new(false),
        }))
    }

    async fn abort_if_due(
        &self,
        permit: &Permit,
        bucket: &BucketInfo,
        rules: &Rules,
        key: &ObjectKey,
        upload: UploadId,
    ) -> Result<u64, StoreError> {
        let result = match self.uploads.stored_upload(bucket, key, upload).await {
            Ok(stored) if rules.is_upload_due(key, &stored.row) => {
                self.uploads.abort_due(permit, &stored).await.map(|()| true)
            }
            stored => stored.map(|_| false),
        };
        self.record(result, false)
    }

    /// Applies the rules to an object in a bucket that had no versioning when the scan started.
    async fn apply_to_object(
        &self,
        permit: &Permit,
        bucket: &BucketInfo,
        rules: &Rules,
        key: &ObjectKey,
    ) -> Result<u64, StoreError> {
        let target = BucketIndex::of(bucket).object(key);
        let mut fetch = Fetch::Metadata;
        let (content, cause, current) = loop {
            let found = self.coordinator.read_row(&target, fetch).await.map_err(read_failed)?;
            if !self.buckets.check_unversioned_read(bucket, found.gate).await? {
                return self.apply_to_versions(permit, bucket, key).await;
            }
            let Some(mut accepted) = found.accepted else {
                return Ok(0);
            };
            let object = match &mut accepted.content {
                Content::Value(row) => Row::object_mut(row),
                Content::Tombstone => None,
            };
            match object.and_then(|object| Some((rules.object_action(key, object)?, object))) {
                None => return Ok(0),
                Some((Action::Expire | Action::DeleteVersion, _)) => {
                    break (Content::Tombstone, ChangeCause::Expire, accepted.op);
                }
                // A transition rewrites the whole row, so read it again with its inline body.
                Some((Action::Transition(_), _)) if fetch == Fetch::Metadata => fetch = Fetch::Full,
                Some((Action::Transition(class), object)) => {
                    object.headers.insert(STORAGE_CLASS.to_owned(), class.to_owned());
                    break (accepted.content, ChangeCause::Transition, accepted.op);
                }
            }
        };
        let commit = Commit {
            bucket,
            key,
            op: self.coordinator.fresh_op(),
            content,
            trigger: cause.by_rule(),
            mode: CommitMode::Replace { current, hold: None },
        };
        let result = self.committer.commit_due(permit, commit).await;
        self.record(result, cause == ChangeCause::Transition)
    }

    /// Counts an action if it was applied, and returns the number of changes. Losing a race against a client or another
    /// node's worker is not an error: if the action is still due, the next round applies it.
    fn record(&self, result: Result<bool, StoreError>, is_transition: bool) -> Result<u64, StoreError> {
        let rows = match result {
            Ok(is_applied) => u64::from(is_applied),
            Err(
                StoreError::ConditionalConflict
                | StoreError::OutcomeUnknown
                | StoreError::SlowDown
                | StoreError::ObjectLocked
                | StoreError::NoSuchVersion
                | StoreError::DeleteMarker { .. }
                | StoreError::NoSuchUpload,
            ) => 0,
            Err(error) => return Err(error),
        };
        if !is_transition {
            self.counters.expirations.fetch_add(rows, Ordering::Relaxed);
        }
        self.coordinator.progress(Job::Lifecycle).add_rows(rows);
        Ok(rows)
    }
}
