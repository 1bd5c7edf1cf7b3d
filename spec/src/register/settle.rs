//! Settling: having the current value accepted again under a new ballot.
//!
//! Settling repairs any row, regardless of promises and purge watermarks, and does not change its value. The value
//! keeps its operation ID and its [`base`](Accepted::base). `watermark` is a replica's [purge
//! watermark](crate::tombstone). An absent value is settled as a tombstone.

use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::attempt::{AcceptReply, Attempt, Audience, PrepareReply, Round, RoundRequest, Step, quorum_shortfall};
use super::cell::{Accepted, Content, OpId, Value};
use super::message::{Purpose, Reply, Request};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, Verdict};
use crate::stamp::Stamp;

/// The result of settling a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SettleOutcome<V> {
    /// A majority has accepted this value under the ballot that it carries.
    Settled(Accepted<V>),
    /// The value is live and the bucket's [gate](crate::gate) is closed.
    Gated,
    /// No majority replied in time.
    NoQuorum,
}

/// An attempt to settle one row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Settle<V, R> {
    pub(crate) sets: ReplicaSets,
    rounds: u32,
    ballot: Stamp,
    phase: Phase<V>,
    rules: PhantomData<R>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase<V> {
    Preparing(Round<PrepareReply<V>>),
    Accepting(Accepted<V>, Round<AcceptReply>),
}

/// The value to propose under `ballot`: `newest`, the newest value among the promises, or a tombstone if there is none.
///
/// `base` records that the value is older than its new ballot suggests. A conditional write that was preempted only by
/// the settling can therefore determine that its proposal was not replaced, and retry.
pub(super) fn value_to_settle<V: Value, R: Rules>(
    newest: Option<&Accepted<V>>,
    watermark: Stamp,
    ballot: Stamp,
) -> Accepted<V> {
    let omits_base = R::has_flaw(Flaw::SettledLooksNew);
    let mut value = match newest {
        Some(accepted) => Accepted {
            base: accepted.base.or((!omits_base).then_some(accepted.ballot)),
            ..accepted.clone().with_ballot(ballot)
        },
        None => Accepted {
            ballot,
            op: OpId::default(),
            base: (!omits_base).then(|| purged_ballot_bound::<R>(watermark)),
            content: Content::Tombstone,
        },
    };
    if R::has_flaw(Flaw::SettleRenames) {
        value.op = OpId::default();
    }
    value
}

/// An upper bound on the ballot of a tombstone that may have been purged, if the promises report no row.
pub(super) fn purged_ballot_bound<R: Rules>(watermark: Stamp) -> Stamp {
    if R::has_flaw(Flaw::BaseIgnoresFloor) { Stamp::ZERO } else { watermark }
}

impl<V: Value, R: Rules> Settle<V, R> {
    /// Creates an attempt whose rounds are numbered from `rounds` + 1, so that it can continue a read or a sync.
    pub fn new(sets: ReplicaSets, rounds: u32) -> Self {
        let phase = Phase::Preparing(Round::numbered(rounds));
        Settle { sets, rounds, ballot: Stamp::ZERO, phase, rules: PhantomData }
    }

    /// The number of the latest round.
    pub(crate) fn rounds(&self) -> u32 {
        self.rounds
    }

    fn prepare(&mut self, ballot: Stamp) -> Step<V, SettleOutcome<V>> {
        self.rounds += 1;
        self.ballot = ballot;
        self.phase = Phase::Preparing(Round::numbered(self.rounds));
        self.send(Request::Prepare { ballot, purpose: Purpose::Settle })
    }

    fn accept(&mut self, value: Accepted<V>) -> Step<V, SettleOutcome<V>> {
        self.rounds += 1;
        self.phase = Phase::Accepting(value.clone(), Round::numbered(self.rounds));
        self.send(Request::Accept(value))
    }

    fn send(&self, request: Request<V>) -> Step<V, SettleOutcome<V>> {
        Step::Ask(RoundRequest { round: self.rounds, audience: Audience::All, request })
    }

    fn newest_nack(&self) -> Option<Stamp> {
        match &self.phase {
            Phase::Preparing(round) => round.newest_nack(),
            Phase::Accepting(_, round) => round.newest_nack(),
        }
    }

    fn on_promise(&mut self, from: NodeId, promise: PrepareReply<V>) -> Step<V, SettleOutcome<V>> {
        let Phase::Preparing(round) = &mut self.phase else {
            return Step::Wait;
        };
        round.insert(from, promise);
        match round.verdict(&self.sets, quorum_shortfall::<R>(Flaw::PrepareBelowQuorum), PrepareReply::is_yes) {
            Verdict::Reached => {
                let value = value_to_settle::<V, R>(round.newest::<R>(), round.watermark(), self.ballot);
                self.accept(value)
            }
            Verdict::Pending => Step::Wait,
            Verdict::Impossible => Step::Again { above: round.newest_nack().unwrap_or(self.ballot) },
        }
    }

    fn on_accept_reply(&mut self, from: NodeId, vote: AcceptReply) -> Step<V, SettleOutcome<V>> {
        let Phase::Accepting(value, round) = &mut self.phase else {
            return Step::Wait;
        };
        round.insert(from, vote);
        match round.verdict(&self.sets, 0, AcceptReply::is_yes) {
            Verdict::Reached => Step::Done(SettleOutcome::Settled(value.clone())),
            Verdict::Pending => Step::Wait,
            Verdict::Impossible if round.is_gated() => Step::Done(SettleOutcome::Gated),
            Verdict::Impossible => Step::Again { above: round.newest_nack().unwrap_or(self.ballot) },
        }
    }
}

impl<V: Value, R: Rules> Attempt<V> for Settle<V, R> {
    type Outcome = SettleOutcome<V>;

    fn start(&mut self, stamp: Stamp) -> Step<V, SettleOutcome<V>> {
        self.prepare(stamp)
    }

    fn again(&mut self, stamp: Stamp) -> Step<V, SettleOutcome<V>> {
        self.prepare(stamp)
    }

    fn on_reply(&mut self, round: u32, from: NodeId, reply: Reply<V>) -> Step<V, SettleOutcome<V>> {
        if round != self.rounds {
            return Step::Wait;
        }
        match &self.phase {
            Phase::Preparing(_) => {
                PrepareReply::from_reply(reply).map_or(Step::Wait, |promise| self.on_promise(from, promise))
            }
            Phase::Accepting(..) => {
                AcceptReply::from_reply(&reply).map_or(Step::Wait, |vote| self.on_accept_reply(from, vote))
            }
        }
    }

    fn on_straggler_timeout(&mut self) -> Step<V, SettleOutcome<V>> {
        self.newest_nack().map_or(Step::Wait, |above| Step::Again { above })
    }

    fn on_view(&mut self, sets: ReplicaSets) -> Step<V, SettleOutcome<V>> {
        self.sets = sets;
        Step::Again { above: self.ballot }
    }

    fn on_deadline(&self) -> SettleOutcome<V> {
        SettleOutcome::NoQuorum
    }
}
