//! Applies lifecycle rules to one key of a versioned bucket.
//!
//! Every change is conditional on the object that was evaluated, so concurrent workers and clients cannot make it apply
//! twice or to a newer object.
//!
//! A version's position cannot be part of that condition, because it depends on other rows. Immediately before it
//! changes a noncurrent version, the worker therefore verifies that the version that was current in the listing still
//! exists. If a client deletes all newer versions by ID between that read and the deletion, the version is deleted
//! although it has just become current. The result is the same as if the rule had been applied just before the client's
//! deletion.

use trellis_cluster::{KeyCommand, KeyOutcome};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::settings::lifecycle::Action;
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{Object, ObjectChange};
use trellis_spec::version::lock::Bypass;
use trellis_spec::version::{Version, Window};

use super::rules::History;
use super::{LifecycleWorker, STEP_ROWS};
use crate::commit::{Commit, CommitMode, CommitResult, Outcome, VersionMode};
use crate::common::cause::ChangeCause;
use crate::common::support::CoordinatorExt;
use crate::object::attributes::STORAGE_CLASS;
use crate::object::delete::{DeleteResult, VersionDeletion};
use crate::object::locate::ObjectRef;
use crate::versions::unexpected;

impl LifecycleWorker {
    /// Lists the versions of a key on a quorum and applies the actions that are due. Returns the number of changes.
    #[boxed]
    pub(super) async fn apply_to_versions(&self, bucket: &BucketInfo, key: &ObjectKey) -> Result<u64, StoreError> {
        let limit = u32::try_from(STEP_ROWS).unwrap_or(u32::MAX);
        let (mut window, mut history, mut changes) = (Window::newest(limit), History::default(), 0);
        while let Some(rules) = self.rules_of(bucket).await? {
            let list = self.objects.versions.run(bucket, key, KeyCommand::List(window));
            let KeyOutcome::Listed(listing) = list.await? else {
                return Err(unexpected());
            };
            if history.current.is_none()
                && listing
                    .versions
                    .first()
                    .is_some_and(|first| listing.current != Some(first.stamp))
            {
                // A version was added after the first window was listed.
                break;
            }
            let visit = |version| Some((version, history.visit(&rules, key, version)?));
            let due_actions: Vec<_> = listing.versions.iter().filter_map(visit).collect();
            // Oldest first, because the age of a noncurrent version depends on its successor.
            for (version, action) in due_actions.into_iter().rev() {
                self.coordinator.throttle_steps(1).await;
                let newer = history.current.as_ref().filter(|current| current.id != version.id);
                if let Some(newer) = newer
                    && !self.still_exists(bucket, key, newer).await?
                {
                    return Ok(changes);
                }
                changes += self.apply_to_version(bucket, key, version, action).await?;
            }
            let Some(bound) = listing.bound else {
                if let Some(marker) = history.expired_marker(&rules, key) {
                    changes += self
                        .apply_to_version(bucket, key, marker, Action::DeleteVersion)
                        .await?;
                }
                break;
            };
            window = Window::at_or_below(bound, limit);
            self.coordinator.throttle_steps(1).await;
        }
        Ok(changes)
    }

    /// Whether a version exists or, if it is the null version, has been replaced by a newer one.
    async fn still_exists(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        version: &Version<Object>,
    ) -> Result<bool, StoreError> {
        let found = self.objects.versions.find(bucket, key, Some(version.id), Fetch::Head);
        Ok(found.await?.is_some_and(|found| found.stamp >= version.stamp))
    }

    async fn apply_to_version(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        version: &Version<Object>,
        action: Action,
    ) -> Result<u64, StoreError> {
        let (id, object) = (version.id, version.body.object());
        let mut if_unchanged = ObjectChange {
            expected: Some(object.cloned()),
            ..ObjectChange::default()
        };
        let result = match action {
            Action::Expire => {
                let commit = Commit {
                    bucket,
                    key,
                    op: self.coordinator.fresh_op(),
                    content: Content::Tombstone,
                    cause: ChangeCause::ExpireWithMarker,
                    mode: CommitMode::Version(VersionMode::marker(Some(if_unchanged))),
                };
                let commit_result = self.committer.commit(commit).await.and_then(Outcome::finish);
                commit_result.map(|commit_result| matches!(commit_result, CommitResult::Done { .. }))
            }
            Action::DeleteVersion => {
                let deletion = VersionDeletion {
                    id,
                    bypass: Bypass::None,
                    condition: Some(if_unchanged),
                    cause: ChangeCause::Expire,
                };
                let delete_result = self.objects.delete_version(bucket, key, deletion).await;
                delete_result.map(|delete_result| matches!(delete_result, DeleteResult::Version(Some(_))))
            }
            Action::Transition(class) => {
                let header = (STORAGE_CLASS.to_owned(), Some(class.to_owned()));
                if_unchanged.headers.extend([header]);
                let (object_ref, object) = (
                    ObjectRef {
                        bucket,
                        key,
                        id: Some(id),
                    },
                    object.ok_or_else(unexpected)?,
                );
                let amendment = self
                    .objects
                    .amend(object_ref, (id, object), if_unchanged, ChangeCause::Transition);
                amendment.await.map(|amendment| amendment.is_some())
            }
        };
        self.record(result, matches!(action, Action::Transition(_)))
    }
}
