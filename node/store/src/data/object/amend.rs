//! Changes the headers or the lock of an existing version.
//!
//! The *null version* of a key is the one without a version ID, as in S3.

use trellis_cluster::{KeyCommand, KeyOptions, KeyOutcome};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectInfo;
use trellis_s3api::object::lock::LockChange;
use trellis_s3api::store::Origin;
use trellis_s3api::store::versions::no_object_lock;
use trellis_spec::gate::null_lock_needs_all_replicas;
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{Object, ObjectChange, Row};
use trellis_spec::version::lock::Lock;
use trellis_spec::version::pin::Clause;
use trellis_spec::version::{Condition, VersionId};

use super::Objects;
use super::locate::{FoundVersion, ObjectRef};
use crate::common::cause::{ChangeCause, Trigger};
use crate::common::support::CoordinatorExt;
use crate::data::versions::convert::{delete_marker, is_delete_marker, stored_change};
use crate::data::versions::{rejection, unexpected};

impl Objects {
    /// Changes headers of the version `id`, which held `object` when it was read. Returns `None` if the change's
    /// condition fails.
    #[boxed]
    pub(crate) async fn amend<'a>(
        &'a self,
        object_ref: ObjectRef<'a>,
        (id, object): (VersionId, &Object),
        (change, clause): (ObjectChange, Clause),
        trigger: Trigger<'a>,
    ) -> Result<Option<FoundVersion>, StoreError> {
        let ObjectRef { bucket, key, .. } = object_ref;
        let op = self.coordinator.fresh_op();
        let event = self.notifier.record_version(bucket, key, id, op, change.amend(object), trigger).await?;
        let command = KeyCommand::Amend(id, change);
        let (outcome, stamp) = self.versions.run_with_clause(bucket, key, command, clause).await?;
        let KeyOutcome::Amended(version) = outcome else {
            event.report_aborted();
            return match outcome {
                KeyOutcome::PreconditionFailed(Some(marker)) if is_delete_marker(&marker) => {
                    Err(delete_marker(&marker))
                }
                KeyOutcome::PreconditionFailed(_) => Ok(None),
                KeyOutcome::NoSuchVersion => Err(object_ref.missing()),
                KeyOutcome::Written(_)
                | KeyOutcome::Found(_)
                | KeyOutcome::Listed(_)
                | KeyOutcome::Deleted(_)
                | KeyOutcome::Amended(_)
                | KeyOutcome::Completed
                | KeyOutcome::Denied(_)
                | KeyOutcome::Gated
                | KeyOutcome::Unknown
                | KeyOutcome::Unavailable => Err(unexpected()),
            };
        };
        event.report_committed(stamp);
        self.versions.reconcile_later(bucket, key).await;
        FoundVersion::of_version(object_ref, Some(version)).map(Some)
    }

    /// Changes the retention or the legal hold of a version.
    #[boxed]
    pub async fn change_lock<'a>(
        &'a self,
        origin: &'a Origin,
        object_ref: ObjectRef<'a>,
        change: LockChange,
    ) -> Result<ObjectInfo, StoreError> {
        let ObjectRef { bucket, key, .. } = object_ref;
        self.coordinator.record_client_operation();
        let has_object_lock = self.buckets.versioning(bucket).await?.is_some_and(|state| state.has_object_lock);
        if !has_object_lock {
            return Err(no_object_lock());
        }
        let located = self.locate(object_ref, Fetch::Metadata).await?;
        let (id, lock) = located.version.ok_or_else(unexpected)?;
        if id == VersionId::Null && lock == Lock::default() {
            self.prepare_null_lock(object_ref).await?;
        }

        // The permit keeps a lock from being placed while the version's encryption key is being deleted.
        let content = Content::Value(Row::Object(located.object.clone()));
        let permit = self.encryption_keys.permit(|| located.row(object_ref), &content, u64::MAX).await?;
        let op = self.coordinator.fresh_op();
        let trigger = ChangeCause::of_lock(change).by(origin);
        let event = self.notifier.record_version(bucket, key, id, op, Some(located.object), trigger).await?;
        let until_us = permit.until_us;
        let options = || KeyOptions { until_us, ..KeyOptions::default() };
        let command = KeyCommand::ChangeLock(id, stored_change(change));
        let result = self.versions.run_with(bucket, key, command, options).await;
        permit.finish(&result);
        let (outcome, stamp) = result?;
        if outcome != KeyOutcome::Completed {
            event.report_aborted();
            return Err(if outcome == KeyOutcome::NoSuchVersion { object_ref.missing() } else { rejection(&outcome) });
        }
        event.report_committed(stamp);
        self.versions.reconcile_later(bucket, key).await;
        self.head(ObjectRef { id: Some(id), ..object_ref }).await
    }

    /// Ensures that no write from before versioning was enabled can still replace the null version.
    async fn prepare_null_lock(&self, object_ref: ObjectRef<'_>) -> Result<(), StoreError> {
        let options =
            || KeyOptions { needs_all_replicas: null_lock_needs_all_replicas::<NodeRules>(), ..KeyOptions::default() };
        match self.versions.run_with(object_ref.bucket, object_ref.key, KeyCommand::Reconcile, options).await {
            Err(StoreError::Unavailable(_)) => Err(StoreError::Unavailable(
                "the first lock on a null version requires all its replicas, and one did not respond".to_owned(),
            )),
            result => result.map(drop),
        }
    }
}
