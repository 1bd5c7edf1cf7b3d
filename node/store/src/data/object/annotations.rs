//! Annotations: named values that clients attach to an object. Each is a separate row, keyed by the object's version.
//!
//! A request that replaces or deletes an object does not touch them, and the garbage collector removes them once their
//! version no longer exists. A copy gets its annotations before its own row, so that it is never seen without them.
//!
//! The *text* of an annotation is its content, which is stored like an object. Before an annotation of a locked version
//! is returned, its row is [sealed](super::annotation_rows): it is rewritten, so that changes still in flight fail.

use futures_util::{StreamExt, TryStreamExt, stream};
use trellis_cluster::Span;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::checksum::Algorithm;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::Bypass;
use trellis_s3api::object::{Metadata, ObjectInfo, ObjectKey};
use trellis_s3api::settings::quota::Usage;
use trellis_s3api::store::Origin;
use trellis_s3api::store::annotations::{
    Annotation, AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation, prepare_copy, seal,
};
use trellis_s3api::store::scan::Page;
use trellis_spec::register::{Accepted, Content, Fetch};
use trellis_spec::row::{Address, Annotation as AnnotationRow, NeededBy, Object, Row, VersionId, successor};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::annotation::Protection;

use super::annotation_rows::{AnnotationChange, AnnotationRows, text_in};
use super::envelope::EnvelopeParams;
use super::locate::{ObjectRef, with_version};
use super::{Objects, OpenObject, attributes};
use crate::common::cause::ChangeCause;
use crate::common::index::BucketIndex;
use crate::common::support::{CoordinatorExt, deadline_for};
use crate::data::body::ingest::{BlockOwner, StoredBody, ingest};
use crate::data::body::timeout::UploadTimeout;
use crate::data::versions::convert::stored_bypass;
use crate::{read_failed, write_failed};

/// The number of annotations that a copy writes, or a listing seals, concurrently.
const CONCURRENT_ROWS: usize = 8;

/// The version whose annotation is written.
struct AnnotatedVersion<'a> {
    bucket: &'a BucketInfo,
    /// The row of the object.
    object: Address,
    version: VersionId,
    rows: &'a AnnotationRows,
    /// The deadline for writing the version: it is never proposed under a [stamp](trellis_spec::stamp) with a later
    /// time.
    until_us: u64,
    /// The client's request. A copy has none, because its version is not visible yet.
    change: Option<&'a AnnotationChange<'a>>,
}

/// The annotations that a copy gets.
pub(super) struct CopiedAnnotations<'a> {
    /// The annotations of the source.
    pub(super) source: AnnotationRows,
    /// The metadata of the copy, which determine their encryption.
    pub(super) metadata: &'a Metadata,
    pub(super) checksum: Option<Algorithm>,
    /// The number of bytes that the copy writes in addition to the annotations.
    pub(super) other_bytes: u64,
}

/// Live annotation rows, and whether more follow.
type RowPage = (Vec<(AnnotationName, Accepted<Row>)>, bool);

impl Objects {
    /// Writes an annotation of a version.
    #[boxed]
    pub async fn annotate<'a>(
        &'a self,
        origin: &'a Origin,
        object_ref: ObjectRef<'a>,
        put: PutAnnotation,
        text: Incoming,
        bypass: Bypass,
    ) -> Result<ObjectInfo, StoreError> {
        self.coordinator.record_client_operation();
        let ObjectRef { bucket, key, .. } = object_ref;
        let located = self.locate(object_ref, Fetch::Metadata).await?;
        let object = &located.object;
        let version = located.version;
        put.object.holds(Some(&self.envelopes.etags.decrypt(&object.etag)))?;
        let change = AnnotationChange::new(object_ref, &located, &put.name, stored_bypass(bypass));
        let parent = AnnotatedVersion {
            bucket,
            object: located.row(object_ref),
            version: object.version,
            rows: &change.rows,
            until_us: self.coordinator.until_us(Some(0)),
            change: Some(&change),
        };
        let (metadata, text) = seal(&*self.encryption_keys, &attributes::to_metadata(&object.headers), text).await?;
        let op = self.coordinator.fresh_op();
        let id = version.map(|(id, _)| id);
        let event = self
            .notifier
            .record_change(bucket, (key, id), op, Some(object), ChangeCause::PutAnnotation.by(origin))
            .await?;
        match self.write_text(&parent, &put.name, metadata, text).await {
            Ok((info, stamp)) => {
                event.report_committed(stamp);
                Ok(with_version(info, version))
            }
            Err(error @ (StoreError::ObjectLocked | StoreError::TooManyAnnotations)) => {
                event.report_aborted();
                Err(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Stores the content of an annotation, and then writes its row.
    #[boxed]
    async fn write_text(
        &self,
        parent: &AnnotatedVersion<'_>,
        name: &AnnotationName,
        metadata: Metadata,
        mut text: Incoming,
    ) -> Result<(ObjectInfo, Stamp), StoreError> {
        let target = parent.rows.target(name);
        let bytes = text.declared_size().unwrap_or_default();
        let growth = Usage { objects: 0, bytes };
        let _quota_permit = self.quotas.admit_row(parent.bucket, &target, growth).await?;
        let owner = BlockOwner {
            row: target.address.clone(),
            version: self.coordinator.fresh_version(),
            until_us: deadline_for(&self.coordinator, &target.address, Some(bytes)).await?,
        };
        let stream = owner.version.0;
        let envelope_params = text.set_stream(&stream).and_then(|key| EnvelopeParams::new(key, stream));
        let timeout = UploadTimeout::new(&self.coordinator, &owner, Some(bytes));
        let StoredBody { body, digests } = timeout.limit(ingest(&self.coordinator, &owner, text, None)).await?;
        timeout.check()?;
        let text = self.new_object(&owner.row.key, owner.version, &metadata, (body, &digests), envelope_params).await?;
        let info = ObjectInfo { checksum: digests.object_checksum(), ..self.envelopes.describe(&text, &[]) };
        let needed_by =
            NeededBy::Version { row: parent.object.clone(), version: parent.version, until: parent.until_us };
        let content = Content::Value(Row::Annotation(AnnotationRow { needed_by, text }));
        let current_row = match parent.change {
            Some(_) => self.annotation_row(&target, Fetch::Metadata).await?,
            None => None,
        };
        let permit = self.encryption_keys.permit(|| owner.row, &content, owner.until_us).await?;
        let write_result = match parent.change {
            Some(change) => {
                let result = self.change_annotation(change, current_row, &content, permit.until_us).await;
                result.map(Option::unwrap_or_default)
            }
            None => {
                let op = self.coordinator.fresh_op();
                let write_result = self.coordinator.write_row(&target, op, content, permit.until_us).await;
                write_result.map_err(write_failed)
            }
        };
        // A rejected write can no longer take effect, so its outcome is known too.
        let is_decided = matches!(write_result, Ok(_) | Err(StoreError::ObjectLocked | StoreError::TooManyAnnotations));
        permit.finish(&is_decided.then_some(()).ok_or(()));
        Ok((info, write_result?))
    }

    /// Opens an annotation for reading.
    #[boxed]
    pub(crate) async fn open_annotation<'a>(
        &'a self,
        object_ref: ObjectRef<'a>,
        name: &AnnotationName,
    ) -> Result<OpenObject, StoreError> {
        self.coordinator.record_client_operation();
        let located = self.locate(object_ref, Fetch::Metadata).await?;
        let rows = AnnotationRows::of(object_ref, &located);
        let text = self.sealed_text(&rows, name, Fetch::Full).await?;
        let reader = self.open_text(rows, name, text.ok_or(StoreError::NoSuchAnnotation)?);
        let info = with_version(reader.info, located.version);
        Ok(OpenObject { info, ..reader })
    }

    fn open_text(&self, rows: AnnotationRows, name: &AnnotationName, text: Object) -> OpenObject {
        let row = rows.target(name).address;
        self.open_row(&row.key, text, Vec::new(), rows).stored_at(|| row)
    }

    /// One page of the annotations of a version.
    #[boxed]
    pub(crate) async fn annotations_page<'a>(
        &'a self,
        object_ref: ObjectRef<'a>,
        scan: &AnnotationScan,
    ) -> Result<AnnotationPage, StoreError> {
        let rows = &AnnotationRows::of(object_ref, &self.locate(object_ref, Fetch::Metadata).await?);
        let (page_rows, has_more) = self.annotation_rows(&rows.prefix, scan).await?;
        let resume = page_rows.last().filter(|_| has_more).map(|(name, _)| name.to_string());
        let descriptions = page_rows.into_iter().map(|(name, row)| self.list_entry(rows, name, row));
        let descriptions: Vec<_> = descriptions.collect();
        let entries: Vec<_> = stream::iter(descriptions).buffered(CONCURRENT_ROWS).try_collect().await?;
        let entries = entries.into_iter().flatten().collect();
        Ok(Page { entries, resume })
    }

    /// Describes a listed row. Returns `None` if the annotation was deleted before it could be sealed.
    #[boxed]
    async fn list_entry<'a>(
        &'a self,
        rows: &'a AnnotationRows,
        name: AnnotationName,
        row: Accepted<Row>,
    ) -> Result<Option<Annotation>, StoreError> {
        let text = if rows.protection.needs_seal::<NodeRules>(row.op) {
            self.sealed_text(rows, &name, Fetch::Metadata).await?
        } else {
            text_in(&row).cloned()
        };
        let Some(text) = text else { return Ok(None) };
        let key = rows.target(&name).address.key;
        // An annotation that fails authentication is still listed, so that it can be found and deleted.
        let info = self.envelopes.describe_with_key(&key, &text, Vec::new(), None).await;
        let info = info.unwrap_or_else(|_| self.envelopes.describe(&text, &[]));
        Ok(Some(Annotation { name, info }))
    }

    /// Lists the rows with this prefix, without sealing them.
    pub(super) async fn annotation_rows(
        &self,
        annotations: &Address,
        scan: &AnnotationScan,
    ) -> Result<RowPage, StoreError> {
        let key = |name: &str| Address::annotation(annotations, name).key;
        let prefix = key(&scan.prefix);
        let to = successor(&prefix).expect("table tags are below 0xff");
        let after = scan.after.as_ref().map(|after| [&key(after)[..], &[0]].concat());
        let mut from = after.map_or(prefix.clone(), |after| after.max(prefix));
        let mut rows = Vec::new();
        loop {
            let span = Span {
                placement: annotations.placement,
                from,
                to: to.clone(),
                // One more row than requested shows whether more follow.
                limit: (scan.limit + 1).min(self.coordinator.limits.scan_max_rows),
                gate: None,
            };
            let listing = self.coordinator.list_live_rows(&span).await;
            let page = listing.map_err(read_failed)?.page;
            for (key, row) in page.rows {
                let name = key.strip_prefix(&annotations.key[..]);
                let name = name.and_then(|name| AnnotationName::parse(std::str::from_utf8(name).ok()?).ok());
                if let Some(name) = name.filter(|_| text_in(&row).is_some()) {
                    rows.push((name, row));
                }
            }
            if rows.len() > scan.limit {
                rows.truncate(scan.limit);
                return Ok((rows, true));
            }
            match page.bound {
                Some(bound) => from = bound,
                None => return Ok((rows, false)),
            }
        }
    }

    /// Removes an annotation of a version, if there is one.
    #[boxed]
    pub(crate) async fn remove_annotation<'a>(
        &'a self,
        origin: &'a Origin,
        object_ref: ObjectRef<'a>,
        name: &AnnotationName,
        condition: &WriteCondition,
        bypass: Bypass,
    ) -> Result<(), StoreError> {
        self.coordinator.record_client_operation();
        let ObjectRef { bucket, key, .. } = object_ref;
        let located = self.locate(object_ref, Fetch::Metadata).await?;
        let object = &located.object;
        condition.holds(Some(&self.envelopes.etags.decrypt(&object.etag)))?;
        let change = AnnotationChange::new(object_ref, &located, name, stored_bypass(bypass));
        let current_row = self.annotation_row(&change.rows.target(name), Fetch::Metadata).await?;
        if current_row.as_ref().and_then(text_in).is_none() {
            return Ok(());
        }
        let op = self.coordinator.fresh_op();
        let id = located.version.map(|(id, _)| id);
        let event = self
            .notifier
            .record_change(bucket, (key, id), op, Some(object), ChangeCause::DeleteAnnotation.by(origin))
            .await?;
        let tombstone = Content::Tombstone;
        let result = self.change_annotation(&change, current_row, &tombstone, u64::MAX).await;
        match &result {
            Ok(Some(stamp)) => event.report_committed(*stamp),
            Ok(None) | Err(StoreError::ObjectLocked) => event.report_aborted(),
            Err(_) => {}
        }
        result.map(drop)
    }

    /// Gives a new object the annotations of its source, and extends the deadline for writing the object
    /// (`owner.until_us`) by the time that they need. Returns whether there were any.
    #[boxed]
    pub(super) async fn copy_annotations<'a>(
        &'a self,
        copy: &'a CopiedAnnotations<'a>,
        bucket: &BucketInfo,
        key: &ObjectKey,
        owner: &mut BlockOwner,
    ) -> Result<bool, StoreError> {
        let scan = AnnotationScan::first(usize::MAX - 1);
        let (source_rows, _) = self.annotation_rows(&copy.source.prefix, &scan).await?;
        if source_rows.is_empty() {
            return Ok(false);
        }
        let bytes: u64 = source_rows.iter().filter_map(|(_, row)| Some(text_in(row)?.size)).sum();
        let size = Some(copy.other_bytes.saturating_add(bytes));
        owner.until_us = deadline_for(&self.coordinator, &owner.row, size).await?;
        let rows = AnnotationRows {
            prefix: BucketIndex::of(bucket).annotations(key, owner.version),
            protection: Protection::default(),
        };
        let parent = AnnotatedVersion {
            bucket,
            object: owner.row.clone(),
            version: owner.version,
            rows: &rows,
            until_us: owner.until_us,
            change: None,
        };
        let copies = source_rows.into_iter().map(|(name, _)| {
            let parent = &parent;
            async move {
                let Some(text) = self.sealed_text(&copy.source, &name, Fetch::Full).await? else {
                    // The annotation has been deleted since it was listed.
                    return Ok(());
                };
                let text = self.open_text(copy.source.clone(), &name, text);
                let (metadata, text) =
                    prepare_copy(&*self.encryption_keys, text.into_reader(), copy.metadata, copy.checksum).await?;
                self.write_text(parent, &name, metadata, text).await.map(drop)
            }
        });
        let copies = stream::iter(copies).buffer_unordered(CONCURRENT_ROWS);
        copies.try_collect::<()>().await?;
        Ok(true)
    }
}
