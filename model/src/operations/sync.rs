//! The driver of a new owner's sync. It optionally compares digests with the sources, and then pulls the rows that
//! differ.
//!
//! A *sync* copies a partition to a node that holds it in a new layout, from the *sources* that held it before. A
//! digest is divided into *leaves*. See `docs/design/layouts.md`.

use std::collections::BTreeMap;

use trellis_spec::digest::comparison::Summary;
use trellis_spec::digest::leaves::{Leaf, LeafSet, Tree};
use trellis_spec::flaw::Rules;
use trellis_spec::layout::{DigestComparison, GatedRow, Pulled, Sync, SyncInput, SyncStep};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, Verdict, Vote};
use trellis_spec::register::{Audience, Reply};
use trellis_spec::stamp::Stamp;

use super::coordinator::{
    Call, CallReply, Completion, Coordinator, Evidence, Move, Outcome, Pull, PullReply, StampReason, ViewChange,
    row_request, uncontested,
};
use super::value::{Key, RowValue};

/// The sync at one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Syncer<R> {
    sync: Sync<Key, RowValue, R>,
    comparison: Comparison,
}

/// The state of the digest comparison that precedes the pull.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Comparison {
    /// Waiting for the digests of the sources.
    Comparing { own_digest: Tree, summaries: BTreeMap<NodeId, Summary> },
    /// Raising the local purge watermark to that of the sources.
    Raising(Box<DigestComparison>),
    /// The comparison has finished or was skipped, and these rows remain to be pulled.
    Done(Remaining),
}

/// The rows to pull.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Remaining {
    Everything,
    Leaves(Box<LeafSet>),
}

impl<R: Rules> Syncer<R> {
    /// Creates a sync in the given view.
    pub fn new(change: ViewChange) -> Self {
        Syncer { comparison: Comparison::new(change.own), sync: Sync::new(change.sources) }
    }

    fn compare_or_pull(&mut self, pull: impl FnOnce(&mut Sync<Key, RowValue, R>) -> SyncStep<Key, RowValue>) -> Move {
        match self.comparison {
            Comparison::Comparing { .. } => {
                Move::Ask { round: 0, audience: Audience::All, call: Call::Pull(Pull::Summary) }
            }
            Comparison::Raising(_) | Comparison::Done(_) => to_move(pull(&mut self.sync)),
        }
    }

    fn on_summary(&mut self, from: NodeId, summary: Summary) -> Move {
        let Comparison::Comparing { own_digest, summaries } = &mut self.comparison else {
            return Move::Wait;
        };
        summaries.insert(from, summary);
        let Some(result) = self.sync.sources().compare::<R>(own_digest, summaries) else {
            return Move::Wait;
        };
        let watermark = result.watermark();
        self.comparison = Comparison::Raising(Box::new(result));
        Move::Raise(watermark)
    }

    /// Counts a full replica's vote, and sets the row aside if the replicas with space are no quorum.
    fn on_unstored(&mut self, round: u32, from: NodeId, reply: Reply<RowValue>) -> Move {
        let step = self.sync.on(SyncInput::Unstored(round, from, reply));
        let sets = self.sync.settling_sets();
        if sets.is_some_and(|sets| sets.verdict(|_| Vote::Yes) != Verdict::Reached) {
            to_move(self.sync.on(SyncInput::SetAside))
        } else {
            to_move(step)
        }
    }

    /// Keeps only the rows in the leaves that remain to be pulled, as a real source does.
    fn retain_remaining(&self, pulled: Pulled<Key, RowValue>) -> Pulled<Key, RowValue> {
        let Comparison::Done(Remaining::Leaves(leaves)) = &self.comparison else {
            return pulled;
        };
        let rows = pulled.rows.into_iter();
        Pulled { rows: rows.filter(|(key, _)| leaves.has(Leaf::of(&[key.0]))).collect(), ..pulled }
    }
}

impl Comparison {
    fn new(own_digest: Option<Tree>) -> Self {
        match own_digest {
            Some(own_digest) => Comparison::Comparing { own_digest, summaries: BTreeMap::new() },
            None => Comparison::Done(Remaining::Everything),
        }
    }
}

fn to_move(step: SyncStep<Key, RowValue>) -> Move {
    match step {
        SyncStep::Wait => Move::Wait,
        SyncStep::Pull { round, from } => {
            Move::Ask { round, audience: Audience::All, call: Call::Pull(Pull::Rows(from.unwrap_or_default())) }
        }
        SyncStep::Raise(watermark) => Move::Raise(watermark),
        SyncStep::Copy(rows) => Move::Copy(rows),
        SyncStep::Ask(key, round_request) => row_request(key, round_request),
        SyncStep::Again { above } => Move::Stamp { above, why: StampReason::Competing },
        SyncStep::Gated(key) => Move::Gated(key),
        SyncStep::Done(_) => Move::Done(Outcome::Synced),
    }
}

impl<R: Rules + Send + std::marker::Sync + 'static> Coordinator for Syncer<R> {
    fn start(&mut self, _: Stamp) -> Move {
        self.compare_or_pull(Sync::start)
    }

    fn stamped(&mut self, stamp: Stamp) -> Move {
        to_move(self.sync.again(stamp))
    }

    fn on_call_reply(&mut self, round: u32, from: NodeId, reply: CallReply) -> Move {
        match reply {
            CallReply::Pulled(PullReply::Summary(summary)) => self.on_summary(from, summary),
            CallReply::Pulled(PullReply::Rows(pulled)) => {
                let pulled = self.retain_remaining(pulled);
                to_move(self.sync.on_pulled(round, from, pulled))
            }
            CallReply::Row(reply) => to_move(self.sync.on_reply(round, from, reply)),
            CallReply::Unstored(reply) => self.on_unstored(round, from, reply),
            CallReply::Scanned(_) | CallReply::Refused(_) => Move::Wait,
        }
    }

    fn on_straggler_timeout(&mut self) -> Move {
        to_move(self.sync.on_straggler_timeout())
    }

    fn on_view(&mut self, change: &ViewChange) -> Move {
        self.comparison = Comparison::new(change.own.clone());
        let pull_step = self.sync.on_view(change.sources.clone());
        uncontested(self.compare_or_pull(|_| pull_step))
    }

    fn on_raised(&mut self) -> Move {
        let Comparison::Raising(result) = &self.comparison else {
            return to_move(self.sync.on_raised());
        };
        if result.on_raised().is_some() {
            return Move::Done(Outcome::Synced);
        }
        self.comparison = Comparison::Done(Remaining::Leaves(Box::new(*result.remaining_leaves())));
        to_move(self.sync.start())
    }

    fn on_copied(&mut self, blocked: Vec<(Key, Stamp)>) -> Move {
        to_move(self.sync.on_copied(blocked))
    }

    fn on_gated(&mut self, row: GatedRow) -> Move {
        to_move(self.sync.on_gated(row))
    }

    fn on_deadline(&self) -> Completion {
        (Outcome::Nothing, Evidence::None)
    }
}
