//! The [trace](super) records of [K2V items](crate::causal): the exchanges of coordinators, and the steps of replicas.
//!
//! The records have the types of the protocol, with a [`ContentDigest`] in place of each value's content.

mod redact;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::causal::index::{IndexPage, IndexReport, Occupancy};
use crate::causal::range::{Page, RangeOutcome, RangeReport, Scanned};
use crate::causal::sync::{SourcePage, SyncStep};
use crate::causal::{
    Batch, Command, ContentDigests, Input, Item, ItemRows, Marker, Outcome, Replica, Request, Response, Step,
};
use crate::gate::{Emptiness, Gate};
use crate::layout::{LayoutVersion, Partition, View};
use crate::quorum::{NodeId, ReplicaSets};
use crate::row::{BucketState, RowKey};
use crate::stamp::Stamp;

pub use redact::{ContentDigest, Redact};

/// The first byte of a frame that holds an [`ItemRecord`]. No [`Record`](super::Record) starts with it.
pub const TAG: u8 = 0x41;

/// One entry of a trace that concerns K2V items.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemRecord {
    /// A replica read or changed the items of a partition.
    Replica(ReplicaStep),
    /// A coordinator ran an [`Operation`](crate::causal::Operation).
    Operation(OperationRun),
    /// A coordinator ran a [`Scan`](crate::causal::Scan).
    Scan(ScanRun),
    /// A coordinator ran a [`RangeWatch`](crate::causal::RangeWatch).
    Watch(ExchangeRun<Marker, RangeReport<RowKey, ContentDigest>, Marker, RangeOutcome<RowKey, ContentDigest>>),
    /// A coordinator ran an [`IndexScan`](crate::causal::index::IndexScan).
    Index(ExchangeRun<(), IndexReport<RangeKey>, (), Option<IndexPage<RangeKey>>>),
    /// A coordinator ran an [`EmptinessCheck`](crate::causal::index::EmptinessCheck).
    Emptiness(ExchangeRun<Stamp, Occupancy, (), Option<Emptiness>>),
}

/// The record of a scan of a range.
pub type ScanRun = ExchangeRun<(), Scanned<RangeKey, ContentDigest>, (), Option<Page<RangeKey, ContentDigest>>>;

/// The record of an operation on one item.
pub type OperationRun =
    ExchangeRun<Command<ContentDigest>, Response<ContentDigest>, Request<ContentDigest>, Outcome<ContentDigest>>;

/// A key that sorts in the direction of its range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RangeKey {
    /// A key of a range that is read forwards.
    Ascending(RowKey),
    /// A key of a range that is read in reverse.
    Descending(Reverse<RowKey>),
}

/// The record of one state machine on a coordinator. `A` is the argument of its constructor, `T` a replica's response,
/// `Q` a request and `O` an outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeRun<A, T, Q, O> {
    /// The partition of the items.
    pub partition: Partition,
    /// The replicas with which the machine was created.
    pub sets: ReplicaSets,
    /// The other argument of its constructor.
    pub argument: A,
    /// The events, in order. They can end at any point, because a machine can be dropped at any moment.
    pub events: Vec<ExchangeEvent<T, Q, O>>,
    /// Whether later events were omitted, because the record had reached its limit.
    pub is_truncated: bool,
}

/// One event of an [`ExchangeRun`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExchangeEvent<T, Q, O> {
    /// The machine received this input and returned this action.
    Input(Input<T>, Step<Q, O>),
    /// The driver sent the request of the last action under this view, to these replicas.
    Sent(View, ReplicaSets),
}

/// One step of a replica. It is recorded under the lock of its partition, so the steps of a partition are in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStep {
    /// The partition of the items.
    pub partition: Partition,
    /// The layout at which the node entered the partition.
    pub entered: LayoutVersion,
    /// The position up to which the node's log had reported all changes as durable.
    pub durable: u64,
    /// The kind of step.
    pub event: ReplicaEvent,
}

/// The kind of a [`ReplicaStep`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaEvent {
    /// A read returned the values of this item row.
    Read(RowKey, Item),
    /// A rule was applied. If it changes anything, the partition's next step is the commit of its batch.
    Applied {
        /// The partition's state before the step.
        replica: Replica<RowKey>,
        /// The log position of the last change of that state.
        written_at: u64,
        /// The rule, with its other inputs and its result.
        rule: Rule,
        /// The changes that the rule requested.
        batch: Batch<RowKey, ContentDigest>,
    },
    /// The item is removed, because a quorum has reported this state of its bucket. The next step is the commit.
    Discarded(RowKey, BucketState),
    /// An item with a lost or corrupt row is repaired. The partition's new state does not follow from its earlier
    /// records.
    Repaired,
    /// The driver passed this batch to the store, which wrote it at this log position or rejected it.
    Committed(Batch<RowKey, ContentDigest>, Option<u64>),
}

/// A rule of a replica, with its inputs and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// [`Replica::serve`].
    Serve {
        /// The item's key.
        key: RowKey,
        /// The item's rows.
        rows: ItemRows<ContentDigest>,
        /// The gate of the item's bucket.
        gate: Gate,
        /// The request.
        request: Request<ContentDigest>,
        /// The digests by which equal values count once towards the limits.
        digests: ContentDigests,
        /// The response.
        response: Response<ContentDigest>,
    },
    /// [`Replica::on_page`].
    Join {
        /// The ID of the sync's request.
        id: u64,
        /// The source.
        from: NodeId,
        /// The source's page.
        page: SourcePage<RowKey, ContentDigest>,
        /// The replica's items in the range of the page.
        rows: BTreeMap<RowKey, ItemRows<ContentDigest>>,
        /// The sync's next action.
        step: SyncStep<RowKey>,
    },
    /// [`Replica::prune`], on this item row.
    Prune(RowKey, Item),
}
