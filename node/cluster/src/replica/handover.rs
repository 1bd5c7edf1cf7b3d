//! Serves the requests of a [handover](trellis_spec::handover): an owner reports what it has intact, and a former owner
//! supplies the content that the owners have lost. The requests of a [usage scan](super::usage) share their transport.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::INLINE_BODIES;
use trellis_spec::causal::Dot;
use trellis_spec::handover::{Evidence, Fingerprint, OwnerRow, accepts_body};
use trellis_spec::layout::{LayoutMark, LayoutVersion, Partition, View};
use trellis_spec::peer::CallReply;
use trellis_spec::register::{Accepted, Fetch};
use trellis_spec::row::{Blob, BlockName, BlockReference, BucketId, Row, RowKey, VersionedKey};
use trellis_spec::shard::object_key_of;
use trellis_spec::version::RowId;
use trellis_storage::{Position, RowsError, Versioned};

use super::cells::body_digest;
use super::fencing::{ReplicaError, RequestContext};
use super::rows::corrupt::is_altered;
use super::rows::lost::stands_for_lost_metadata;
use super::serve::Serve;
use super::{Replica, ReplyWithBody};
use crate::common::keyspace::{CellsError, PartitionEpoch, physical};
use crate::wire::encode;

/// A [`HandoverRequest`], with the fields that epoch fencing checks.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct HandoverCall {
    pub(crate) partition: Partition,
    pub(crate) view: View,
    pub(crate) newest: LayoutMark,
    pub(crate) request: HandoverRequest,
}

/// A request that succeeds with [`CallReply::Stored`], and has its result in the body of the reply.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum HandoverRequest {
    /// Returns the [`VerifiedBlock`](crate::blocks::block_store::VerifiedBlock) for these references.
    Verify(BlockName, Vec<BlockReference>),
    /// Returns a [`Report`] about each subject, or only about the first ones if the disk is slow.
    Report(Vec<Subject>),
    /// Returns content from any epoch. The view is ignored, because the request identifies the content.
    Fetch(ContentId),
    /// Stores the content in the body of the message, if the owner's row still identifies it.
    Restore(ContentId),
    /// Returns the node's [`RelocationCount`](super::usage::RelocationCount). The view is ignored.
    Relocations,
    /// Returns the [`UsagePage`](super::usage::UsagePage) that starts at this row, for the blocks of these partitions.
    Usage(RowKey, BTreeSet<Partition>),
}

/// A row under its stored key, or a value of a K2V item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Subject {
    Row(RowKey),
    Value(RowKey, Dot),
}

/// The inline body of a row by its digest, or the content of a K2V value.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ContentId {
    Body(RowKey, BlockName),
    Value(RowKey, Dot),
}

/// An owner's report about a [`Subject`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Report {
    Row(OwnerRow),
    Value(Evidence),
    /// The row has moved to another shard of this bucket.
    Moved(BucketId),
}

impl Subject {
    pub(crate) fn into_row(self) -> Option<RowKey> {
        match self {
            Subject::Row(key) => Some(key),
            Subject::Value(..) => None,
        }
    }
}

/// The fingerprint of a value, with or without its inline body.
pub(crate) fn fingerprint(value: &Accepted<Row>) -> Fingerprint {
    let BlockName(hash) = BlockName::of(&encode(&(value.op, value.head().content)));
    let prefix = hash.first_chunk().expect("a hash has 32 bytes");
    Fingerprint::new(*prefix, value.ballot)
}

/// Describes a value that was read with its inline body, if that is readable.
pub(crate) fn owner_row(value: &Accepted<Row>) -> OwnerRow {
    if stands_for_lost_metadata(value) {
        return OwnerRow::Placeholder;
    }
    match value.content.live().and_then(Row::body_digest) {
        Some(digest) if !value.content.is_whole() || is_altered(value) => {
            OwnerRow::Bodiless(fingerprint(value), digest)
        }
        Some(_) | None => OwnerRow::Intact(fingerprint(value)),
    }
}

impl Serve for (HandoverCall, Bytes) {
    async fn serve(self, replica: &Replica) -> Option<ReplyWithBody> {
        let (call, body) = self;
        Some(replica.serve_handover(call, body).await)
    }
}

impl Replica {
    #[boxed]
    pub(crate) async fn serve_handover(&self, call: HandoverCall, body: Bytes) -> ReplyWithBody {
        let context = RequestContext::of_sync(call.partition, call.view, call.newest);
        let result = match call.request {
            HandoverRequest::Verify(name, references) => self.verify_block(context, name, &references).await,
            HandoverRequest::Report(subjects) => self.report_on(context, &subjects).await,
            HandoverRequest::Fetch(content) => self.fetch_kept(call.partition, &content).await,
            HandoverRequest::Relocations => Ok(encode(&self.relocation_count())),
            HandoverRequest::Usage(from, wanted) => self.usage_page(context, &from, &wanted).await,
            HandoverRequest::Restore(content) => match self.restore_content(context, &content, &body).await {
                Ok(is_restored) => is_restored.then(Bytes::new).ok_or(ReplicaError::Declined),
                Err(rejection) => Err(rejection),
            },
        };
        match result {
            Ok(body) => (CallReply::Stored, body),
            Err(rejection) => self.reject(rejection).await,
        }
    }

    async fn verify_block(
        &self,
        context: RequestContext,
        name: BlockName,
        references: &[BlockReference],
    ) -> Result<Bytes, ReplicaError> {
        self.admit(context)?;
        let slot = self.block_queue.acquire(false).await?;
        let timer = self.repairs.disk_share.time_read(&self.env);
        let (verified, error) = self.block_store.verify_for(context.partition, name, references).await?;
        drop((timer, slot));
        if error.is_some() || !verified.versions.is_empty() && verified.pieces.is_empty() {
            // This schedules the repair, as after a read that has failed.
            self.block_reply(context.partition, name, error.map_or(Ok(None), Err)).await;
        }
        // A node that has left the partition meanwhile is no evidence.
        self.admit(context)?;
        self.durable(Position::default()).await?;
        Ok(encode(&verified))
    }

    async fn report_on(&self, context: RequestContext, subjects: &[Subject]) -> Result<Bytes, ReplicaError> {
        let epoch = PartitionEpoch::of(&self.admit(context)?);
        let _permit = self.repairs.disk_share.immediate_permit(&self.env);
        let mut reports = Vec::with_capacity(subjects.len());
        let mut written_at = Position::default();
        let deadline = self.reply_deadline();
        for subject in subjects {
            let (report, position) = match subject {
                Subject::Row(key) => self.read(|| self.report_on_row(epoch, key)).await?,
                Subject::Value(key, dot) => {
                    let Versioned { value, written_at } = self.items().evidence_about(context, key, *dot).await?;
                    (Report::Value(value), written_at)
                }
            };
            reports.push(report);
            written_at = written_at.max(position);
            if deadline.has_passed() {
                break;
            }
            tokio::task::coop::consume_budget().await;
        }
        // Under a newer view, this node may have removed rows that it would now report as absent.
        self.admit(context)?;
        self.durable(written_at).await?;
        Ok(encode(&reports))
    }

    fn report_on_row(&self, epoch: PartitionEpoch, key: &[u8]) -> Result<(Report, Position), CellsError> {
        // The lock keeps the head, the body and the fence consistent.
        let _rows = self.cells.lock_shared(epoch.partition);
        let fence = match self.shards().fence_of_row(epoch, key) {
            Err(error) if error.is_corrupt() => return Ok((Report::Row(OwnerRow::Corrupt), Position::default())),
            fence => fence?,
        };
        if let Some(fence) = fence
            && let Some(departed) = fence.removable_keys::<NodeRules>()
            && departed.contains(&object_key_of(key))
        {
            return Ok((Report::Moved(fence.bucket), Position::default()));
        }
        let loaded = match self.cells.load(epoch, key, Fetch::Full) {
            Err(error) if error.is_corrupt() => self.cells.load(epoch, key, Fetch::Metadata),
            loaded => loaded,
        };
        let (row, written_at) = match loaded {
            Err(error) if error.is_corrupt() => (OwnerRow::Corrupt, Position::default()),
            loaded => {
                let Versioned { value, written_at } = loaded?;
                (value.accepted.as_ref().map_or(OwnerRow::Absent, owner_row), written_at)
            }
        };
        Ok((Report::Row(row), written_at))
    }

    async fn fetch_kept(&self, partition: Partition, content: &ContentId) -> Result<Bytes, ReplicaError> {
        let mut entered = LayoutVersion::default();
        loop {
            let next = self.read(|| self.cells.next_epoch(PartitionEpoch { partition, entered }));
            let epoch = next.await?.filter(|epoch| epoch.partition == partition);
            let epoch = epoch.ok_or(ReplicaError::Declined)?;
            if let Some(bytes) = self.read(|| self.content_in(epoch, content)).await? {
                return Ok(bytes);
            }
            entered = epoch.entered.next();
        }
    }

    /// The content as one epoch stores it, if it is intact there.
    pub(crate) fn content_in(&self, epoch: PartitionEpoch, content: &ContentId) -> Result<Option<Bytes>, CellsError> {
        let (key, digest) = match content {
            ContentId::Body(key, digest) => (key, *digest),
            ContentId::Value(key, dot) => {
                let content = self.items().content_in(epoch, key, *dot)?;
                return Ok(content.map(|content| Bytes::copy_from_slice(&content)));
            }
        };
        // The current row of a versioned key has a second copy of its newest version.
        let current_row = VersionedKey::of_row(key, 0).map(|(key, _)| key.row(RowId::Current).key);
        for key in [key].into_iter().chain(&current_row) {
            let body = match self.cells.rows.get(&physical(INLINE_BODIES, epoch, key)) {
                Err(RowsError::Corrupt) => None,
                stored => stored?.value,
            };
            if let Some(body) = body.filter(|body| BlockName::of(body) == digest) {
                return Ok(Some(body));
            }
        }
        Ok(None)
    }

    /// Stores a former owner's content if this owner's row still identifies it, and returns whether it does.
    pub(crate) async fn restore_content(
        &self,
        context: RequestContext,
        content: &ContentId,
        bytes: &[u8],
    ) -> Result<bool, ReplicaError> {
        let blob = Blob::from(bytes);
        let key = match content {
            ContentId::Body(key, _) => key,
            ContentId::Value(key, dot) => return self.items().restore_content(context, key, *dot, blob).await,
        };
        let offered = BlockName::of(bytes);
        self.read(|| {
            let _rows = self.cells.lock(context.partition);
            let epoch = PartitionEpoch::of(&self.admit(context)?);
            let head = self.cells.load(epoch, key, Fetch::Metadata)?.value;
            let is_accepted = accepts_body(body_digest(&head), offered);
            if is_accepted {
                self.row_repair().store_body(epoch, key, &blob)?;
            }
            Ok(is_accepted)
        })
        .await
    }
}
