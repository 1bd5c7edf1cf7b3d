//! Traces: the inputs and outputs of a node's state machines.
//!
//! Machines are deterministic, so replaying a step must give the recorded result. A trace also shows whether the driver
//! is correct: that it sends the requests that an attempt produces, and that it passes each rule the row that the
//! previous step left.
//!
//! This module performs no I/O. A trace is a sequence of [`Record`]s and [`ReplicaRecord`]s. Each record is
//! self-contained, so dropping one does not affect the others: it covers one step of a replica, one complete attempt,
//! one row that was purged, or one change to the node's knowledge of layouts. Inline bodies are omitted and represented
//! by the digest in the row's metadata. Pages of rows omit their values entirely.
//!
//! A [`Run`] builds the record of one machine. Its [`receive`](RecordsInput::receive) method converts an input to the
//! recorded form, and [`note`](RecordsInput::note) appends that form with the machine's output.
//!
//! Apart from the omissions that docs/development/verification/traces.md lists, a trace does not record:
//!
//! - replica pages with more than 4,096 rows;
//! - changes to marks and to the ledgers of local reads outside a step, so a step's record of them is not checked
//!   against earlier steps;
//! - pages of block references, because references can be dropped while a page is read;
//! - a K2V replica's responses to range and index requests, except as the inputs of their coordinator, and the changes
//!   with which it repairs a corrupt item;
//! - view checks for block, K2V, digest and tombstone requests, which use the same code as those for rows;
//! - purge requests that a replica declines.

mod attempt;
mod blocks;
mod deletion;
mod election;
mod fencing;
pub mod items;
mod layouts;
mod pages;
mod purge;
mod recorder;
mod replica;
mod scans;
mod traced;
mod values;

use serde::{Deserialize, Serialize};

use crate::layout::{LayoutVersion, Partition};
use crate::quorum::NodeId;
use crate::row::RowKey;

pub use attempt::{AttemptKind, AttemptRun, Event, Guarded, Input, Outcome, Traced};
pub use blocks::{DeleteStep, PlaceRun, PullEvent, PullRun, Release, ReleaseStep, StoreRun, UploadVerdictStep};
pub use deletion::DeletionRun;
pub use election::{Candidate, ElectionRun, ElectorStep, elected};
pub use fencing::{FencingInput, FencingRejection, RefusedStep};
pub use layouts::{ClearedStep, LayoutsKnown, LayoutsStep};
pub use pages::{
    ListingEvent, ListingRun, Omitted, Shape, SyncEvent, SyncInput, SyncRun, listing_step, pulled, scanned, sync_reply,
    sync_step,
};
pub use purge::{PurgeContext, PurgeDecision, PurgeDecisionStep, PurgedRow, RaisedWatermark, ReportStep};
pub use recorder::{Recorded, RecordsInput, Run, Sink};
pub use replica::{Load, RecordedOperation, RecordingStore, ReplicaRecord, key_request};
pub use scans::{PageOf, PageStep, Reading};
pub use values::{ValueRef, Values, accepted, cell, conditional, content, input, reply, request, step};

pub use crate::block::{PlacingStatus, StoreEvent};
pub use crate::gate::DeletionInput;
pub use crate::replica::Openness;

/// The first bytes of a trace file. The last byte is the format version.
pub const MAGIC: [u8; 8] = *b"TRELTRC\x09";

/// One entry of a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The first record of every part of a trace.
    Opened(Opened),
    /// This many records were dropped here, because the recorder fell behind or could not write.
    Lost(u64),
    /// A coordinator ran an attempt.
    Attempt(AttemptRun),
    /// The node shut down cleanly, so no record is missing at the end.
    Closed,
    /// A row was replaced or removed outside the replica's step, for example because it was corrupt. Its new state does
    /// not follow from its earlier records.
    Copied {
        /// The partition of the row.
        partition: Partition,
        /// The layout at which the node entered the partition.
        entered: LayoutVersion,
        /// The row's key.
        key: RowKey,
    },
    /// A replica purged the tombstone of a row.
    Forgotten(PurgedRow),
    /// A replica reported the ballots of rows, so that their tombstones can be purged.
    Reported(ReportStep),
    /// The garbage collector decided from the reports which tombstones to purge.
    Judged(PurgeDecisionStep),
    /// A sync raised a replica's [purge watermark](crate::tombstone).
    Raised(RaisedWatermark),
    /// A coordinator listed a range of rows.
    Listing(ListingRun),
    /// A new owner of a partition synced its rows.
    Sync(SyncRun),
    /// A coordinator proposed a layout for election.
    Election(ElectionRun),
    /// An elector served a request.
    Elector(ElectorStep),
    /// A coordinator deleted a bucket.
    Deletion(DeletionRun),
    /// Epoch fencing rejected a request.
    Refused(RefusedStep),
    /// A snapshot of the node's knowledge of layouts.
    Known(LayoutsKnown),
    /// The node received new information about layouts.
    Layouts(LayoutsStep),
    /// The node decided to delete its copy of a partition.
    Cleared(ClearedStep),
    /// A replica returned a page of rows.
    Page(PageStep),
    /// A replica served a request to store a block.
    Kept(StoreRun),
    /// A replica decided whether to drop a reference to a block.
    Released(ReleaseStep),
    /// A replica decided whether to delete a block's data.
    Deleted(DeleteStep),
    /// A coordinator sent a block to its replicas.
    Placed(PlaceRun),
    /// A new owner of a partition of blocks pulled its references.
    Pulled(PullRun),
    /// The garbage collector evaluated an upload.
    Fate(UploadVerdictStep),
}

/// The header of one part of a trace, which identifies its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opened {
    /// The node.
    pub node: NodeId,
    /// The ID of the process, chosen at random at every start.
    pub life: u64,
    /// The number of this part within the process's trace, from zero.
    pub part: u32,
}

/// The storage result of a [`ReplicaRecord`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowCommit {
    /// Whether the change was stored.
    pub kept: Replacement,
    /// The position up to which the node's log had reported all changes as durable.
    pub durable: u64,
}

/// Whether the change that a rule produced was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replacement {
    /// The rule did not change the row.
    AsItWas,
    /// The store wrote the change at this log position.
    Replaced(u64),
    /// The store rejected the change, and no reply was sent.
    NotTaken,
}
