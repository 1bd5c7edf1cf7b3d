//! The coordinator's side of the [K2V protocol](super): one state machine for all operations on an item.
//!
//! A [dot](Dot) identifies a write. An [offer](Offer) is the write-back of a read: it sends replicas the values that
//! they may have missed.

use alloc::vec::Vec;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::item::{Siblings, Value};
use super::message::{Offer, Rejection, Request, Response};
use super::observed::{Observed, dots_of};
use super::round::{Input, Round, Step};
use super::token::Token;
use super::vector::Dot;
use crate::flaw::{Flaw, Rules};
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets, Verdict};
use crate::register::Audience;

/// An operation on one item.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Command<B> {
    /// Writes a value or a tombstone.
    Write(Value<B>),
    /// Reads the item. The first round requests content only from the given replicas, normally the nearest one.
    Read(Audience),
    /// Reads the item, starting with an offer of values that a range operation has seen.
    Resolve(Vec<Value<B>>),
    /// Waits until the item [outdates](Token::is_outdated_by) the token, and then reads it.
    Poll(Token),
    /// Reads the item, and purges it if it has only tombstones that were written before this time (milliseconds).
    Purge(u64),
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome<B> {
    /// A quorum has the write.
    Written,
    /// The item's values.
    Found(Siblings<B>),
    /// A poll reached its deadline without a change, or a purge found nothing to remove.
    Unchanged,
    /// A quorum has purged the tombstones. The other replicas do so when the request or anti-entropy reaches them.
    Purged,
    /// Too many replicas rejected the request. The others may have accepted a write, which can then still appear.
    Rejected(Rejection),
    /// Every replica responded to a read, and none has the content of one of the values. A write with this token
    /// replaces the item's values, although they were not returned.
    Unreadable(Token),
    /// The deadline of a write passed. The write may take effect at any time, or never.
    Unknown,
    /// The deadline of another operation passed without a quorum.
    Unavailable,
}

/// One operation in flight on its coordinator. It is driven through [`Machine::on`], and can be dropped at any time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Operation<B, R> {
    goal: Goal,
    /// The request of the current round.
    request: Request<B>,
    /// The dots that each replica reported. The list is empty if the request returns no values.
    round: Round<Result<Vec<Dot>, Rejection>>,
    observed: Observed<B>,
    /// Whether the current offer is based on the responses of a quorum, and so reflects every acknowledged write.
    is_informed: bool,
    rules: PhantomData<R>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Goal {
    /// A write, which a quorum must accept.
    Write,
    Read,
    Poll {
        token: Token,
        /// Whether a quorum was watching when the current read started.
        was_watched: bool,
    },
    /// The read that precedes a purge.
    FindTombstones(u64),
    /// The second round of a purge, which a quorum must accept.
    Purge,
}

type OperationStep<B> = Step<Request<B>, Outcome<B>>;

impl<B: Clone, R: Rules> Operation<B, R> {
    /// Creates an operation.
    pub fn new(command: Command<B>, sets: ReplicaSets) -> Self {
        let mut observed = Observed::default();
        let (goal, request) = match command {
            Command::Write(value) => (Goal::Write, Request::Write(value)),
            Command::Read(audience) => (Goal::Read, Request::Read(audience)),
            Command::Resolve(values) => {
                observed.add(values);
                (Goal::Read, offer_or_read::<B, R>(&mut observed))
            }
            Command::Poll(token) => {
                let request = Request::Watch(token.clone(), Offer::default());
                let was_watched = false;
                (Goal::Poll { token, was_watched }, request)
            }
            Command::Purge(before_ms) => (Goal::FindTombstones(before_ms), Request::Read(Audience::All)),
        };
        Operation { goal, request, round: Round::new(sets), observed, is_informed: false, rules: PhantomData }
    }

    /// Whether this is a poll for which a quorum is watching the item, so that it cannot miss an acknowledged write.
    pub fn is_watching(&self) -> bool {
        matches!(self.request, Request::Watch(..))
            && (self.round).has_quorum(R::has_flaw(Flaw::PollBelowQuorum), &Result::is_ok)
    }

    fn send(&mut self, request: Request<B>) -> OperationStep<B> {
        self.request = request.clone();
        self.round.send(request)
    }

    fn on_response(&mut self, from: NodeId, response: Response<B>) -> OperationStep<B> {
        match (&self.request, response) {
            (_, Response::Rejected(rejection)) => {
                // This overwrites an earlier response, because a replica that rejects a watch has stopped watching.
                self.round.responses.insert(from, Err(rejection));
                if self.round.verdict(false, &Result::is_ok) == Verdict::Impossible {
                    return Step::Done(Outcome::Rejected(rejection));
                }
            }
            (Request::Write(_), Response::Written) | (Request::Watch(..), Response::Watching) => {
                self.round.insert(from, Ok(Vec::new()));
            }
            (Request::Watch(..), Response::Values(values)) => return self.on_report(values),
            (Request::Read(_), Response::Values(values)) => {
                self.round.insert(from, Ok(dots_of(&values)));
                self.observed.add(values);
            }
            (Request::Offer(offer), Response::Values(values)) => {
                let dots = dots_of(&values);
                self.observed.add_declined(offer, &dots);
                self.round.insert(from, Ok(dots));
                if !R::has_flaw(Flaw::ReplacingValueIgnored) {
                    self.observed.add(values);
                }
            }
            (_, Response::Written | Response::Watching | Response::Values(_)) => return Step::Wait,
        }
        self.decide()
    }

    /// Starts a read from the report of one watching replica.
    fn on_report(&mut self, values: Vec<Value<B>>) -> OperationStep<B> {
        let is_watching = self.is_watching();
        if let Goal::Poll { was_watched, .. } = &mut self.goal {
            *was_watched = is_watching;
        }
        self.observed.add(values);
        self.is_informed = false;
        let request = offer_or_read::<B, R>(&mut self.observed);
        self.send(request)
    }

    fn decide(&mut self) -> OperationStep<B> {
        let is_accepted = || (self.round).has_quorum(R::has_flaw(Flaw::WriteBelowQuorum), &Result::is_ok);
        match (&self.goal, &self.request) {
            (Goal::Write, _) if is_accepted() => Step::Done(Outcome::Written),
            (Goal::Purge, _) if is_accepted() => Step::Done(Outcome::Purged),
            (Goal::Write | Goal::Purge, _) | (_, Request::Watch(..)) => Step::Wait,
            (Goal::Read | Goal::Poll { .. } | Goal::FindTombstones(_), _) => match self.result() {
                Some(siblings) => self.on_read(siblings),
                None => self.continue_read(),
            },
        }
    }

    /// Returns the values of a quorum of identical responses, or else the offered values if a quorum has them all.
    fn result(&self) -> Option<Siblings<B>> {
        let is_quorum_reduced = match self.request {
            Request::Offer(_) => R::has_flaw(Flaw::WriteBackBelowQuorum),
            Request::Write(_) | Request::Read(_) | Request::Watch(..) => R::has_flaw(Flaw::ReadBelowQuorum),
        } || (R::has_flaw(Flaw::PurgedWithoutQuorum)
            && matches!(self.goal, Goal::FindTombstones(_)));
        let has_quorum = |matches: &dyn Fn(&Vec<Dot>) -> bool| {
            (self.round).has_quorum(is_quorum_reduced, &|response| response.as_ref().is_ok_and(matches))
        };
        let mut reported = self.round.responses.values().flatten();
        if let Some(agreed) = reported.find(|dots| has_quorum(&|other| other == *dots))
            && let Some(siblings) = self.observed.siblings(agreed)
        {
            return Some(siblings);
        }
        // A read also finishes once a quorum has all offered values. Otherwise, concurrent writes could keep the
        // replicas different forever.
        let Request::Offer(offer) = &self.request else {
            return None;
        };
        let is_stored = has_quorum(&|dots| (offer.values.iter()).all(|value| dots.binary_search(&value.dot).is_ok()));
        let is_informed = self.is_informed || R::has_flaw(Flaw::UninformedOfferEndsRead);
        (is_stored && is_informed).then(|| Siblings::new(offer.values.clone()))
    }

    /// Starts another round if a quorum has responded without a result.
    fn continue_read(&mut self) -> OperationStep<B> {
        let is_offer = matches!(self.request, Request::Offer(_));
        if !self.round.has_quorum(false, &Result::is_ok) || (!is_offer && self.round.awaits_stragglers()) {
            return Step::Wait;
        }
        let skips_offer = R::has_flaw(Flaw::NoWriteBack) || (is_offer && R::has_flaw(Flaw::ReplacementNotOffered));
        match self.observed.offer::<R>() {
            Some(offer) if skips_offer => self.on_read(Siblings::new(offer.values)),
            Some(offer) => {
                self.is_informed = true;
                self.send(Request::Offer(offer))
            }
            // Every replica that responded has lost the content of a value. Only a straggler can still supply it.
            None if matches!(self.request, Request::Read(Audience::All)) => {
                if self.round.is_complete() {
                    let values = core::mem::take(&mut self.observed).into_values();
                    Step::Done(Outcome::Unreadable(Siblings::new(values).token::<R>()))
                } else {
                    Step::Wait
                }
            }
            None => {
                self.observed = Observed::default();
                self.send(Request::Read(Audience::All))
            }
        }
    }

    fn on_read(&mut self, siblings: Siblings<B>) -> OperationStep<B> {
        let values = siblings.values();
        let dots = dots_of(siblings.values());
        match &self.goal {
            Goal::Poll { token, .. } if !token.is_outdated_by::<R>(dots.iter().copied()) => {
                // The replica that reported is behind. Unless the offer repairs it, it reports again immediately.
                let mut replaced = Vec::new();
                if let Request::Offer(offer) = &self.request {
                    replaced = [&dots_of(&offer.values)[..], &offer.gone].concat();
                    replaced.retain(|dot| dots.binary_search(dot).is_err());
                }
                self.observed = Observed::default();
                self.observed.add(values.to_vec());
                let values = values.to_vec();
                let offer = Offer { values, gone: replaced };
                self.send(Request::Watch(token.clone(), offer))
            }
            Goal::FindTombstones(before_ms) => {
                if values.is_empty()
                    || (values.iter()).any(|value| value.is_live() || value.entry.time_ms >= *before_ms)
                {
                    return Step::Done(Outcome::Unchanged);
                }
                // The tombstones are offered too, because a replica that missed them must remove what they replace.
                let values = values.to_vec();
                self.goal = Goal::Purge;
                self.send(Request::Offer(Offer { values, gone: dots }))
            }
            Goal::Write | Goal::Read | Goal::Poll { .. } | Goal::Purge => Step::Done(Outcome::Found(siblings)),
        }
    }

    fn outcome_at_deadline(&self) -> Outcome<B> {
        match (&self.goal, &self.request) {
            (Goal::Write, _) => Outcome::Unknown,
            (Goal::Poll { .. }, Request::Watch(..)) if self.is_watching() => Outcome::Unchanged,
            // It is safe to report no change: the client's next poll has the same token, and finds the change that this
            // one was still reading.
            (Goal::Poll { was_watched: true, .. }, Request::Read(_) | Request::Offer(_)) => Outcome::Unchanged,
            (Goal::Read | Goal::Poll { .. } | Goal::FindTombstones(_) | Goal::Purge, _) => Outcome::Unavailable,
        }
    }
}

/// Offers the observed values, or starts a new read if the content of one is missing.
fn offer_or_read<B: Clone, R: Rules>(observed: &mut Observed<B>) -> Request<B> {
    let Some(offer) = observed.offer::<R>() else {
        *observed = Observed::default();
        return Request::Read(Audience::All);
    };
    Request::Offer(offer)
}

impl<B: Clone, R: Rules> Machine<Input<Response<B>>> for Operation<B, R> {
    type Step = Step<Request<B>, Outcome<B>>;

    fn on(&mut self, input: Input<Response<B>>) -> Self::Step {
        match input {
            Input::Start => self.round.send(self.request.clone()),
            Input::Response(round, from, response) if round == self.round.number => self.on_response(from, response),
            Input::Response(..) => Step::Wait,
            Input::Timeout => {
                self.round.has_timed_out = true;
                self.decide()
            }
            Input::Disconnected(node) => {
                if matches!(self.request, Request::Watch(..)) {
                    self.round.responses.remove(&node);
                }
                Step::Wait
            }
            Input::View(sets) => self.round.resend::<_, _, R>(sets, self.request.clone()),
            Input::Deadline => Step::Done(self.outcome_at_deadline()),
        }
    }
}
