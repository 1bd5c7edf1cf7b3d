//! A linearizable read: one round trip if no write is in flight.
//!
//! The result is the newest value reported by a majority. If a majority already holds it, it is returned immediately.
//! Otherwise, it is first written back, so that no later read can miss it (Attiya, Bar-Noy and Dolev 1995). If a
//! promise or a [purge watermark](crate::tombstone) blocks the write-back, the row is [settled](Settle).
//!
//! If its quorum changes, a read starts again, even during a write-back. The value may be on only one replica of the
//! previous quorum, and the new replicas may have decided without it: they may have [locked](crate::gate) the version
//! that it would replace, or reported it as lost after a forced layout.

use alloc::vec::Vec;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::attempt::{AcceptReply, Attempt, Audience, ReadReply, Round, RoundRequest, Step, quorum_shortfall};
use super::cell::{Accepted, Value};
use super::message::{Fetch, Reply, Request};
use super::settle::{Settle, SettleOutcome};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, Verdict};
use crate::stamp::Stamp;

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReadOutcome<V> {
    /// The register's value; `None` if the row is absent.
    Found(Option<Accepted<V>>),
    /// The newest value is not on a majority, and cannot be written back because the bucket's gate is closed.
    Gated,
    /// No majority replied in time.
    NoQuorum,
}

/// A read in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Read<V, R> {
    pub(crate) fetch: Fetch,
    sets: ReplicaSets,
    rounds: u32,
    phase: Phase<V, R>,
    rules: PhantomData<R>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase<V, R> {
    /// Querying all replicas.
    Reading(Round<ReadReply<V>>),
    /// The newest value is known, and its inline body is being fetched from one replica that holds it.
    Fetching { newest: Accepted<V>, holders: Vec<NodeId>, after_fetch: AfterFetch },
    /// Writing the newest value back to a majority.
    WritingBack(Accepted<V>, Round<AcceptReply>),
    /// Settling the row, because the write-back was rejected.
    Settling(Settle<V, R>),
}

/// The action to take once the complete value is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum AfterFetch {
    Return,
    WriteBack,
}

/// Whether a driver may [resume](Attempt::again) an attempt that has not requested a retry, given the audience of its
/// current request.
///
/// A read of a head fetches the body only to write it back. If that body is lost, the row can still be settled.
pub fn may_settle_instead(is_head_read: bool, audience: Audience) -> bool {
    is_head_read && audience != Audience::All
}

type ReadStep<V> = Step<V, ReadOutcome<V>>;

impl<V: Value, R: Rules> Read<V, R> {
    /// Creates a read of one row's head or complete value.
    pub fn new(sets: ReplicaSets, fetch: Fetch) -> Self {
        Read {
            fetch,
            sets: sets.for_reads::<R>(),
            rounds: 0,
            phase: Phase::Reading(Round::numbered(0)),
            rules: PhantomData,
        }
    }

    fn read(&mut self) -> ReadStep<V> {
        self.rounds += 1;
        self.phase = Phase::Reading(Round::numbered(self.rounds));
        self.send(Audience::All, Request::Read(self.fetch))
    }

    fn send(&self, audience: Audience, request: Request<V>) -> ReadStep<V> {
        Step::Ask(RoundRequest { round: self.rounds, audience, request })
    }

    fn on_read_reply(&mut self, from: NodeId, reply: ReadReply<V>) -> ReadStep<V> {
        let Phase::Reading(round) = &mut self.phase else {
            return Step::Wait;
        };
        round.insert(from, reply);
        if round.verdict(&self.sets, quorum_shortfall::<R>(Flaw::ReadBelowQuorum), |_| true) != Verdict::Reached {
            return Step::Wait;
        }
        let Some(newest) = round.newest().cloned() else {
            return Step::Done(ReadOutcome::Found(None));
        };
        // Purge watermarks need not be checked. If a value had been deleted before this read started, one replica of
        // any majority would hold the tombstone, or would have purged it and rejected older values since. If a
        // watermark rejects the write-back, the row is settled.
        let on_majority = round.agrees_on(&self.sets, newest.ballot);
        let after_fetch =
            if on_majority || R::has_flaw(Flaw::NoWriteBack) { AfterFetch::Return } else { AfterFetch::WriteBack };
        self.with_newest(newest, after_fetch)
    }

    fn with_newest(&mut self, newest: Accepted<V>, after_fetch: AfterFetch) -> ReadStep<V> {
        let is_complete = newest.content.is_whole() || R::has_flaw(Flaw::HeadTakenForWhole);
        match after_fetch {
            AfterFetch::Return if self.fetch == Fetch::Metadata => {
                Step::Done(ReadOutcome::Found(Some(newest.into_head())))
            }
            AfterFetch::Return if is_complete => Step::Done(ReadOutcome::Found(Some(newest))),
            AfterFetch::WriteBack if is_complete => self.write_back(newest),
            AfterFetch::Return | AfterFetch::WriteBack => self.fetch_body(newest, after_fetch),
        }
    }

    /// Requests the inline body from the next replica that holds the value. All these requests share one round number,
    /// so that a late reply from an earlier replica is still used.
    fn fetch_body(&mut self, newest: Accepted<V>, after_fetch: AfterFetch) -> ReadStep<V> {
        if !matches!(self.phase, Phase::Fetching { .. }) {
            self.rounds += 1;
        }
        let mut holders = self.holders(newest.ballot);
        let Some(holder) = holders.pop() else { return Step::Wait };
        self.phase = Phase::Fetching { newest, holders, after_fetch };
        self.send(Audience::One(holder), Request::Read(Fetch::Full))
    }

    /// The replicas that hold the value with this ballot, and from which it has not been requested yet.
    fn holders(&self, ballot: Stamp) -> Vec<NodeId> {
        match &self.phase {
            Phase::Reading(round) => {
                round.replies().filter(|(_, reply)| reply.ballot() == ballot).map(|(node, _)| node).collect()
            }
            Phase::Fetching { holders, .. } => holders.clone(),
            Phase::WritingBack(..) | Phase::Settling(_) => Vec::new(),
        }
    }

    fn on_fetch_reply(&mut self, reply: ReadReply<V>) -> ReadStep<V> {
        let Phase::Fetching { newest, after_fetch, .. } = &self.phase else {
            return Step::Wait;
        };
        let after_fetch = *after_fetch;
        match reply.accepted {
            // Comparing operation IDs is not enough: the retries of one SDK call share an ID, but can differ in
            // content.
            Some(complete) if complete.head().content == newest.head().content && complete.content.is_whole() => {
                let complete = complete.with_ballot(newest.ballot);
                self.with_newest(complete, after_fetch)
            }
            Some(_) | None => self.read(),
        }
    }

    fn write_back(&mut self, value: Accepted<V>) -> ReadStep<V> {
        self.rounds += 1;
        self.phase = Phase::WritingBack(value.clone(), Round::numbered(self.rounds));
        self.send(Audience::All, Request::WriteBack(value))
    }

    fn on_accept_reply(&mut self, from: NodeId, vote: AcceptReply) -> ReadStep<V> {
        let Phase::WritingBack(value, round) = &mut self.phase else {
            return Step::Wait;
        };
        round.insert(from, vote);
        match round.verdict(&self.sets, quorum_shortfall::<R>(Flaw::WriteBackBelowQuorum), AcceptReply::is_yes) {
            Verdict::Reached => {
                let value = value.clone();
                self.with_newest(value, AfterFetch::Return)
            }
            Verdict::Pending => Step::Wait,
            Verdict::Impossible if round.is_gated() => Step::Done(ReadOutcome::Gated),
            Verdict::Impossible => Step::Again { above: round.newest_nack().unwrap_or(value.ballot) },
        }
    }

    fn from_settle_step(step: Step<V, SettleOutcome<V>>) -> ReadStep<V> {
        match step {
            Step::Wait => Step::Wait,
            Step::Ask(request) => Step::Ask(request),
            Step::Again { above } => Step::Again { above },
            Step::Done(SettleOutcome::Settled(value)) => Step::Done(ReadOutcome::Found(Some(value))),
            Step::Done(SettleOutcome::Gated) => Step::Done(ReadOutcome::Gated),
            Step::Done(SettleOutcome::NoQuorum) => Step::Done(ReadOutcome::NoQuorum),
        }
    }
}

impl<V: Value, R: Rules> Attempt<V> for Read<V, R> {
    type Outcome = ReadOutcome<V>;

    /// A read needs a stamp only if it has to settle the row, and requests one then.
    fn start(&mut self, _: Stamp) -> ReadStep<V> {
        self.read()
    }

    fn again(&mut self, stamp: Stamp) -> ReadStep<V> {
        if !matches!(self.phase, Phase::Settling(_)) {
            self.phase = Phase::Settling(Settle::new(self.sets.clone(), self.rounds));
        }
        let Phase::Settling(settle) = &mut self.phase else {
            return Step::Wait;
        };
        Self::from_settle_step(settle.again(stamp))
    }

    fn on_reply(&mut self, round: u32, from: NodeId, reply: Reply<V>) -> ReadStep<V> {
        if let Phase::Settling(settle) = &mut self.phase {
            return Self::from_settle_step(settle.on_reply(round, from, reply));
        }
        if round != self.rounds {
            return Step::Wait;
        }
        match &self.phase {
            Phase::Reading(_) => {
                ReadReply::from_reply(reply).map_or(Step::Wait, |reply| self.on_read_reply(from, reply))
            }
            Phase::Fetching { .. } => {
                ReadReply::from_reply(reply).map_or(Step::Wait, |reply| self.on_fetch_reply(reply))
            }
            Phase::WritingBack(..) => {
                AcceptReply::from_reply(&reply).map_or(Step::Wait, |vote| self.on_accept_reply(from, vote))
            }
            Phase::Settling(_) => Step::Wait,
        }
    }

    fn on_straggler_timeout(&mut self) -> ReadStep<V> {
        match &mut self.phase {
            Phase::Reading(_) => Step::Wait,
            Phase::Fetching { newest, after_fetch, .. } => {
                let newest = newest.clone();
                let after_fetch = *after_fetch;
                self.fetch_body(newest, after_fetch)
            }
            Phase::WritingBack(_, round) => round.newest_nack().map_or(Step::Wait, |above| Step::Again { above }),
            Phase::Settling(settle) => Self::from_settle_step(settle.on_straggler_timeout()),
        }
    }

    fn on_view(&mut self, sets: ReplicaSets) -> ReadStep<V> {
        self.sets = sets.for_reads::<R>();
        match &mut self.phase {
            Phase::Reading(round) if R::has_flaw(Flaw::AnswersKeptAcrossViews) => {
                self.rounds += 1;
                round.number = self.rounds;
                self.send(Audience::All, Request::Read(self.fetch))
            }
            Phase::WritingBack(value, _) if R::has_flaw(Flaw::WriteBackFollowsMove) => {
                let value = value.clone();
                self.write_back(value)
            }
            Phase::Reading(_) | Phase::Fetching { .. } | Phase::WritingBack(..) => self.read(),
            Phase::Settling(settle) => Self::from_settle_step(settle.on_view(self.sets.clone())),
        }
    }

    fn on_deadline(&self) -> ReadOutcome<V> {
        ReadOutcome::NoQuorum
    }
}
