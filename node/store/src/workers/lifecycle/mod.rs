//! Applies lifecycle rules: expires objects and versions, changes storage classes and aborts uploads.
//!
//! Every node scans its own rows of each bucket with rules, in rounds and at a limited rate. Those rows only provide
//! [`candidates`]. Each candidate is evaluated again on a quorum, and is changed only if its row has not changed since.
//! An object that has been overwritten meanwhile is therefore kept, even if it has the same content.
//!
//! Rules are evaluated at the [due date](trellis_spec::date), so one skewed clock cannot expire anything early.

mod candidates;
mod rules;
pub(crate) mod versions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use trellis_cluster::{Amount, Coordinator, Worker};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{ObjectKey, Timestamp};
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::lifecycle::{Action, Lifecycle};
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{Placement, Row, RowKey, UploadId};
use trellis_storage::Position;

use crate::buckets::Buckets;
use crate::common::cause::ChangeCause;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::data::commit::{Commit, CommitMode, CommitResult, Committer, Outcome};
use crate::data::object::Objects;
use crate::data::object::attributes::STORAGE_CLASS;
use crate::data::uploads::Uploads;
use crate::read_failed;
use candidates::{Candidate, Cursor};
use rules::Rules;

/// The number of rounds per day. Actions become due at midnight.
const ROUNDS_PER_DAY: u64 = 24;
/// The number of rows that one step of a scan reads.
const STEP_ROWS: usize = 256;

/// The counters of the lifecycle worker since the process started.
#[derive(Debug, Default)]
pub struct LifecycleCounters {
    /// Expired objects and versions, and aborted uploads.
    pub expirations: AtomicU64,
    /// Completed rounds.
    pub rounds: AtomicU64,
}

/// The shards in which nothing can become due before the next midnight or the next commit of this node. They are not
/// scanned again, so that an idle disk can spin down.
#[derive(Default)]
struct FinishedShards {
    /// That day's number, and this node's last commit.
    as_of: Option<(u64, Position)>,
    /// The rules with which each shard was scanned.
    rules: BTreeMap<Placement, Lifecycle>,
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
}

impl LifecycleWorker {
    /// Applies the rules of all buckets until the node stops.
    #[boxed]
    pub(crate) async fn run(self: Arc<Self>) {
        let (env, progress) = (&self.coordinator.env, self.coordinator.worker_progress());
        let clock = &env.clock;
        progress.register(Worker::Lifecycle);
        let interval = Duration::from_millis((self.day_ms / ROUNDS_PER_DAY).max(1));
        let mut finished = FinishedShards::default();
        loop {
            clock.sleep(interval).await;
            self.coordinator.pause_until_date_known(Worker::Lifecycle).await;
            self.coordinator.pause_until_reconciled(Worker::Lifecycle).await;
            progress.begin(env, Worker::Lifecycle, 0);
            match self.buckets.all_buckets().await {
                Ok(buckets) => {
                    self.apply_to_buckets(&buckets, &mut finished).await;
                    self.counters.rounds.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to list buckets for lifecycle rules; retrying in the next run");
                    progress.failed(env, Worker::Lifecycle, &format!("cannot list the buckets: {error}"));
                }
            }
            progress.end(env, Worker::Lifecycle);
        }
    }

    async fn apply_to_buckets(&self, buckets: &[BucketInfo], finished: &mut FinishedShards) {
        let day = self.coordinator.due_ms() / self.day_ms.max(1);
        let as_of = self.coordinator.replica.last_commit().map(|commit| (day, commit));
        if std::mem::replace(&mut finished.as_of, as_of) != as_of || as_of.is_none() {
            finished.rules.clear();
        }
        let (env, progress) = (&self.coordinator.env, self.coordinator.worker_progress());
        for bucket in buckets.iter().filter(|bucket| !self.local_shards(bucket).is_empty()) {
            self.coordinator.throttle_steps(1).await;
            match self.apply_to_bucket(bucket, finished).await {
                Ok(0) | Err(StoreError::NoSuchBucket) => {}
                Ok(changes) => {
                    let bucket = bucket.name.as_str();
                    tracing::info!(bucket, changes, "applied lifecycle rules");
                }
                Err(error) => {
                    let bucket = bucket.name.as_str();
                    tracing::warn!(bucket, %error, "failed to apply all lifecycle rules; retrying in the next run");
                    progress.failed(env, Worker::Lifecycle, &format!("bucket {bucket}: {error}"));
                }
            }
            progress.step(Worker::Lifecycle);
        }
    }

    /// Applies the rules of a bucket, and returns the number of changes.
    async fn apply_to_bucket(&self, bucket: &BucketInfo, finished: &mut FinishedShards) -> Result<u64, StoreError> {
        let mut changes = 0;
        for index in self.local_shards(bucket) {
            changes += self.apply_to_shard(bucket, index, finished).await?;
        }
        Ok(changes)
    }

    async fn apply_to_shard(
        &self,
        bucket: &BucketInfo,
        index: BucketIndex,
        finished: &mut FinishedShards,
    ) -> Result<u64, StoreError> {
        let Some(rules) = self.rules_of(bucket).await? else {
            return Ok(0);
        };
        if finished.rules.get(&index.placement()) == Some(&rules.lifecycle) {
            return Ok(0);
        }
        let objects = match self.buckets.versioning(bucket).await? {
            Some(_) => Cursor::Key(RowKey::new()),
            None => Cursor::Objects(index.objects_from(b"")),
        };
        let (objects, uploads) = (rules.affect_objects().then_some(objects), index.uploads_from(b"", None));
        let (lifecycle, mut changes, mut is_finished) = (rules.lifecycle, 0, true);
        for mut next in [objects, Some(Cursor::Uploads(uploads))] {
            // The rules are read for every step, because they may have been changed or removed.
            while let Some(cursor) = next {
                let Some(rules) = self.rules_of(bucket).await? else {
                    return Ok(changes);
                };
                let mut due_candidates;
                let permit = self.coordinator.replica.disk_permit().await;
                (due_candidates, next) = candidates::scan(&self.coordinator, index, &rules, cursor).await?;
                drop(permit);
                is_finished &= due_candidates.is_empty()
                    && rules.lifecycle == lifecycle
                    && !rules.has_expiring_lock.load(Ordering::Relaxed);
                // All replicas find the same candidates. In random order, they share the work instead of competing for
                // it.
                due_candidates.sort_by_cached_key(|_| self.coordinator.env.random_u64());
                for candidate in due_candidates {
                    self.coordinator.throttle_steps(2).await;
                    if !self.coordinator.allows_deletion() {
                        return Ok(changes);
                    }
                    changes += match &candidate {
                        Candidate::Object(key) => self.apply_to_object(bucket, &rules, key).await?,
                        Candidate::Versions(key) => self.apply_to_versions(bucket, key).await?,
                        Candidate::Upload(key, upload) => self.abort_if_due(bucket, &rules, key, *upload).await?,
                    };
                }
                self.coordinator.throttle_steps(1).await;
            }
        }
        if is_finished {
            finished.rules.insert(index.placement(), lifecycle);
        }
        Ok(changes)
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

    /// The shards of a bucket that this node stores.
    fn local_shards(&self, bucket: &BucketInfo) -> Vec<BucketIndex> {
        let (layouts, map) = (
            self.coordinator.layouts().now(),
            self.coordinator.shard_maps.of(bucket_id(bucket)),
        );
        let is_local = |index: &BucketIndex| {
            let newest = layouts.peer.knowledge.newest();
            newest.is_some_and(|layout| layout.holds(layouts.peer.me, index.placement().partition(layout)))
        };
        let shards = map.shards().iter().map(|shard| BucketIndex::from_id(shard.id));
        shards.filter(is_local).collect()
    }

    async fn abort_if_due(
        &self,
        bucket: &BucketInfo,
        rules: &Rules,
        key: &ObjectKey,
        upload: UploadId,
    ) -> Result<u64, StoreError> {
        let result = match self.uploads.stored_upload(bucket, key, upload).await {
            Ok(stored) if rules.is_upload_due(key, &stored.row) => {
                self.uploads.abort_stored(&stored).await.map(|()| true)
            }
            stored => stored.map(|_| false),
        };
        self.record(result, false)
    }

    /// Applies the rules to an object in a bucket that had no versioning when the scan started.
    async fn apply_to_object(&self, bucket: &BucketInfo, rules: &Rules, key: &ObjectKey) -> Result<u64, StoreError> {
        let target = BucketIndex::of(bucket).object(key);
        let mut fetch = Fetch::Head;
        let (content, cause, current) = loop {
            let found = self.coordinator.read_row(&target, fetch).await.map_err(read_failed)?;
            if !self.buckets.check_unversioned_read(bucket, found.gate).await? {
                return self.apply_to_versions(bucket, key).await;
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
                Some((Action::Transition(_), _)) if fetch == Fetch::Head => fetch = Fetch::Full,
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
            cause,
            mode: CommitMode::Replace { current, hold: None },
        };
        let commit_result = self.committer.commit(commit).await.and_then(Outcome::finish);
        let result = commit_result.map(|commit_result| matches!(commit_result, CommitResult::Done { .. }));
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
        let amount = Amount {
            rows,
            ..Amount::default()
        };
        self.coordinator
            .worker_progress()
            .record_processed(Worker::Lifecycle, amount);
        Ok(rows)
    }
}
