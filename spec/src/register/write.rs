//! An unconditional write of an internal row: one round trip. Clients' writes use [`Once`](super::Once).
//!
//! The write is acknowledged when a majority has accepted it, regardless of the other replies. Otherwise its outcome is
//! unknown, as model checking showed: a rejection may be caused by a promise, and a reader may already have propagated
//! the value. [`WriteMode`] determines what happens next.

use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::attempt::{AcceptReply, Attempt, Audience, Round, RoundRequest, Step, quorum_shortfall};
use super::cell::{Accepted, Content, OpId, Value};
use super::message::{Reply, Request};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, Verdict};
use crate::stamp::Stamp;

/// The behaviour of a write that is rejected because of a newer ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WriteMode {
    /// Retry under a higher stamp. The value may then take effect several times during the operation, as it may with
    /// any client that retries.
    #[default]
    Available,
    /// Never retry under a second stamp, and report an unknown outcome.
    Strict,
}

/// The result of an unconditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum WriteOutcome {
    /// The value is durable on a majority under this stamp.
    Written(Stamp),
    /// The bucket's [gate](crate::gate) is closed at too many replicas. A minority may hold the value.
    Gated,
    /// The write may take effect at any time, or never.
    Unknown,
}

/// An unconditional PUT or DELETE in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Write<V, R> {
    pub(crate) mode: WriteMode,
    sets: ReplicaSets,
    pub(crate) op: OpId,
    pub(crate) content: Content<V>,
    /// The time of the last stamp under which the value may be proposed, in microseconds.
    pub(crate) until: u64,
    ballot: Stamp,
    round: Round<AcceptReply>,
    rules: PhantomData<R>,
}

impl<V: Value, R: Rules> Write<V, R> {
    /// Creates a write of `content`. It never uses a stamp later than `until`, in microseconds.
    pub fn new(mode: WriteMode, sets: ReplicaSets, op: OpId, content: Content<V>, until: u64) -> Self {
        let round = Round::numbered(0);
        Write { mode, sets, op, content, until, ballot: Stamp::ZERO, round, rules: PhantomData }
    }

    fn send_under(&mut self, stamp: Stamp) -> Step<V, WriteOutcome> {
        if stamp.time > self.until && !R::has_flaw(Flaw::ProposedBeyondUntil) {
            return Step::Done(WriteOutcome::Unknown);
        }
        self.round.next(|vote| R::has_flaw(Flaw::EarlierMajorityCounts) && vote.is_yes());
        self.ballot = stamp;
        self.send()
    }

    fn send(&self) -> Step<V, WriteOutcome> {
        let new = Accepted { ballot: self.ballot, op: self.op, base: None, content: self.content.clone() };
        Step::Ask(RoundRequest { round: self.round.number, audience: Audience::All, request: Request::Write(new) })
    }

    fn verdict(&self) -> Verdict {
        self.round.verdict(&self.sets, quorum_shortfall::<R>(Flaw::WriteBelowQuorum), AcceptReply::is_yes)
    }

    fn on_rejected(&self) -> Step<V, WriteOutcome> {
        let retries = self.mode == WriteMode::Available || R::has_flaw(Flaw::StrictWriteRetries);
        match self.round.newest_nack() {
            _ if self.round.is_gated() => Step::Done(WriteOutcome::Gated),
            Some(above) if retries => Step::Again { above },
            Some(_) | None => Step::Done(WriteOutcome::Unknown),
        }
    }
}

impl<V: Value, R: Rules> Attempt<V> for Write<V, R> {
    type Outcome = WriteOutcome;

    fn start(&mut self, stamp: Stamp) -> Step<V, WriteOutcome> {
        self.send_under(stamp)
    }

    fn again(&mut self, stamp: Stamp) -> Step<V, WriteOutcome> {
        self.send_under(stamp)
    }

    fn on_reply(&mut self, round: u32, from: NodeId, reply: Reply<V>) -> Step<V, WriteOutcome> {
        if round != self.round.number && !R::has_flaw(Flaw::EarlierMajorityCounts) {
            return Step::Wait;
        }
        let Some(vote) = AcceptReply::from_reply(&reply) else {
            return Step::Wait;
        };
        self.round.insert(from, vote);
        match self.verdict() {
            Verdict::Reached => Step::Done(WriteOutcome::Written(self.ballot)),
            Verdict::Pending => Step::Wait,
            Verdict::Impossible => self.on_rejected(),
        }
    }

    fn on_straggler_timeout(&mut self) -> Step<V, WriteOutcome> {
        match (self.mode, self.round.newest_nack()) {
            (WriteMode::Available, Some(above)) => Step::Again { above },
            (WriteMode::Available, None) | (WriteMode::Strict, _) => Step::Wait,
        }
    }

    fn on_view(&mut self, sets: ReplicaSets) -> Step<V, WriteOutcome> {
        self.sets = sets;
        self.round.next(|_| R::has_flaw(Flaw::AnswersKeptAcrossViews));
        match self.verdict() {
            Verdict::Reached => Step::Done(WriteOutcome::Written(self.ballot)),
            Verdict::Pending | Verdict::Impossible => self.send(),
        }
    }

    fn on_deadline(&self) -> WriteOutcome {
        WriteOutcome::Unknown
    }
}

// This is not in `cell.rs`, because the proofs compile that file with operation IDs that have no default.
impl<V> Accepted<V> {
    /// A value that has neither the ID of an operation nor a base.
    pub fn anonymous(ballot: Stamp, content: Content<V>) -> Self {
        Accepted { ballot, op: OpId::default(), base: None, content }
    }
}
