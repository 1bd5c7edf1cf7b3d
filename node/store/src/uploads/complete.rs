//! Completing an upload, in four round trips: one more with a condition.
//!
//! Three steps, each of which a repeat finds done or does: the upload row moves from open to completing, which fixes
//! parts, operation and version; the object row is written with that operation; the upload row moves to completed.
//! The condition of the request is judged where it counts, at the object row; if it fails, the upload is open again.
//!
//! Promises for a move of the upload row are asked for while it is found out what it moves to, and the pages of the
//! manifest are stored while the claim is. A claim whose pages never arrived is put back to open by the next request
//! that finds it, once its time is over.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{try_join, try_join_all};
use tokio::sync::oneshot;
use trellis_cluster::{ClusterError, Swapped, Target, object_row};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::{Etag, ObjectInfo, ObjectKey};
use trellis_s3api::store::scan::UploadId;
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{
    Address, Body, Completion, Manifest, NeededBy, Object, Swap, Upload, UploadId as RowUploadId, UploadState,
};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::VersionId;
use trellis_spec::version::lock::Lock;

use super::assembly::Request;
use super::versioned::Earlier;
use super::{Outlived, StoredUpload, Uploads};
use crate::body::blocks_out::PageReads;
use crate::body::ingest::write_pages;
use crate::body::parts::{StoredPart, stored_parts};
use crate::buckets::quota::Admitted;
use crate::commit::version::Added;
use crate::commit::{Commit, CommitMode, Committed};
use crate::common::cause::ChangeCause;
use crate::common::ids::upload_id;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::object::locate::with_version;
use crate::object::{parts_in, parts_of};
use crate::{read_failed, write_failed};

type Parts = BTreeMap<u16, Vec<StoredPart>>;
/// A completed object, with the pages of its manifest if this request wrote them, and its version ID if it has one.
type Completed = (Object, Vec<Manifest>, Option<VersionId>);

/// What an upload is to become.
struct Plan {
    /// Its row before; after the claim, the claim's.
    upload: StoredUpload,
    completion: Completion,
    /// The pages of the manifest; none if they are stored already.
    pages: Vec<Manifest>,
    /// It has room in the bucket.
    #[expect(dead_code, reason = "it is kept for its end")]
    admitted: Admitted,
}

/// Why an upload was not claimed.
enum Unclaimed {
    /// It was completed before: the answer is given again.
    Completed(Completion),
    /// The gate is closed, for the bucket is being deleted, or is gone.
    Gated,
    /// Nothing was claimed, or nobody knows.
    Failed(StoreError),
}

/// Why a claimed upload was not completed.
enum Unfinished {
    /// The condition did not hold of an object with this tag, or of none.
    Refused(Option<Etag>),
    /// The object may be there, or come yet.
    Failed(StoreError),
}

impl From<StoreError> for Unclaimed {
    fn from(error: StoreError) -> Self {
        Unclaimed::Failed(error)
    }
}

impl From<ClusterError> for Unclaimed {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Gated => Unclaimed::Gated,
            ClusterError::Unreached | ClusterError::Unknown | ClusterError::Full | ClusterError::Clock => {
                Unclaimed::Failed(write_failed(error))
            }
        }
    }
}

impl From<StoreError> for Unfinished {
    fn from(error: StoreError) -> Self {
        Unfinished::Failed(error)
    }
}

impl From<ClusterError> for Unfinished {
    fn from(_: ClusterError) -> Self {
        Unfinished::Failed(StoreError::OutcomeUnknown)
    }
}

impl Uploads {
    /// Makes an object of the parts that the client names.
    #[boxed]
    pub async fn complete<'a>(
        &'a self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        request: Request<'a>,
        condition: &WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        let id = upload_id(upload).ok_or(StoreError::NoSuchUpload)?;
        // The steps are boxed because their states together would fill a large part of the stack.
        let (object, pages, version) = match Box::pin(self.claim(bucket, key, id, request)).await {
            Ok(plan) => Box::pin(self.write_completed(bucket, key, plan, condition)).await,
            Err(Unclaimed::Completed(completion)) => self.answer_again(bucket, key, completion).await,
            // Without its claim it proposed no object.
            Err(Unclaimed::Gated) => Err(self.buckets.kept_out(bucket).await),
            Err(Unclaimed::Failed(error)) => Err(error),
        }?;
        let parts = match pages.is_empty() {
            true => parts_of(&self.coordinator, PageReads::Quorum, &object).await?,
            false => pages.into_iter().flat_map(parts_in).collect(),
        };
        let row = BucketIndex::of(bucket).object(key).address.key;
        let info = self
            .envelopes
            .describe_with_key(&row, &object, parts, request.customer)
            .await?;
        Ok(with_version(info, version.map(|id| (id, Lock::default()))))
    }

    /// Moves the upload from open to completing, and stores the manifest.
    async fn claim(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: RowUploadId,
        request: Request<'_>,
    ) -> Result<Plan, Unclaimed> {
        let (target, op) = (BucketIndex::of(bucket).upload(key, id), self.coordinator.fresh_op());
        let (planned, to_store) = oneshot::channel();
        let decided = async {
            let plan = Arc::new(Box::pin(self.plan(bucket, key, id, request)).await?);
            let swap = plan.upload.moved_to(UploadState::Completing(plan.completion.clone()));
            // Nobody waits for the plan only if the client has gone.
            let _ = planned.send(plan);
            Ok::<Swap, Unclaimed>(swap)
        };
        let claiming = async {
            match self.coordinator.swap_when(&target, op, u64::MAX, decided).await? {
                Swapped::Written(_) => Ok(()),
                Swapped::Refused(_) => Err(Unclaimed::Failed(StoreError::SlowDown)),
            }
        };
        let storing = async {
            let Ok(plan) = to_store.await else { return Ok(None) };
            if let Body::Paged(pages) = &plan.completion.object.body {
                let needed_by = NeededBy::Upload(target.address.clone());
                write_pages(&self.coordinator, pages.manifest, &needed_by, &plan.pages).await?;
            }
            Ok(Arc::into_inner(plan))
        };
        let ((), plan) = try_join(claiming, storing).await?;
        let mut plan = plan.expect("what was claimed was planned, and the claim has let go of the plan");
        plan.upload.op = op;
        plan.upload.row.state = UploadState::Completing(plan.completion.clone());
        Ok(plan)
    }

    async fn plan(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: RowUploadId,
        request: Request<'_>,
    ) -> Result<Plan, Unclaimed> {
        let upload = self.stored_upload(bucket, key, id);
        let (mut upload, (parts, _)) = try_join(upload, stored_parts(&self.coordinator, id, 0, usize::MAX)).await?;
        self.note_versioning(bucket, &mut upload).await?;
        let fingerprint = self.request_digest(&upload, request.asked);
        match upload.row.state.clone() {
            UploadState::Open => match self.assembled((bucket, key), upload, &parts, request).await {
                // Parts go with their upload, which may have been given up after its row was read.
                Err(error @ StoreError::InvalidPart { .. }) => {
                    match self.stored_upload(bucket, key, id).await?.row.state {
                        UploadState::Aborted => Err(Unclaimed::Failed(StoreError::NoSuchUpload)),
                        UploadState::Open | UploadState::Completing(_) | UploadState::Completed(_) => Err(error.into()),
                    }
                }
                Ok(plan) => {
                    let admitted = self
                        .quotas
                        .admit_completed(bucket, key, plan.completion.object.size)
                        .await?;
                    Ok(Plan { admitted, ..plan })
                }
                Err(error) => Err(error.into()),
            },
            UploadState::Completing(begun) if begun.asked == fingerprint => {
                Ok(self.resumed(bucket, key, upload, begun).await?)
            }
            UploadState::Completed(completion) if completion.asked == fingerprint => {
                Err(Unclaimed::Completed(completion))
            }
            UploadState::Completing(_) => Err(Unclaimed::Failed(StoreError::SlowDown)),
            UploadState::Completed(_) | UploadState::Aborted => Err(Unclaimed::Failed(StoreError::NoSuchUpload)),
        }
    }

    /// Marks the row that a claim will write if the bucket has versioning, so that the collector looks for the upload's versions.
    async fn note_versioning(&self, bucket: &BucketInfo, upload: &mut StoredUpload) -> Result<(), StoreError> {
        if self.buckets.versioning(bucket).await?.is_some() {
            upload.row.headers.insert(Upload::VERSIONED.to_owned(), String::new());
        }
        Ok(())
    }

    /// Plans the completion of an open upload.
    async fn assembled(
        &self,
        (bucket, key): (&BucketInfo, &ObjectKey),
        mut upload: StoredUpload,
        stored: &Parts,
        request: Request<'_>,
    ) -> Result<Plan, StoreError> {
        let row = BucketIndex::of(bucket).object(key).address.key;
        let (object, pages) = self.assemble((key, &row), &upload, stored, request).await?;
        let (stamp, until) = self.claim_stamp((bucket, key), &mut upload, Stamp::ZERO).await;
        let completion = Completion {
            op: self.coordinator.fresh_op(),
            asked: self.request_digest(&upload, request.asked),
            object,
            stamp,
            until,
        };
        Ok(Plan {
            upload,
            completion,
            pages,
            admitted: Admitted::default(),
        })
    }

    /// Takes over what somebody else began. Their claim may be all that they stored.
    async fn resumed(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        mut upload: StoredUpload,
        begun: Completion,
    ) -> Result<Plan, StoreError> {
        if !self.has_pages(&begun.object).await? {
            if self.outlive(bucket, key, &upload, &begun).await? == Outlived::Void {
                self.move_upload(&upload, self.coordinator.fresh_op(), UploadState::Open)
                    .await?;
            }
            return Err(StoreError::SlowDown);
        }
        let (stamp, until) = self.claim_stamp((bucket, key), &mut upload, begun.stamp).await;
        let completion = Completion { stamp, until, ..begun };
        let pages = Vec::new();
        Ok(Plan {
            upload,
            completion,
            pages,
            // It had room when it was begun.
            admitted: Admitted::default(),
        })
    }

    async fn has_pages(&self, object: &Object) -> Result<bool, StoreError> {
        let Body::Paged(pages) = &object.body else {
            return Ok(true);
        };
        let numbers = (0_u32..).take(pages.page_bytes.len());
        let targets = numbers.map(|number| Target::of(Address::manifest(pages.manifest, number)));
        let looks = targets.map(|target| async move { self.coordinator.read(&target, Fetch::Head).await });
        let found = try_join_all(looks).await.map_err(read_failed)?;
        Ok(found.iter().all(|page| page.live().is_some()))
    }

    /// The stamp of a claim, which no other try has, and the time until which it counts. It is above those of all earlier
    /// tries, by whomever: what a minority took of them must not come back over what this one writes. The upload's row
    /// keeps the latest time of all tries: clocks differ, and an earlier try may be the one that sleeps.
    async fn claim_stamp(
        &self,
        (bucket, key): (&BucketInfo, &ObjectKey),
        upload: &mut StoredUpload,
        above: Stamp,
    ) -> (Stamp, u64) {
        let row = BucketIndex::of(bucket).object(key).address;
        let above = match self.coordinator.deadline_extension_us(&row).await {
            0 => above,
            extension_us => above.max(Stamp::new(self.coordinator.latest_us().saturating_add(extension_us), 0)),
        };
        let valid_us = self.coordinator.limits.completion_valid_ms.saturating_mul(1000);
        let stamp = self.coordinator.stamp(above);
        upload.row.until = upload.row.until.max(stamp.time.saturating_add(valid_us));
        (stamp, upload.row.until)
    }

    /// Writes the object, and says so in the upload row; only then is the client answered. A claim carries a stamp of
    /// its own: a coordinator whose claim was taken over can neither answer nor overwrite.
    async fn write_completed(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        mut plan: Plan,
        condition: &WriteCondition,
    ) -> Result<Completed, StoreError> {
        const TRIES: usize = 3;
        let began = plan.completion.stamp;
        for number in 0..TRIES {
            match self.carry_out(bucket, key, &plan, began, condition).await {
                Ok(version) => return Ok((plan.completion.object, plan.pages, version)),
                // Something newer stands there: with a later stamp the object takes its place, as a PUT would.
                Err(Unfinished::Failed(StoreError::OutcomeUnknown)) if condition.is_none() => {
                    plan = self
                        .claim_again(bucket, key, plan)
                        .await
                        .map_err(|_| StoreError::OutcomeUnknown)?;
                }
                // That the bucket is gone is said of all tries, other failures of the last alone.
                Err(Unfinished::Failed(error)) if number == 0 || error == StoreError::NoSuchBucket => {
                    return Err(error);
                }
                Err(Unfinished::Failed(_)) => return Err(StoreError::OutcomeUnknown),
                Err(Unfinished::Refused(current)) => {
                    self.move_upload(&plan.upload, self.coordinator.fresh_op(), UploadState::Open)
                        .await?;
                    condition.holds(current.as_ref())?;
                    return Err(StoreError::PreconditionFailed);
                }
            }
        }
        Err(StoreError::OutcomeUnknown)
    }

    async fn carry_out(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        plan: &Plan,
        began: Stamp,
        condition: &WriteCondition,
    ) -> Result<Option<VersionId>, Unfinished> {
        let (upload, completion) = (&plan.upload, &plan.completion);
        let mut version = None;
        let written = async {
            if upload.row.is_versioned() {
                match Box::pin(self.add_completed_version(bucket, key, completion, condition)).await? {
                    Added::Version(id) => version = Some(id),
                    Added::Refused(current) => return Err(Unfinished::Refused(current)),
                }
            } else {
                match self.write_claimed(bucket, key, completion, began, condition).await? {
                    Committed::Done(_) => {}
                    Committed::Refused(current) => return Err(Unfinished::Refused(current)),
                    Committed::Versioned => return Err(Unfinished::Failed(StoreError::OutcomeUnknown)),
                }
            }
            Ok(upload.moved_to(UploadState::Completed(completion.clone())))
        };
        let op = self.coordinator.fresh_op();
        match self
            .coordinator
            .swap_when(&upload.target, op, u64::MAX, written)
            .await?
        {
            Swapped::Written(_) => Ok(version),
            // Taken over, or given up, after it was written.
            Swapped::Refused(_) => Err(Unfinished::Failed(StoreError::OutcomeUnknown)),
        }
    }

    /// Renews a claim that is still this try's, with a later stamp.
    async fn claim_again(&self, bucket: &BucketInfo, key: &ObjectKey, mut plan: Plan) -> Result<Plan, StoreError> {
        self.note_versioning(bucket, &mut plan.upload).await?;
        (plan.completion.stamp, plan.completion.until) = self
            .claim_stamp((bucket, key), &mut plan.upload, plan.completion.stamp)
            .await;
        let (op, state) = (
            self.coordinator.fresh_op(),
            UploadState::Completing(plan.completion.clone()),
        );
        let moved = self.move_upload(&plan.upload, op, state.clone()).await?;
        plan.upload.op = moved.ok_or(StoreError::SlowDown)?;
        plan.upload.row.state = state;
        Ok(plan)
    }

    async fn write_claimed(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        completion: &Completion,
        began: Stamp,
        condition: &WriteCondition,
    ) -> Result<Committed, StoreError> {
        let (stamp, until_us) = (completion.stamp, completion.until);
        let commit = Commit {
            bucket,
            key,
            op: completion.op,
            content: Content::Value(object_row(completion.object.clone())),
            cause: ChangeCause::CompleteUpload,
            mode: match condition.is_none() {
                true => CommitMode::Claimed { stamp, first: began },
                false => CommitMode::Request { condition, until_us },
            },
        };
        self.committer.commit(commit).await?.finish()
    }

    /// A repeat of a completed completion: the same answer, as long as its object is the current one or, with
    /// versioning, as long as its version exists.
    async fn answer_again(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        completion: Completion,
    ) -> Result<Completed, StoreError> {
        let is_versioned = self.buckets.versioning(bucket).await?.is_some();
        if is_versioned && let Earlier::Stored(id) = self.earlier_tries(bucket, key, completion.object.version).await? {
            return Ok((completion.object, Vec::new(), Some(id)));
        }
        let found = self
            .coordinator
            .read(&BucketIndex::of(bucket).object(key), Fetch::Head)
            .await
            .map_err(read_failed)?;
        match found.accepted {
            Some(accepted) if accepted.op == completion.op => {
                Ok((completion.object, Vec::new(), is_versioned.then_some(VersionId::Null)))
            }
            Some(_) | None => Err(StoreError::NoSuchUpload),
        }
    }
}
