//! The commit of a new version or delete marker in a versioned bucket.
//!
//! Each attempt to write the version has its own [stamp](trellis_spec::stamp), which becomes the version ID. The
//! attempts are listed in an [attempt log](trellis_spec::version::attempts), a row that keeps the object's blocks from
//! being collected.

use trellis_cluster::{AttemptLogs, ClusterError, KeyCommand, KeyOptions, KeyOutcome, KeyTarget, LogUse};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::reads::SessionToken;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::recovery::must_check_null_lock;
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{self, ObjectChange, Row};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::lock::{DefaultRetention, Lock, Retention};
use trellis_spec::version::{Body, NewVersion, RowId, VersionId};

use super::{CommitResult, Committer, Decision};
use crate::buckets::gate::BucketStatus;
use crate::buckets::versioning::VersionedBucket;
use crate::common::ids::bucket_id;
use crate::data::versions::convert::take_lock;
use crate::data::versions::{GATE_ATTEMPTS, target, unexpected};
use crate::encryption::intents::Permit;
use crate::write_failed;

/// The parameters of a commit that adds a version.
pub(crate) struct VersionMode {
    /// The condition on the current version.
    pub condition: Option<ObjectChange>,
    /// The attempt logs that keep the object's blocks and annotations from being collected.
    pub logs: Vec<(row::VersionId, LogUse)>,
    /// The same logs, if they already have the first attempt.
    pub early_logs: Option<Box<AttemptLogs>>,
    /// The deadline for the commit. After it, blocks that refer to those logs may be collected.
    pub until_us: u64,
    /// The stamp that the version must have, because the client has already received its ID.
    pub reserved_stamp: Option<Stamp>,
}

impl VersionMode {
    /// The parameters for a delete marker.
    pub(crate) fn marker(condition: Option<ObjectChange>) -> Self {
        VersionMode { condition, logs: Vec::new(), early_logs: None, until_us: u64::MAX, reserved_stamp: None }
    }
}

/// Removes the requested lock from the headers of an object, and returns it.
pub(super) fn detach_lock(content: &mut Content<Row>) -> Lock {
    match content {
        Content::Value(Row::Object(object)) => take_lock(&mut object.headers),
        Content::Value(_) | Content::Tombstone => Lock::default(),
    }
}

/// The ID of the object, which is also that of its attempt log.
pub(super) fn object_id(content: &Content<Row>) -> row::VersionId {
    let object = content.live().and_then(Row::object);
    object.map(|object| object.version).unwrap_or_default()
}

impl Committer {
    /// A default retention normally starts at the time of the version's stamp. If the key has a ballot whose time is in
    /// the future, or the stamp was reserved earlier, returns a retention that starts now instead.
    #[boxed]
    async fn retention_by_clock<'a>(
        &'a self,
        target: &'a KeyTarget,
        default: DefaultRetention,
        is_reserved: bool,
    ) -> Option<Retention> {
        let coordinator = &self.coordinator;
        let current = target.key.row(RowId::Current);
        let needs_clock = is_reserved || coordinator.deadline_extension_us(&current).await > 0;
        needs_clock.then(|| default.starting_at(Stamp::new(coordinator.latest_us(), 0)))
    }

    /// Proposes a version. Retries if a gate rejects it and the bucket turns out to be active.
    pub(super) async fn write_version(
        &self,
        (bucket, key): (&BucketInfo, &ObjectKey),
        op: OpId,
        (content, lock): (Content<Row>, Lock),
        mut mode: VersionMode,
        permit: &Permit,
    ) -> Result<Decision, StoreError> {
        // The deletion of an encryption key finds this write's attempts through the attempt log, so one is needed.
        let id = object_id(&content);
        if permit.has_intent() && mode.logs.iter().all(|(object, _)| *object != id) {
            mode.logs.push((id, LogUse::New));
        }
        let mut logs = match mode.early_logs {
            Some(logs) => Some(logs.with_deadline(permit.until_us)),
            None => AttemptLogs::new(mode.logs, permit.until_us),
        };
        let body = match content {
            Content::Value(Row::Object(object)) => Body::Object(object),
            Content::Value(_) | Content::Tombstone => Body::DeleteMarker,
        };
        let mut version_to_add = NewVersion { lock, ..NewVersion::unlocked(body) };
        let is_reserved = mode.reserved_stamp.is_some();
        for attempt in 0..GATE_ATTEMPTS {
            let mut state = self.versions.state(bucket).await?;
            let was_rolled_back = || self.coordinator.recovery.metadata_lost() > LayoutVersion::default();
            if state.is_suspended() && must_check_null_lock::<NodeRules>(was_rolled_back()) {
                state = self.verify_suspension(bucket, key, state).await?;
            }
            let target = target(bucket, key, state);
            let is_null = state.is_suspended();
            // A reserved stamp can be used for only one attempt, and not for a null version, which has no ID.
            if is_reserved && (is_null || attempt > 0) {
                return Err(StoreError::OutcomeUnknown);
            }
            version_to_add.default_retention = state.default_retention;
            if let Some(default) = version_to_add.default_retention.filter(|_| version_to_add.lock.retention.is_none())
            {
                version_to_add.lock.retention = self.retention_by_clock(&target, default, is_reserved).await;
            }
            let command = match (mode.condition.clone(), is_null) {
                (None, false) => KeyCommand::Put(version_to_add.clone()),
                (None, true) => KeyCommand::PutNull(version_to_add.clone()),
                (Some(condition), false) => KeyCommand::PutIf(version_to_add.clone(), condition),
                (Some(condition), true) => KeyCommand::PutNullIf(version_to_add.clone(), condition),
            };
            logs.iter_mut().for_each(|logs| logs.start(is_null));
            let options =
                KeyOptions { op, logs: logs.as_mut(), reserved_stamp: mode.reserved_stamp, ..KeyOptions::default() };
            let result = self.coordinator.run_key(&target, command, options).await;
            match result.outcome {
                Ok(KeyOutcome::Written(stamp)) => {
                    let token = match result.chosen {
                        Some((row, ballot)) => self.announce(bucket, &target.key.row(row), ballot),
                        None => SessionToken::Quorum,
                    };
                    let id = if is_null { VersionId::Null } else { VersionId::Stamped(stamp) };
                    let version = Some(id);
                    let row = None;
                    return Ok((CommitResult::Done { version, row, token }, Some(stamp)));
                }
                Ok(KeyOutcome::PreconditionFailed(current)) => {
                    self.buckets.check_gate(bucket, result.gate).await?;
                    let object = current.as_ref().and_then(|current| current.body.object());
                    let etag = object.map(|object| self.etags.decrypt(&object.etag));
                    return Ok((CommitResult::Rejected(etag), None));
                }
                Ok(_) => return Err(unexpected()),
                Err(ClusterError::Gated) => match Box::pin(self.buckets.resolve_closed_gate(bucket)).await? {
                    BucketStatus::Deleted => return Err(self.buckets.closed_gate_error(bucket).await),
                    // The conditional write may have reached some replicas, so its condition is not evaluated again.
                    BucketStatus::Active if mode.condition.is_some() => return Err(StoreError::ConditionalConflict),
                    // No replica holds the version of an unconditional write that a gate has rejected.
                    BucketStatus::Active => {}
                },
                Err(ClusterError::Unknown) if mode.condition.is_some() => {
                    return Err(StoreError::ConditionalConflict);
                }
                Err(ClusterError::NoQuorum) if logs.as_ref().is_some_and(|logs| logs.has_lost_source) => {
                    return Err(StoreError::NoSuchVersion);
                }
                Err(error) => return Err(write_failed(error)),
            }
        }
        Err(StoreError::SlowDown)
    }

    /// Returns `suspended`, unless the key's null version is locked. Versioning cannot be suspended under Object Lock,
    /// so a lock shows that a forced layout has rolled back the bucket's row. Object Lock and versioning are then
    /// enabled again.
    #[boxed]
    async fn verify_suspension(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        suspended: VersionedBucket,
    ) -> Result<VersionedBucket, StoreError> {
        let null_version = self.versions.find(bucket, key, Some(VersionId::Null), Fetch::Metadata).await?;
        if null_version.is_none_or(|version| version.lock == Lock::default()) {
            return Ok(suspended);
        }
        self.buckets.restore_object_lock(bucket_id(bucket)).await?;
        let state = self.buckets.versioning_uncached(bucket).await?;
        state.filter(|state| !state.is_suspended()).ok_or(StoreError::SlowDown)
    }
}
