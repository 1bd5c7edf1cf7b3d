//! The driver of a bucket deletion. [`Deletion`] chooses each step, and register attempts execute it.
//!
//! A deletion sets the bucket's state to `Deleting`, closes the gate, lists the bucket, and then records whether it was
//! empty. See `docs/design/listing.md`.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use trellis_spec::flaw::Rules;
use trellis_spec::gate::{
    Deletion, DeletionDecision, DeletionOutcome, DeletionStep, Emptiness, Gate, GateOutcome, GateState, SwapOutcome,
};
use trellis_spec::listing::ReplyFilter;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{
    Accepted, Attempt, Conditional, ConditionalOutcome, Content, Step, Write, WriteMode, WriteOutcome,
};
use trellis_spec::stamp::Stamp;

use super::coordinator::{
    Call, CallReply, Completion, Coordinator, Evidence, Move, Outcome, StampReason, ViewChange, uncontested,
};
use super::listing::{Pages, PagesMove, Suspects};
use super::operation::{bucket_row, gate_row, op_id};
use super::value::{BucketChange, Key, OpIndex, RowValue};

/// The step numbers in the operation IDs of the gate writes. The compare-and-swaps are numbered from 1.
const GATE_CLOSED: u8 = 100;
const GATE_OPENED: u8 = 101;

/// One client's deletion of the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DropBucket<R> {
    sets: ReplicaSets,
    op: OpIndex,
    keys: u8,
    suspects: Suspects,
    deletion: Deletion,
    running: Running<R>,
    /// The number of rounds before those of the running attempt.
    round_offset: u32,
    round: u32,
    attempts: u8,
}

/// The attempt or the listing that executes the current step of the deletion.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Running<R> {
    Nothing,
    Swap(Conditional<RowValue, BucketChange<R>, R>),
    Gate(Write<RowValue, R>),
    Pages(Pages<R>),
}

impl<R: Rules> DropBucket<R> {
    /// Creates the deletion that operation `op` performs in a world with `keys` objects.
    pub fn new(sets: ReplicaSets, op: OpIndex, keys: u8, suspects: Suspects) -> Self {
        DropBucket {
            sets,
            op,
            keys,
            suspects,
            deletion: Deletion::default(),
            running: Running::Nothing,
            round_offset: 0,
            round: 0,
            attempts: 0,
        }
    }

    /// Starts the next step of the deletion. A compare-and-swap uses `stamp`, or requests a stamp if it is `None`.
    fn advance(&mut self, stamp: Option<Stamp>) -> Move {
        self.round_offset = self.round;
        match self.deletion.step() {
            DeletionStep::Claim => self.swap(None, stamp),
            DeletionStep::Decide(decision) => self.swap(Some(decision), stamp),
            DeletionStep::SetGate(gate) => self.set_gate(gate),
            DeletionStep::List(ballot) => {
                let mut pages = Pages::new(
                    self.sets.clone(),
                    ReplyFilter::GateClosedUnder(ballot),
                    self.suspects,
                    self.round_offset,
                );
                let step = pages.scan();
                self.running = Running::Pages(pages);
                self.on_pages(step)
            }
            DeletionStep::Done(DeletionOutcome::Deleted) => Move::Done(Outcome::Dropped),
            DeletionStep::Done(DeletionOutcome::NotEmpty | DeletionOutcome::Overtaken) => Move::Done(Outcome::Nothing),
        }
    }

    fn swap(&mut self, decision: Option<DeletionDecision>, stamp: Option<Stamp>) -> Move {
        let Some(stamp) = stamp else {
            self.running = Running::Nothing;
            return Move::Stamp { above: Stamp::ZERO, why: StampReason::NextAttempt };
        };
        self.attempts += 1;
        let change = BucketChange { me: op_id(self.op, 0), fate: decision, rules: PhantomData };
        let mut swap = Conditional::new(self.sets.clone(), op_id(self.op, self.attempts), change, u64::MAX);
        let step = swap.start(stamp);
        self.running = Running::Swap(swap);
        self.on_swap(step)
    }

    fn set_gate(&mut self, gate: GateState) -> Move {
        // A repeated gate write keeps its operation ID. After a view change, the deletion closes the gate again.
        let op = match gate.gate {
            Gate::Open | Gate::Enabled | Gate::Suspended => op_id(self.op, GATE_OPENED),
            Gate::Closed | Gate::ClosedVersioned => op_id(self.op, GATE_CLOSED),
        };
        let content = Content::Value(RowValue::Gate(gate.gate));
        let mut write = Write::new(WriteMode::Strict, self.sets.clone(), op, content, u64::MAX);
        let step = write.start(gate.ballot);
        self.running = Running::Gate(write);
        self.on_gate(step)
    }

    fn on_swap(&mut self, step: Step<RowValue, ConditionalOutcome<RowValue>>) -> Move {
        let swap_outcome = match self.on_row(bucket_row(self.keys), step) {
            Ok(step) => return step,
            Err(ConditionalOutcome::Written(value)) => SwapOutcome::Under(value.ballot),
            Err(ConditionalOutcome::Refused(_)) => SwapOutcome::Lost,
            Err(ConditionalOutcome::Gated | ConditionalOutcome::Unknown | ConditionalOutcome::NoQuorum) => {
                return Move::Done(Outcome::Unknown);
            }
        };
        self.deletion = self.deletion.on_swapped(swap_outcome);
        self.advance(None)
    }

    fn on_gate(&mut self, step: Step<RowValue, WriteOutcome>) -> Move {
        let gate_outcome = match self.on_row(gate_row(self.keys), step) {
            Ok(step) => return step,
            Err(WriteOutcome::Written(_)) => GateOutcome::Set,
            Err(WriteOutcome::Gated | WriteOutcome::Unknown) => GateOutcome::Newer,
        };
        self.deletion = self.deletion.on_gate(gate_outcome);
        self.advance(None)
    }

    fn on_pages(&mut self, step: PagesMove) -> Move {
        if let Running::Pages(pages) = &self.running {
            self.round = self.round.max(pages.round());
        }
        let emptiness = match step {
            PagesMove::Move(step) => return step,
            PagesMove::Overtaken => return Move::Done(Outcome::Nothing),
            PagesMove::Live | PagesMove::Gated => Emptiness::Live,
            PagesMove::All(rows) => self.after_repair(&rows),
        };
        self.deletion = self.deletion.on_listed(emptiness);
        self.advance(None)
    }

    /// Decides whether the bucket is empty after the last page. With [`Suspects::Count`], each page was already checked
    /// on arrival.
    fn after_repair(&self, rows: &BTreeMap<Key, Accepted<RowValue>>) -> Emptiness {
        let has_live_row = rows.values().any(|row| row.content.live().is_some());
        match self.suspects {
            Suspects::ReadAgain if has_live_row => Emptiness::Live,
            Suspects::ReadAgain | Suspects::Count => Emptiness::Empty,
        }
    }

    /// Returns the next action of an attempt on one row, or its outcome as `Err` if it has finished.
    fn on_row<O>(&mut self, key: Key, step: Step<RowValue, O>) -> Result<Move, O> {
        Ok(match step {
            Step::Wait => Move::Wait,
            Step::Ask(round_request) => {
                self.round = self.round_offset + round_request.round;
                Move::Ask {
                    round: self.round,
                    audience: round_request.audience,
                    call: Call::Row(key, round_request.request),
                }
            }
            Step::Again { above } => Move::Stamp { above, why: StampReason::Competing },
            Step::Done(outcome) => return Err(outcome),
        })
    }
}

impl<R: Rules + Send + Sync + 'static> Coordinator for DropBucket<R> {
    fn start(&mut self, stamp: Stamp) -> Move {
        self.advance(Some(stamp))
    }

    fn stamped(&mut self, stamp: Stamp) -> Move {
        match &mut self.running {
            Running::Nothing => self.advance(Some(stamp)),
            Running::Swap(swap) => {
                let step = swap.again(stamp);
                self.on_swap(step)
            }
            Running::Gate(write) => {
                let step = write.again(stamp);
                self.on_gate(step)
            }
            Running::Pages(pages) => {
                let step = pages.stamped(stamp);
                self.on_pages(step)
            }
        }
    }

    fn on_call_reply(&mut self, round: u32, from: NodeId, reply: CallReply) -> Move {
        match (&mut self.running, reply) {
            (Running::Pages(pages), reply) => {
                let step = pages.on_call_reply(round, from, reply);
                self.on_pages(step)
            }
            (Running::Swap(swap), CallReply::Row(reply)) if round > self.round_offset => {
                let step = swap.on_reply(round - self.round_offset, from, reply);
                self.on_swap(step)
            }
            (Running::Gate(write), CallReply::Row(reply)) if round > self.round_offset => {
                let step = write.on_reply(round - self.round_offset, from, reply);
                self.on_gate(step)
            }
            (Running::Nothing | Running::Swap(_) | Running::Gate(_), _) => Move::Wait,
        }
    }

    fn on_straggler_timeout(&mut self) -> Move {
        match &mut self.running {
            Running::Nothing => Move::Wait,
            Running::Swap(swap) => {
                let step = swap.on_straggler_timeout();
                self.on_swap(step)
            }
            Running::Gate(write) => {
                let step = write.on_straggler_timeout();
                self.on_gate(step)
            }
            Running::Pages(pages) => {
                let step = pages.on_straggler_timeout();
                self.on_pages(step)
            }
        }
    }

    fn on_view(&mut self, change: &ViewChange) -> Move {
        self.sets = change.sets.clone();
        self.deletion = self.deletion.on_view();
        let step = match &mut self.running {
            Running::Nothing => Move::Wait,
            Running::Swap(swap) => {
                let step = swap.on_view(change.sets.clone());
                self.on_swap(step)
            }
            Running::Gate(write) => {
                let step = write.on_view(change.sets.clone());
                self.on_gate(step)
            }
            // The replicas that are new in this view must close their gates too.
            Running::Pages(_) => self.advance(None),
        };
        uncontested(step)
    }

    fn on_deadline(&self) -> Completion {
        (Outcome::Unknown, Evidence::None)
    }
}
