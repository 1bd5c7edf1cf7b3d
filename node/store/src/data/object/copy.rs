//! Copies an object. The copy shares the blocks of its source, unless it has to be encrypted differently.
//!
//! An object that is encrypted with AES-GCM has an [envelope](super::envelope), which binds it to its key in the
//! bucket, so the copy gets a new one.

use std::ops::Range;

use futures_util::future::join;
use trellis_cluster::version_of;
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::encryption::is_encrypted;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::store::annotations::{AnnotationDirective, AnnotationScan};
use trellis_s3api::store::{CopyObject, Origin, PutObject, Written, read_as_body};
use trellis_spec::row::{Body, Object, VersionId};
use trellis_spec::version::RowId;

use super::annotations::CopiedAnnotations;
use super::envelope::EnvelopeParams;
use super::locate::ObjectRef;
use super::{Destination, Objects, OpenObject, PartList, Writer, attributes};
use crate::common::cause::ChangeCause;
use crate::common::index::BucketIndex;
use crate::common::support::deadline_for;
use crate::data::body::share::{StoredRange, share};
use crate::data::body::timeout::UploadTimeout;
use crate::write_failed;

impl OpenObject {
    /// Where a range of the object is stored, unless the object is encrypted.
    pub(crate) fn plaintext_range(&self, range: Range<u64>) -> Option<StoredRange> {
        (self.key.is_none() && !is_encrypted(&self.row.headers))
            .then(|| StoredRange { body: self.row.body.clone(), range })
    }
}

impl Objects {
    /// Opens the source of a copy, and meanwhile lists the annotations of the version that is probably current.
    #[boxed]
    pub(crate) async fn open_source<'a>(&'a self, current: ObjectRef<'a>) -> Result<OpenObject, StoreError> {
        let (source, unannotated) = join(self.open(current, PartList::Unneeded), self.guess_unannotated(current)).await;
        let mut source = source?;
        source.may_have_annotations = unannotated != Some(source.row.version);
        Ok(source)
    }

    /// The version that a nearby replica has, if a quorum lists no annotations for it. The annotations that a version
    /// starts with are stored before any replica has its row, so the listing cannot be too early for them.
    async fn guess_unannotated(&self, current: ObjectRef<'_>) -> Option<VersionId> {
        let index = BucketIndex::of(current.bucket);
        let address = match self.buckets.versioning(current.bucket).await.ok()? {
            Some(_) => index.versioned(current.key).row(RowId::Current),
            None => index.object(current.key).address,
        };
        let guess = self.coordinator.guess_row(&address).await?;
        let version = version_of(guess.content.live()?.clone())?.body.object()?.version;
        let prefix = index.annotations(current.key, version);
        let (rows, _) = self.annotation_rows(&prefix, &AnnotationScan::first(1)).await.ok()?;
        rows.is_empty().then_some(version)
    }

    /// Writes an object with the bytes of `source`.
    #[boxed]
    pub async fn copy(
        &self,
        origin: &Origin,
        source: Box<OpenObject>,
        bucket: &BucketInfo,
        key: &ObjectKey,
        copy: CopyObject,
    ) -> Result<Written, StoreError> {
        let cause = ChangeCause::Copy;
        let writer = Writer { origin, cause };
        let source_checksum = source.info.checksum;
        let keeps_checksum =
            copy.checksum.is_none() || copy.checksum == source_checksum.map(|checksum| checksum.value.algorithm());
        let mut owner = self.owner_of_new(bucket, key, Some(0)).await?;
        owner.until_us = deadline_for(&self.coordinator, &owner.row, Some(source.row.size)).await?;
        let annotations = CopiedAnnotations {
            source: source.annotations.clone(),
            metadata: &copy.metadata,
            checksum: copy.checksum,
            other_bytes: source.row.size,
        };
        let has_annotations = copy.annotations == AnnotationDirective::Copy
            && source.may_have_annotations
            && self.copy_annotations(&annotations, bucket, key, &mut owner).await?;
        let is_verified = source.envelope.is_none() || source.stream.is_some();
        // The copy of a multipart object has no parts, and therefore another ETag.
        let is_identical = keeps_checksum && is_verified && source.key == copy.key && source.info.etag.parts() == 0;
        let reused_body = match source.row.body.clone() {
            _ if !is_identical => None,
            body @ Body::Inline(_) => Some(body),
            body @ (Body::Blocks(_) | Body::Paged(_)) => {
                let range = 0..u64::MAX;
                let timeout = UploadTimeout::new(&self.coordinator, &owner, Some(source.row.size));
                let transfer = share(&self.coordinator, &owner, StoredRange { body, range });
                Some(timeout.limit(transfer).await?)
            }
        };
        match reused_body {
            Some(body) => {
                let mut object = Object {
                    version: owner.version,
                    modified_ms: self.coordinator.creation_ms().await.map_err(write_failed)?,
                    size: source.row.size,
                    etag: source.info.etag.as_str().to_owned(),
                    headers: attributes::to_headers(&copy.metadata),
                    body,
                };
                let envelope_params = source.key.as_ref().zip(source.stream);
                let envelope_params = envelope_params.and_then(|(key, stream)| EnvelopeParams::new(key, stream));
                let row = ObjectRef::current(bucket, key).envelope_row();
                self.envelopes.finish_object(&row, &mut object, source_checksum, &[], envelope_params);
                let destination = Destination::new(owner, has_annotations);
                let mut written =
                    self.write_object(writer, bucket, key, object, &copy.condition, (&destination, None)).await?;
                // The row may hold the checksum only in encrypted form.
                written.info.checksum = written.info.checksum.or(source_checksum);
                Ok(written)
            }
            None => {
                let put = PutObject { metadata: copy.metadata, condition: copy.condition, ..PutObject::default() };
                let shared_range = source.plaintext_range(0..source.row.size).filter(|_| copy.key.is_none());
                let body = read_as_body(source, copy.checksum).encrypted(copy.key.as_ref());
                let destination = Destination::new(owner, has_annotations);
                self.put(writer, bucket, key, put, (body, shared_range), destination).await
            }
        }
    }
}
