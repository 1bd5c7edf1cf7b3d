//! Annotations: separate rows, keyed by the version of their object.
//!
//! A request that replaces or deletes an object does not touch them, and the collector removes them once their version
//! is dead. A copy gets its annotations before its own row, so that it is never seen without them.

use futures_util::{StreamExt, TryStreamExt, stream};
use trellis_cluster::{SINCE_ANNOTATIONS, Span};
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
use trellis_s3api::store::annotations::{
    Annotation, AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation, copied, seal,
};
use trellis_s3api::store::scan::Page;
use trellis_spec::listing::ReplyFilter;
use trellis_spec::register::{Accepted, Content, Fetch};
use trellis_spec::row::{Address, Annotation as AnnotationRow, NeededBy, Object, Row, VersionId, successor};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::annotation::Protection;

use super::annotation_rows::{AnnotationChange, AnnotationRows, text_in};
use super::envelope::Sealing;
use super::locate::{ObjectRef, with_version};
use super::{Objects, OpenObject, attributes};
use crate::body::ingest::{Owner, StoredBody, ingest};
use crate::common::cause::ChangeCause;
use crate::common::index::BucketIndex;
use crate::common::support::{CoordinatorExt, deadline_for, require_format};
use crate::versions::convert::stored_bypass;
use crate::{read_failed, write_failed};

/// The number of annotations that a copy writes, or a listing seals, concurrently.
const CONCURRENT_ROWS: usize = 8;

/// The version whose annotation is written.
struct Annotated<'a> {
    bucket: &'a BucketInfo,
    /// The row of the object.
    object: Address,
    version: VersionId,
    rows: &'a AnnotationRows,
    /// The version is not proposed under a later stamp than this.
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
        at: ObjectRef<'a>,
        put: PutAnnotation,
        text: Incoming,
        bypass: Bypass,
    ) -> Result<ObjectInfo, StoreError> {
        require_format(&self.coordinator, SINCE_ANNOTATIONS).await?;
        self.coordinator.note_operation();
        let (ObjectRef { bucket, key, .. }, located) = (at, self.locate(at, Fetch::Head).await?);
        let (object, version) = (&located.object, located.version);
        put.object.holds(Some(&self.envelopes.etags.decrypt(&object.etag)))?;
        let change = AnnotationChange::new(at, &located, &put.name, stored_bypass(bypass));
        let annotated = Annotated {
            bucket,
            object: located.row(at),
            version: object.version,
            rows: &change.rows,
            until_us: self.coordinator.until_us(Some(0)),
            change: Some(&change),
        };
        let (metadata, text) = seal(&*self.encryption_keys, &attributes::to_metadata(&object.headers), text).await?;
        let (op, id) = (self.coordinator.fresh_op(), version.map(|(id, _)| id));
        let event = self
            .notifier
            .record_change(bucket, (key, id), op, Some(object), ChangeCause::PutAnnotation)
            .await?;
        match self.write_text(&annotated, &put.name, metadata, text).await {
            Ok((info, stamp)) => {
                event.made(stamp);
                Ok(with_version(info, version))
            }
            Err(error @ (StoreError::ObjectLocked | StoreError::TooManyAnnotations)) => {
                event.not_made();
                Err(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Stores the content of an annotation, and then writes its row.
    #[boxed]
    async fn write_text(
        &self,
        of: &Annotated<'_>,
        name: &AnnotationName,
        metadata: Metadata,
        mut text: Incoming,
    ) -> Result<(ObjectInfo, Stamp), StoreError> {
        let target = of.rows.target(name);
        let bytes = text.announced_size().unwrap_or_default();
        let more = Usage { objects: 0, bytes };
        let _admitted = self.quotas.admit_row(of.bucket, &target, more).await?;
        let owner = Owner {
            row: target.address.clone(),
            version: self.coordinator.fresh_version(),
            until_us: deadline_for(&self.coordinator, &target.address, Some(bytes)).await?,
        };
        let stream = owner.version.0;
        let sealing = text.set_stream(&stream).and_then(|key| Sealing::new(key, stream));
        let StoredBody { body, digests } = ingest(&self.coordinator, &owner, text).await?;
        let text = self.new_object(&owner.row.key, owner.version, &metadata, (body, &digests), sealing);
        let info = ObjectInfo {
            checksum: digests.object_checksum(),
            ..self.envelopes.describe(&text, &[])
        };
        let needed_by = NeededBy::Version {
            row: of.object.clone(),
            version: of.version,
            until: of.until_us,
        };
        let content = Content::Value(Row::Annotation(AnnotationRow { needed_by, text }));
        let found = match of.change {
            Some(_) => self.annotation_row(&target, Fetch::Head).await?,
            None => None,
        };
        let permit = self
            .encryption_keys
            .permit(|| owner.row, &content, owner.until_us)
            .await?;
        let written = match of.change {
            Some(change) => {
                let changed = self.change_annotation(change, found, &content, permit.until_us).await;
                changed.map(Option::unwrap_or_default)
            }
            None => {
                let op = self.coordinator.fresh_op();
                let written = self.coordinator.write_row(&target, op, content, permit.until_us).await;
                written.map_err(write_failed)
            }
        };
        // A rejection also decides the write.
        let is_decided = matches!(
            written,
            Ok(_) | Err(StoreError::ObjectLocked | StoreError::TooManyAnnotations)
        );
        permit.finish(&is_decided.then_some(()).ok_or(()));
        Ok((info, written?))
    }

    /// Opens an annotation for reading.
    #[boxed]
    pub(crate) async fn open_annotation<'a>(
        &'a self,
        at: ObjectRef<'a>,
        name: &AnnotationName,
    ) -> Result<OpenObject, StoreError> {
        self.coordinator.note_operation();
        let located = self.locate(at, Fetch::Head).await?;
        let rows = AnnotationRows::of(at, &located);
        let text = self.sealed_text(&rows, name, Fetch::Full).await?;
        let open = self.open_text(rows, name, text.ok_or(StoreError::NoSuchAnnotation)?);
        let info = with_version(open.info, located.version);
        Ok(OpenObject { info, ..open })
    }

    fn open_text(&self, rows: AnnotationRows, name: &AnnotationName, text: Object) -> OpenObject {
        let row = rows.target(name).address;
        self.open_row(&row.key, text, Vec::new(), rows).stored_at(|| row)
    }

    /// One page of the annotations of a version.
    #[boxed]
    pub(crate) async fn annotations_page<'a>(
        &'a self,
        at: ObjectRef<'a>,
        scan: &AnnotationScan,
    ) -> Result<AnnotationPage, StoreError> {
        let rows = &AnnotationRows::of(at, &self.locate(at, Fetch::Head).await?);
        let (found, has_more) = self.annotation_rows(&rows.prefix, scan).await?;
        let resume = found.last().filter(|_| has_more).map(|(name, _)| name.to_string());
        let described = found.into_iter().map(|(name, row)| self.list_entry(rows, name, row));
        let described: Vec<_> = described.collect();
        let entries: Vec<_> = stream::iter(described).buffered(CONCURRENT_ROWS).try_collect().await?;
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
        let text = match rows.protection.needs_seal::<NodeRules>(row.op) {
            true => self.sealed_text(rows, &name, Fetch::Head).await?,
            false => text_in(&row).cloned(),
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
            let listed = self.coordinator.list_rows(&span, ReplyFilter::All).await;
            let page = listed.map_err(read_failed)?.page;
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
        at: ObjectRef<'a>,
        name: &AnnotationName,
        condition: &WriteCondition,
        bypass: Bypass,
    ) -> Result<(), StoreError> {
        self.coordinator.note_operation();
        let (ObjectRef { bucket, key, .. }, located) = (at, self.locate(at, Fetch::Head).await?);
        let object = &located.object;
        condition.holds(Some(&self.envelopes.etags.decrypt(&object.etag)))?;
        let change = AnnotationChange::new(at, &located, name, stored_bypass(bypass));
        let found = self.annotation_row(&change.rows.target(name), Fetch::Head).await?;
        if found.as_ref().and_then(text_in).is_none() {
            return Ok(());
        }
        let (op, id) = (self.coordinator.fresh_op(), located.version.map(|(id, _)| id));
        let event = self
            .notifier
            .record_change(bucket, (key, id), op, Some(object), ChangeCause::DeleteAnnotation)
            .await?;
        let tombstone = Content::Tombstone;
        let removed = self.change_annotation(&change, found, &tombstone, u64::MAX).await;
        match &removed {
            Ok(Some(stamp)) => event.made(*stamp),
            Ok(None) | Err(StoreError::ObjectLocked) => event.not_made(),
            Err(_) => {}
        }
        removed.map(drop)
    }

    /// Gives a new object the annotations of its source, and extends the deadline of its `owner` for them. Returns
    /// whether there were any.
    #[boxed]
    pub(super) async fn copy_annotations<'a>(
        &'a self,
        copy: &'a CopiedAnnotations<'a>,
        bucket: &BucketInfo,
        key: &ObjectKey,
        owner: &mut Owner,
    ) -> Result<bool, StoreError> {
        let all = AnnotationScan::first(usize::MAX - 1);
        let (found, _) = self.annotation_rows(&copy.source.prefix, &all).await?;
        if found.is_empty() {
            return Ok(false);
        }
        let bytes: u64 = found.iter().filter_map(|(_, row)| Some(text_in(row)?.size)).sum();
        let size = Some(copy.other_bytes.saturating_add(bytes));
        owner.until_us = deadline_for(&self.coordinator, &owner.row, size).await?;
        let rows = AnnotationRows {
            prefix: BucketIndex::of(bucket).annotations(key, owner.version),
            protection: Protection::default(),
        };
        let annotated = Annotated {
            bucket,
            object: owner.row.clone(),
            version: owner.version,
            rows: &rows,
            until_us: owner.until_us,
            change: None,
        };
        let copies = found.into_iter().map(|(name, _)| {
            let annotated = &annotated;
            async move {
                let Some(text) = self.sealed_text(&copy.source, &name, Fetch::Full).await? else {
                    // The annotation has been deleted since it was listed.
                    return Ok(());
                };
                let text = self.open_text(copy.source.clone(), &name, text);
                let (metadata, text) = copied(&*self.encryption_keys, text, copy.metadata, copy.checksum).await?;
                self.write_text(annotated, &name, metadata, text).await.map(drop)
            }
        });
        let copies = stream::iter(copies).buffer_unordered(CONCURRENT_ROWS);
        copies.try_collect::<()>().await?;
        Ok(true)
    }
}
