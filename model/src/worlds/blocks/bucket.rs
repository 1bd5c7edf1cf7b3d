//! The object's bucket: a client that deletes it, and the garbage collector's *inquiry* into whether a version was
//! deleted with it. A version is *dead* if it can never be current again.
//!
//! The deletion is [`Deletion`](trellis_spec::gate::Deletion) from `spec`. The bucket has one key, so a page of its
//! listing is the object's row. Uploads are not listed, because they are deleted with the bucket.
//!
//! The [parent module](super) describes the collector.

use std::sync::Arc;

use trellis_spec::block::Dead;
use trellis_spec::gate::{DeletionDecision, DeletionStep, Gate, GateOutcome, GateState, SwapOutcome};
use trellis_spec::listing::{Listing, ReplyFilter, Scanned};
use trellis_spec::register::{
    Accepted, Cell, Conditional, ConditionalOutcome, Content, Fetch, OpId, Read, Write, WriteMode, WriteOutcome,
};
use trellis_spec::row::{Bucket, BucketId, BucketState, Guard, Row, Swap};
use trellis_spec::stamp::Stamp;

use super::last_result::LastResult;
use super::rules::BlockRules;
use super::state::{AttemptEnd, Call, Key, Node, RowAttempt, Stage, State, initial_cell, object_address};
use super::{BlockWorld, Program, ROW_REPLICAS};

/// The operation ID with which the only deletion sets the bucket's state to `Deleting`.
const CLAIM: OpId = OpId([0xf0; 16]);
/// The operation ID of the deletion's decision.
const DECISION: OpId = OpId([0xf1; 16]);
/// The operation ID of the deletion's writes to the gate.
const GATE: OpId = OpId([0xf2; 16]);

impl BlockWorld {
    /// Whether a client deletes the bucket.
    pub(super) fn has_bucket(&self) -> bool {
        self.plan.programs.contains(&Program::DropBucket)
    }

    /// Performs the next step of the deletion.
    pub(super) fn continue_deletion(&self, state: &mut State, pid: u8) {
        let process = state.process(pid);
        match process.deletion.step() {
            DeletionStep::Claim => {
                let bucket_state = BucketState::Deleting { by: CLAIM, since_ms: 0 };
                self.swap_bucket(state, pid, (OpId::default(), CLAIM), bucket_state);
            }
            DeletionStep::SetGate(gate) => {
                process.stamp = gate.ballot;
                let content = Content::Value(Row::Gate(gate.gate));
                let write = Write::new(WriteMode::Strict, Self::row_sets(), GATE, content, gate.ballot.time);
                self.run_attempt(state, pid, Key::Gate, RowAttempt::Write(write));
            }
            DeletionStep::List(ballot) => {
                let listing = Listing::new(Self::row_sets(), ReplyFilter::GateClosedUnder(ballot));
                process.stage = Arc::new(Stage::Listing(listing));
                self.send(state, pid, Call::Scan, 0..ROW_REPLICAS);
            }
            DeletionStep::Decide(decision) => {
                process.stamp = Stamp::new(process.stamp.time + 1, process.stamp.by.0);
                let bucket_state = match decision {
                    DeletionDecision::Active => BucketState::Active,
                    DeletionDecision::Deleted => BucketState::Deleted,
                };
                self.swap_bucket(state, pid, (CLAIM, DECISION), bucket_state);
            }
            DeletionStep::Done(_) => self.finish(state, pid),
        }
    }

    fn swap_bucket(&self, state: &mut State, pid: u8, (from, op): (OpId, OpId), to: BucketState) {
        let swap = Swap { guard: Guard::WrittenBy(from), content: Content::Value(bucket(to)) };
        let swap = Conditional::new(Self::row_sets(), op, swap, u64::MAX);
        self.run_attempt(state, pid, Key::Bucket, RowAttempt::Swap(swap));
    }

    /// Handles the outcome of a step of the deletion.
    pub(super) fn on_deletion(&self, state: &mut State, pid: u8, outcome: AttemptEnd) {
        let process = state.process(pid);
        let deletion = process.deletion;
        process.deletion = match outcome {
            AttemptEnd::Swap(ConditionalOutcome::Written(value)) => {
                deletion.on_swapped(SwapOutcome::Under(value.ballot))
            }
            AttemptEnd::Swap(ConditionalOutcome::Refused(_)) => deletion.on_swapped(SwapOutcome::Lost),
            AttemptEnd::Write(WriteOutcome::Written(_)) => deletion.on_gate(GateOutcome::Set),
            AttemptEnd::Write(WriteOutcome::Gated | WriteOutcome::Unknown) => deletion.on_gate(GateOutcome::Newer),
            AttemptEnd::Listed(Some(emptiness)) => deletion.on_listed(emptiness),
            AttemptEnd::Swap(_) | AttemptEnd::Listed(None) | AttemptEnd::Read(_) | AttemptEnd::Inquiry(_) => {
                return self.finish(state, pid);
            }
        };
        self.continue_deletion(state, pid);
    }

    /// Reads the bucket's row, because the rows of the object and the upload did not prove the version dead, but it may
    /// have been deleted with its bucket. Without a deletion, the inquiry ends here.
    pub(super) fn inquire_bucket(&self, state: &mut State) {
        let pid = self.collector();
        if self.has_bucket() {
            let read = Read::new(Self::row_sets(), Fetch::Metadata);
            self.run_attempt(state, pid, Key::Bucket, RowAttempt::Read(read));
        } else {
            self.finish(state, pid);
        }
    }

    /// Finishes the inquiry after the collector has read the bucket's row.
    pub(super) fn on_bucket(&self, state: &mut State, bucket: &Bucket) {
        let pid = self.collector();
        let process = state.process(pid);
        let version = process.version;
        if let Some(dead) = Dead::with_bucket::<BlockRules>(object_address(), version, bucket) {
            process.result = LastResult::Dead;
            state.dead.insert(version, dead);
        }
        self.finish(state, pid);
    }
}

impl Node {
    /// The gate that writes of the object and of the upload must pass.
    pub(super) fn gate(&self) -> GateState {
        let row = self.gate.accepted.as_ref();
        let gate = row.and_then(|row| match row.content.live() {
            Some(Row::Gate(gate)) => Some((*gate, row.ballot)),
            Some(_) | None => None,
        });
        let (gate, ballot) = gate.unwrap_or((Gate::Open, Stamp::ZERO));
        GateState { gate, ballot }
    }

    /// The node's reply to the listing of a deletion.
    pub(super) fn scan(&self) -> Scanned<Key, Row> {
        let object = self.object.accepted.clone();
        Scanned {
            rows: object.map(|object| (Key::Object, object)).into_iter().collect(),
            bound: None,
            gate: self.gate(),
        }
    }
}

fn is_deletion(row: &Accepted<Row>) -> bool {
    matches!(row.content.live(), Some(Row::Bucket(bucket)) if bucket.state == BucketState::Deleted)
}

/// Whether the newest bucket row on these nodes marks the bucket as deleted.
pub(super) fn newest_is_deleted<'a>(nodes: impl Iterator<Item = &'a Arc<Node>>) -> bool {
    let rows = nodes.filter_map(|node| node.bucket.accepted.as_ref());
    rows.max_by_key(|row| row.ballot).is_some_and(is_deletion)
}

/// Whether a majority holds the bucket's deletion. From then on, no client can read its objects.
pub(super) fn is_deleted<'a>(nodes: impl Iterator<Item = &'a Arc<Node>>) -> bool {
    const MAJORITY: usize = ROW_REPLICAS as usize / 2 + 1;
    let rows = nodes.filter_map(|node| node.bucket.accepted.as_ref());
    rows.filter(|row| is_deletion(row)).count() >= MAJORITY
}

fn bucket(state: BucketState) -> Row {
    Row::Bucket(Bucket {
        id: BucketId::default(),
        name: String::new(),
        created_ms: 0,
        owner: String::new(),
        grants: Default::default(),
        shards: 1,
        state,
    })
}

/// The row of a bucket that exists in the initial state.
pub(super) fn initial_bucket() -> Cell<Row> {
    initial_cell(bucket(BucketState::Active))
}
