//! Selects the messages that concern a scenario, and translates requests and replies into the model's terms.
//!
//! The model calls the kind of a request its `kind`. A *pull* is a request by which a new replica copies a partition.

use std::collections::BTreeMap;

use trellis_cluster::{decode, elector_reply, elector_request, empty_summary_reply};
use trellis_link::Message;
use trellis_model::operations::value::Key;
use trellis_model::worlds::rows::{ReplySummary, RequestKind, RequestSummary, RowContent};
use trellis_s3api::bucket::BucketInfo;
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::layout::{Layout, Partition, Refusal, View, pulled_rows};
use trellis_spec::peer::{Call, CallReply, Envelope};
use trellis_spec::register::{Purpose, Reply, Request};
use trellis_spec::row::{Address, BlockName, BlockReference, BucketId, Gate, Placement, RowKey, gate_and_fence_keys};
use trellis_spec::stamp::Stamp;

use super::response;

/// The number of shards in a bucket's index.
const SHARDS: u16 = 1;
/// The model's key for the layout that is being elected.
const NEXT_LAYOUT: Key = Key(0);

/// The state whose messages the interceptor holds.
pub(crate) enum Subject {
    /// Objects and their bucket.
    Rows(Rows),
    /// The election of the next layout.
    NextLayout,
}

/// Some objects, their bucket's row and gate, and pulls of their partition.
pub(crate) struct Rows {
    pub(crate) by_key: BTreeMap<RowKey, Key>,
    object_count: u8,
    object_prefix: RowKey,
    pub(crate) partition: Partition,
    /// The block that all objects share, and its partition, if the scenario concerns a block.
    pub(crate) block: Option<(BlockName, Partition)>,
}

impl Subject {
    /// Summarises a request and returns its view, if the request concerns the subject.
    pub(crate) fn request(&self, message: &Message) -> Option<(RequestSummary, View)> {
        match self {
            Subject::Rows(rows) => rows.request(message),
            Subject::NextLayout => {
                let kind = RequestKind::of(&elector_request(message)?);
                let row = Some(NEXT_LAYOUT);
                Some((RequestSummary { row, kind }, View::default()))
            }
        }
    }

    /// A substitute reply to a request that the scenario does not have: a reservation, or a part of copying a partition.
    /// If the request were delivered, the replica would learn the sender's layouts earlier than in the model.
    pub(crate) fn intercept(&self, message: &Message) -> Option<Message> {
        let Subject::Rows(rows) = self else { return None };
        let block_partition = rows.block.map(|(_, partition)| partition);
        let request = decode::<Envelope>(&message.head).ok()?;
        if request.partition != rows.partition && Some(request.partition) != block_partition {
            return None;
        }
        // The writes of a scenario send their values to all replicas, as a write does once a majority has agreed.
        if let Call::Row { request: Request::Prepare { purpose: Purpose::Reserve { .. }, .. }, .. } = request.call {
            return Some(response(&CallReply::Row { reply: Reply::Accept, gate: Gate::Open }));
        }
        // A node pulls the gates separately first. The model has no such pull: its first page of rows also carries the
        // gate and the limit up to which tombstones were purged.
        if matches!(&request.call, Call::Pull { from: Some(from), .. } if *from == gate_and_fence_keys().start) {
            return Some(response(&CallReply::Pulled(pulled_rows([], Stamp::ZERO, 0))));
        }
        // If the request for digests fails, the node pulls all rows, as in the model.
        if request.call == Call::Digest(DigestScope::Everything) {
            return Some(response(&CallReply::Failed));
        }
        // The model's syncs transfer no K2V items, and a scenario stores none.
        (request.call == Call::Items).then(empty_summary_reply)
    }

    /// Summarises a reply. Returns `None` if the replica does not know the layout yet, so that the request will be
    /// repeated.
    pub(crate) fn reply(&self, request: RequestSummary, response: &Message) -> Option<ReplySummary> {
        match self {
            Subject::Rows(rows) => rows.reply(request, response),
            Subject::NextLayout => elector_reply(response).map(|reply| ReplySummary::of(&reply)),
        }
    }
}

impl Rows {
    /// The rows of these objects and of their bucket.
    pub(crate) fn of(bucket: &BucketInfo, keys: &[String], layout: &Layout) -> Self {
        let id = BucketId(bucket.id.0);
        let objects = keys.iter().map(|key| Address::object(id, SHARDS, key.as_bytes()).key);
        let rows = objects.chain([Address::gate(id, 0).key, Address::bucket(id).key]);
        Rows {
            by_key: rows.zip((0..).map(Key)).collect(),
            object_count: u8::try_from(keys.len()).unwrap_or(u8::MAX),
            object_prefix: id.objects_from(b""),
            partition: Placement::Index(id, 0).partition(layout),
            block: None,
        }
    }

    fn request(&self, message: &Message) -> Option<(RequestSummary, View)> {
        let Envelope { call, partition, view, .. } = decode::<Envelope>(&message.head).ok()?;
        self.summarise(call, partition).map(|request| (request, view))
    }

    fn summarise(&self, call: Call, partition: Partition) -> Option<RequestSummary> {
        match call {
            Call::Row { key, request, .. } => {
                let row = *self.by_key.get(&key)?;
                let request = RequestSummary { row: Some(row), kind: RequestKind::of(&request) };
                // A node reads the bucket's row before it starts or decides a deletion. The model has no such read, so
                // the request passes.
                let is_lookup = row.0 >= self.object_count
                    && matches!(request.kind, RequestKind::Read | RequestKind::WriteBack | RequestKind::Settle);
                (!is_lookup).then_some(request)
            }
            Call::Scan { from, .. } | Call::Summarize { from, .. } if from.starts_with(&self.object_prefix) => {
                Some(RequestSummary { row: None, kind: RequestKind::Scan })
            }
            Call::Pull { .. } if partition == self.partition => {
                Some(RequestSummary { row: None, kind: RequestKind::Pull })
            }
            Call::StoreBlock(reference) => self.summarise_block_request(reference.block, RequestKind::Keep),
            Call::ReferBlock(reference) => self.summarise_block_request(reference.block, RequestKind::Refer),
            Call::FetchBlock(block) | Call::FetchWithin { block, .. } => {
                self.summarise_block_request(block, RequestKind::Fetch)
            }
            Call::PullReferences { .. } => {
                let (block, _) = self.block.filter(|(_, block_partition)| *block_partition == partition)?;
                self.summarise_block_request(block, RequestKind::Pull)
            }
            Call::Scan { .. } | Call::Summarize { .. } | Call::Skip { .. } | Call::Pull { .. } => None,
            Call::Key { .. } | Call::ListCurrent(_) | Call::ListVersions { .. } => None,
            Call::Search(_) | Call::ListCurrentHeads(_) => None,
            Call::Digest(_) | Call::Leaves(_) | Call::Report(_) | Call::Forget(_) | Call::Items => None,
            Call::Shard(_) | Call::Move(_) | Call::Local(_) => None,
        }
    }

    fn summarise_block_request(&self, block: BlockName, kind: RequestKind) -> Option<RequestSummary> {
        let is_match = self.block.is_some_and(|(name, _)| name == block);
        is_match.then_some(RequestSummary { row: None, kind })
    }

    fn reply(&self, request: RequestSummary, response: &Message) -> Option<ReplySummary> {
        let decoded = decode::<CallReply>(&response.head).ok()?;
        let is_object = request.row.is_some_and(|row| row.0 < self.object_count);
        Some(match decoded {
            CallReply::Refused(Refusal::NeedLayout(_)) => return None,
            CallReply::Row { reply, .. } if is_object => ReplySummary::of(&reply),
            CallReply::Row { reply, .. } => without_content(ReplySummary::of(&reply)),
            CallReply::Scanned(_) | CallReply::Summaries(_) | CallReply::Deleted(_) | CallReply::Pulled(_) => {
                ReplySummary::Rows
            }
            CallReply::Digest { .. } | CallReply::Leaves(_) | CallReply::References { .. } => ReplySummary::Rows,
            CallReply::Key { .. } | CallReply::Current(_) | CallReply::Versions { .. } => ReplySummary::Rows,
            CallReply::Searched(_) | CallReply::CurrentHeads(_) => ReplySummary::Rows,
            CallReply::Stored => ReplySummary::Kept,
            CallReply::NeedData => ReplySummary::NeedData,
            CallReply::Block | CallReply::NoBlock => ReplySummary::Rows,
            CallReply::Reported(_) | CallReply::Forgotten(_) | CallReply::Items { .. } => ReplySummary::Rows,
            CallReply::Move(_) | CallReply::Local(_) => ReplySummary::Rows,
            CallReply::Refused(_) | CallReply::Resharded { .. } | CallReply::Full | CallReply::Failed => {
                ReplySummary::Refused
            }
        })
    }
}

/// Removes the content from a reply. A bucket's rows are not compared, because the model's bucket exists without having
/// been created.
pub(crate) fn without_content(reply: ReplySummary) -> ReplySummary {
    match reply {
        ReplySummary::Row(_) => ReplySummary::Row(RowContent::Nothing),
        ReplySummary::Promise(_) => ReplySummary::Promise(RowContent::Nothing),
        ReplySummary::Accept
        | ReplySummary::Nack
        | ReplySummary::Gated
        | ReplySummary::TooFarAhead
        | ReplySummary::Rows
        | ReplySummary::Refused => reply,
        ReplySummary::Kept | ReplySummary::NeedData => reply,
    }
}

/// The block reference that a request carries, if any.
pub(crate) fn reference(message: &Message) -> Option<BlockReference> {
    let envelope = decode::<Envelope>(&message.head).ok()?;
    match envelope.call {
        Call::StoreBlock(reference) | Call::ReferBlock(reference) => Some(reference),
        Call::Row { .. } | Call::Scan { .. } | Call::Summarize { .. } | Call::Skip { .. } => None,
        Call::Key { .. } | Call::ListCurrent(_) | Call::ListVersions { .. } => None,
        Call::Search(_) | Call::ListCurrentHeads(_) => None,
        Call::FetchBlock(_) | Call::Pull { .. } | Call::Items => None,
        Call::Digest(_) | Call::Leaves(_) | Call::PullReferences { .. } => None,
        Call::Report(_) | Call::Forget(_) | Call::FetchWithin { .. } => None,
        Call::Shard(_) | Call::Move(_) | Call::Local(_) => None,
    }
}

/// Describes a request.
pub(crate) fn describe_request(request: RequestSummary) -> String {
    let row = request.row.map_or_else(String::new, |row| format!(" of row {}", row.0));
    format!("{:?}{row}", request.kind).to_lowercase()
}
