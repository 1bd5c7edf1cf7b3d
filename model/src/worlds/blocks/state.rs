//! The state of a block world.
//!
//! [`blocks`](crate::worlds::blocks) defines *process*, *collector* and *mark*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use trellis_spec::block::{Data, Dead, Finding, Inquiry, Mark, Placing, Pulling, StoreReply};
use trellis_spec::gate::{Deletion, Emptiness};
use trellis_spec::layout::View;
use trellis_spec::listing::{Listing, ListingStep, Scanned};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{
    Accepted, Cell, Conditional, ConditionalOutcome, Content, Input, OpId, Read, ReadOutcome, Reply, Request, Step,
    Write, WriteOutcome,
};
use trellis_spec::row::{
    Address, BlockName, BlockReference, Body, BucketId, Completion, Object, Row, Swap, Upload, UploadState, VersionId,
};
use trellis_spec::stamp::Stamp;

use super::last_result::LastResult;
use super::relay::Relay;
use super::rules::BlockRules;

/// Identifies one of the four rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// The object.
    Object,
    /// The object's multipart upload.
    Upload,
    /// The gate, which guards both the object and the upload.
    Gate,
    /// The bucket.
    Bucket,
}

/// One storage node: its rows, its replica of the block, and the messages between it and the processes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    pub(super) object: Cell<Row>,
    pub(super) upload: Cell<Row>,
    pub(super) references: BTreeMap<VersionId, BlockReference>,
    pub(super) mark: Option<Mark>,
    pub(super) data: Data,
    /// The node has found the data unreferenced without holding the lock.
    pub(super) found_unreferenced: bool,
    pub(super) view: View,
    pub(super) synced: bool,
    /// The state of each process's current request at this node.
    pub(super) slots: Vec<Slot>,
    /// Requests of finished rounds that can still arrive.
    pub(super) late: BTreeSet<Call>,
    pub(super) gate: Cell<Row>,
    pub(super) bucket: Cell<Row>,
}

/// The state of a process's request at one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Slot {
    /// No request was sent.
    #[default]
    Empty,
    /// The request has not been served.
    Open,
    /// The request was served, but the reply was lost.
    Served,
    /// The process has received this reply.
    Replied(NodeReply),
}

/// A node's reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeReply {
    /// The result of storing the block.
    Kept(StoreReply),
    /// The node has a newer view of the block's partition.
    Stale(View),
    /// The reply to a request for a row.
    Row(Reply<Row>),
    /// The contents of the bucket.
    Scanned(Scanned<Key, Row>),
}

/// A request from a process to nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Call {
    /// Store the block, or only a reference to it.
    Keep {
        /// The reference.
        reference: BlockReference,
        /// Whether the request includes the data.
        with_data: bool,
        /// The sender's view of the block's partition.
        view: View,
    },
    /// A request for a row.
    Row(Key, Request<Row>),
    /// List the bucket.
    Scan,
}

/// An attempt on a row.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum RowAttempt {
    Write(Write<Row, BlockRules>),
    Swap(Conditional<Row, Swap, BlockRules>),
    Read(Read<Row, BlockRules>),
    Inquiry(Inquiry<Row, BlockRules>),
}

/// The outcome of an attempt or a listing.
pub(super) enum AttemptEnd {
    Write(WriteOutcome),
    Swap(ConditionalOutcome<Row>),
    Read(ReadOutcome<Row>),
    Inquiry(Finding<Row>),
    /// Whether the bucket is empty; `None` if another deletion took over.
    Listed(Option<Emptiness>),
}

/// The current activity of a process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    /// Sending the block to its replicas.
    Placing(Placing<BlockRules>),
    /// Running an attempt on a row.
    Row(Key, RowAttempt),
    /// Listing the bucket.
    Listing(Listing<Key, Row, BlockRules>),
    /// Finished, or idle.
    Done,
}

/// A client, or the collector.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Process {
    /// The stage at the start of the current round. The replies of that round are in the nodes' slots.
    pub(super) stage: Arc<Stage>,
    /// The current step of its program.
    pub(super) step: u8,
    /// The number of retries of its current operation.
    pub(super) stamps: u8,
    /// The number of versions that it has abandoned.
    pub(super) tries: u8,
    /// The version that the client writes, or that the collector examines. `until` is the deadline for proposing that
    /// version.
    pub(super) version: VersionId,
    pub(super) until: u64,
    /// The stamp of its current attempt.
    pub(super) stamp: Stamp,
    pub(super) view: View,
    pub(super) round: u32,
    pub(super) call: Option<Call>,
    /// The operation that wrote the upload's row, when the process last saw it.
    pub(super) upload: OpId,
    /// Its progress in deleting the bucket, if that is its program.
    pub(super) deletion: Deletion,
    pub(super) result: LastResult,
}

/// A state of the world.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct State {
    pub(super) nodes: Vec<Arc<Node>>,
    /// The clients, followed by the collector.
    pub(super) processes: Vec<Process>,
    /// The versions that were proved *dead*: they can never be current again. Any node may act on a proof at any later
    /// time.
    pub(super) dead: BTreeMap<VersionId, Dead>,
    /// Each new owner's progress in copying the references, and the view under which it copies them.
    pub(super) pulling: Vec<Option<(View, Pulling<BlockRules>)>>,
    /// The transfer of the block from one replica to another that is in progress.
    pub(super) relay: Option<Relay>,
    /// The versions whose block was stored while only the first layout was active.
    pub(super) stored_before: BTreeSet<VersionId>,
    /// The clock of each client when it starts.
    pub(super) start_times: Vec<u64>,
    /// The number of times that the collector has examined a version.
    pub(super) inquiries: u8,
    /// The number of crashes so far.
    pub(super) crashes: u8,
    /// Whether any node has dropped a reference.
    pub(super) dropped: bool,
    /// Whether any node has deleted the data.
    pub(super) deleted: bool,
}

impl RowAttempt {
    pub(super) fn on(&mut self, input: Input<Row>) -> Step<Row, AttemptEnd> {
        match self {
            RowAttempt::Write(write) => wrap_outcome(write.on(input), AttemptEnd::Write),
            RowAttempt::Swap(swap) => wrap_outcome(swap.on(input), AttemptEnd::Swap),
            RowAttempt::Read(read) => wrap_outcome(read.on(input), AttemptEnd::Read),
            RowAttempt::Inquiry(inquiry) => wrap_outcome(inquiry.on(input), AttemptEnd::Inquiry),
        }
    }
}

/// Passes a replica's page to the listing of a deletion.
pub(super) fn on_scanned(
    listing: &mut Listing<Key, Row, BlockRules>,
    from: NodeId,
    scanned: Scanned<Key, Row>,
) -> Step<Row, AttemptEnd> {
    match listing.on_scanned(from, scanned) {
        ListingStep::Wait => Step::Wait,
        ListingStep::Done(page) => Step::Done(AttemptEnd::Listed(Some(page.emptiness::<BlockRules>()))),
        ListingStep::Overtaken => Step::Done(AttemptEnd::Listed(None)),
    }
}

fn wrap_outcome<O>(step: Step<Row, O>, wrap: fn(O) -> AttemptEnd) -> Step<Row, AttemptEnd> {
    match step {
        Step::Wait => Step::Wait,
        Step::Ask(round_request) => Step::Ask(round_request),
        Step::Again { above } => Step::Again { above },
        Step::Done(outcome) => Step::Done(wrap(outcome)),
    }
}

impl State {
    pub(super) fn node(&mut self, node_id: u8) -> &mut Node {
        Arc::make_mut(&mut self.nodes[usize::from(node_id)])
    }

    pub(super) fn process(&mut self, pid: u8) -> &mut Process {
        &mut self.processes[usize::from(pid)]
    }

    /// This state, without the last result of any process.
    pub(super) fn without_results(&self) -> Self {
        let mut state = self.clone();
        state.processes.iter_mut().for_each(|process| process.result = LastResult::None);
        state
    }

    /// The nodes that hold the rows.
    pub(super) fn row_nodes(&self) -> &[Arc<Node>] {
        &self.nodes[..usize::from(super::ROW_REPLICAS)]
    }
}

impl Node {
    pub(super) fn cell(&self, key: Key) -> &Cell<Row> {
        match key {
            Key::Object => &self.object,
            Key::Upload => &self.upload,
            Key::Gate => &self.gate,
            Key::Bucket => &self.bucket,
        }
    }

    pub(super) fn cell_mut(&mut self, key: Key) -> &mut Cell<Row> {
        match key {
            Key::Object => &mut self.object,
            Key::Upload => &mut self.upload,
            Key::Gate => &mut self.gate,
            Key::Bucket => &mut self.bucket,
        }
    }

    /// Whether the node holds this version's reference and verified data.
    pub(super) fn has(&self, version: VersionId) -> bool {
        self.data == Data::Verified && self.references.contains_key(&version)
    }
}

/// The address of the object's row.
pub(super) fn object_address() -> Address {
    Address::object(BucketId::default(), 1, b"")
}

/// A version's reference to the block.
pub(super) fn reference(version: VersionId, until: u64) -> BlockReference {
    BlockReference { block: BlockName::default(), owner: object_address(), version, until }
}

/// The value of the object's row for a version.
pub(super) fn object(version: VersionId) -> Row {
    Row::Object(Object {
        version,
        modified_ms: 0,
        size: 0,
        etag: String::new(),
        headers: BTreeMap::new(),
        body: Body::Blocks(Vec::new()),
    })
}

/// The value of the upload's row.
pub(super) fn upload(state: UploadState, until: u64) -> Row {
    Row::Upload(Upload { initiated_ms: 0, initiator: String::new(), headers: BTreeMap::new(), state, until })
}

/// The completion of the upload as this version.
pub(super) fn completion(version: VersionId, stamp: Stamp) -> Completion {
    let Row::Object(object) = object(version) else {
        unreachable!("`object` returns an object row");
    };
    Completion { op: OpId(version.0), asked: [0; 32], object, stamp, until: stamp.time }
}

/// An object's row that exists in the initial state.
pub(super) fn initial_object(version: VersionId) -> Cell<Row> {
    initial_cell(object(version))
}

/// An upload's row that exists in the initial state.
pub(super) fn initial_upload(state: UploadState, until: u64) -> Cell<Row> {
    initial_cell(upload(state, until))
}

pub(super) fn initial_cell(row: Row) -> Cell<Row> {
    let ballot = Stamp::new(1, 0);
    Cell { promised: ballot, accepted: Some(Accepted::anonymous(ballot, Content::Value(row))) }
}
