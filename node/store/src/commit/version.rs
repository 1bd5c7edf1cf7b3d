//! The commit of a new version or delete marker in a versioned bucket.

use futures_util::future::join_all;
use trellis_cluster::{AttemptLogs, ClusterError, KeyCommand, KeyOptions, KeyOutcome, KeyTarget, LogUse};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{Etag, ObjectKey};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::recovery::must_check_null_lock;
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{self, Object, ObjectChange, Row};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::lock::{DefaultRetention, Lock, Retention};
use trellis_spec::version::{Body, NewVersion, RowId, VersionId};

use super::Committer;
use crate::buckets::gate::BucketStatus;
use crate::buckets::versioning::VersionedBucket;
use crate::common::cause::ChangeCause;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;
use crate::common::support::require_writable;
use crate::versions::convert::{client_id, take_lock};
use crate::versions::{GATE_ATTEMPTS, target, unexpected};
use crate::write_failed;

/// A new current version of a key.
pub(crate) struct VersionCommit<'a> {
    pub bucket: &'a BucketInfo,
    pub key: &'a ObjectKey,
    pub op: OpId,
    /// The object, with the requested lock in its headers; `None` for a delete marker.
    pub object: Option<Object>,
    pub cause: ChangeCause,
    /// The condition on the current version.
    pub condition: Option<ObjectChange>,
    /// The attempt logs that own the object's blocks and annotations.
    pub logs: Vec<(row::VersionId, LogUse)>,
    /// The deadline of the references to those logs.
    pub(crate) until_us: u64,
}

/// The decision on a [`VersionCommit`].
pub(crate) enum AddResult {
    Version(VersionId),
    /// The condition failed on an object with this ETag, or on a missing object.
    Rejected(Option<Etag>),
}

impl Committer {
    /// Adds a version or, while versioning is suspended, replaces the null version.
    #[boxed]
    pub(crate) async fn add_version<'a>(&'a self, mut commit: VersionCommit<'a>) -> Result<AddResult, StoreError> {
        let (bucket, key) = (commit.bucket, commit.key);
        require_writable(&self.coordinator, bucket).await?;
        if commit.cause.is_from_client() {
            self.coordinator.note_operation();
        }
        let lock = commit.object.as_mut().map(|object| take_lock(&mut object.headers));
        let id = commit.object.as_ref().map(|object| object.version).unwrap_or_default();
        let content = commit
            .object
            .take()
            .map_or(Content::Tombstone, |object| Content::Value(Row::Object(object)));

        let log = || BucketIndex::of(bucket).versioned(key).attempt_log(id);
        let permit = self.encryption_keys.permit(log, &content, commit.until_us).await?;
        // The deletion of an encryption key finds the attempts of a write in its log.
        if permit.has_intent() && commit.logs.iter().all(|(object, _)| *object != id) {
            commit.logs.push((id, LogUse::New));
        }
        let logs = AttemptLogs::new(std::mem::take(&mut commit.logs), permit.until_us);
        let event = self
            .notifier
            .record(bucket, key, commit.op, &content, commit.cause)
            .await?;

        let body = match content {
            Content::Value(Row::Object(object)) => Body::Object(object),
            Content::Value(_) | Content::Tombstone => Body::DeleteMarker,
        };
        let new = NewVersion {
            lock: lock.unwrap_or_default(),
            ..NewVersion::unlocked(body)
        };
        let decided = self.propose_version(&commit, new, logs).await;
        permit.finish(&decided);
        let (added, stamp) = decided?;
        match added {
            AddResult::Version(id) => event.for_version(client_id(id)).made(stamp),
            AddResult::Rejected(_) => event.not_made(),
        }
        Ok(added)
    }

    /// A default retention normally starts at the version's stamp. If the key has a ballot from the future, it starts
    /// now instead.
    #[boxed]
    async fn retention_by_clock<'a>(&'a self, target: &'a KeyTarget, default: DefaultRetention) -> Option<Retention> {
        let (coordinator, current) = (&self.coordinator, target.key.row(RowId::Current));
        let is_ahead = coordinator.deadline_extension_us(&current).await > 0;
        is_ahead.then(|| default.starting_at(Stamp::new(coordinator.latest_us(), 0)))
    }

    /// Proposes the version, and also returns its stamp. Retries if a gate rejects it and the bucket turns out to be
    /// active.
    async fn propose_version(
        &self,
        commit: &VersionCommit<'_>,
        mut new: NewVersion<Object>,
        mut logs: Option<AttemptLogs>,
    ) -> Result<(AddResult, Stamp), StoreError> {
        let VersionCommit { bucket, key, op, .. } = *commit;
        for number in 0..GATE_ATTEMPTS {
            let mut state = self.versions.state(bucket).await?;
            let was_rolled_back = || self.coordinator.recovery.metadata_lost() > LayoutVersion::default();
            if state.is_suspended() && must_check_null_lock::<NodeRules>(was_rolled_back()) {
                state = self.verify_suspension(bucket, key, state).await?;
            }
            let (target, is_null) = (target(bucket, key, state), state.is_suspended());
            new.default_retention = state.default_retention;
            if let Some(default) = new.default_retention.filter(|_| new.lock.retention.is_none()) {
                new.lock.retention = self.retention_by_clock(&target, default).await;
            }
            let command = match (commit.condition.clone(), is_null) {
                (None, false) => KeyCommand::Put(new.clone()),
                (None, true) => KeyCommand::PutNull(new.clone()),
                (Some(condition), false) => KeyCommand::PutIf(new.clone(), condition),
                (Some(condition), true) => KeyCommand::PutNullIf(new.clone(), condition),
            };
            logs.iter_mut().for_each(|logs| logs.start(is_null));
            let options = KeyOptions {
                op,
                logs: logs.as_mut(),
                ..KeyOptions::default()
            };
            let mut result = self.coordinator.run_key(&target, command, options).await;
            if result.outcome == Err(ClusterError::Gated) && commit.condition.is_none() && !is_null {
                result.rejected.push(result.stamp);
            }
            if !result.rejected.is_empty() && matches!(result.outcome, Ok(_) | Err(ClusterError::Gated)) {
                Box::pin(self.retract(&target, &result.rejected)).await;
            }
            match result.outcome {
                Ok(KeyOutcome::Written(stamp)) => {
                    // A conditional write may have been chosen under a later ballot than its stamp.
                    if commit.condition.is_none() {
                        self.announce(bucket, &target.key.row(RowId::Current), stamp);
                    }
                    let id = if is_null {
                        VersionId::Null
                    } else {
                        VersionId::Stamped(stamp)
                    };
                    return Ok((AddResult::Version(id), stamp));
                }
                Ok(KeyOutcome::PreconditionFailed(current)) => {
                    self.buckets.check_gate(bucket, result.gate).await?;
                    let object = current.as_ref().and_then(|current| current.body.object());
                    let etag = object.map(|object| self.etags.decrypt(&object.etag));
                    return Ok((AddResult::Rejected(etag), result.stamp));
                }
                Ok(_) => return Err(unexpected()),
                Err(ClusterError::Gated) => match Box::pin(self.buckets.resolve_closed_gate(bucket)).await? {
                    BucketStatus::Deleted => return Err(self.buckets.closed_gate_error(bucket).await),
                    // A conditional write that may have proposed is not evaluated again.
                    BucketStatus::Active if commit.condition.is_some() => return Err(StoreError::ConditionalConflict),
                    BucketStatus::Active => {}
                },
                Err(ClusterError::Unknown) if commit.condition.is_some() => {
                    return Err(StoreError::ConditionalConflict);
                }
                // An earlier attempt may have left a version on a minority.
                Err(_) if number > 0 => return Err(StoreError::OutcomeUnknown),
                Err(ClusterError::Unreached) if logs.as_ref().is_some_and(|logs| logs.has_lost_source) => {
                    return Err(StoreError::NoSuchVersion);
                }
                Err(error) => return Err(write_failed(error)),
            }
        }
        Err(StoreError::OutcomeUnknown)
    }

    /// Returns `suspended`, unless the key's null version is locked, which shows that a forced layout has rolled back
    /// the bucket's row. Object Lock and versioning are then enabled again.
    #[boxed]
    async fn verify_suspension(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        suspended: VersionedBucket,
    ) -> Result<VersionedBucket, StoreError> {
        let null = self
            .versions
            .find(bucket, key, Some(VersionId::Null), Fetch::Head)
            .await?;
        if null.is_none_or(|version| version.lock == Lock::default()) {
            return Ok(suspended);
        }
        self.buckets.restore_object_lock(bucket_id(bucket)).await?;
        let state = self.buckets.versioning_now(bucket).await?;
        state.filter(|state| !state.is_suspended()).ok_or(StoreError::SlowDown)
    }

    /// Discards rejected attempts before the client gets its response, so that its next listing does not find them.
    async fn retract(&self, target: &KeyTarget, attempts: &[Stamp]) {
        let retract = |stamp: &Stamp| {
            self.coordinator
                .run_key(target, KeyCommand::Retract(*stamp), KeyOptions::default())
        };
        join_all(attempts.iter().map(retract)).await;
    }
}
