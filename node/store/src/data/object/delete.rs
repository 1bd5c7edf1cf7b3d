//! Deletes objects and versions.

use trellis_cluster::{KeyCommand, KeyOutcome};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::reads::SessionToken;
use trellis_s3api::store::Origin;
use trellis_s3api::store::versions::{DeleteObject, Deletion};
use trellis_spec::derived::Requester;
use trellis_spec::register::{Content, OpId};
use trellis_spec::row::{Object, ObjectChange};
use trellis_spec::version::lock::Bypass;
use trellis_spec::version::pin::Clause;
use trellis_spec::version::{Version, VersionId};

use super::Objects;
use crate::common::cause::{ChangeCause, Trigger};
use crate::common::ids::conditional_op;
use crate::common::support::CoordinatorExt;
use crate::data::commit::{Commit, CommitMode, CommitResult, VersionMode};
use crate::data::versions::convert::{client_id, is_delete_marker, stored_bypass, stored_id};
use crate::data::versions::rejection;

/// The maximum number of attempts to delete a version while concurrent changes leave the outcome unknown.
const DELETE_ATTEMPTS: usize = 3;

/// A request to delete one version permanently.
pub(crate) struct VersionDeletion<'a> {
    pub id: VersionId,
    pub bypass: Bypass,
    pub condition: Option<ObjectChange>,
    /// The additional condition of a deletion by a lifecycle rule. Any other deletion first passes the version's
    /// [pin](trellis_spec::version::pin), a flag that stops the expiry of a version that becomes current, to the next
    /// older version.
    pub(crate) clause: Option<Clause>,
    pub(crate) trigger: Trigger<'a>,
}

/// The decision on a [`VersionDeletion`].
pub(crate) enum DeleteResult {
    /// The version no longer exists. Contains the version if this request removed it.
    Version(Option<Version<Object>>),
    /// The condition failed on this version.
    Rejected(Option<Version<Object>>),
}

impl Objects {
    /// DeleteObject, with or without a version ID.
    #[boxed]
    pub async fn delete(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        request: DeleteObject,
    ) -> Result<Deletion, StoreError> {
        let id = request.version.as_ref().map(stored_id).transpose()?;
        let condition = &request.condition;
        let op = conditional_op(&self.coordinator, origin, bucket, key, condition, "");
        let mut is_versioned = self.buckets.versioning(bucket).await?.is_some();
        let mut token = SessionToken::Quorum;
        if !is_versioned {
            match id {
                None | Some(VersionId::Null) => {
                    match self.delete_unversioned(origin, bucket, key, op, condition).await? {
                        Some(tombstone_token) => token = tombstone_token,
                        None => is_versioned = true,
                    }
                }
                Some(VersionId::Stamped(_)) => {
                    is_versioned = Box::pin(self.buckets.versioning_uncached(bucket)).await?.is_some()
                }
            }
        }
        let (version, is_delete_marker) = match id {
            _ if !is_versioned => (request.version, false),
            None => return self.delete_current(origin, bucket, key, op, condition).await,
            Some(id) => {
                let deletion = VersionDeletion {
                    id,
                    bypass: stored_bypass(request.bypass),
                    condition: self.committer.version_condition(condition),
                    clause: None,
                    trigger: ChangeCause::Delete.by(origin),
                };
                match self.delete_version(bucket, key, deletion).await? {
                    DeleteResult::Version(removed_version) => {
                        (request.version, removed_version.as_ref().is_some_and(is_delete_marker))
                    }
                    DeleteResult::Rejected(version) => {
                        let object = version.as_ref().and_then(|version| version.body.object());
                        condition.holds(object.map(|object| self.envelopes.etags.decrypt(&object.etag)).as_ref())?;
                        return Err(StoreError::PreconditionFailed);
                    }
                }
            }
        };
        Ok(Deletion { version, is_delete_marker, token })
    }

    /// Writes a tombstone (a row that records the deletion), even if there is no object. Returns its session token,
    /// or `None`, without deleting, if the bucket turns out to have versioning.
    async fn delete_unversioned(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        op: OpId,
        condition: &WriteCondition,
    ) -> Result<Option<SessionToken>, StoreError> {
        let commit = Commit {
            bucket,
            key,
            op,
            content: Content::Tombstone,
            trigger: ChangeCause::Delete.by(origin),
            mode: CommitMode::Request { condition, until_us: u64::MAX },
        };
        match self.committer.commit(commit).await?.finish()? {
            CommitResult::Done { token, .. } => Ok(Some(token)),
            CommitResult::Rejected(current) => {
                Ok(condition.holds(current.as_ref()).map(|()| Some(SessionToken::Quorum))?)
            }
            CommitResult::Versioned => Ok(None),
        }
    }

    /// Adds a delete marker.
    async fn delete_current(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        op: OpId,
        condition: &WriteCondition,
    ) -> Result<Deletion, StoreError> {
        let commit = Commit {
            bucket,
            key,
            op,
            content: Content::Tombstone,
            trigger: ChangeCause::CreateDeleteMarker.by(origin),
            mode: CommitMode::Version(VersionMode::marker(self.committer.version_condition(condition))),
        };
        match self.committer.commit(commit).await?.finish()? {
            CommitResult::Done { version, token, .. } => {
                Ok(Deletion { version: version.map(client_id), is_delete_marker: true, token })
            }
            CommitResult::Versioned => Err(StoreError::OutcomeUnknown),
            CommitResult::Rejected(current) => {
                condition.holds(current.as_ref())?;
                Err(StoreError::PreconditionFailed)
            }
        }
    }

    /// Removes a version whose metadata is lost, whatever its lock was. Returns false for any other version.
    #[boxed]
    pub async fn discard_version(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: VersionId,
    ) -> Result<bool, StoreError> {
        let is_discarded = self.versions.discard(bucket, key, id, Requester::Operator).await?;
        if is_discarded {
            self.versions.reconcile_later(bucket, key).await;
        }
        Ok(is_discarded)
    }

    /// Deletes a version of a key in a versioned bucket, unless it is locked.
    #[boxed]
    pub(in crate::data) async fn delete_version(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        deletion: VersionDeletion<'_>,
    ) -> Result<DeleteResult, StoreError> {
        if deletion.trigger.cause.is_from_client() {
            self.coordinator.record_client_operation();
        }
        let id = deletion.id;
        let op = self.coordinator.fresh_op();
        let is_plain_request = deletion.trigger.cause.is_from_client() && deletion.condition.is_none();
        let command = match deletion.condition {
            Some(condition) => KeyCommand::DeleteVersionIf(id, deletion.bypass, condition),
            None => KeyCommand::DeleteVersion(id, deletion.bypass),
        };
        let event = self.notifier.record_version(bucket, key, id, op, None, deletion.trigger).await?;
        let mut attempts = 0;
        let (outcome, stamp) = loop {
            attempts += 1;
            let result = match deletion.clause {
                Some(clause) => self.versions.run_with_clause(bucket, key, command.clone(), clause).await,
                None => self.versions.delete_passing_pin(bucket, key, &command).await,
            };
            match result {
                // A retry could delete a newer null version.
                Err(StoreError::OutcomeUnknown) if attempts < DELETE_ATTEMPTS && id != VersionId::Null => {}
                Err(error @ StoreError::Unavailable(_)) if attempts == 1 && is_plain_request => {
                    if !Box::pin(self.versions.discard(bucket, key, id, Requester::Client)).await? {
                        return Err(error);
                    }
                }
                Err(_) if attempts > 1 => return Err(StoreError::OutcomeUnknown),
                result => break result?,
            }
        };
        if matches!(&outcome, KeyOutcome::Deleted(removed_version) if removed_version.is_some() || attempts > 1) {
            event.report_committed(stamp);
        } else {
            event.report_aborted();
        }
        if let KeyOutcome::Deleted(removed_version) = outcome {
            self.versions.reconcile_later(bucket, key).await;
            Ok(DeleteResult::Version(removed_version))
        } else if let KeyOutcome::PreconditionFailed(version) = outcome {
            Ok(DeleteResult::Rejected(version))
        } else {
            Err(rejection(&outcome))
        }
    }
}
