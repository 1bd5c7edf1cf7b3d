//! Writes an object: first its body, and then its row.

use futures_util::future::try_join;
use trellis_cluster::{AttemptLogs, LogUse, Target, object_row, summarize};
use trellis_env::boxed;
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::checksum::Digests;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::{Etag, Metadata, ObjectKey};
use trellis_s3api::store::{Origin, PutObject, Written};
use trellis_spec::gate::Gate;
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{Body, Object, Row, RowKey, VersionId};
use trellis_spec::version;
use trellis_spec::version::lock::Lock;

use super::envelope::EnvelopeParams;
use super::locate::{ObjectRef, with_version};
use super::{Objects, Writer, attributes, import, live_object};
use crate::buckets::quota::QuotaPermit;
use crate::common::ids::conditional_op;
use crate::common::index::BucketIndex;
use crate::common::support::{CoordinatorExt, deadline_for, require_writable};
use crate::data::body::ingest::{BlockOwner, StoredBody};
use crate::data::body::overlap::store_internal;
use crate::data::body::share::StoredRange;
use crate::data::body::timeout::UploadTimeout;
use crate::data::commit::{Commit, CommitMode, CommitResult, VersionMode};
use crate::data::listing::scan::listed_object;
use crate::data::listing::tokens::{Revision, change_token};
use crate::data::versions::reservation::take_reserved_stamp;
use crate::data::versions::target;
use crate::write_failed;

/// Conditional PUTs of at least this size, or of unknown size, check their precondition before reading the body: one
/// quorum read is cheaper than a wasted upload.
const EARLY_CHECK_MIN_BYTES: u64 = 4 << 20;

/// The data that belongs to a new object and is stored before its row is written.
pub(super) struct Destination {
    pub(super) owner: BlockOwner,
    pub(super) has_annotations: bool,
    /// The version whose body the object shares.
    pub(super) shares_body_of: Option<version::VersionId>,
    /// Whether the result of the write should have a change token.
    pub(super) needs_change_token: bool,
}

impl Destination {
    pub(super) fn new(owner: BlockOwner, has_annotations: bool) -> Self {
        Destination { owner, has_annotations, shares_body_of: None, needs_change_token: false }
    }

    /// Whether any blocks or annotations refer to the owner.
    fn is_referenced(&self, object: &Object) -> bool {
        let has_own_blocks = !matches!(object.body, Body::Inline(_)) && self.shares_body_of.is_none();
        has_own_blocks || self.has_annotations
    }
}

/// The steps before the row of an object, if they were taken while its block was being stored.
pub(super) struct Prepared {
    quota_permit: QuotaPermit,
    logs: Option<AttemptLogs>,
}

impl Objects {
    /// Builds the row for the body of a single request. `row` is the key under which it will be written.
    pub(super) async fn new_object(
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
        self.envelopes.finish_object(row, &mut object, digests.object_checksum(), &[], envelope_params);
        Ok(object)
    }

    /// The owner for the blocks of a new object. `size` determines the deadline of their references.
    pub(crate) async fn owner_of_new(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        size: Option<u64>,
    ) -> Result<BlockOwner, StoreError> {
        let index = BucketIndex::of(bucket);
        let version = self.coordinator.fresh_version();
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
    ) -> Result<Written, StoreError> {
        self.quotas.reject_over_quota(bucket, key, body.declared_size()).await?;
        let size = body.declared_size();
        let limits = &self.coordinator.limits;
        let mut owner = self.owner_of_new(bucket, key, size).await?;
        // An inline body is written without a deadline.
        if size.is_none_or(|bytes| bytes > limits.inline_max_bytes as u64 || bytes >= limits.block_bytes as u64) {
            owner.until_us = deadline_for(&self.coordinator, &owner.row, size).await?;
        }
        let destination = Destination { needs_change_token: put.needs_change_token, ..Destination::new(owner, false) };
        self.put(writer, bucket, key, put, (body, None), destination).await
    }

    /// Stores the body, and then writes the row. The old object stays visible until then.
    pub(super) async fn put(
        &self,
        writer: Writer<'_>,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        (mut body, source): (Incoming, Option<StoredRange>),
        destination: Destination,
    ) -> Result<Written, StoreError> {
        let owner = &destination.owner;
        let is_small = |bytes| bytes < EARLY_CHECK_MIN_BYTES;
        if !put.condition.is_none() && !body.declared_size().is_some_and(is_small) {
            Box::pin(self.check_condition_early(writer.origin, bucket, key, &put.condition)).await?;
        }
        let stream = owner.version.0;
        let envelope_params = body.set_stream(&stream).and_then(|key| EnvelopeParams::new(key, stream));
        let prepare = |size| self.prepare(bucket, key, owner, size, put.condition.is_none());
        let timeout = UploadTimeout::new(&self.coordinator, owner, body.declared_size());
        let (StoredBody { body, digests }, prepared) =
            store_internal(&self.coordinator, owner, (body, source), prepare).await?;
        if timeout.has_expired() {
            // An inline object in an unversioned bucket is written without a deadline.
            let is_unversioned = owner.row == BucketIndex::of(bucket).object(key).address;
            if !(is_unversioned && matches!(body, Body::Inline(_))) {
                return Err(timeout.report());
            }
        }
        let row = ObjectRef::current(bucket, key).envelope_row();
        let mut object = self.new_object(&row, owner.version, &put.metadata, (body, &digests), envelope_params).await?;
        import::apply(&self.versions, bucket, key, &mut object).await?;
        let mut written =
            self.write_object(writer, bucket, key, object, &put.condition, (&destination, prepared)).await?;
        // The row may hold the checksum only in encrypted form.
        written.info.checksum = written.info.checksum.or(digests.object_checksum());
        Ok(written)
    }

    /// Admits an object to the quota, and logs the first attempt to add it as a version. The stamp of a conditional
    /// write depends on the current version, so it cannot be logged yet.
    ///
    /// This runs while the block of a small body is being stored. Long transfers are excluded, because an admission to
    /// a quota can delay other writers, and the logged stamp would grow old.
    #[boxed]
    async fn prepare(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        owner: &BlockOwner,
        size: u64,
        is_unconditional: bool,
    ) -> Result<Box<Prepared>, StoreError> {
        let record_attempt = async {
            if !is_unconditional || owner.row == BucketIndex::of(bucket).object(key).address {
                return Ok(None);
            }
            let Some(state) = self.buckets.versioning(bucket).await?.filter(|state| !state.is_suspended()) else {
                return Ok(None);
            };
            require_writable(&self.coordinator, bucket).await?;
            let target = target(bucket, key, state);
            let logs = AttemptLogs::record_early(&self.coordinator, &target, owner.version, owner.until_us);
            logs.await.map(Some).map_err(write_failed)
        };
        let (quota_permit, logs) = try_join(self.quotas.admit(bucket, key, size), record_attempt).await?;
        Ok(Box::new(Prepared { quota_permit, logs }))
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
        let found = self.coordinator.read_head(&BucketIndex::of(bucket).object(key)).await;
        let Some(found) = found.ok().filter(|found| found.gate == Gate::Open) else {
            return Ok(());
        };
        let current = found.accepted.and_then(|accepted| Some((accepted.op, live_object(accepted)?)));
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
        let current = match self.locate(ObjectRef::current(bucket, key), Fetch::Metadata).await {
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
        match self.coordinator.read_row(&row, Fetch::Metadata).await {
            Ok(found) if found.accepted.as_ref().is_none_or(|accepted| accepted.op != op) => Err(unmet.into()),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Writes the row of an object whose body is stored.
    pub(super) async fn write_object(
        &self,
        Writer { origin, cause }: Writer<'_>,
        bucket: &BucketInfo,
        key: &ObjectKey,
        object: Object,
        condition: &WriteCondition,
        (destination, mut prepared): (&Destination, Option<Box<Prepared>>),
    ) -> Result<Written, StoreError> {
        let _quota_permit = match &mut prepared {
            Some(prepared) => std::mem::take(&mut prepared.quota_permit),
            None => self.quotas.admit(bucket, key, object.size).await?,
        };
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
        let info = self.envelopes.describe(&object, &[]);
        let owner = &destination.owner;
        let is_referenced = destination.is_referenced(&object);
        // If the key has annotations, or the row is that of an earlier attempt, listings show another token. The caller
        // then takes the version for changed, which is safe.
        let summary = destination.needs_change_token.then(|| summarize(&object));
        let written = |info, token, revision: Option<Revision>| {
            let listed = summary.and_then(|summary| listed_object(key.to_string(), summary, &self.envelopes.etags));
            let state = listed.zip(revision);
            Written {
                info,
                token,
                change_token: state.and_then(|(listed, revision)| change_token(revision, Some(&listed), None)),
            }
        };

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
                trigger: cause.by(origin),
                mode: CommitMode::Request { condition, until_us },
            };
            match self.committer.commit(commit).await?.finish()? {
                CommitResult::Done { row, token, .. } => {
                    // The accepted row may be from an earlier attempt of the same operation, with the same content.
                    let accepted = row.and_then(live_object);
                    let info = accepted.map_or(info, |object| self.envelopes.describe(&object, &[]));
                    return Ok(written(info, token, Some(Revision::Unversioned(op))));
                }
                CommitResult::Rejected(current) => return Err(condition_error(current)),
                // The blocks or annotations name the unversioned row as their owner, so a version would lose them.
                CommitResult::Versioned if is_referenced => return Err(StoreError::OutcomeUnknown),
                CommitResult::Versioned => {}
            }
        }

        let own_log = is_referenced.then_some((object.version, LogUse::New));
        let shared_log = destination.shares_body_of.map(|source| (object.body_owner(), LogUse::Shared(source)));
        let commit = Commit {
            bucket,
            key,
            op,
            content: Content::Value(Row::Object(object)),
            trigger: cause.by(origin),
            mode: CommitMode::Version(VersionMode {
                condition: self.committer.version_condition(condition),
                logs: own_log.into_iter().chain(shared_log).collect(),
                early_logs: prepared.and_then(|prepared| prepared.logs.map(Box::new)),
                until_us: owner.until_us,
                reserved_stamp: take_reserved_stamp(),
            }),
        };
        match self.committer.commit(commit).await?.finish()? {
            CommitResult::Done { version, token, .. } => {
                let info = with_version(info, version.map(|id| (id, Lock::default())));
                let stamp = version.and_then(version::VersionId::stamp);
                Ok(written(info, token, stamp.map(|stamp| Revision::Versioned(stamp, 0))))
            }
            CommitResult::Versioned => Err(StoreError::OutcomeUnknown),
            CommitResult::Rejected(current) => Err(condition_error(current)),
        }
    }
}
