//! Completes a multipart upload in four round trips, or five with a condition.
//!
//! There are three steps. A retry either finds a step done or repeats it.
//!
//! 1. The *claim* moves the upload's row from open to completing, which fixes the parts, the operation ID and the
//!    version.
//! 2. The object's row is written under that operation ID. The request's condition is evaluated on this row; if it
//!    fails, the upload is reopened, unless the claim was taken over from another request.
//! 3. The upload's row moves to completed.
//!
//! To save round trips, the Paxos promises for each change of the upload's row are collected while its new value is
//! being determined, and the pages of the manifest, which lists the parts, are stored concurrently with the claim. If
//! the pages never arrive, the first request that finds the claim after its deadline reopens the upload.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use tokio::sync::oneshot;
use trellis_cluster::{ClusterError, Swapped, Target, object_row};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::{Etag, ObjectKey};
use trellis_s3api::reads::SessionToken;
use trellis_s3api::store::scan::UploadId;
use trellis_s3api::store::{Origin, Written};
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{
    Address, Body, Completion, Manifest, NeededBy, Object, Swap, Upload, UploadId as RowUploadId, UploadState,
};
use trellis_spec::upload::{CompletionStep, FenceOutcome};
use trellis_spec::version::VersionId;
use trellis_spec::version::lock::Lock;

use super::assembly::Request;
use super::versioned::EarlierAttempts;
use super::{StoredUpload, Uploads};
use crate::buckets::quota::QuotaPermit;
use crate::common::cause::ChangeCause;
use crate::common::ids::parse_upload_id;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::data::body::download::PageReads;
use crate::data::body::ingest::write_pages;
use crate::data::body::parts::{StoredPart, stored_parts};
use crate::data::commit::{Commit, CommitMode, CommitResult};
use crate::data::object::locate::with_version;
use crate::data::object::{import, parts_in, parts_of};
use crate::{read_failed, write_failed};

type Parts = BTreeMap<u16, Vec<StoredPart>>;

/// The object that a completion has written.
struct CompletedObject {
    object: Object,
    /// The pages of its manifest, if this request wrote them.
    pages: Vec<Manifest>,
    version: Option<VersionId>,
    token: SessionToken,
}

/// The planned completion of an upload.
struct Plan {
    /// The upload's row. Until the claim, this is the row that was read; afterwards, the row that the claim wrote.
    upload: StoredUpload,
    completion: Completion,
    /// The pages of the manifest; empty if they are already stored.
    pages: Vec<Manifest>,
    /// Whether the upload is opened again if the condition fails.
    reopens: bool,
    /// The reservation within the bucket's quota.
    #[expect(dead_code, reason = "held only to be released on drop")]
    quota_permit: QuotaPermit,
}

/// Why an upload was not claimed.
enum ClaimError {
    /// The upload was already completed by the same request, so the response is repeated.
    Completed(Completion),
    /// The bucket's [gate](trellis_spec::gate) has rejected the claim, because the bucket is being deleted or has been
    /// deleted.
    Gated,
    /// The claim failed, or its outcome is unknown.
    Failed(StoreError),
}

/// Why a claimed upload was not completed.
enum CompletionError {
    /// The condition failed on an object with this ETag, or on a missing object.
    Rejected(Option<Etag>),
    /// The replicas have rejected the claim's stamp, or a gate has rejected the write. None of them holds the object.
    Unwritten,
    /// The object may have been written, or may still appear later.
    Failed(StoreError),
}

impl From<StoreError> for ClaimError {
    fn from(error: StoreError) -> Self {
        ClaimError::Failed(error)
    }
}

impl From<ClusterError> for ClaimError {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Gated => ClaimError::Gated,
            ClusterError::NoQuorum
            | ClusterError::Corrupt
            | ClusterError::Unknown
            | ClusterError::Full
            | ClusterError::Unwritable(_)
            | ClusterError::Overloaded
            | ClusterError::Clock => ClaimError::Failed(write_failed(error)),
        }
    }
}

impl From<StoreError> for CompletionError {
    fn from(error: StoreError) -> Self {
        CompletionError::Failed(error)
    }
}

impl From<ClusterError> for CompletionError {
    fn from(_: ClusterError) -> Self {
        CompletionError::Failed(StoreError::OutcomeUnknown)
    }
}

impl Uploads {
    /// Completes an upload with the parts that the client lists.
    #[boxed]
    pub async fn complete<'a>(
        &'a self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        request: Request<'a>,
        condition: &WriteCondition,
    ) -> Result<Written, StoreError> {
        let id = parse_upload_id(upload).ok_or(StoreError::NoSuchUpload)?;
        let claimed_at = self.coordinator.env.clock.monotonic();
        // The steps are boxed because their states together would fill a large part of the stack.
        let CompletedObject { object, pages, version, token } =
            match Box::pin(self.claim(bucket, key, id, request)).await {
                Ok(plan) => {
                    Box::pin(self.write_completed(request.origin, (bucket, key), plan, claimed_at, condition)).await
                }
                Err(ClaimError::Completed(completion)) => self.repeat_result(bucket, key, completion).await,
                // The claim failed, so no object was proposed.
                Err(ClaimError::Gated) => Err(self.buckets.closed_gate_error(bucket).await),
                Err(ClaimError::Failed(error)) => Err(error),
            }?;
        let parts = if pages.is_empty() {
            parts_of(&self.coordinator, PageReads::Quorum, &object).await?
        } else {
            pages.into_iter().flat_map(parts_in).collect()
        };
        let row = BucketIndex::of(bucket).object(key).address.key;
        let info = self.envelopes.describe_with_key(&row, &object, parts, request.customer).await?;
        let info = with_version(info, version.map(|id| (id, Lock::default())));
        Ok(Written::new(info, token))
    }

    /// Moves the upload from open to completing, and stores the manifest.
    #[expect(clippy::result_large_err, reason = "a plan is as large")]
    async fn claim(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: RowUploadId,
        request: Request<'_>,
    ) -> Result<Plan, ClaimError> {
        let target = BucketIndex::of(bucket).upload(key, id);
        let op = self.coordinator.fresh_op();
        let (plan_sender, plan_receiver) = oneshot::channel();
        let prepare_swap = async {
            let plan = Arc::new(Box::pin(self.plan(bucket, key, id, request)).await?);
            let swap = plan.upload.swap_to_state(UploadState::Completing(plan.completion.clone()));
            // The receiver is dropped only if the client has disconnected.
            let _ = plan_sender.send(plan);
            Ok::<Swap, ClaimError>(swap)
        };
        let claim = async {
            match self.coordinator.swap_row_when(&target, op, u64::MAX, prepare_swap).await? {
                Swapped::Written(_) => Ok(()),
                Swapped::Refused(_) => Err(ClaimError::Failed(StoreError::SlowDown)),
            }
        };
        let store_pages = async {
            let Ok(plan) = plan_receiver.await else { return Ok(None) };
            if let Body::Paged(pages) = &plan.completion.object.body {
                let needed_by = NeededBy::Upload(target.address.clone());
                write_pages(&self.coordinator, pages.manifest, &needed_by, &plan.pages).await?;
            }
            Ok(Arc::into_inner(plan))
        };
        let ((), plan) = try_join(claim, store_pages).await?;
        let mut plan = plan.expect("a successful claim has a plan, and has dropped its reference to it");
        plan.upload.op = op;
        plan.upload.row.state = UploadState::Completing(plan.completion.clone());
        Ok(plan)
    }

    #[expect(clippy::result_large_err, reason = "a plan is as large")]
    async fn plan(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: RowUploadId,
        request: Request<'_>,
    ) -> Result<Plan, ClaimError> {
        let upload = self.stored_upload(bucket, key, id);
        let (mut upload, (parts, _)) = try_join(upload, stored_parts(&self.coordinator, id, 0, usize::MAX)).await?;
        self.mark_if_versioned(bucket, &mut upload).await?;
        let fingerprint = self.request_digest(&upload, request.completion);
        match upload.row.completion_step::<NodeRules>(fingerprint) {
            CompletionStep::Start => match self.plan_new((bucket, key), upload, &parts, request).await {
                // The upload may have been aborted, and its parts collected, after its row was read.
                Err(error @ StoreError::InvalidPart { .. }) => {
                    match self.stored_upload(bucket, key, id).await?.row.state {
                        UploadState::Aborted => Err(ClaimError::Failed(StoreError::NoSuchUpload)),
                        UploadState::Open | UploadState::Completing(_) | UploadState::Completed(_) => Err(error.into()),
                    }
                }
                Ok(plan) => {
                    let quota_permit = self.quotas.admit_completed(bucket, key, plan.completion.object.size).await?;
                    Ok(Plan { quota_permit, ..plan })
                }
                Err(error) => Err(error.into()),
            },
            CompletionStep::TakeOver(earlier) => Ok(self.plan_takeover(bucket, key, upload, earlier).await?),
            CompletionStep::Repeat(completion) => Err(ClaimError::Completed(completion)),
            CompletionStep::Busy => Err(ClaimError::Failed(StoreError::SlowDown)),
            CompletionStep::Finished => Err(ClaimError::Failed(StoreError::NoSuchUpload)),
        }
    }

    /// If the bucket has versioning, sets a flag in the upload row that a claim will write. The flag makes the garbage
    /// collector check the upload's versions before it removes the parts.
    async fn mark_if_versioned(&self, bucket: &BucketInfo, upload: &mut StoredUpload) -> Result<(), StoreError> {
        if self.buckets.versioning(bucket).await?.is_some() {
            upload.row.headers.insert(Upload::VERSIONED.to_owned(), String::new());
        }
        Ok(())
    }

    /// Plans the completion of an open upload.
    async fn plan_new(
        &self,
        (bucket, key): (&BucketInfo, &ObjectKey),
        mut upload: StoredUpload,
        parts: &Parts,
        request: Request<'_>,
    ) -> Result<Plan, StoreError> {
        let row = BucketIndex::of(bucket).object(key).address.key;
        let (mut object, pages) = self.assemble((key, &row), &upload, parts, request).await?;
        import::inherit(&upload.row.headers, &mut object);
        import::apply(&self.committer.versions, bucket, key, &mut object).await?;
        let (stamp, until) = self.claim_stamp((bucket, key), &mut upload, None).await;
        let completion = Completion {
            op: self.coordinator.fresh_op(),
            asked: self.request_digest(&upload, request.completion),
            object,
            stamp,
            until,
        };
        Ok(Plan {
            reopens: upload.row.reopens_after_rejection::<NodeRules>(),
            upload,
            completion,
            pages,
            quota_permit: QuotaPermit::default(),
        })
    }

    /// Takes over a completion that another request started. That request may have stored only its claim, without the
    /// manifest.
    async fn plan_takeover(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        mut upload: StoredUpload,
        earlier: Completion,
    ) -> Result<Plan, StoreError> {
        if !self.has_pages(&earlier.object).await? {
            if self.fence_completion(&upload).await? == FenceOutcome::Void {
                self.change_state(&upload, self.coordinator.fresh_op(), UploadState::Open).await?;
            }
            return Err(StoreError::SlowDown);
        }
        let (stamp, until) = self.claim_stamp((bucket, key), &mut upload, None).await;
        let completion = Completion { stamp, until, ..earlier };
        let pages = Vec::new();
        Ok(Plan {
            reopens: upload.row.reopens_after_rejection::<NodeRules>(),
            upload,
            completion,
            pages,
            // The quota was checked when the completion started.
            quota_permit: QuotaPermit::default(),
        })
    }

    async fn has_pages(&self, object: &Object) -> Result<bool, StoreError> {
        let Body::Paged(pages) = &object.body else {
            return Ok(true);
        };
        let numbers = (0_u32..).take(pages.page_bytes.len());
        let targets = numbers.map(|number| Target::of(Address::manifest(pages.manifest, number)));
        let reads = targets.map(|target| async move { self.coordinator.read_row(&target, Fetch::Metadata).await });
        let found = try_join_all(reads).await.map_err(read_failed)?;
        Ok(found.iter().all(|page| page.live().is_some()))
    }

    /// Writes the object, and records that in the upload's row before the client gets a response. Each claim has a
    /// unique stamp, so a coordinator whose claim was taken over can neither acknowledge nor overwrite anything.
    ///
    /// `claimed_at` is the monotonic time at which the claim started.
    async fn write_completed(
        &self,
        origin: &Origin,
        (bucket, key): (&BucketInfo, &ObjectKey),
        mut plan: Plan,
        mut claimed_at: Duration,
        condition: &WriteCondition,
    ) -> Result<CompletedObject, StoreError> {
        let clock = &self.coordinator.env.clock;
        let deadline = clock.monotonic() + Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        loop {
            match self.write_and_record(origin, bucket, key, &plan, condition).await {
                Ok((version, token)) => {
                    let object = plan.completion.object;
                    let pages = plan.pages;
                    return Ok(CompletedObject { object, pages, version, token });
                }
                // No replica has ever held the object, so it can be written under a later stamp, as by a PUT. After
                // any other failure, a second write could take effect in addition to the first.
                Err(CompletionError::Unwritten) if clock.monotonic() < deadline => {
                    let elapsed = clock.monotonic().saturating_sub(claimed_at);
                    claimed_at += elapsed;
                    plan = self.renew_claim(bucket, key, plan, elapsed).await?;
                }
                Err(CompletionError::Unwritten) => return Err(StoreError::SlowDown),
                Err(CompletionError::Failed(error)) => return Err(error),
                Err(CompletionError::Rejected(current)) => {
                    if plan.reopens {
                        self.change_state(&plan.upload, self.coordinator.fresh_op(), UploadState::Open).await?;
                    }
                    condition.holds(current.as_ref())?;
                    return Err(StoreError::PreconditionFailed);
                }
            }
        }
    }

    async fn write_and_record(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        plan: &Plan,
        condition: &WriteCondition,
    ) -> Result<(Option<VersionId>, SessionToken), CompletionError> {
        let upload = &plan.upload;
        let completion = &plan.completion;
        let mut written = (None, SessionToken::Quorum);
        let write_object = async {
            let result = if upload.row.is_versioned() {
                Box::pin(self.add_completed_version(origin, bucket, key, completion, condition)).await?
            } else {
                self.write_claimed(origin, bucket, key, completion, condition).await?
            };
            match result {
                CommitResult::Done { version, token, .. } => written = (version, token),
                CommitResult::Rejected(_) | CommitResult::Versioned if condition.is_none() => {
                    return Err(CompletionError::Unwritten);
                }
                CommitResult::Rejected(current) => return Err(CompletionError::Rejected(current)),
                CommitResult::Versioned => return Err(CompletionError::Failed(StoreError::OutcomeUnknown)),
            }
            Ok(upload.swap_to_state(UploadState::Completed(completion.clone())))
        };
        let op = self.coordinator.fresh_op();
        match self.coordinator.swap_row_when(&upload.target, op, u64::MAX, write_object).await? {
            Swapped::Written(_) => Ok(written),
            // The claim was taken over, or the upload was aborted, after the object was written.
            Swapped::Refused(_) => Err(CompletionError::Failed(StoreError::OutcomeUnknown)),
        }
    }

    /// Renews the claim with a later stamp, if this request still holds it.
    async fn renew_claim(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        mut plan: Plan,
        lost_attempt: Duration,
    ) -> Result<Plan, StoreError> {
        self.mark_if_versioned(bucket, &mut plan.upload).await?;
        let renewal = self.claim_stamp((bucket, key), &mut plan.upload, Some(lost_attempt));
        (plan.completion.stamp, plan.completion.until) = renewal.await;
        let op = self.coordinator.fresh_op();
        let state = UploadState::Completing(plan.completion.clone());
        let new_op = self.change_state(&plan.upload, op, state.clone()).await?;
        plan.upload.op = new_op.ok_or(StoreError::SlowDown)?;
        plan.upload.row.state = state;
        Ok(plan)
    }

    async fn write_claimed(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        completion: &Completion,
        condition: &WriteCondition,
    ) -> Result<CommitResult, StoreError> {
        let stamp = completion.stamp;
        let until_us = completion.until;
        let commit = Commit {
            bucket,
            key,
            op: completion.op,
            content: Content::Value(object_row(completion.object.clone())),
            trigger: ChangeCause::CompleteUpload.by(origin),
            mode: if condition.is_none() {
                CommitMode::Claimed(stamp)
            } else {
                CommitMode::Request { condition, until_us }
            },
        };
        self.committer.commit(commit).await?.finish()
    }

    /// Repeats the result of a finished completion, as long as its object is current or, with versioning, its version
    /// exists.
    async fn repeat_result(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        completion: Completion,
    ) -> Result<CompletedObject, StoreError> {
        let op = completion.op;
        let object_id = completion.object.version;
        let repeated = |version| CompletedObject {
            object: completion.object,
            pages: Vec::new(),
            version,
            token: SessionToken::Quorum,
        };
        let is_versioned = self.buckets.versioning(bucket).await?.is_some();
        if is_versioned && let EarlierAttempts::Stored(id) = self.earlier_attempts(bucket, key, object_id).await? {
            return Ok(repeated(Some(id)));
        }
        let found = self.coordinator.read_head(&BucketIndex::of(bucket).object(key)).await?;
        match found.accepted {
            Some(accepted) if accepted.op == op => Ok(repeated(is_versioned.then_some(VersionId::Null))),
            Some(_) | None => Err(StoreError::NoSuchUpload),
        }
    }
}
