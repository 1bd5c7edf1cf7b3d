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

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::try_join_all;
use futures_util::stream;
use trellis_cluster::{Coordinator, KeyLocks, LogUse, Target, object_row};
use trellis_env::boxed;
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::checksum::Digests;
use trellis_s3api::encryption::{BodyKey, CustomerKey, StreamId};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::{Etag, Metadata, ObjectInfo, ObjectKey};
use trellis_s3api::store::{ByteStream, Origin, PutObject};
use trellis_spec::gate::Gate;
use trellis_spec::register::{Accepted, Content, Fetch};
use trellis_spec::row::{Address, Body, Manifest, Object, PartRef, Row, RowKey, VersionId};
use trellis_spec::version;
use trellis_spec::version::lock::Lock;

use crate::buckets::Buckets;
use crate::buckets::quota::Quotas;
use crate::common::cause::ChangeCause;
use crate::common::ids::conditional_op;
use crate::common::index::BucketIndex;
use crate::common::support::{CoordinatorExt, deadline_for};
use crate::data::body::download::{PageReads, load_page, read_body};
use crate::data::body::ingest::{BlockOwner, StoredBody};
use crate::data::body::share::{StoredRange, ingest_or_share};
use crate::data::commit::{Commit, CommitMode, CommitResult, Committer, VersionMode};
use crate::data::versions::Versions;
use crate::data::versions::reservation::take_reserved_stamp;
use crate::encryption::keyring::EncryptionKeys;
use crate::events::Notifier;
use crate::write_failed;
use annotation_rows::AnnotationRows;
use authenticated::AuthenticatedBody;
use envelope::{Envelope, EnvelopeParams, Envelopes};
use locate::{FoundVersion, ObjectRef, with_version};

/// Conditional PUTs of at least this size, or of unknown size, check their precondition before reading the body: one
/// quorum read is cheaper than a wasted upload.
const EARLY_CHECK_MIN_BYTES: u64 = 4 << 20;

/// One version of an object, opened for reading.
pub struct OpenObject {
    coordinator: Arc<Coordinator>,
    info: ObjectInfo,
    pub row: Object,
    annotations: AnnotationRows,
    pub key: Option<BodyKey>,
    envelope: Option<Box<Envelope>>,
    /// The ID of the cipher stream. It is known once the envelope has been verified.
    stream: Option<StreamId>,
    pages: PageReads,
}

impl OpenObject {
    pub(crate) fn object_info(&self) -> &ObjectInfo {
        &self.info
    }

    pub(crate) fn set_key(&mut self, key: BodyKey) -> Result<(), StoreError> {
        self.stream = None;
        let key = self.key.insert(key);
        if let Some(envelope) = &self.envelope {
            self.stream = Some(envelope.open(key, &self.row, &mut self.info)?);
        }
        Ok(())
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
                reads: self.pages,
            }
            .read(range),
            (Some(_), Some(_), None) => Box::pin(stream::iter([Err(envelope::altered())])),
            (key, ..) => read_body(self.coordinator, self.pages, self.row.body, range, key),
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

/// The caller that creates an object, and the operation that it uses.
#[derive(Clone, Copy)]
pub struct Writer<'a> {
    pub origin: &'a Origin,
    pub(crate) cause: ChangeCause,
}

/// The data that belongs to a new object and is stored before its row is written.
struct Destination {
    owner: BlockOwner,
    has_annotations: bool,
    /// The version whose body the object shares.
    shares_body_of: Option<version::VersionId>,
}

impl Destination {
    fn new(owner: BlockOwner, has_annotations: bool) -> Self {
        Destination {
            owner,
            has_annotations,
            shares_body_of: None,
        }
    }

    /// Whether any blocks or annotations refer to the owner.
    fn is_referenced(&self, object: &Object) -> bool {
        let has_own_blocks = !matches!(object.body, Body::Inline(_)) && self.shares_body_of.is_none();
        has_own_blocks || self.has_annotations
    }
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
    /// Builds the row for the body of a single request. `row` is the key under which it will be written.
    async fn new_object(
        &self,
        row: &RowKey,
        version: VersionId,
        metadata: &Metadata,
        (body, digests): (Body, &Digests),
        envelope_params: Option<EnvelopeParams>,
    ) -> Result<Object, StoreError> {
        let mut object = Object {
            version,
            modified_ms: self.coordinator.creation_ms().await.map_err(write_failed)?,
            size: digests.size,
            etag: digests.etag().as_str().to_owned(),
            headers: attributes::to_headers(metadata),
            body,
        };
        self.envelopes
            .finish_object(row, &mut object, digests.object_checksum(), &[], envelope_params);
        Ok(object)
    }

    /// Opens the object that was read from the row with the key `row_key`.
    fn open_row(&self, row_key: &RowKey, row: Object, parts: Vec<PartRef>, annotations: AnnotationRows) -> OpenObject {
        OpenObject {
            coordinator: Arc::clone(&self.coordinator),
            info: self.envelopes.describe(&row, &parts),
            envelope: self.envelopes.envelope(row_key, &row, parts),
            row,
            annotations,
            key: None,
            stream: None,
            pages: PageReads::Quorum,
        }
    }

    /// The owner for the blocks of a new object. `size` determines the deadline of their references.
    pub(crate) async fn owner_of_new(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        size: Option<u64>,
    ) -> Result<BlockOwner, StoreError> {
        let (index, version) = (BucketIndex::of(bucket), self.coordinator.fresh_version());
        let row = match self.buckets.versioning(bucket).await? {
            Some(_) => index.versioned(key).attempt_log(version),
            None => index.object(key).address,
        };
        let until_us = self.coordinator.until_us(size);
        Ok(BlockOwner { row, version, until_us })
    }

    /// Writes an object that a client uploads in one request.
    #[boxed]
    pub async fn upload<'a>(
        &'a self,
        writer: Writer<'a>,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        body: Incoming,
    ) -> Result<ObjectInfo, StoreError> {
        self.quotas.reject_over_quota(bucket, key, body.declared_size()).await?;
        let (size, limits) = (body.declared_size(), &self.coordinator.limits);
        let mut owner = self.owner_of_new(bucket, key, size).await?;
        // An inline body is written without a deadline.
        if size.is_none_or(|bytes| bytes > limits.inline_max_bytes as u64 || bytes >= limits.block_bytes as u64) {
            owner.until_us = deadline_for(&self.coordinator, &owner.row, size).await?;
        }
        self.put(writer, bucket, key, put, (body, None), Destination::new(owner, false))
            .await
    }

    /// Stores the body, and then writes the row. The old object stays visible until then.
    async fn put(
        &self,
        writer: Writer<'_>,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        (mut body, source): (Incoming, Option<StoredRange>),
        destination: Destination,
    ) -> Result<ObjectInfo, StoreError> {
        let owner = &destination.owner;
        let is_small = |bytes| bytes < EARLY_CHECK_MIN_BYTES;
        if !put.condition.is_none() && !body.declared_size().is_some_and(is_small) {
            Box::pin(self.check_condition_early(writer.origin, bucket, key, &put.condition)).await?;
        }
        self.encryption_keys.admit_encrypted(&put.metadata).await?;
        let stream = owner.version.0;
        let envelope_params = body
            .set_stream(&stream)
            .and_then(|key| EnvelopeParams::new(key, stream));
        let StoredBody { body, digests } = ingest_or_share(&self.coordinator, owner, body, source).await?;
        let row = ObjectRef::current(bucket, key).envelope_row();
        let mut object = self
            .new_object(&row, owner.version, &put.metadata, (body, &digests), envelope_params)
            .await?;
        import::apply(&self.versions, bucket, key, &mut object).await?;
        let mut info = self
            .write_object(writer, bucket, key, object, &put.condition, &destination)
            .await?;
        // The row may hold the checksum only in encrypted form.
        info.checksum = info.checksum.or(digests.object_checksum());
        Ok(info)
    }

    /// Rejects a write whose condition already fails, so that the client does not send a large body in vain. The commit
    /// evaluates the condition again.
    async fn check_condition_early(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        condition: &WriteCondition,
    ) -> Result<(), StoreError> {
        if self.buckets.versioning(bucket).await?.is_some() {
            return Box::pin(self.check_version_early(origin, bucket, key, condition)).await;
        }
        let found = self
            .coordinator
            .read_row(&BucketIndex::of(bucket).object(key), Fetch::Head)
            .await;
        let Some(found) = found.ok().filter(|found| found.gate == Gate::Open) else {
            return Ok(());
        };
        let current = found
            .accepted
            .and_then(|accepted| Some((accepted.op, live_object(accepted)?)));
        let is_retry = current.as_ref().is_some_and(|(op, object)| {
            *op == conditional_op(&self.coordinator, origin, bucket, key, condition, &object.etag)
        });
        if is_retry {
            // The current object is from an earlier attempt, whose response the client did not receive.
            return Ok(());
        }
        let etag = current.map(|(_, object)| self.envelopes.etags.decrypt(&object.etag));
        Ok(condition.holds(etag.as_ref())?)
    }

    /// Like [`Self::check_condition_early`], in a versioned bucket.
    async fn check_version_early(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        condition: &WriteCondition,
    ) -> Result<(), StoreError> {
        let current = match self.locate(ObjectRef::current(bucket, key), Fetch::Head).await {
            Ok(current) => current.object,
            Err(StoreError::NoSuchKey | StoreError::DeleteMarker { .. }) => return Ok(condition.holds(None)?),
            Err(_) => return Ok(()),
        };
        let Err(unmet) = condition.holds(Some(&self.envelopes.etags.decrypt(&current.etag))) else {
            return Ok(());
        };
        // The current version may be from an earlier attempt, whose response the client did not receive.
        let op = conditional_op(&self.coordinator, origin, bucket, key, condition, &current.etag);
        let row = Target::of(BucketIndex::of(bucket).versioned(key).row(version::RowId::Current));
        match self.coordinator.read_row(&row, Fetch::Head).await {
            Ok(found) if found.accepted.as_ref().is_none_or(|accepted| accepted.op != op) => Err(unmet.into()),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Writes the row of an object whose body is stored.
    async fn write_object(
        &self,
        Writer { origin, cause }: Writer<'_>,
        bucket: &BucketInfo,
        key: &ObjectKey,
        object: Object,
        condition: &WriteCondition,
        destination: &Destination,
    ) -> Result<ObjectInfo, StoreError> {
        let _quota_permit = self.quotas.admit(bucket, key, object.size).await?;
        let op = if condition.is_none() {
            self.coordinator.fresh_op()
        } else {
            conditional_op(&self.coordinator, origin, bucket, key, condition, &object.etag)
        };
        let condition_error = |current: Option<Etag>| match condition.holds(current.as_ref()) {
            Err(unmet) => unmet.into(),
            // The condition holds for the current object, so it failed on an intermediate one.
            Ok(()) => StoreError::PreconditionFailed,
        };
        let (info, owner) = (self.envelopes.describe(&object, &[]), &destination.owner);
        let is_referenced = destination.is_referenced(&object);

        if owner.row == BucketIndex::of(bucket).object(key).address {
            // A row without blocks needs no deadline, so it can be retried above any ballot from a clock that is ahead.
            let until_us = match &object.body {
                Body::Inline(_) => u64::MAX,
                Body::Blocks(_) | Body::Paged(_) => owner.until_us,
            };
            let commit = Commit {
                bucket,
                key,
                op,
                content: Content::Value(object_row(object.clone())),
                cause,
                mode: CommitMode::Request { condition, until_us },
            };
            match self.committer.commit(commit).await?.finish()? {
                CommitResult::Done { row: None, .. } => return Ok(info),
                // The accepted row may be from an earlier attempt of the same operation, with the same content.
                CommitResult::Done {
                    row: Some(accepted), ..
                } => {
                    return Ok(live_object(accepted).map_or(info, |object| self.envelopes.describe(&object, &[])));
                }
                CommitResult::Rejected(current) => return Err(condition_error(current)),
                // The blocks or annotations name the unversioned row as their owner, so a version would lose them.
                CommitResult::Versioned if is_referenced => return Err(StoreError::OutcomeUnknown),
                CommitResult::Versioned => {}
            }
        }

        let own_log = is_referenced.then_some((object.version, LogUse::New));
        let shared_log = destination
            .shares_body_of
            .map(|source| (object.body_owner(), LogUse::Shared(source)));
        let commit = Commit {
            bucket,
            key,
            op,
            content: Content::Value(Row::Object(object)),
            cause,
            mode: CommitMode::Version(VersionMode {
                condition: self.committer.version_condition(condition),
                logs: own_log.into_iter().chain(shared_log).collect(),
                until_us: owner.until_us,
                reserved_stamp: take_reserved_stamp(),
            }),
        };
        match self.committer.commit(commit).await?.finish()? {
            CommitResult::Done { version, .. } => Ok(with_version(info, version.map(|id| (id, Lock::default())))),
            CommitResult::Versioned => Err(StoreError::OutcomeUnknown),
            CommitResult::Rejected(current) => Err(condition_error(current)),
        }
    }

    /// Opens a version.
    #[boxed]
    pub async fn open<'a>(&'a self, object_ref: ObjectRef<'a>) -> Result<OpenObject, StoreError> {
        self.coordinator.record_client_operation();
        let found_version = self.locate(object_ref, Fetch::Full).await?;
        self.open_located(object_ref, found_version, PageReads::Quorum).await
    }

    async fn open_located(
        &self,
        object_ref: ObjectRef<'_>,
        found_version: FoundVersion,
        pages: PageReads,
    ) -> Result<OpenObject, StoreError> {
        let (annotations, FoundVersion { object, version, .. }) =
            (AnnotationRows::of(object_ref, &found_version), found_version);
        let parts = parts_of(&self.coordinator, pages, &object).await?;
        let mut reader = self.open_row(&object_ref.envelope_row(), object, parts, annotations);
        (reader.info, reader.pages) = (with_version(reader.info, version), pages);
        Ok(reader.stored_at(|| object_ref.row(version)))
    }

    /// The metadata of a version.
    #[boxed]
    pub async fn head<'a>(&'a self, object_ref: ObjectRef<'a>) -> Result<ObjectInfo, StoreError> {
        self.describe(self.locate(object_ref, Fetch::Head).await?).await
    }

    async fn describe(&self, FoundVersion { object, version, .. }: FoundVersion) -> Result<ObjectInfo, StoreError> {
        let parts = parts_of(&self.coordinator, PageReads::Quorum, &object).await?;
        Ok(with_version(self.envelopes.describe(&object, &parts), version))
    }

    /// Like [`Self::head`], but also decrypts the encrypted checksums if the object's key is available.
    #[boxed]
    pub(crate) async fn head_with_key<'a>(
        &'a self,
        object_ref: ObjectRef<'a>,
        customer: Option<&CustomerKey>,
    ) -> Result<ObjectInfo, StoreError> {
        let found_version = self.locate(object_ref, Fetch::Head).await?;
        self.describe_with_key(object_ref, found_version, customer, PageReads::Quorum)
            .await
    }

    async fn describe_with_key(
        &self,
        object_ref: ObjectRef<'_>,
        FoundVersion { object, version, .. }: FoundVersion,
        customer: Option<&CustomerKey>,
        pages: PageReads,
    ) -> Result<ObjectInfo, StoreError> {
        let (row, parts) = (
            object_ref.envelope_row(),
            parts_of(&self.coordinator, pages, &object).await?,
        );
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
