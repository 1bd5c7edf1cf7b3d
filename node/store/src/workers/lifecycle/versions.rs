//! Applies lifecycle rules to one key of a versioned bucket, by executing the steps of a [`KeyScan`].

use trellis_cluster::{KeyCommand, KeyOutcome, Permit};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::settings::lifecycle::Action;
use trellis_spec::lifecycle::{Change, KeyScan, Step};
use trellis_spec::register::{Content, Fetch};
use trellis_spec::version::lock::Bypass;

use super::{LifecycleWorker, STEP_ROWS};
use crate::common::cause::ChangeCause;
use crate::common::support::CoordinatorExt;
use crate::data::commit::{Commit, CommitMode, VersionMode};
use crate::data::object::attributes::STORAGE_CLASS;
use crate::data::object::delete::VersionDeletion;
use crate::data::object::locate::ObjectRef;
use crate::data::versions::unexpected;

/// The number of changes after which the work on a key is interrupted, so that a long history does not delay other keys.
pub(super) const KEY_CHANGES_MAX: u64 = 256;

impl LifecycleWorker {
    /// Lists the versions of a key on a quorum and applies the actions that are due. Returns the number of changes.
    #[boxed]
    pub(super) async fn apply_to_versions(
        &self,
        permit: &Permit,
        bucket: &BucketInfo,
        key: &ObjectKey,
    ) -> Result<u64, StoreError> {
        let mut scan = KeyScan::new(u32::try_from(STEP_ROWS).unwrap_or(u32::MAX));
        let mut changes = 0;
        let versions = &self.objects.versions;
        let mut is_first_change = true;
        loop {
            match scan.step::<NodeRules>() {
                Step::List(_) if changes >= KEY_CHANGES_MAX => return Ok(changes),
                Step::List(window) => {
                    let Some(rules) = self.rules_of(bucket).await? else {
                        return Ok(changes);
                    };
                    if window.below.is_some() {
                        self.throttle().await;
                    }
                    let KeyOutcome::Listed(listed) = versions.run(bucket, key, KeyCommand::List(window)).await? else {
                        return Err(unexpected());
                    };
                    scan.on_listed::<_, NodeRules>(&listed, &rules.for_key(key));
                }
                Step::Pin(id) => {
                    scan.on_current(versions.pin(bucket, key, id).await?.as_ref());
                    versions.reconcile_later(bucket, key).await;
                }
                Step::Read(id) => {
                    scan.on_current(versions.find(bucket, key, Some(id), Fetch::Metadata).await?.as_ref())
                }
                Step::Apply(change) => {
                    // The caller has counted the first change against the rate limit.
                    if !std::mem::take(&mut is_first_change) {
                        self.throttle().await;
                    }
                    changes += self.apply_to_version(permit, bucket, key, change).await?;
                    scan.on_applied();
                }
                Step::Done => return Ok(changes),
            }
        }
    }

    async fn apply_to_version(
        &self,
        permit: &Permit,
        bucket: &BucketInfo,
        key: &ObjectKey,
        change: Change<Action>,
    ) -> Result<u64, StoreError> {
        let Change { version, action, condition: mut if_unchanged, clause } = change;
        let id = version.id;
        let object = version.body.object();
        let result = match action {
            Action::Expire => {
                let commit = Commit {
                    bucket,
                    key,
                    op: self.coordinator.fresh_op(),
                    content: Content::Tombstone,
                    trigger: ChangeCause::ExpireWithMarker.by_rule(),
                    mode: CommitMode::Version(VersionMode::marker(Some(if_unchanged))),
                };
                self.committer.commit_due(permit, commit).await
            }
            Action::DeleteVersion => {
                let deletion = VersionDeletion {
                    id,
                    bypass: Bypass::None,
                    condition: Some(if_unchanged),
                    clause: Some(clause),
                    trigger: ChangeCause::Expire.by_rule(),
                };
                self.objects.delete_due_version(permit, bucket, key, deletion).await
            }
            Action::Transition(class) => {
                let header = (STORAGE_CLASS.to_owned(), Some(class.to_owned()));
                if_unchanged.headers.extend([header]);
                let object_ref = ObjectRef { bucket, key, id: Some(id) };
                let object = object.ok_or_else(unexpected)?;
                let amendment = self.objects.amend(
                    object_ref,
                    (id, object),
                    (if_unchanged, clause),
                    ChangeCause::Transition.by_rule(),
                );
                amendment.await.map(|amendment| amendment.is_some())
            }
        };
        self.record(result, matches!(action, Action::Transition(_)))
    }
}
