//! Copies an object: by adding references to its blocks if possible, and otherwise by writing its data again.

use futures_util::future::try_join_all;
use trellis_cluster::BlockError;
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{ObjectInfo, ObjectKey};
use trellis_s3api::store::annotations::AnnotationDirective;
use trellis_s3api::store::{CopyObject, Origin, PutObject, read_whole};
use trellis_spec::row::{Block, BlockReference, Body, Object};

use super::annotations::CopiedAnnotations;
use super::envelope::Sealing;
use super::locate::ObjectRef;
use super::{Destination, Objects, OpenObject, Writer, attributes};
use crate::body::ingest::{Owner, block_failed};
use crate::common::cause::ChangeCause;
use crate::common::support::{CoordinatorExt, deadline_for};

impl Objects {
    /// Writes an object with the bytes of `source`.
    #[boxed]
    pub async fn copy(
        &self,
        origin: &Origin,
        source: OpenObject,
        bucket: &BucketInfo,
        key: &ObjectKey,
        copy: CopyObject,
    ) -> Result<ObjectInfo, StoreError> {
        let cause = ChangeCause::Copy;
        let writer = Writer { origin, cause };
        let source_checksum = source.info.checksum;
        let keeps_checksum =
            copy.checksum.is_none() || copy.checksum == source_checksum.map(|sum| sum.value.algorithm());
        let mut owner = self.owner_of_new(bucket, key, Some(0)).await?;
        owner.until_us = deadline_for(&self.coordinator, &owner.row, Some(0)).await?;
        // The deadline of a copy that writes the bytes again.
        let mut rewriting = Owner {
            until_us: deadline_for(&self.coordinator, &owner.row, Some(source.row.size)).await?,
            ..owner.clone()
        };
        let annotations = CopiedAnnotations {
            source: source.annotations.clone(),
            metadata: &copy.metadata,
            checksum: copy.checksum,
            other_bytes: source.row.size,
        };
        let has_annotations = copy.annotations == AnnotationDirective::Copy
            && self.copy_annotations(&annotations, bucket, key, &mut rewriting).await?;
        let is_verified = source.envelope.is_none() || source.stream.is_some();
        let reused = if keeps_checksum && is_verified && source.key == copy.key {
            self.reuse(&owner, &source.row.body).await?
        } else {
            None
        };
        match reused {
            Some(body) => {
                self.encryption_keys.admit_encrypted(&copy.metadata).await?;
                let mut object = Object {
                    version: owner.version,
                    modified_ms: self.coordinator.creation_ms(),
                    size: source.row.size,
                    etag: source.info.etag.as_str().to_owned(),
                    headers: attributes::to_headers(&copy.metadata),
                    body,
                };
                let sealing = source.key.as_ref().zip(source.stream);
                let sealing = sealing.and_then(|(key, stream)| Sealing::new(key, stream));
                let row = ObjectRef::current(bucket, key).envelope_row();
                self.envelopes
                    .finish_object(&row, &mut object, source_checksum, &[], sealing);
                let destination = Destination::new(owner, has_annotations);
                let mut info = self
                    .write_object(writer, bucket, key, object, &copy.condition, &destination)
                    .await?;
                // The row may hold the checksum only in encrypted form.
                info.checksum = info.checksum.or(source_checksum);
                Ok(info)
            }
            None => {
                let put = PutObject {
                    metadata: copy.metadata,
                    condition: copy.condition,
                };
                let body = read_whole(source, copy.checksum).encrypted(copy.key.as_ref());
                self.put(
                    writer,
                    bucket,
                    key,
                    put,
                    body,
                    Destination::new(rewriting, has_annotations),
                )
                .await
            }
        }
    }

    /// Shares a body with another owner by adding references. Returns `None` if the data must be written again, which
    /// is always the case for a body with a manifest, because pages and parts belong to a single version.
    async fn reuse(&self, owner: &Owner, body: &Body) -> Result<Option<Body>, StoreError> {
        match body {
            Body::Inline(_) => Ok(Some(body.clone())),
            Body::Blocks(blocks) => self.refer(owner, blocks).await,
            Body::Paged(_) => Ok(None),
        }
    }

    async fn refer(&self, owner: &Owner, blocks: &[Block]) -> Result<Option<Body>, StoreError> {
        let references = blocks.iter().map(|block| {
            let Owner { row, version, until_us } = owner.clone();
            let reference = BlockReference {
                block: block.name,
                owner: row,
                version,
                until: until_us,
            };
            self.coordinator.refer_block(reference, block.length)
        });
        match try_join_all(references).await {
            Ok(stored) => Ok(Some(Body::Blocks(
                stored.into_iter().map(|stored| stored.block()).collect(),
            ))),
            Err(BlockError::NeedData | BlockError::Missing) => Ok(None),
            Err(error @ (BlockError::Unreached | BlockError::Full | BlockError::Busy)) => Err(block_failed(error)),
        }
    }
}
