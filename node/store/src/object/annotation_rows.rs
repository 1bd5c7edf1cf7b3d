//! Reads and changes the row of an annotation, in order with the lock of its version
//! ([`trellis_spec::version::annotation`]).

use std::time::Duration;

use futures_util::future::try_join;
use trellis_cluster::{ClusterError, Swapped, Target};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::annotations::{ANNOTATIONS_MAX, AnnotationName, AnnotationScan};
use trellis_spec::register::{Accepted, Content, Fetch, OpId, WriteMode};
use trellis_spec::row::{Address, Object, Row, Swap, VersionId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::Version;
use trellis_spec::version::annotation::{Protection, Verdict, guard, rereads_lock};
use trellis_spec::version::lock::Bypass;

use super::Objects;
use super::locate::{FoundVersion, ObjectRef};
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::{read_failed, write_failed};

/// The annotations of one version.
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
    /// The object that the version held.
    object: VersionId,
    modified_ms: u64,
    pub(super) rows: AnnotationRows,
    name: &'a AnnotationName,
    bypass: Bypass,
}

/// Why an attempt to change an annotation did not finish.
enum Stop {
    Cluster(ClusterError),
    Store(StoreError),
    /// The annotation must be sealed for this state of the version.
    Seal(Protection),
}

impl From<ClusterError> for Stop {
    fn from(error: ClusterError) -> Self {
        Stop::Cluster(error)
    }
}

impl AnnotationRows {
    pub(super) fn of(at: ObjectRef<'_>, located: &FoundVersion) -> Self {
        AnnotationRows {
            prefix: BucketIndex::of(at.bucket).annotations(at.key, located.object.version),
            protection: located.protection(),
        }
    }

    pub(super) fn target(&self, name: &AnnotationName) -> Target {
        Target::of(Address::annotation(&self.prefix, name.as_str()))
    }
}

impl<'a> AnnotationChange<'a> {
    pub(super) fn new(at: ObjectRef<'a>, located: &FoundVersion, name: &'a AnnotationName, bypass: Bypass) -> Self {
        let id = Some(
            located
                .version
                .map_or(trellis_spec::version::VersionId::Null, |(id, _)| id),
        );
        AnnotationChange {
            version: ObjectRef { id, ..at },
            object: located.object.version,
            modified_ms: located.object.modified_ms,
            rows: AnnotationRows::of(at, located),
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
        let (target, deadline) = (rows.target(name), self.retry_deadline());
        loop {
            let found = self.annotation_row(&target, fetch).await?;
            let Some(found) = found.filter(|found| text_in(found).is_some()) else {
                return Ok(None);
            };
            if !rows.protection.needs_seal::<NodeRules>(found.op) {
                return Ok(text_in(&found).cloned());
            }
            self.seal_annotation(&target, found.op, rows.protection).await?;
            self.check_deadline(deadline)?;
        }
    }

    /// Stores the value of `op` under a new operation ID, unless it has been replaced. The caller reads the row again.
    #[boxed]
    async fn seal_annotation<'a>(
        &'a self,
        target: &'a Target,
        op: OpId,
        protection: Protection,
    ) -> Result<(), StoreError> {
        // If the sole replica has lost the content, the annotation stays corrupt, but can still be listed.
        let fetch = match self.coordinator.is_lost_here(target) {
            true => Fetch::Head,
            false => Fetch::Full,
        };
        let Some(found) = self.annotation_row(target, fetch).await?.filter(|found| found.op == op) else {
            return Ok(());
        };
        let (guard, content) = (guard::<NodeRules>(Some(op)), found.content);
        let sealing = protection.label(self.coordinator.fresh_op());
        // The value refers to the same blocks as the one that it replaces, so their references need no deadline.
        match self
            .coordinator
            .swap_row(target, sealing, Swap { guard, content }, u64::MAX)
            .await
        {
            Ok(_) | Err(ClusterError::Unknown) => Ok(()),
            Err(error) => Err(read_failed(error)),
        }
    }

    /// Replaces the row `found` with `content`, and retries lost races until the request deadline. Returns the stamp of
    /// the change, or `None` if a concurrent request has deleted the annotation that was to be deleted.
    #[boxed]
    pub(super) async fn change_annotation<'a>(
        &'a self,
        change: &'a AnnotationChange<'a>,
        found: Option<Accepted<Row>>,
        content: &'a Content<Row>,
        until_us: u64,
    ) -> Result<Option<Stamp>, StoreError> {
        let mut is_uncertain = false;
        match self
            .retry_change(change, found, content, until_us, &mut is_uncertain)
            .await
        {
            // Once an attempt may have taken effect, no error may suggest that nothing was written.
            Err(_) if is_uncertain => Err(StoreError::OutcomeUnknown),
            changed => changed,
        }
    }

    async fn retry_change(
        &self,
        change: &AnnotationChange<'_>,
        mut found: Option<Accepted<Row>>,
        content: &Content<Row>,
        until_us: u64,
        is_uncertain: &mut bool,
    ) -> Result<Option<Stamp>, StoreError> {
        let (target, deadline) = (change.rows.target(change.name), self.retry_deadline());
        let limit = Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let row_lock = self.annotation_locks.take(&target.address.key);
        let _row_lock = (self.coordinator.env.timeout(limit, row_lock).await).map_err(|_| StoreError::SlowDown)?;
        let new = content.live().and_then(Row::annotation).map(|new| new.text.version);
        let repeats_writes = self.coordinator.limits.unconditional_writes == WriteMode::Available;
        loop {
            let held = found.as_ref().and_then(text_in).map(|text| text.version);
            if held == new {
                return Ok(found.filter(|_| *is_uncertain).map(|row| row.ballot));
            }
            if *is_uncertain && !repeats_writes {
                return Err(StoreError::OutcomeUnknown);
            }
            self.check_deadline(deadline)?;
            let replaced = found.filter(|_| held.is_some()).map(|row| row.op);
            let op = change.rows.protection.label(self.coordinator.fresh_op());
            let checked = async {
                Box::pin(self.check_change(change, replaced)).await?;
                let (guard, content) = (guard::<NodeRules>(replaced), content.clone());
                Ok::<_, Stop>(Swap { guard, content })
            };
            match self.coordinator.swap_row_when(&target, op, until_us, checked).await {
                Ok(Swapped::Written(row)) => return Ok(Some(row.ballot)),
                Ok(Swapped::Refused(_)) => {}
                Err(Stop::Seal(protection)) => {
                    if let Some(op) = replaced {
                        self.seal_annotation(&target, op, protection).await?;
                    }
                }
                Err(Stop::Cluster(ClusterError::Unknown)) => *is_uncertain = true,
                Err(Stop::Cluster(error)) => return Err(write_failed(error)),
                Err(Stop::Store(error)) => return Err(error),
            }
            found = self.annotation_row(&target, Fetch::Head).await?;
        }
    }

    /// Checks the lock if the change replaces the value of an operation, and otherwise the number of annotations.
    /// Concurrent requests can exceed that limit.
    async fn check_change(&self, change: &AnnotationChange<'_>, replaced: Option<OpId>) -> Result<(), Stop> {
        let Some(replaced) = replaced else {
            let all = AnnotationScan::first(ANNOTATIONS_MAX);
            let (rows, _) = (self.annotation_rows(&change.rows.prefix, &all).await).map_err(Stop::Store)?;
            return match rows.len() < ANNOTATIONS_MAX {
                true => Ok(()),
                false => Err(Stop::Store(StoreError::TooManyAnnotations)),
            };
        };
        let protections = match rereads_lock::<NodeRules>() {
            true => self.protections_now(change).await.map_err(Stop::Store)?,
            false => vec![change.rows.protection],
        };
        let (now_ms, skew_ms) = (self.coordinator.due_ms(), self.coordinator.limits.clock_skew_max_ms);
        for protection in protections {
            match protection.check_loss::<NodeRules>(replaced, now_ms, skew_ms, change.bypass) {
                Verdict::Allow => {}
                Verdict::Seal => return Err(Stop::Seal(protection)),
                Verdict::Deny => return Err(Stop::Store(StoreError::ObjectLocked)),
            }
        }
        Ok(())
    }

    /// Reads the versions that hold the object again. A PUT can leave an extra version, which shares the annotations.
    async fn protections_now(&self, change: &AnnotationChange<'_>) -> Result<Vec<Protection>, StoreError> {
        let ObjectRef { bucket, key, .. } = change.version;
        let others = async {
            match self.buckets.settings_of(bucket).await?.object_lock() {
                Some(_) => (self.versions.holding(bucket, key, change.object, change.modified_ms)).await,
                None => Ok(Vec::new()),
            }
        };
        let (own, others) = try_join(self.protection_now(change), others).await?;
        let protection = |Version { lock, revision, .. }: Version<Object>| Protection { lock, revision };
        Ok([own].into_iter().chain(others.into_iter().map(protection)).collect())
    }

    /// Reads the version again. If it has been deleted or replaced, nothing protects its annotations.
    async fn protection_now(&self, change: &AnnotationChange<'_>) -> Result<Protection, StoreError> {
        match self.locate(change.version, Fetch::Head).await {
            Ok(located) if located.object.version == change.object => Ok(located.protection()),
            Ok(_) | Err(StoreError::NoSuchVersion | StoreError::DeleteMarker { .. }) => Ok(Protection::default()),
            Err(error) => Err(error),
        }
    }

    fn retry_deadline(&self) -> Duration {
        self.coordinator.env.clock.monotonic() + Duration::from_millis(self.coordinator.limits.request_deadline_ms)
    }

    fn check_deadline(&self, deadline: Duration) -> Result<(), StoreError> {
        match self.coordinator.env.clock.monotonic() < deadline {
            true => Ok(()),
            false => Err(StoreError::SlowDown),
        }
    }
}
