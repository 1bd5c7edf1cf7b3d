//! Changes the mutable headers of an object, such as its tags and its ACL.
//!
//! The row is replaced by compare-and-swap, and keeps its version. The references to its blocks therefore stay valid
//! regardless of their age (`trellis_spec::block::Inquiry`), and no data is copied.

use std::time::Duration;

use trellis_cluster::Hold;
use trellis_cluster::events::ChangeGuard;
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{InternalMetadataChange, ObjectKey};
use trellis_s3api::reads::SessionToken;
use trellis_s3api::store::{Origin, Written};
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{Object, ObjectChange, Row};
use trellis_spec::version::pin::Clause;
use trellis_spec::version::{Condition, VersionId};

use super::Objects;
use super::locate::{FoundVersion, ObjectRef};
use crate::common::cause::ChangeCause;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::data::commit::{Commit, CommitMode, CommitResult, Outcome};
use crate::data::versions::unexpected;
use crate::read_failed;

/// After this many lost races, a change no longer competes with the writes that supersede it. Replicas of older
/// releases cannot delay other writes in its favour, so a steady writer would win every race.
const LOST_RACES_MAX: u32 = 3;

/// An attempt that was not confirmed as written.
struct Attempt {
    op: OpId,
    /// The object that the attempt read.
    original: Object,
    /// The object that it proposed.
    updated: Object,
    event: ChangeGuard,
    /// Whether the proposal may have taken effect.
    is_uncertain: bool,
}

impl Objects {
    /// Changes headers of a version. Its content, ETag and modification time stay the same.
    #[boxed]
    pub(crate) async fn change_headers<'a>(
        &'a self,
        origin: &'a Origin,
        object_ref: ObjectRef<'a>,
        change: &InternalMetadataChange,
    ) -> Result<Written, StoreError> {
        self.coordinator.record_client_operation();
        let is_null = object_ref.id.is_none_or(|id| id == VersionId::Null);
        if is_null && self.buckets.versioning(object_ref.bucket).await?.is_none() {
            match self
                .swap_headers(origin, object_ref.bucket, object_ref.key, change)
                .await
            {
                Ok(Some((object, token))) => {
                    let info = self.describe(FoundVersion::unversioned(object));
                    return Ok(Written::new(info, token));
                }
                Ok(None) => {}
                Err(StoreError::NoSuchKey) => return Err(object_ref.missing()),
                Err(error) => return Err(error),
            }
        }
        let amended = self.amend_headers(origin, object_ref, change).await?;
        Ok(Written::new(self.describe(amended), SessionToken::Quorum))
    }

    /// Changes a version in a versioned bucket. If a competing write makes the outcome unknown, the version is read
    /// again to decide whether the change must be repeated.
    async fn amend_headers(
        &self,
        origin: &Origin,
        object_ref: ObjectRef<'_>,
        change: &InternalMetadataChange,
    ) -> Result<FoundVersion, StoreError> {
        let clock = &self.coordinator.env.clock;
        let deadline = clock.monotonic() + Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let mut original = self.locate(object_ref, Fetch::Metadata).await?;
        let (id, _) = original.version.ok_or_else(unexpected)?;
        let amendment = ObjectChange {
            headers: change.clone(),
            ..ObjectChange::default()
        };
        let (trigger, mut was_uncertain) = (ChangeCause::of_headers(change).by(origin), false);
        loop {
            let result = self.amend(
                object_ref,
                (id, &original.object),
                (amendment.clone(), Clause::None),
                trigger,
            );
            match result.await {
                Ok(amended) => return amended.ok_or_else(unexpected),
                Err(StoreError::OutcomeUnknown) if clock.monotonic() < deadline => was_uncertain = true,
                Err(_) if was_uncertain => return Err(StoreError::OutcomeUnknown),
                Err(error) => return Err(error),
            }
            let by_id = ObjectRef {
                id: Some(id),
                ..object_ref
            };
            match self.locate(by_id, Fetch::Metadata).await {
                Ok(current) if !is_superseded(&original.object, &current.object, change) => original = current,
                Ok(_) | Err(StoreError::NoSuchVersion | StoreError::DeleteMarker { .. }) => {
                    original.object = amendment.amend(&original.object).ok_or_else(unexpected)?;
                    return Ok(original);
                }
                Err(_) => return Err(StoreError::OutcomeUnknown),
            }
        }
    }

    /// Changes an object in a bucket without versioning. After losing a race to another write, it
    /// [holds](trellis_spec::hold) the key, which delays other writes, and retries. Returns `None` if the bucket turns
    /// out to have versioning.
    async fn swap_headers(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        change: &InternalMetadataChange,
    ) -> Result<Option<(Object, SessionToken)>, StoreError> {
        let (clock, target) = (&self.coordinator.env.clock, BucketIndex::of(bucket).object(key));
        let deadline = clock.monotonic() + Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let (mut lost_attempt, mut lost_races, mut was_uncertain) = (None::<Attempt>, 0, false);
        let hold = Hold::new(&self.coordinator);
        loop {
            // Once an attempt may have taken effect, no error may suggest that nothing was written.
            let mask_error = move |error| {
                if was_uncertain {
                    StoreError::OutcomeUnknown
                } else {
                    error
                }
            };
            let found = self.coordinator.read_row_holding(&target, Fetch::Full, &hold).await;
            let found = found.map_err(|error| mask_error(read_failed(error)))?;
            if !self
                .buckets
                .check_unversioned_read(bucket, found.gate)
                .await
                .map_err(mask_error)?
            {
                return if was_uncertain {
                    Err(StoreError::OutcomeUnknown)
                } else {
                    Ok(None)
                };
            }
            let accepted = found.accepted.ok_or(StoreError::NoSuchKey)?;
            let current = accepted.content.live().and_then(Row::object);
            let current = current.ok_or(StoreError::NoSuchKey)?;
            if let Some(attempt) = lost_attempt.take() {
                if accepted.op == attempt.op {
                    attempt.event.report_committed(accepted.ballot);
                    return Ok(Some((attempt.updated, SessionToken::Quorum)));
                }
                // The attempt's event stays unresolved, and is delivered as for any write with an unknown outcome.
                if is_superseded(&attempt.original, current, change) {
                    return Ok(Some((attempt.updated, SessionToken::Quorum)));
                }
                if !attempt.is_uncertain {
                    attempt.event.report_aborted();
                }
            }
            let (original, mut row) = (
                current.clone(),
                accepted.content.live().ok_or(StoreError::NoSuchKey)?.clone(),
            );
            let object = row.object_mut().ok_or(StoreError::NoSuchKey)?;
            for (name, value) in change {
                match value {
                    Some(value) => object.headers.insert(name.clone(), value.clone()),
                    None => object.headers.remove(name),
                };
            }
            let updated = object.clone();
            let op = self.coordinator.fresh_op();
            let commit = Commit {
                bucket,
                key,
                op,
                content: Content::Value(row),
                trigger: ChangeCause::of_headers(change).by(origin),
                mode: CommitMode::Replace {
                    current: accepted.op,
                    hold: Some(&hold),
                },
            };
            let Outcome { result, event } = self.committer.commit(commit).await.map_err(mask_error)?;
            let is_uncertain = match result {
                Ok(CommitResult::Done { token, .. }) => return Ok(Some((updated, token))),
                Ok(CommitResult::Rejected(_) | CommitResult::Versioned) => false,
                Err(StoreError::OutcomeUnknown) => true,
                Err(error) => return Err(mask_error(error)),
            };
            was_uncertain |= is_uncertain;
            lost_races += 1;
            hold.place();
            let is_past_deadline = clock.monotonic() >= deadline;
            if is_uncertain || (lost_races >= LOST_RACES_MAX && !is_past_deadline) {
                lost_attempt = Some(Attempt {
                    op,
                    original,
                    updated,
                    event,
                    is_uncertain,
                });
            } else {
                event.report_aborted();
            }
            if is_past_deadline {
                return Err(if was_uncertain {
                    StoreError::OutcomeUnknown
                } else {
                    StoreError::SlowDown
                });
            }
        }
    }
}

/// Whether other writes have replaced the object, or every header of the change, between the reads of `original` and
/// `current`.
///
/// The change can then be ordered immediately before such a write, which happened during the request and hides its
/// effect. It is complete whether or not its proposal was accepted; repeating it could apply it twice.
fn is_superseded(original: &Object, current: &Object, change: &InternalMetadataChange) -> bool {
    let was_replaced = |name| original.headers.get(name) != current.headers.get(name);
    original.version != current.version || change.keys().all(was_replaced)
}
