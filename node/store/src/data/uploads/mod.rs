//! Multipart uploads: creating and aborting them, and storing and listing their parts.
//!
//! An upload's row is stored with the object rows of its bucket, and changes state only by compare-and-swap. Each write
//! of a part is a separate immutable row in the upload's own partition. [`trellis_spec::upload`] makes the decisions.

pub mod assembly;
mod claim_stamp;
pub(crate) mod complete;
mod part;
mod versioned;

use std::sync::Arc;

use trellis_cluster::{ClusterError, Coordinator, Swapped, Target, extended_row};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::access::owner_of;
use trellis_s3api::bucket::{AccessKey, BucketInfo};
use trellis_s3api::encryption::{AttributeKey, BodyKey, CustomerKey, is_authenticated, is_encrypted};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{Metadata, ObjectKey, Timestamp};
use trellis_s3api::store::multipart::PartInfo;
use trellis_s3api::store::scan::{UploadId, UploadInfo};
use trellis_s3api::store::{NewUpload, Origin, PartPage, Rest};
use trellis_spec::block::Finding;
use trellis_spec::register::{Accepted, Content, Fetch, OpId};
use trellis_spec::row::{
    Base, Guard, Row, Swap, Upload, UploadId as RowUploadId, UploadState, VersionId, VersionedKey,
};
use trellis_spec::upload::{AbortStep, FenceOutcome, state_after_fence};

use crate::buckets::Buckets;
use crate::buckets::quota::Quotas;
use crate::common::ids::{format_upload_id, parse_upload_id};
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::data::body::parts::{StoredPart, newest_part, stored_parts};
use crate::data::commit::Committer;
use crate::data::object::attributes;
use crate::data::object::envelope::{Envelopes, open_checksums, part_stream};
use crate::encryption::keyring::EncryptionKeys;
use crate::{read_failed, write_failed};

/// An upload's row, with its address and the operation that wrote it.
pub struct StoredUpload {
    pub id: RowUploadId,
    pub target: Target,
    pub row: Upload,
    pub op: OpId,
    /// When the row was written, in microseconds by the writer's clock. Never used for ordering.
    pub(crate) written_us: u64,
}

impl StoredUpload {
    fn of(id: RowUploadId, target: Target, accepted: &Accepted<Row>) -> Option<Self> {
        Some(StoredUpload {
            id,
            target,
            row: accepted.content.live()?.upload()?.clone(),
            op: accepted.op,
            written_us: accepted.ballot.time,
        })
    }

    /// The swap that changes the upload's state, if its row has not changed since it was read.
    pub(crate) fn swap_to_state(&self, state: UploadState) -> Swap {
        let row = Upload { state, ..self.row.clone() };
        Swap { guard: Guard::WrittenBy(self.op), content: Content::Value(upload_row(row)) }
    }
}

/// Multipart uploads and their parts.
pub struct Uploads {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub encryption_keys: Arc<EncryptionKeys>,
    pub(crate) envelopes: Arc<Envelopes>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) committer: Arc<Committer>,
}

impl Uploads {
    /// Creates a multipart upload.
    #[boxed]
    pub(crate) async fn create_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        request: NewUpload,
    ) -> Result<UploadId, StoreError> {
        let id = RowUploadId(self.coordinator.env.random_id());
        let mut headers = attributes::to_headers(&request.metadata);
        attributes::put_upload_checksum(&mut headers, request.checksum);
        let initiator = origin.caller.as_str().to_owned();
        let upload = Upload {
            initiated_ms: self.coordinator.creation_ms().await.map_err(write_failed)?,
            initiator,
            headers,
            state: UploadState::Open,
            until: 0,
        };
        let target = BucketIndex::of(bucket).upload(key, id);
        let content = Content::Value(upload_row(upload));
        match self.coordinator.write_once(&target, self.coordinator.fresh_op(), content, u64::MAX).await {
            Ok(_) => Ok(format_upload_id(id)),
            Err(ClusterError::Gated) => Err(self.buckets.closed_gate_error(bucket).await),
            Err(error) => Err(write_failed(error)),
        }
    }

    /// Reads the upload's row from a quorum.
    pub async fn stored_upload(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: RowUploadId,
    ) -> Result<StoredUpload, StoreError> {
        let target = BucketIndex::of(bucket).upload(key, id);
        let found = match self.coordinator.read_row(&target, Fetch::Metadata).await {
            Ok(found) => found,
            Err(ClusterError::Gated) => return Err(self.buckets.closed_gate_error(bucket).await),
            Err(error) => return Err(read_failed(error)),
        };
        self.buckets.check_gate(bucket, found.gate).await?;
        let upload = found.accepted.and_then(|accepted| StoredUpload::of(id, target, &accepted));
        upload.ok_or(StoreError::NoSuchUpload)
    }

    /// The metadata with which an upload was created, whatever its state.
    #[boxed]
    pub(crate) async fn metadata_of_upload(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
    ) -> Result<Metadata, StoreError> {
        let id = parse_upload_id(upload).ok_or(StoreError::NoSuchUpload)?;
        let stored = self.stored_upload(bucket, key, id).await?;
        Ok(attributes::to_metadata(&stored.row.headers))
    }

    /// At most `limit` parts with numbers above `after`.
    #[boxed]
    pub(crate) async fn parts_page(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        after: u16,
        limit: usize,
        customer: Option<&CustomerKey>,
    ) -> Result<PartPage, StoreError> {
        let id = parse_upload_id(upload).ok_or(StoreError::NoSuchUpload)?;
        let (parts, rest) = stored_parts(&self.coordinator, id, after, limit).await?;
        // The row is read after the parts, because some of them may already have been collected with their upload.
        let stored = self.stored_upload(bucket, key, id).await?;
        if !stored.row.is_unfinished() {
            return Err(StoreError::NoSuchUpload);
        }
        let rest = if parts.len() > limit { Rest::More } else { rest };
        let body_key = if is_authenticated(&stored.row.headers) {
            self.envelopes.available_key(&stored.row.headers, customer).await?
        } else {
            None
        };
        let attribute_key = body_key.as_ref().and_then(BodyKey::attribute_key);
        let parts = parts
            .values()
            .take(limit)
            .filter_map(|writes| newest_part(writes))
            .map(|part| self.part_info(&stored, part, attribute_key.as_ref()))
            .collect::<Result<_, _>>()?;
        Ok(PartPage { upload: upload_info(key, &stored), parts, rest })
    }

    /// A part as clients see it. Checksums that are stored encrypted are omitted without the upload's `key`.
    fn part_info(
        &self,
        upload: &StoredUpload,
        part: &StoredPart,
        key: Option<&AttributeKey>,
    ) -> Result<PartInfo, StoreError> {
        let mut info = part.info.clone();
        if is_authenticated(&upload.row.headers) {
            let stream = part_stream(part.op, info.number);
            self.envelopes.verify_part(upload.id, &stream, (info.size, info.etag.as_str()), &part.checksums)?;
            info.etag = self.envelopes.etags.decrypt(info.etag.as_str());
            if let Some(key) = key {
                info.checksums = attributes::checksums(&open_checksums(key, &stream, &part.checksums)?);
            }
        }
        Ok(info)
    }

    /// Aborts an upload.
    #[boxed]
    pub(crate) async fn abort(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
    ) -> Result<(), StoreError> {
        let id = parse_upload_id(upload).ok_or(StoreError::NoSuchUpload)?;
        let stored = self.stored_upload(bucket, key, id).await?;
        self.abort_stored(&stored).await
    }

    /// Aborts an upload if its row has not changed since it was read.
    pub(super) async fn abort_stored(&self, stored: &StoredUpload) -> Result<(), StoreError> {
        let state = match stored.row.abort_step::<NodeRules>() {
            AbortStep::Abort => UploadState::Aborted,
            AbortStep::Fence(completion) => {
                state_after_fence::<NodeRules>(completion, self.fence_completion(stored).await?)
            }
            AbortStep::Finished => return Err(StoreError::NoSuchUpload),
        };
        let is_abort = state == UploadState::Aborted;
        match self.change_state(stored, self.coordinator.fresh_op(), state).await? {
            _ if !is_abort => Err(StoreError::NoSuchUpload),
            Some(_) => Ok(()),
            None => Err(StoreError::SlowDown),
        }
    }

    /// Ensures that an interrupted completion has either taken effect or never will. Fails with
    /// [`StoreError::SlowDown`] before its deadline, because it may still be in progress.
    pub(crate) async fn fence_completion(&self, upload: &StoredUpload) -> Result<FenceOutcome, StoreError> {
        let version = VersionId(upload.id.0);
        let until = upload.row.deadline();
        let skew_us = self.coordinator.limits.clock_skew_max_ms.saturating_mul(1000);
        // A deadline far in the future is not waited for. Fencing early is safe; it can only make the completion fail.
        if self.coordinator.due_us() <= until.saturating_add(skew_us) && !self.coordinator.is_far_ahead(until) {
            return Err(StoreError::SlowDown);
        }
        for row in upload.row.written_rows::<NodeRules>(&upload.target.address) {
            let outcome = match VersionedKey::of_attempt_log(&row.key, 0) {
                Some(_) => {
                    let outcome = self.coordinator.fence_attempt_log(&row, version, until).await;
                    outcome.ok_or(StoreError::SlowDown)?
                }
                None => match self.coordinator.inquire(&row, version, until).await {
                    Finding::Dead(_) => FenceOutcome::Void,
                    Finding::Alive(_) => FenceOutcome::Written,
                    Finding::NoQuorum => return Err(StoreError::SlowDown),
                },
            };
            if outcome == FenceOutcome::Written {
                return Ok(outcome);
            }
        }
        Ok(FenceOutcome::Void)
    }

    /// Changes an upload's state if its row has not changed since it was read. Returns `op` on success.
    pub async fn change_state(
        &self,
        upload: &StoredUpload,
        op: OpId,
        state: UploadState,
    ) -> Result<Option<OpId>, StoreError> {
        let swap = upload.swap_to_state(state);
        match self.coordinator.swap_row(&upload.target, op, swap, u64::MAX).await {
            Ok(Swapped::Written(_)) => Ok(Some(op)),
            Ok(Swapped::Refused(_)) => Ok(None),
            Err(error) => Err(write_failed(error)),
        }
    }
}

/// The row of an upload. Releases that do not support encryption cannot read the row of an encrypted upload.
fn upload_row(upload: Upload) -> Row {
    if is_encrypted(&upload.headers) { extended_row(Base::Upload(upload)) } else { Row::Upload(upload) }
}

/// Converts an upload's row to its description for clients.
pub(crate) fn upload_info(key: &ObjectKey, upload: &StoredUpload) -> UploadInfo {
    UploadInfo {
        key: key.clone(),
        id: format_upload_id(upload.id),
        initiated: Timestamp::from_ms(upload.row.initiated_ms),
        checksum: attributes::upload_checksum(&upload.row.headers),
        storage_class: attributes::storage_class(&upload.row.headers),
        initiator: Some(AccessKey(upload.row.initiator.clone())),
        owner: owner_of(&attributes::to_metadata(&upload.row.headers)),
    }
}
