//! Changes the mutable headers of an object, such as its tags and its ACL.
//!
//! The row is replaced by compare-and-swap, and keeps its version. The references to its blocks therefore stay valid
//! regardless of their age (`trellis_spec::block::Inquiry`), and no data is copied.
//!
//! A change is never applied twice. If its outcome is unknown, it continues according to its [`Fate`].

use std::time::Duration;

use trellis_cluster::events::ChangeGuard;
use trellis_cluster::{Hold, KeyCommand, KeyOutcome};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{InternalMetadataChange, ObjectKey};
use trellis_s3api::reads::SessionToken;
use trellis_s3api::store::{Origin, Written};
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::attribute::{AttributeChange, Fate, settles_version};
use trellis_spec::row::{Object, ObjectChange, Row};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::VersionId;
use trellis_spec::version::pin::Clause;

use super::Objects;
use super::locate::{FoundVersion, ObjectRef};
use crate::common::cause::{ChangeCause, Trigger};
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::data::commit::{Commit, CommitMode, CommitResult, Outcome};
use crate::data::versions::unexpected;
use crate::read_failed;

/// After this many lost races, a change no longer competes with the writes that supersede it.
const LOST_RACES_MAX: u32 = 3;

/// An attempt in a bucket without versioning that was not confirmed as written.
struct Attempt {
    op: OpId,
    /// The object that the attempt read.
    original: Object,
    /// The position of its event if a later write hides the attempt.
    started: Stamp,
    event: ChangeGuard,
}

impl Objects {
    /// Changes headers of a version. Its content, ETag and modification time stay the same.
    #[boxed]
    pub(crate) async fn change_headers<'a>(
        &'a self,
        origin: &'a Origin,
        object_ref: ObjectRef<'a>,
        values: InternalMetadataChange,
    ) -> Result<Written, StoreError> {
        self.coordinator.record_client_operation();
        let trigger = ChangeCause::of_headers(&values).by(origin);
        let change = &AttributeChange::new(values, self.coordinator.fresh_op());
        let is_null = object_ref.id.is_none_or(|id| id == VersionId::Null);
        if is_null && self.buckets.versioning(object_ref.bucket).await?.is_none() {
            match self.swap_headers(trigger, object_ref.bucket, object_ref.key, change).await {
                Ok(Some((object, token))) => {
                    let info = self.describe(FoundVersion::unversioned(object));
                    return Ok(Written::new(info, token));
                }
                Ok(None) => {}
                Err(StoreError::NoSuchKey) => return Err(object_ref.missing()),
                Err(error) => return Err(error),
            }
        }
        let amended = self.amend_headers(trigger, object_ref, change).await?;
        Ok(Written::new(self.describe(amended), SessionToken::Quorum))
    }

    /// Changes a version in a versioned bucket.
    async fn amend_headers(
        &self,
        trigger: Trigger<'_>,
        object_ref: ObjectRef<'_>,
        change: &AttributeChange,
    ) -> Result<FoundVersion, StoreError> {
        let clock = &self.coordinator.env.clock;
        let deadline = clock.monotonic() + Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let mut original = self.locate(object_ref, Fetch::Metadata).await?;
        let (id, _) = original.version.ok_or_else(unexpected)?;
        loop {
            let amendment = (change.amendment(), Clause::None);
            match self.amend(object_ref, (id, &original.object), amendment, trigger).await {
                Ok(amended) => return amended.ok_or_else(unexpected),
                Err(StoreError::OutcomeUnknown) if clock.monotonic() < deadline => {}
                // Every earlier attempt is void, so this error describes the whole request.
                Err(error) => return Err(error),
            }
            let settled = self.settle_version(object_ref, id).await;
            let settled = settled.map_err(|_| StoreError::OutcomeUnknown)?;
            if change.fate::<NodeRules>(&original.object, settled.as_ref()) != Fate::Void {
                original.object = change.apply(original.object);
                return Ok(original);
            }
        }
    }

    /// Settles the row of a version, and returns its object, if it has one.
    async fn settle_version(&self, object_ref: ObjectRef<'_>, id: VersionId) -> Result<Option<Object>, StoreError> {
        let ObjectRef { bucket, key, .. } = object_ref;
        let command = if settles_version::<NodeRules>() {
            KeyCommand::Amend(id, ObjectChange::default())
        } else {
            KeyCommand::GetVersion(id, Fetch::Metadata)
        };
        match self.versions.run_with_clause(bucket, key, command, Clause::Settle).await? {
            (KeyOutcome::PreconditionFailed(version) | KeyOutcome::Found(version), _) => {
                Ok(version.and_then(|version| version.body.object().cloned()))
            }
            (KeyOutcome::NoSuchVersion, _) => Ok(None),
            _ => Err(unexpected()),
        }
    }

    /// Changes an object in a bucket without versioning. After losing a race to another write, it
    /// [holds](trellis_spec::hold) the key, which delays other writes, and retries. Returns `None` if the bucket turns
    /// out to have versioning.
    async fn swap_headers(
        &self,
        trigger: Trigger<'_>,
        bucket: &BucketInfo,
        key: &ObjectKey,
        change: &AttributeChange,
    ) -> Result<Option<(Object, SessionToken)>, StoreError> {
        let clock = &self.coordinator.env.clock;
        let deadline = clock.monotonic() + Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let target = BucketIndex::of(bucket).object(key);
        let hold = Hold::new(&self.coordinator);
        // The first attempt with an unknown outcome, or else the last one of a change that has lost too many races.
        let mut unconfirmed = None::<Attempt>;
        let mut is_uncertain = false;
        let mut lost_races = 0;
        loop {
            // Once an attempt may have taken effect, no error may suggest that nothing was written.
            let mask_error = move |error| {
                if is_uncertain { StoreError::OutcomeUnknown } else { error }
            };
            let found = self.coordinator.read_row_holding(&target, Fetch::Full, &hold).await;
            let found = found.map_err(|error| mask_error(read_failed(error)))?;
            let is_unversioned = self.buckets.check_unversioned_read(bucket, found.gate).await;
            if !is_unversioned.map_err(mask_error)? {
                return if is_uncertain { Err(StoreError::OutcomeUnknown) } else { Ok(None) };
            }
            let accepted = found.accepted.as_ref();
            let row = accepted.and_then(|accepted| accepted.content.live());
            let current = row.and_then(Row::object);
            let is_decided = |attempt: &mut Attempt| change.fate::<NodeRules>(&attempt.original, current) != Fate::Void;
            if let Some(attempt) = unconfirmed.take_if(is_decided) {
                let own = accepted.filter(|accepted| accepted.op == attempt.op);
                attempt.event.report_committed(own.map_or(attempt.started, |own| own.ballot));
                return Ok(Some((change.apply(attempt.original), SessionToken::Quorum)));
            }
            if let Some(attempt) = unconfirmed.take_if(|_| !is_uncertain) {
                attempt.event.report_aborted();
            }
            let (Some(accepted), Some(row), Some(original)) = (accepted, row, current) else {
                assert!(!is_uncertain, "a deletion supersedes the change");
                return Err(StoreError::NoSuchKey);
            };
            let updated = change.apply(original.clone());
            let mut row = row.clone();
            row.object_mut().ok_or_else(unexpected)?.clone_from(&updated);
            let op = self.coordinator.fresh_op();
            let started = self.coordinator.stamp(accepted.ballot);
            let commit = Commit {
                bucket,
                key,
                op,
                content: Content::Value(row),
                trigger,
                mode: CommitMode::Replace { current: accepted.op, hold: Some(&hold) },
            };
            let Outcome { result, event } = self.committer.commit(commit).await.map_err(mask_error)?;
            match result {
                Ok(CommitResult::Done { token, .. }) => {
                    // Any earlier proposal was conditional on the same value or an older one, so it is void.
                    unconfirmed.into_iter().for_each(|attempt| attempt.event.report_aborted());
                    return Ok(Some((updated, token)));
                }
                Ok(CommitResult::Rejected(_) | CommitResult::Versioned) => {}
                Err(StoreError::OutcomeUnknown) => is_uncertain = true,
                Err(error) => return Err(mask_error(error)),
            }
            lost_races += 1;
            hold.place();
            let is_past_deadline = clock.monotonic() >= deadline;
            if unconfirmed.is_none() && (is_uncertain || (lost_races >= LOST_RACES_MAX && !is_past_deadline)) {
                let original = original.clone();
                unconfirmed = Some(Attempt { op, original, started, event });
            } else {
                // If this attempt takes effect, the event of the unconfirmed one reports it.
                event.report_aborted();
            }
            if is_past_deadline {
                return Err(if is_uncertain { StoreError::OutcomeUnknown } else { StoreError::SlowDown });
            }
        }
    }
}
