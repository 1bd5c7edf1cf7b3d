//! Reads and changes the row of an annotation, in order with the lock of its version
//! ([`trellis_spec::version::annotation`]).
//!
//! A change that has checked the lock can still be in flight when a lock is placed. A request that observes an
//! annotation under a newer lock therefore *seals* it: it stores the same value under a new operation ID, which makes
//! the compare-and-swap of such a change fail.
//!
//! A change is never applied twice. If its compare-and-swap has an unknown outcome, it determines its [`Fate`] first.

use std::time::Duration;

use futures_util::future::try_join;
use trellis_cluster::{ClusterError, Contention, Swapped, Target};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::annotations::{ANNOTATIONS_MAX, AnnotationName, AnnotationScan};
use trellis_spec::register::{Accepted, Content, Fetch, OpId, SettleOutcome};
use trellis_spec::row::{Address, Object, Row, Swap, VersionId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::Version;
use trellis_spec::version::annotation::{Fate, Protection, Verdict, guard, rereads_lock};
use trellis_spec::version::lock::Bypass;

use super::Objects;
use super::locate::{FoundVersion, ObjectRef};
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::{read_failed, write_failed};

/// The annotations (named values that clients attach to an object) of one version.
#[derive(Clone)]
pub(crate) struct AnnotationRows {
    /// The common prefix of their rows.
    pub(super) prefix: Address,
    /// The state of the version when it was read.
    pub(super) protection: Protection,
}

/// A client's request to put or delete an annotation.
pub(super) struct AnnotationChange<'a> {
    /// The version, by its ID.
    version: ObjectRef<'a>,
    /// The ID of the object that the version held when it was read.
    object: VersionId,
    modified_ms: u64,
    pub(super) rows: AnnotationRows,
    name: &'a AnnotationName,
    bypass: Bypass,
}

/// Why an attempt to change an annotation did not finish.
enum ChangeError {
    Cluster(ClusterError),
    Store(StoreError),
    /// The annotation must be sealed for this state of the version.
    Seal(Protection),
}

impl From<ClusterError> for ChangeError {
    fn from(error: ClusterError) -> Self {
        ChangeError::Cluster(error)
    }
}

impl AnnotationRows {
    pub(super) fn of(object_ref: ObjectRef<'_>, located: &FoundVersion) -> Self {
        AnnotationRows {
            prefix: BucketIndex::of(object_ref.bucket).annotations(object_ref.key, located.object.version),
            protection: located.protection(),
        }
    }

    pub(super) fn target(&self, name: &AnnotationName) -> Target {
        Target::of(Address::annotation(&self.prefix, name.as_str()))
    }
}

impl<'a> AnnotationChange<'a> {
    pub(super) fn new(
        object_ref: ObjectRef<'a>,
        located: &FoundVersion,
        name: &'a AnnotationName,
        bypass: Bypass,
    ) -> Self {
        let id = Some(located.version.map_or(trellis_spec::version::VersionId::Null, |(id, _)| id));
        AnnotationChange {
            version: ObjectRef { id, ..object_ref },
            object: located.object.version,
            modified_ms: located.object.modified_ms,
            rows: AnnotationRows::of(object_ref, located),
            name,
            bypass,
        }
    }
}

/// The content of a live annotation row.
pub(super) fn text_in(row: &Accepted<Row>) -> Option<&Object> {
    Some(&row.content.live()?.annotation()?.text)
}

impl Objects {
    /// Reads an annotation's row without sealing it.
    pub(super) async fn annotation_row(
        &self,
        target: &Target,
        fetch: Fetch,
    ) -> Result<Option<Accepted<Row>>, StoreError> {
        let found = self.coordinator.read_row(target, fetch).await.map_err(read_failed)?;
        Ok(found.accepted)
    }

    /// Reads an annotation for a client.
    #[boxed]
    pub(super) async fn sealed_text<'a>(
        &'a self,
        rows: &'a AnnotationRows,
        name: &'a AnnotationName,
        fetch: Fetch,
    ) -> Result<Option<Object>, StoreError> {
        let target = rows.target(name);
        let deadline = self.retry_deadline();
        loop {
            let row = self.annotation_row(&target, fetch).await?;
            let Some(row) = row.filter(|row| text_in(row).is_some()) else {
                return Ok(None);
            };
            if !rows.protection.needs_seal::<NodeRules>(row.op) {
                return Ok(text_in(&row).cloned());
            }
            self.seal_annotation(&target, row.op, rows.protection).await?;
            self.check_deadline(deadline)?;
        }
    }

    /// Seals an annotation: stores the value that `op` wrote under a new operation ID, unless it has been replaced. The
    /// caller then reads the row again.
    #[boxed]
    async fn seal_annotation<'a>(
        &'a self,
        target: &'a Target,
        op: OpId,
        protection: Protection,
    ) -> Result<(), StoreError> {
        // If the sole replica has lost the content, the annotation stays corrupt, but can still be listed.
        let fetch = if self.coordinator.is_lost_here(target) { Fetch::Metadata } else { Fetch::Full };
        let Some(row) = self.annotation_row(target, fetch).await?.filter(|row| row.op == op) else {
            return Ok(());
        };
        let guard = guard::<NodeRules>(Some(op));
        let content = row.content;
        let seal_op = protection.label(self.coordinator.fresh_op());
        // The value refers to the same blocks as the one that it replaces, so their references need no deadline.
        match self.coordinator.swap_row(target, seal_op, Swap { guard, content }, u64::MAX).await {
            Ok(_) | Err(ClusterError::Unknown) => Ok(()),
            Err(error) => Err(read_failed(error)),
        }
    }

    /// Replaces `current_row` with `content`, and retries lost races until the request deadline. Returns the stamp of
    /// the change, or `None` if a concurrent request has deleted the annotation that was to be deleted.
    #[boxed]
    pub(super) async fn change_annotation<'a>(
        &'a self,
        change: &'a AnnotationChange<'a>,
        mut current_row: Option<Accepted<Row>>,
        content: &'a Content<Row>,
        until_us: u64,
    ) -> Result<Option<Stamp>, StoreError> {
        let target = change.rows.target(change.name);
        let deadline = self.retry_deadline();
        let limit = Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let row_lock = self.annotation_locks.lock(&target.address.key);
        let _row_lock = (self.coordinator.env.timeout(limit, row_lock).await).map_err(|_| StoreError::SlowDown)?;
        let new_version = content.live().and_then(Row::annotation).map(|row| row.text.version);
        loop {
            let stored_version = current_row.as_ref().and_then(text_in).map(|text| text.version);
            if stored_version == new_version {
                return Ok(None);
            }
            self.check_deadline(deadline)?;
            let replaced_op = current_row.as_ref().and_then(|row| text_in(row).and(Some(row.op)));
            let op = change.rows.protection.label(self.coordinator.fresh_op());
            let checked_swap = async {
                Box::pin(self.check_change(change, replaced_op)).await?;
                let guard = guard::<NodeRules>(replaced_op);
                let content = content.clone();
                Ok::<_, ChangeError>(Swap { guard, content })
            };
            let started = self.coordinator.stamp(Stamp::ZERO);
            let started_ms = self.coordinator.due_ms();
            match self.coordinator.swap_row_when(&target, op, until_us, checked_swap).await {
                Ok(Swapped::Written(row)) => return Ok(Some(row.ballot)),
                Ok(Swapped::Refused(_)) => {}
                Err(ChangeError::Seal(protection)) => {
                    if let Some(op) = replaced_op {
                        self.seal_annotation(&target, op, protection).await?;
                    }
                }
                Err(ChangeError::Cluster(ClusterError::Unknown)) => {
                    let settled = self.settle_change(&target, started, deadline).await?;
                    match Fate::of::<NodeRules>(content, current_row.as_ref(), started, &settled) {
                        Fate::Applied => return Ok(Some(settled.ballot)),
                        Fate::Void => {}
                        Fate::Superseded if self.was_unprotected(change, started_ms).await => return Ok(Some(started)),
                        Fate::Superseded | Fate::Unknown => return Err(StoreError::OutcomeUnknown),
                    }
                }
                Err(ChangeError::Cluster(error)) => return Err(write_failed(error)),
                Err(ChangeError::Store(error)) => return Err(error),
            }
            current_row = self.annotation_row(&target, Fetch::Metadata).await?;
        }
    }

    /// Settles the row after a change with an unknown outcome, and returns its value. A majority has promised each
    /// ballot under which the change was proposed, so the value is settled above all of them.
    #[boxed]
    async fn settle_change<'a>(
        &'a self,
        target: &'a Target,
        started: Stamp,
        deadline: Duration,
    ) -> Result<Accepted<Row>, StoreError> {
        // The stamps of a new incarnation may be lower than `started`.
        if self.coordinator.incarnation() != started.by || self.check_deadline(deadline).is_err() {
            return Err(StoreError::OutcomeUnknown);
        }
        let place = self.coordinator.place_at(&target.address);
        let settling = self.coordinator.settle(place, &target.address.key, started, Contention::Expected);
        match settling.await {
            SettleOutcome::Settled(row) => Ok(row),
            SettleOutcome::Gated | SettleOutcome::NoQuorum => Err(StoreError::OutcomeUnknown),
        }
    }

    /// Whether any client could have replaced the annotation since `since_ms`. Under a lock, only one of two changes can
    /// have succeeded.
    #[boxed]
    async fn was_unprotected<'a>(&'a self, change: &'a AnnotationChange<'a>, since_ms: u64) -> bool {
        let Ok(protections) = self.reread_protections(change).await else {
            return false;
        };
        let earliest_ms = since_ms.saturating_sub(self.coordinator.limits.clock_skew_max_ms);
        // Only the request's own version, which is the first, has been read before.
        let earlier = std::iter::once(&change.rows.protection).chain(protections.iter().skip(1));
        (earlier.zip(&protections)).all(|(earlier, later)| earlier.was_unlocked::<NodeRules>(*later, earliest_ms))
    }

    /// If the change replaces an existing annotation, checks the version's lock. Otherwise, checks the limit on the
    /// number of annotations, which concurrent requests can still exceed.
    async fn check_change(&self, change: &AnnotationChange<'_>, replaced_op: Option<OpId>) -> Result<(), ChangeError> {
        let Some(replaced_op) = replaced_op else {
            let scan = AnnotationScan::first(ANNOTATIONS_MAX);
            let (rows, _) = (self.annotation_rows(&change.rows.prefix, &scan).await).map_err(ChangeError::Store)?;
            return if rows.len() < ANNOTATIONS_MAX {
                Ok(())
            } else {
                Err(ChangeError::Store(StoreError::TooManyAnnotations))
            };
        };
        let protections = if rereads_lock::<NodeRules>() {
            self.reread_protections(change).await.map_err(ChangeError::Store)?
        } else {
            vec![change.rows.protection]
        };
        let now_ms = self.coordinator.due_ms();
        let skew_ms = self.coordinator.limits.clock_skew_max_ms;
        for protection in protections {
            match protection.check_replacement::<NodeRules>(replaced_op, now_ms, skew_ms, change.bypass) {
                Verdict::Allow => {}
                Verdict::Seal => return Err(ChangeError::Seal(protection)),
                Verdict::Deny => return Err(ChangeError::Store(StoreError::ObjectLocked)),
            }
        }
        Ok(())
    }

    /// Reads again all versions that hold the object. A PUT through a node of version 0.5.0 can have left an extra
    /// version of the same object, which shares its annotations.
    async fn reread_protections(&self, change: &AnnotationChange<'_>) -> Result<Vec<Protection>, StoreError> {
        let ObjectRef { bucket, key, .. } = change.version;
        let other_versions = async {
            match self.buckets.settings_of(bucket).await?.object_lock() {
                Some(_) => (self.versions.versions_of_object(bucket, key, change.object, change.modified_ms)).await,
                None => Ok(Vec::new()),
            }
        };
        let (own_protection, other_versions) = try_join(self.reread_protection(change), other_versions).await?;
        let protection = |Version { lock, revision, .. }: Version<Object>| Protection { lock, revision };
        Ok([own_protection].into_iter().chain(other_versions.into_iter().map(protection)).collect())
    }

    /// Reads the version again. If it has been deleted or replaced, nothing protects its annotations.
    async fn reread_protection(&self, change: &AnnotationChange<'_>) -> Result<Protection, StoreError> {
        match self.locate(change.version, Fetch::Metadata).await {
            Ok(located) if located.object.version == change.object => Ok(located.protection()),
            Ok(_) | Err(StoreError::NoSuchVersion | StoreError::DeleteMarker { .. }) => Ok(Protection::default()),
            Err(error) => Err(error),
        }
    }

    fn retry_deadline(&self) -> Duration {
        self.coordinator.env.clock.monotonic() + Duration::from_millis(self.coordinator.limits.request_deadline_ms)
    }

    fn check_deadline(&self, deadline: Duration) -> Result<(), StoreError> {
        if self.coordinator.env.clock.monotonic() < deadline { Ok(()) } else { Err(StoreError::SlowDown) }
    }
}
