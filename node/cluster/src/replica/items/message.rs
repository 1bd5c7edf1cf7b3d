//! The bodies of [`Call::Items`](trellis_spec::peer::Call::Items) and its reply.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_link::Message;
use trellis_spec::causal::index::{Occupancy, Totals};
use trellis_spec::causal::range::{RangeReport, Scanned};
use trellis_spec::causal::sync::{SourcePage, Summary};
use trellis_spec::causal::{Marker, Request, Response};
use trellis_spec::gate::Gate;
use trellis_spec::listing::Tombstones;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{Blob, BucketId, RowKey};
use trellis_storage::StorageFault;

use super::watches::WatchId;
use crate::common::item_keys::{DirectedKey, ItemRange};
use crate::replica::ReplyWithBody;
use crate::replica::fencing::CORRUPT_ROW;
use crate::wire::encode;

/// A request, and how to respond to it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ItemMessage<C = ItemCall> {
    pub call: C,
    /// The ID under which a watch is registered.
    pub watch: Option<WatchId>,
    /// Whether the request uses the bulk lane, so that its response may be large.
    pub(crate) is_bulk: bool,
}

/// A request about the items of one partition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ItemCall {
    /// A request about one item.
    Item(RowKey, Request<Blob>),
    /// Requests a page of a range.
    Scan(ScanRequest),
    /// Requests an item of the range with a write that the marker does not cover, as soon as there is one.
    WatchRange(ItemRange, Marker),
    /// Requests the totals of at most this many partition keys.
    Index(ItemRange, u32),
    /// Queries whether a bucket has a live value.
    Occupancy(BucketId),
    /// Requests the summary that starts a sync.
    Summary,
    /// Requests a page of a sync.
    Pull(PullRequest),
    /// Requests an [abridged](trellis_spec::listing::abridge) page of a range.
    ScanAbridged(ScanRequest),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ScanRequest {
    pub range: ItemRange,
    /// The maximum number of items to examine.
    pub limit: u32,
    /// The replicas that send the content of values.
    pub(crate) content_from: Vec<NodeId>,
    /// The marker of a range poll. The response omits the items that it covers, and includes the replica's vector.
    pub since: Option<Marker>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PullRequest {
    pub from: RowKey,
    /// The exclusive end, or `None` for the end of the partition.
    pub to: Option<RowKey>,
    /// The digests of the receiver's items in this range, in ascending order. The source omits identical items.
    pub digests: Vec<u64>,
}

/// A source's summary, and the digest of all its items at that moment.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SourceState {
    pub summary: Summary,
    pub digest: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PulledItems {
    pub page: SourcePage<RowKey, Blob>,
    /// The digests of the items that the page omits, in ascending order.
    pub(crate) omitted: Vec<u64>,
}

/// The response to an [`ItemCall`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ItemReply {
    Item(Response<Blob>),
    Scanned(Scanned<DirectedKey, Blob>),
    Range(RangeReport<RowKey, Blob>),
    /// The totals of partition keys, and the first key that was not examined.
    Index(BTreeMap<DirectedKey, Totals>, Option<DirectedKey>),
    Occupancy(Occupancy),
    Summary(SourceState),
    Pulled(PulledItems),
    /// The watch is registered in the session with this nonce.
    Watching(u64),
    /// The response does not fit the control lane. The request must be repeated on the bulk lane.
    TooLarge,
    /// A page, and the digest of the deleted items that it omits.
    Abridged(Scanned<DirectedKey, Blob>, Tombstones),
}

/// The reply of a replica without items to the request for its summary. The simulator substitutes it for a real one.
pub fn empty_summary_reply() -> Message {
    let head = encode(&CallReply::Items { gate: Gate::Open, is_rejected: false });
    let body = encode(&ItemReply::Summary(SourceState::default()));
    Message { head, body }
}

/// The reply to a call about items, with its decoded body.
pub(crate) struct ItemResponse {
    pub call_reply: CallReply,
    /// `None` unless `call_reply` is [`CallReply::Items`].
    pub reply: Option<ItemReply>,
    /// The fault for which the replica rejected the request, if it named one.
    pub fault: Option<StorageFault>,
    /// Whether the replica has abstained from a corrupt row.
    pub is_corrupt: bool,
}

impl ItemResponse {
    pub(crate) fn served(call_reply: CallReply, reply: ItemReply) -> Self {
        let reply = Some(reply);
        let fault = None;
        ItemResponse { is_corrupt: false, call_reply, reply, fault }
    }

    pub(crate) fn rejected((call_reply, body): ReplyWithBody) -> Self {
        let reply = None;
        let fault = StorageFault::decode(&body);
        ItemResponse { is_corrupt: body == CORRUPT_ROW, call_reply, reply, fault }
    }

    pub(crate) fn failed() -> Self {
        Self::rejected((CallReply::Failed, Bytes::new()))
    }
}

impl ItemCall {
    /// Whether the request registers a watch.
    pub(crate) fn is_watch(&self) -> bool {
        matches!(self, ItemCall::Item(_, Request::Watch(..)) | ItemCall::WatchRange(..))
    }
}
