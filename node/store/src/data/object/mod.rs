//! Objects: writing, reading, copying and deleting them, and changing their headers, locks and annotations.
//!
//! A write stores the body first and the row last, so readers see either the old object or the complete new one. Its
//! blocks are stored with a reference to their *owner*, the row that will list them, and with a deadline for writing
//! that row. An object that is encrypted with AES-GCM has an *envelope*, a header that authenticates its metadata.

mod amend;
mod annotation_rows;
pub(crate) mod annotations;
pub mod attributes;
mod authenticated;
pub(crate) mod copy;
pub(crate) mod delete;
pub(crate) mod envelope;
pub(crate) mod headers;
pub(crate) mod import;
pub(crate) mod locate;
mod modes;
pub mod restore;
mod write;

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::try_join_all;
use futures_util::stream;
use trellis_cluster::{Coordinator, KeyLocks};
use trellis_env::boxed;
use trellis_s3api::encryption::{BodyKey, CustomerKey, StreamId, is_authenticated};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectInfo;
use trellis_s3api::store::{ByteStream, ObjectReader, Origin, Reader};
use trellis_spec::register::{Accepted, Content, Fetch};
use trellis_spec::row::{Address, Body, Manifest, Object, PartRef, Row, RowKey};

use crate::buckets::Buckets;
use crate::buckets::quota::Quotas;
use crate::common::cause::ChangeCause;
use crate::data::body::download::{PageReads, load_page, read_body};
use crate::data::commit::Committer;
use crate::data::versions::Versions;
use crate::encryption::keyring::EncryptionKeys;
use crate::events::Notifier;
use annotation_rows::AnnotationRows;
use authenticated::AuthenticatedBody;
use envelope::{Envelope, Envelopes};
use locate::{FoundVersion, ObjectRef, with_version};
use write::Destination;

/// One version of an object, opened for reading.
pub struct OpenObject {
    coordinator: Arc<Coordinator>,
    info: ObjectInfo,
    pub row: Object,
    annotations: AnnotationRows,
    /// False if a quorum has listed no annotations during this request.
    may_have_annotations: bool,
    pub key: Option<BodyKey>,
    envelope: Option<Box<Envelope>>,
    /// The ID of the cipher stream. It is known once the envelope has been verified.
    stream: Option<StreamId>,
}

impl OpenObject {
    pub(crate) fn into_reader(self) -> Reader {
        Box::new(self)
    }

    pub fn bytes(self, range: Range<u64>) -> ByteStream {
        match (self.key, self.envelope, self.stream) {
            (Some(key), Some(envelope), Some(stream)) => AuthenticatedBody {
                coordinator: self.coordinator,
                key,
                envelope,
                stream,
                body: self.row.body,
                size: self.row.size,
                reads: PageReads::Nearest,
            }
            .read(range),
            (Some(_), Some(_), None) => Box::pin(stream::iter([Err(envelope::altered())])),
            (key, ..) => read_body(self.coordinator, PageReads::Nearest, self.row.body, range, key),
        }
    }

    /// Records the row that stores the object, if a chunk of it may have to be read again.
    fn stored_at(mut self, row: impl FnOnce() -> Address) -> Self {
        if let Some(envelope) = &mut self.envelope {
            envelope.stored_at = Some(row());
        }
        self
    }
}

impl ObjectReader for OpenObject {
    fn info(&self) -> &ObjectInfo {
        &self.info
    }

    fn unlock(&mut self, key: BodyKey) -> Result<(), StoreError> {
        self.stream = None;
        let key = self.key.insert(key);
        if let Some(envelope) = &self.envelope {
            self.stream = Some(envelope.open(key, &self.row, &mut self.info)?);
        }
        Ok(())
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        self.bytes(range)
    }
}

/// Whether the caller of a read needs the list of an object's parts. Loading it decodes every page of the manifest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PartList {
    Needed,
    Unneeded,
}

impl PartList {
    pub(crate) fn of(is_needed: bool) -> Self {
        if is_needed { PartList::Needed } else { PartList::Unneeded }
    }

    /// The parts of an object that is going to be read or verified. An envelope authenticates the entire list, so it is
    /// loaded for every object that has one.
    async fn load(self, coordinator: &Coordinator, object: &Object) -> Result<Vec<PartRef>, StoreError> {
        if self == PartList::Needed || is_authenticated(&object.headers) {
            parts_of(coordinator, PageReads::Nearest, object).await
        } else {
            Ok(Vec::new())
        }
    }
}

/// The caller that creates an object, and the operation that it uses.
#[derive(Clone, Copy)]
pub struct Writer<'a> {
    pub origin: &'a Origin,
    pub(crate) cause: ChangeCause,
}

/// Objects, with their tags, ACLs and annotations.
pub struct Objects {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub encryption_keys: Arc<EncryptionKeys>,
    pub(crate) envelopes: Arc<Envelopes>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) committer: Arc<Committer>,
    pub(crate) notifier: Arc<Notifier>,
    pub versions: Arc<Versions>,
    /// Serialises this node's changes of each annotation, which would otherwise invalidate each other's ballots.
    pub(crate) annotation_locks: KeyLocks,
}

impl Objects {
    /// Opens the object that was read from the row with the key `row_key`.
    fn open_row(&self, row_key: &RowKey, row: Object, parts: Vec<PartRef>, annotations: AnnotationRows) -> OpenObject {
        OpenObject {
            coordinator: Arc::clone(&self.coordinator),
            info: self.envelopes.describe(&row, &parts),
            envelope: self.envelopes.envelope(row_key, &row, parts),
            row,
            annotations,
            may_have_annotations: true,
            key: None,
            stream: None,
        }
    }

    /// Opens a version.
    #[boxed]
    pub async fn open<'a>(&'a self, object_ref: ObjectRef<'a>, parts: PartList) -> Result<OpenObject, StoreError> {
        self.coordinator.record_client_operation();
        let found_version = self.locate(object_ref, Fetch::Full).await?;
        self.open_located(object_ref, found_version, parts).await
    }

    async fn open_located(
        &self,
        object_ref: ObjectRef<'_>,
        found_version: FoundVersion,
        parts: PartList,
    ) -> Result<OpenObject, StoreError> {
        let annotations = AnnotationRows::of(object_ref, &found_version);
        let FoundVersion { object, version, .. } = found_version;
        let parts = parts.load(&self.coordinator, &object).await?;
        let mut reader = self.open_row(&object_ref.envelope_row(), object, parts, annotations);
        reader.info = with_version(reader.info, version);
        Ok(reader.stored_at(|| object_ref.row(version)))
    }

    /// The metadata of a version, without its parts.
    #[boxed]
    pub async fn head<'a>(&'a self, object_ref: ObjectRef<'a>) -> Result<ObjectInfo, StoreError> {
        Ok(self.describe(self.locate(object_ref, Fetch::Metadata).await?))
    }

    fn describe(&self, FoundVersion { object, version, .. }: FoundVersion) -> ObjectInfo {
        with_version(self.envelopes.describe(&object, &[]), version)
    }

    /// Like [`Self::head`], but also decrypts the encrypted checksums if the object's key is available.
    #[boxed]
    pub(crate) async fn head_with_key<'a>(
        &'a self,
        object_ref: ObjectRef<'a>,
        customer: Option<&CustomerKey>,
        parts: PartList,
    ) -> Result<ObjectInfo, StoreError> {
        let found_version = self.locate(object_ref, Fetch::Metadata).await?;
        self.describe_with_key(object_ref, found_version, customer, parts).await
    }

    async fn describe_with_key(
        &self,
        object_ref: ObjectRef<'_>,
        FoundVersion { object, version, .. }: FoundVersion,
        customer: Option<&CustomerKey>,
        parts: PartList,
    ) -> Result<ObjectInfo, StoreError> {
        let row = object_ref.envelope_row();
        let parts = parts.load(&self.coordinator, &object).await?;
        let info = self.envelopes.describe_with_key(&row, &object, parts, customer).await?;
        Ok(with_version(info, version))
    }
}

/// The parts of a multipart object, which is recognised by the hyphen in its ETag. Empty for any other object.
pub(crate) async fn parts_of(
    coordinator: &Coordinator,
    reads: PageReads,
    object: &Object,
) -> Result<Vec<PartRef>, StoreError> {
    let pages = match &object.body {
        Body::Paged(pages) if object.etag.contains('-') => pages,
        Body::Paged(_) | Body::Inline(_) | Body::Blocks(_) => return Ok(Vec::new()),
    };
    let numbers = (0_u32..).take(pages.page_bytes.len());
    let load = |number| load_page(coordinator, reads, Address::manifest(pages.manifest, number));
    let pages = Box::pin(try_join_all(numbers.map(load))).await?;
    Ok(pages.into_iter().flat_map(parts_in).collect())
}

/// The parts that a manifest page lists.
pub(crate) fn parts_in(page: Manifest) -> Vec<PartRef> {
    match page {
        Manifest::Blocks(_) => Vec::new(),
        Manifest::Parts(parts) => parts,
    }
}

fn live_object(accepted: Accepted<Row>) -> Option<Object> {
    match accepted.content {
        Content::Value(Row::Object(object)) => Some(object),
        Content::Value(row) => row.object().cloned(),
        Content::Tombstone => None,
    }
}
