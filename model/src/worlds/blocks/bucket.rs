//! The bucket of the one object, a client that deletes it, and what a collector makes of that.
//!
//! The deletion is that of the specification ([`Deletion`](trellis_spec::gate::Deletion)). Its bucket has one key, so that a
//! page of its listing is the object's row. Uploads are not listed: they go with the bucket.

use std::sync::Arc;

use trellis_spec::block::Dead;
use trellis_spec::gate::{DeletionStep, Fate, Gate, GateState, Held, Swapped};
use trellis_spec::listing::{Counted, Listing, Scanned};
use trellis_spec::register::{
    Accepted, Cell, Conditional, ConditionalOutcome, Content, Fetch, OpId, Read, Write, WriteMode, WriteOutcome,
};
use trellis_spec::row::{Bucket, BucketId, BucketState, Guard, Row, Swap};
use trellis_spec::stamp::Stamp;

use super::news::News;
use super::rules::R;
use super::state::{Call, Ended, Key, Node, OnRow, Stage, State, old, owner};
use super::{BlockWorld, Program, ROW_REPLICAS};

/// The claim of the one deletion.
const CLAIM: OpId = OpId([0xf0; 16]);
/// Its decision.
const DECISION: OpId = OpId([0xf1; 16]);
/// Its writes of the gate.
const GATE: OpId = OpId([0xf2; 16]);

impl BlockWorld {
    /// Does anybody delete the bucket?
    pub(super) fn has_bucket(&self) -> bool {
        self.plan.programs.contains(&Program::DropBucket)
    }

    /// Does what the deletion says.
    pub(super) fn go_on_deleting(&self, state: &mut State, at: u8) {
        let process = state.process(at);
        match process.deletion.step() {
            DeletionStep::Claim => {
                let state_of_bucket = BucketState::Deleting { by: CLAIM, since_ms: 0 };
                self.swap_bucket(state, at, (OpId::default(), CLAIM), state_of_bucket);
            }
            DeletionStep::SetGate(gate) => {
                process.stamp = gate.ballot;
                let content = Content::Value(Row::Gate(gate.gate));
                let write = Write::new(WriteMode::Strict, Self::row_sets(), GATE, content, gate.ballot.time);
                self.on_row(state, at, Key::Gate, OnRow::Write(write));
            }
            DeletionStep::List(ballot) => {
                let listing = Listing::new(Self::row_sets(), Counted::GateClosedUnder(ballot));
                process.stage = Arc::new(Stage::Listing(listing));
                self.ask(state, at, Call::Scan, 0..ROW_REPLICAS);
            }
            DeletionStep::Decide(fate) => {
                process.stamp = Stamp::new(process.stamp.time + 1, process.stamp.by.0);
                let state_of_bucket = match fate {
                    Fate::Active => BucketState::Active,
                    Fate::Deleted => BucketState::Deleted,
                };
                self.swap_bucket(state, at, (CLAIM, DECISION), state_of_bucket);
            }
            DeletionStep::Done(_) => self.over(state, at),
        }
    }

    fn swap_bucket(&self, state: &mut State, at: u8, (from, op): (OpId, OpId), to: BucketState) {
        let swap = Swap {
            guard: Guard::MadeBy(from),
            content: Content::Value(bucket(to)),
        };
        let swap = Conditional::new(Self::row_sets(), op, swap, u64::MAX);
        self.on_row(state, at, Key::Bucket, OnRow::Swap(swap));
    }

    /// A step of the deletion has ended.
    pub(super) fn on_deletion(&self, state: &mut State, at: u8, ended: Ended) {
        let process = state.process(at);
        let deletion = process.deletion;
        process.deletion = match ended {
            Ended::Swap(ConditionalOutcome::Written(value)) => deletion.on_swapped(Swapped::Under(value.ballot)),
            Ended::Swap(ConditionalOutcome::Refused(_)) => deletion.on_swapped(Swapped::Lost),
            Ended::Write(WriteOutcome::Written(_)) => deletion.on_gate(Held::Set),
            Ended::Write(WriteOutcome::Gated | WriteOutcome::Unknown) => deletion.on_gate(Held::Newer),
            Ended::Listed(Some(emptiness)) => deletion.on_listed(emptiness),
            Ended::Swap(_) | Ended::Listed(None) | Ended::Read(_) | Ended::Inquiry(_) => return self.over(state, at),
        };
        self.go_on_deleting(state, at);
    }

    /// The rows of object and upload have not told the collector that the version is dead. If there is a deletion, it may
    /// have gone with its bucket.
    pub(super) fn ask_about_bucket(&self, state: &mut State) {
        let at = self.collector();
        if self.has_bucket() {
            let read = Read::new(Self::row_sets(), Fetch::Head);
            self.on_row(state, at, Key::Bucket, OnRow::Read(read));
        } else {
            self.over(state, at);
        }
    }

    /// The collector has read the bucket's row.
    pub(super) fn on_bucket(&self, state: &mut State, bucket: &Bucket) {
        let at = self.collector();
        let process = state.process(at);
        let version = process.version;
        if let Some(dead) = Dead::with_bucket::<R>(owner(), version, bucket) {
            process.news = News::Dead;
            state.dead.insert(version, dead);
        }
        self.over(state, at);
    }
}

impl Node {
    /// The gate that writes of the object and of the upload must pass.
    pub(super) fn gate(&self) -> GateState {
        let held = self.gate.accepted.as_ref();
        let gate = held.and_then(|held| match held.content.live() {
            Some(Row::Gate(gate)) => Some((*gate, held.ballot)),
            Some(_) | None => None,
        });
        let (gate, ballot) = gate.unwrap_or((Gate::Open, Stamp::ZERO));
        GateState { gate, ballot }
    }

    /// What it shows a deletion.
    pub(super) fn scan(&self) -> Scanned<Key, Row> {
        let object = self.object.accepted.clone();
        Scanned {
            rows: object.map(|object| (Key::Object, object)).into_iter().collect(),
            bound: None,
            gate: self.gate(),
        }
    }
}

fn is_deletion(held: &Accepted<Row>) -> bool {
    matches!(held.content.live(), Some(Row::Bucket(bucket)) if bucket.state == BucketState::Deleted)
}

/// Is the newest that these nodes hold of the bucket that it is deleted?
pub(super) fn says_deleted<'a>(nodes: impl Iterator<Item = &'a Arc<Node>>) -> bool {
    let held = nodes.filter_map(|node| node.bucket.accepted.as_ref());
    held.max_by_key(|held| held.ballot).is_some_and(is_deletion)
}

/// Is it decided that the bucket is deleted? From then on nobody reads what was in it.
pub(super) fn is_deleted<'a>(nodes: impl Iterator<Item = &'a Arc<Node>>) -> bool {
    const MAJORITY: usize = ROW_REPLICAS as usize / 2 + 1;
    let held = nodes.filter_map(|node| node.bucket.accepted.as_ref());
    held.filter(|held| is_deletion(held)).count() >= MAJORITY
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

/// The row of a bucket that was created long ago.
pub(super) fn old_bucket() -> Cell<Row> {
    old(bucket(BucketState::Active))
}
