//! A conditional write: two round trips, or one if the condition fails.
//!
//! The coordinator prepares a ballot on a majority, evaluates the condition on the newest value among the promises, and
//! proposes the new value under the same ballot (CASPaxos). Model checking showed that two more rules are needed:
//!
//! - *Check for the operation's own proposal.* A proposal that did not reach a majority may still have been read and
//!   built upon, so a coordinator checks for it before it retries. If it finds its own operation ID, it proposes that
//!   value again unchanged. If it finds a value that may have been based on the proposal, the outcome is unknown; this
//!   includes a tombstone that may have been purged. If the proposal is on no majority and in no value's lineage, it is
//!   void.
//! - *Settle before reporting a failed condition.* A failed condition reveals a value, so a majority must first accept
//!   that value, which *settles* it.
//!
//! `watermark` is a [purge watermark](crate::tombstone), and a value's [head](Value::head) omits its inline body.

use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::attempt::{
    AcceptReply, Attempt, Audience, PrepareReply, ReadReply, Round, RoundRequest, Step, quorum_shortfall,
};
use super::cell::{Accepted, Content, OpId, Value};
use super::message::{Fetch, Purpose, Reply, Request};
use super::settle::{purged_ballot_bound, value_to_settle};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, Verdict};
use crate::stamp::Stamp;

/// The result of evaluating a condition on the current value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Decision<V> {
    /// The condition holds, and this content replaces the value.
    Write(Content<V>),
    /// The condition does not hold.
    Refuse,
}

/// A condition and the change that it guards. The decision must be the same for a value and for its head.
pub trait Change<V> {
    /// Evaluates the condition on `current`, which is `None` if the row is absent.
    fn decide(&self, current: Option<&Accepted<V>>) -> Decision<V>;
}

/// The result of a conditional write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ConditionalOutcome<V> {
    /// The condition held, and this new value is on a majority.
    Written(Accepted<V>),
    /// The condition failed on this value, which is on a majority. Nothing was written.
    Refused(Option<Accepted<V>>),
    /// The bucket's [gate](crate::gate) is closed at too many replicas. A minority may hold the value.
    Gated,
    /// The write may have taken effect, may take effect later, or may never do so.
    Unknown,
    /// Nothing was proposed in time, and nothing will be.
    NoQuorum,
}

/// A conditional write in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Conditional<V, C, R> {
    sets: ReplicaSets,
    pub(crate) op: OpId,
    pub(crate) change: C,
    /// The time of the last stamp under which the value may be proposed, in microseconds.
    pub(crate) until: u64,
    /// Whether a failed condition settles the value even if a majority holds it, which voids lower ballots on a
    /// minority.
    pub(crate) settles_refusals: bool,
    /// The ballot of the first proposal that was sent.
    first_proposal: Option<Stamp>,
    ballot: Stamp,
    rounds: u32,
    phase: Phase<V>,
    rules: PhantomData<R>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase<V> {
    /// After contention: reading the row to check whether the condition still holds, without preempting other ballots.
    Rechecking(Round<ReadReply<V>>),
    /// Collecting promises.
    Preparing(Round<PrepareReply<V>>),
    /// Proposing the new value.
    Proposing(Accepted<V>, Round<AcceptReply>),
    /// The condition failed, and the value on which it failed is being written to a majority.
    Settling(Accepted<V>, Round<AcceptReply>),
}

/// The relation between the newest value among the promises and this operation's earlier proposals.
enum Lineage {
    /// The value is this operation's own proposal.
    Own,
    /// Another operation may have read the proposal and replaced it.
    Replaced,
    /// No value is based on the proposal, or there was no proposal.
    Void,
}

type ConditionalStep<V> = Step<V, ConditionalOutcome<V>>;

impl<V: Value, C: Change<V>, R: Rules> Conditional<V, C, R> {
    /// Creates the conditional write `op`. It never proposes its value under a stamp later than `until`, in
    /// microseconds.
    pub fn new(sets: ReplicaSets, op: OpId, change: C, until: u64) -> Self {
        let phase = Phase::Preparing(Round::numbered(0));
        Conditional {
            sets,
            op,
            change,
            until,
            settles_refusals: false,
            first_proposal: None,
            ballot: Stamp::ZERO,
            rounds: 0,
            phase,
            rules: PhantomData,
        }
    }

    /// The operation ID.
    pub fn op(&self) -> OpId {
        self.op
    }

    fn recheck(&mut self) -> ConditionalStep<V> {
        self.rounds += 1;
        self.phase = Phase::Rechecking(Round::numbered(self.rounds));
        self.send(Request::Read(Fetch::Metadata))
    }

    fn prepare(&mut self) -> ConditionalStep<V> {
        self.rounds += 1;
        self.phase = Phase::Preparing(Round::numbered(self.rounds));
        self.send(Request::Prepare { ballot: self.ballot, purpose: Purpose::Propose })
    }

    fn propose(&mut self, value: Accepted<V>) -> ConditionalStep<V> {
        if self.ballot.time > self.until && !R::has_flaw(Flaw::ProposedBeyondUntil) {
            return Step::Done(self.on_deadline());
        }
        self.first_proposal = self.first_proposal.or(Some(self.ballot));
        self.rounds += 1;
        self.phase = Phase::Proposing(value.clone(), Round::numbered(self.rounds));
        self.send(Request::Accept(value))
    }

    fn settle(&mut self, current: Option<&Accepted<V>>, watermark: Stamp) -> ConditionalStep<V> {
        let value = value_to_settle::<V, R>(current, watermark, self.ballot);
        self.rounds += 1;
        self.phase = Phase::Settling(value.clone(), Round::numbered(self.rounds));
        self.send(Request::Accept(value))
    }

    fn send(&self, request: Request<V>) -> ConditionalStep<V> {
        Step::Ask(RoundRequest { round: self.rounds, audience: Audience::All, request })
    }

    fn on_read_reply(&mut self, from: NodeId, reply: ReadReply<V>) -> ConditionalStep<V> {
        let Phase::Rechecking(round) = &mut self.phase else {
            return Step::Wait;
        };
        round.insert(from, reply);
        if round.verdict(&self.sets, 0, |_| true) != Verdict::Reached {
            return Step::Wait;
        }
        let newest = round.newest();
        let on_majority = round.agrees_on(&self.sets, newest.map_or(Stamp::ZERO, |accepted| accepted.ballot));
        let is_own = newest.is_some_and(|accepted| accepted.op == self.op);
        if on_majority && !is_own && self.change.decide(newest) == Decision::Refuse {
            return Step::Done(ConditionalOutcome::Refused(newest.cloned()));
        }
        self.prepare()
    }

    fn on_promise(&mut self, from: NodeId, promise: PrepareReply<V>) -> ConditionalStep<V> {
        let Phase::Preparing(round) = &mut self.phase else {
            return Step::Wait;
        };
        round.insert(from, promise);
        match round.verdict(&self.sets, quorum_shortfall::<R>(Flaw::PrepareBelowQuorum), PrepareReply::is_yes) {
            Verdict::Reached => {
                let watermark = round.watermark();
                let current = round.newest::<R>().cloned();
                let on_majority =
                    round.agrees_on(&self.sets, current.as_ref().map_or(Stamp::ZERO, |accepted| accepted.ballot));
                self.evaluate(current, watermark, on_majority)
            }
            Verdict::Pending => Step::Wait,
            Verdict::Impossible => Step::Again { above: round.newest_nack().unwrap_or(self.ballot) },
        }
    }

    fn evaluate(&mut self, current: Option<Accepted<V>>, watermark: Stamp, on_majority: bool) -> ConditionalStep<V> {
        let is_settled = on_majority && self.first_proposal.is_none() && !self.settles_refusals;
        match (self.lineage(current.as_ref(), watermark), current) {
            (Lineage::Own, Some(own)) => self.propose(own.with_ballot(self.ballot)),
            (Lineage::Replaced, _) => Step::Done(ConditionalOutcome::Unknown),
            (Lineage::Own | Lineage::Void, current) => match self.change.decide(current.as_ref()) {
                Decision::Write(content) => {
                    let base =
                        Some(current.map_or_else(|| purged_ballot_bound::<R>(watermark), |accepted| accepted.ballot));
                    self.propose(Accepted { ballot: self.ballot, op: self.op, base, content })
                }
                // A value on a majority needs no settling, unless an earlier proposal of this operation could still
                // take effect.
                Decision::Refuse if is_settled || R::has_flaw(Flaw::RefusesUnsettled) => {
                    Step::Done(ConditionalOutcome::Refused(current))
                }
                Decision::Refuse => self.settle(current.as_ref(), watermark),
            },
        }
    }

    fn lineage(&self, current: Option<&Accepted<V>>, watermark: Stamp) -> Lineage {
        let Some(current) = current else {
            return self.lineage_of_absent_row(watermark);
        };
        if R::has_flaw(Flaw::ForgetsOwnProposal) {
            return Lineage::Void;
        }
        if current.op == self.op {
            return Lineage::Own;
        }
        match self.first_proposal {
            Some(first) if current.ballot > first && current.base.is_none_or(|base| base >= first) => {
                if R::has_flaw(Flaw::RepeatsReplacedProposal) { Lineage::Void } else { Lineage::Replaced }
            }
            Some(_) | None => Lineage::Void,
        }
    }

    /// The lineage of an absent row. If the purge watermark has reached the first proposal, the row may have held a
    /// tombstone that replaced the proposal, or that was the proposal itself.
    fn lineage_of_absent_row(&self, watermark: Stamp) -> Lineage {
        match self.first_proposal {
            Some(first) if watermark >= first && !R::has_flaw(Flaw::ForgottenTakenForNever) => Lineage::Replaced,
            Some(_) | None => Lineage::Void,
        }
    }

    fn on_accept_reply(&mut self, from: NodeId, vote: AcceptReply) -> ConditionalStep<V> {
        let (Phase::Proposing(value, round) | Phase::Settling(value, round)) = &mut self.phase else {
            return Step::Wait;
        };
        round.insert(from, vote);
        match round.verdict(&self.sets, 0, AcceptReply::is_yes) {
            Verdict::Reached => {
                let value = value.clone();
                Step::Done(self.finished(value))
            }
            Verdict::Pending => Step::Wait,
            Verdict::Impossible if round.is_gated() => Step::Done(ConditionalOutcome::Gated),
            Verdict::Impossible => Step::Again { above: round.newest_nack().unwrap_or(self.ballot) },
        }
    }

    fn finished(&self, value: Accepted<V>) -> ConditionalOutcome<V> {
        match self.phase {
            Phase::Settling(..) => ConditionalOutcome::Refused(Some(value)),
            Phase::Rechecking(_) | Phase::Preparing(_) | Phase::Proposing(..) => ConditionalOutcome::Written(value),
        }
    }

    fn newest_nack(&self) -> Option<Stamp> {
        match &self.phase {
            Phase::Rechecking(_) => None,
            Phase::Preparing(round) => round.newest_nack(),
            Phase::Proposing(_, round) | Phase::Settling(_, round) => round.newest_nack(),
        }
    }
}

impl<V: Value, C: Change<V>, R: Rules> Attempt<V> for Conditional<V, C, R> {
    type Outcome = ConditionalOutcome<V>;

    fn start(&mut self, stamp: Stamp) -> ConditionalStep<V> {
        self.ballot = stamp;
        self.prepare()
    }

    fn again(&mut self, stamp: Stamp) -> ConditionalStep<V> {
        self.ballot = stamp;
        if self.first_proposal.is_none() { self.recheck() } else { self.prepare() }
    }

    fn on_reply(&mut self, round: u32, from: NodeId, reply: Reply<V>) -> ConditionalStep<V> {
        if round != self.rounds {
            return Step::Wait;
        }
        match &self.phase {
            Phase::Rechecking(_) => {
                ReadReply::from_reply(reply).map_or(Step::Wait, |reply| self.on_read_reply(from, reply))
            }
            Phase::Preparing(_) => {
                PrepareReply::from_reply(reply).map_or(Step::Wait, |promise| self.on_promise(from, promise))
            }
            Phase::Proposing(..) | Phase::Settling(..) => {
                AcceptReply::from_reply(&reply).map_or(Step::Wait, |vote| self.on_accept_reply(from, vote))
            }
        }
    }

    fn on_straggler_timeout(&mut self) -> ConditionalStep<V> {
        self.newest_nack().map_or(Step::Wait, |above| Step::Again { above })
    }

    fn on_view(&mut self, sets: ReplicaSets) -> ConditionalStep<V> {
        self.sets = sets;
        match &self.phase {
            Phase::Proposing(value, _) if R::has_flaw(Flaw::ProposalKeptAcrossViews) => self.propose(value.clone()),
            Phase::Rechecking(_) | Phase::Preparing(_) | Phase::Proposing(..) | Phase::Settling(..) => {
                Step::Again { above: self.ballot }
            }
        }
    }

    fn on_deadline(&self) -> ConditionalOutcome<V> {
        if self.first_proposal.is_none() { ConditionalOutcome::NoQuorum } else { ConditionalOutcome::Unknown }
    }
}
