//! Stores one part of a multipart upload.
//!
//! The body of a part needs only the upload's checksum algorithm and encryption, which never change. If a nearby replica
//! has them, the body is stored while a quorum confirms that the upload is open. The part's row is written only after that.
//! Otherwise the blocks are garbage, as they are if the upload is aborted during the transfer.

use std::ops::Range;

use futures_util::future::try_join;
use trellis_cluster::{Swapped, Target};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::encryption::is_encrypted;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::Timestamp;
use trellis_s3api::store::PartTarget;
use trellis_s3api::store::multipart::{PartInfo, encrypt_part, prepare_part};
use trellis_spec::register::Content;
use trellis_spec::row::{Address, Part, Row, Upload, UploadId};
use trellis_spec::upload::next_sequence;

use super::{StoredUpload, Uploads, upload_info};
use crate::common::ids::parse_upload_id;
use crate::common::index::BucketIndex;
use crate::common::support::{CoordinatorExt, deadline_for};
use crate::data::body::ingest::{BlockOwner, StoredBody};
use crate::data::body::overlap::store_internal;
use crate::data::body::parts::{newest_part, parts_between};
use crate::data::body::share::StoredRange;
use crate::data::body::timeout::UploadTimeout;
use crate::data::object::envelope::{EnvelopeParams, part_stream};
use crate::data::object::{OpenObject, attributes};
use crate::write_failed;

/// The earlier writes of a part number.
#[derive(Clone, Copy)]
struct Predecessors {
    /// The sequence number that follows theirs.
    next_sequence: u32,
    /// The size of the newest one.
    replaced_bytes: u64,
}

/// Whether two values of an upload's row prescribe the same for its parts.
fn has_same_headers(first: &Upload, second: &Upload) -> bool {
    // A completion can add this flag.
    let is_fixed = |(name, _): &(&String, &String)| *name != Upload::VERSIONED;
    (first.headers.iter().filter(is_fixed)).eq(second.headers.iter().filter(is_fixed))
}

impl Uploads {
    /// Stores a part as a new immutable row. The newest row with a given part number takes precedence. `source` is
    /// the origin of a copied part.
    #[boxed]
    pub(crate) async fn store_part(
        &self,
        bucket: &BucketInfo,
        part: &PartTarget,
        mut body: Incoming,
        source: Option<StoredRange>,
    ) -> Result<PartInfo, StoreError> {
        let id = parse_upload_id(&part.upload).ok_or(StoreError::NoSuchUpload)?;
        let (upload, predecessors) = self.start_part(bucket, part, id, body.declared_size()).await?;
        prepare_part(&upload_info(&part.key, &upload), &mut body)?;
        let op = self.coordinator.fresh_op();
        let version = self.coordinator.fresh_version();
        let metadata = attributes::to_metadata(&upload.row.headers);
        encrypt_part(&*self.encryption_keys, &metadata, version.0, &mut body).await?;
        let stream = part_stream(op, part.number);
        let envelope_params = body.set_stream(&stream).and_then(|key| EnvelopeParams::new(key, stream));
        let row = Address::part(upload.id, part.number, op);
        let until_us = deadline_for(&self.coordinator, &row, body.declared_size()).await?;
        self.coordinator.record_bucket_of_part(&row, BucketIndex::of(bucket).id());
        let owner = BlockOwner { row, version, until_us };
        let timeout = UploadTimeout::new(&self.coordinator, &owner, body.declared_size());
        let source = source.filter(|_| !is_encrypted(&upload.row.headers));
        // The part that this one replaces may not be known yet, so a rejection is not final.
        let reserve = |size| async move { Ok(self.quotas.reserve_part(bucket, part, size, 0).await.ok()) };
        let store_body = store_internal(&self.coordinator, &owner, (body, source), reserve);
        let confirm = async {
            match predecessors {
                Some(predecessors) => self.renew(&upload).await.map(|()| predecessors),
                None => self.confirm_guess(bucket, part, &upload).await,
            }
        };
        let ((StoredBody { body, digests }, quota_permit), predecessors) = try_join(store_body, confirm).await?;
        timeout.check()?;
        let info = PartInfo::new(
            part.number,
            Timestamp::from_ms(self.coordinator.creation_ms().await.map_err(write_failed)?),
            &digests,
        );
        let mut row = Part {
            upload: upload.target.address.clone(),
            number: part.number,
            version: owner.version,
            turn: predecessors.next_sequence,
            modified_ms: info.modified.ms(),
            size: digests.size,
            etag: info.etag.as_str().to_owned(),
            checksums: attributes::from_checksums(&info.checksums),
            body,
        };
        if let Some(envelope_params) = &envelope_params {
            self.envelopes.seal_part(upload.id, &mut row, envelope_params);
        }
        let content = Content::Value(Row::Part(row));
        let target = Target::of(owner.row);
        let _quota_permit = match quota_permit.flatten() {
            Some(permit) => permit,
            None => {
                let replaced_bytes = predecessors.replaced_bytes;
                self.quotas.reserve_part(bucket, part, info.size, replaced_bytes).await?
            }
        };
        self.coordinator.write_once(&target, op, content, owner.until_us).await.map_err(write_failed)?;
        Ok(info)
    }

    /// Returns the upload of a part whose body may be read. Without predecessors, the upload is only a guess.
    async fn start_part(
        &self,
        bucket: &BucketInfo,
        part: &PartTarget,
        id: UploadId,
        size: Option<u64>,
    ) -> Result<(StoredUpload, Option<Predecessors>), StoreError> {
        let size_to_check = self.quotas.size_to_check(bucket, size).await?;
        let target = BucketIndex::of(bucket).upload(&part.key, id);
        if size_to_check.is_none()
            && let Some(row) = self.coordinator.guess_row(&target.address).await
            && let Some(upload) = StoredUpload::of(id, target, &row)
            && upload.row.accepts_parts()
        {
            return Ok((upload, None));
        }
        let (upload, predecessors) = self.read_open_upload(bucket, part, id).await?;
        if let Some(size) = size_to_check {
            self.quotas.reject_part_over_quota(bucket, part, size, predecessors.replaced_bytes).await?;
        }
        Ok((upload, Some(predecessors)))
    }

    async fn confirm_guess(
        &self,
        bucket: &BucketInfo,
        part: &PartTarget,
        guess: &StoredUpload,
    ) -> Result<Predecessors, StoreError> {
        let (upload, predecessors) = self.read_open_upload(bucket, part, guess.id).await?;
        if !has_same_headers(&guess.row, &upload.row) {
            return Err(StoreError::SlowDown);
        }
        self.renew(&upload).await?;
        Ok(predecessors)
    }

    /// Reads an upload and the earlier writes of a part from quorums. Fails unless the upload accepts parts.
    #[boxed]
    async fn read_open_upload(
        &self,
        bucket: &BucketInfo,
        part: &PartTarget,
        id: UploadId,
    ) -> Result<(StoredUpload, Predecessors), StoreError> {
        let from = Address::parts_from(id, part.number);
        let to = Address::parts_from(id, part.number + 1);
        let earlier_parts = parts_between(&self.coordinator, id, from, to, usize::MAX);
        let (upload, (earlier_parts, _)) = try_join(self.stored_upload(bucket, &part.key, id), earlier_parts).await?;
        if !upload.row.accepts_parts() {
            return Err(StoreError::NoSuchUpload);
        }
        let replaced_part = earlier_parts.get(&part.number).and_then(|writes| newest_part(writes));
        let predecessors = Predecessors {
            next_sequence: next_sequence(earlier_parts.values().flatten().map(|part| part.sequence)),
            replaced_bytes: replaced_part.map_or(0, |part| part.info.size),
        };
        Ok((upload, predecessors))
    }

    /// Stores a part with a range of another object.
    pub(crate) async fn copy_part(
        &self,
        source: OpenObject,
        range: Range<u64>,
        bucket: &BucketInfo,
        part: &PartTarget,
    ) -> Result<PartInfo, StoreError> {
        let shared_range = source.plaintext_range(range.clone());
        let size = range.end - range.start;
        let body = Incoming::from_stream(source.bytes(range), size);
        self.store_part(bucket, part, body, shared_range).await
    }

    /// Rewrites an old upload row before a part is stored, so that the upload does not appear idle while the part is in
    /// flight. If the rewrite fails, the part is still stored.
    async fn renew(&self, upload: &StoredUpload) -> Result<(), StoreError> {
        let now_us = self.coordinator.creation_us();
        let periods = self.coordinator.limits.idle_periods();
        if periods.is_none_or(|periods| !periods.needs_renewal::<NodeRules>(now_us, upload.written_us)) {
            return Ok(());
        }
        let op = self.coordinator.fresh_op();
        let swap = upload.swap_to_state(upload.row.state.clone());
        // A rewrite is rare, so its future is boxed to keep the futures of other part uploads small.
        let rewrite = Box::pin(self.coordinator.swap_row(&upload.target, op, swap, u64::MAX));
        match rewrite.await {
            // Either another part has renewed the row, or the upload no longer accepts parts.
            Ok(Swapped::Refused(current)) => {
                match current.as_ref().and_then(|accepted| accepted.content.live()?.upload()) {
                    Some(current) if current.accepts_parts() => Ok(()),
                    Some(_) | None => Err(StoreError::NoSuchUpload),
                }
            }
            Ok(Swapped::Written(_)) | Err(_) => Ok(()),
        }
    }
}
