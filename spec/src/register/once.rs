//! An unconditional write that takes effect at most once (model-checked as claims C3 and V3).
//!
//! 1. *Reserve.* The coordinator asks a replica whether it would accept the stamp. The request stores nothing, and
//!    needs no message if that replica is the coordinator's own. If one replica is not enough, it asks all of them.
//! 2. *Offer.* The value goes only to replicas that complete a quorum with those that have agreed. A stored value is
//!    therefore newer than every write that finished before this one started.
//! 3. *Complete.* After the first acceptance, the value goes to the remaining replicas.
//!
//! The write takes a second stamp only if every recipient has rejected the first, so that no replica ever held it.
//! Otherwise, the write is *exposed*: a reader may have returned the value, and a second stamp would apply it again.
//!
//! A replica that has agreed [delays](crate::reservation) higher ballots until the value arrives, so that an accepted
//! offer reaches a quorum unless something fails. No result depends on that delay.

use alloc::vec::Vec;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::attempt::{AcceptReply, Attempt, Audience, RoundRequest, Step, quorum_shortfall};
use super::cell::{Accepted, Content, OpId, Value};
use super::message::{Purpose, Reply, Request};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::stamp::Stamp;

/// What the driver knows about the replicas. It affects only latency and availability.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Route {
    /// The coordinator's own replica, or one in its zone.
    pub near: Option<NodeId>,
    /// The replicas that are disconnected or slow. Their silence would leave the outcome of an offer unknown.
    pub silent: Vec<NodeId>,
}

/// The result of a [`Once`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum OnceOutcome {
    /// The value is durable on a majority under this stamp.
    Written(Stamp),
    /// A [gate](crate::gate) has rejected the write. No replica holds the value, or ever will.
    Gated,
    /// No replica holds the value, or ever will.
    NoQuorum,
    /// The write may take effect once, at any time, or never.
    Unknown,
}

/// The kind of a replica's reply to a reservation or a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyKind {
    /// The replica has agreed to the stamp, or has accepted the value.
    Agreed,
    /// A newer ballot, a hold, a gate or the replica's clock has rejected the request.
    Rejected,
    /// The replica has stopped before it changed the row, and has named the cause, such as a full disk or a corrupt row.
    Declined,
    /// The request has failed without a cause, which can happen after the row has changed.
    Failed,
}

impl ReplyKind {
    /// The kind of a row's reply; `None` if it does not belong to a write.
    pub fn of<V>(reply: &Reply<V>) -> Option<ReplyKind> {
        match reply {
            Reply::Accept => Some(ReplyKind::Agreed),
            Reply::Nack { .. } | Reply::Gated | Reply::TooFarAhead => Some(ReplyKind::Rejected),
            Reply::Row { .. } | Reply::Promise { .. } => None,
        }
    }

    /// Whether the reply is an agreement, or proves that the replica has never held the value. The driver must report
    /// any other reply as [inconclusive](super::Input::Inconclusive).
    ///
    /// `carried_value` is whether the request was the value and not a reservation. `was_lost` is whether an earlier copy
    /// of the request may have arrived.
    pub fn is_conclusive<R: Rules>(self, carried_value: bool, was_lost: bool) -> bool {
        match self {
            ReplyKind::Agreed => true,
            // An earlier copy of a value may have been accepted, read and replaced. A reservation stores nothing.
            ReplyKind::Rejected | ReplyKind::Declined => {
                !(carried_value && was_lost) || R::has_flaw(Flaw::ResentRejectionCounts)
            }
            ReplyKind::Failed => false,
        }
    }
}

/// A client's unconditional PUT or DELETE in flight.
///
/// The offer and its completion share one round, in which no replica is named twice. The driver must keep the earlier
/// requests of that round outstanding, and apply [`ReplyKind::is_conclusive`] to their replies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Once<V, R> {
    sets: ReplicaSets,
    /// The route with which the write was created, from which a trace is replayed.
    pub(crate) first_route: Route,
    route: Route,
    pub(crate) value: Accepted<V>,
    /// The time of the last stamp under which the value may be written, in microseconds.
    pub(crate) until: u64,
    phase: Phase,
    round: u32,
    /// The replicas, in the order of [`ReplicaSets::members`].
    members: Vec<Member>,
    /// Whether a replica may have accepted the value under an earlier view.
    was_exposed: bool,
    rules: PhantomData<R>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase {
    AwaitingStamp,
    ReservingNear,
    ReservingMajority,
    Offering,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Member {
    node: NodeId,
    /// Whether the replica completes a quorum with those that have agreed, so that it may be the first to accept.
    is_eligible: bool,
    status: Status,
}

/// A replica's part in the current round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Status {
    Unasked,
    Asked,
    Replied(AcceptReply),
    Declined,
    Inconclusive,
}

type OnceStep<V> = Step<V, OnceOutcome>;

const AGREED: Status = Status::Replied(AcceptReply::Yes);

impl Status {
    fn vote(self) -> Vote {
        match self {
            AGREED => Vote::Yes,
            Status::Unasked | Status::Asked => Vote::Open,
            Status::Replied(_) | Status::Declined | Status::Inconclusive => Vote::No,
        }
    }
}

impl<V: Value, R: Rules> Once<V, R> {
    /// Creates a write of `content`. It never uses a stamp later than `until`, in microseconds.
    pub fn new(sets: ReplicaSets, route: Route, op: OpId, content: Content<V>, until: u64) -> Self {
        Once {
            sets,
            first_route: route.clone(),
            route,
            value: Accepted { op, ..Accepted::anonymous(Stamp::ZERO, content) },
            until,
            phase: Phase::AwaitingStamp,
            round: 0,
            members: Vec::new(),
            was_exposed: false,
            rules: PhantomData,
        }
    }

    /// Starts the protocol under the current stamp and view.
    fn begin(&mut self) -> OnceStep<V> {
        let member = |node| Member { node, is_eligible: false, status: Status::Unasked };
        self.members.clear();
        self.members.extend(self.sets.members().into_iter().map(member));
        // A sole replica is a quorum, and needs no reservation.
        if self.members.iter().any(|member| self.completes_quorum(member.node, None)) {
            return self.offer();
        }
        let suffices = |near: &NodeId| {
            let mut responsive = self.members.iter().filter(|member| !self.is_silent(member.node));
            !self.is_silent(*near) && responsive.any(|member| self.completes_quorum(member.node, Some(*near)))
        };
        self.reserve(self.route.near.filter(suffices))
    }

    /// Reserves the stamp at `near`, or else at a majority.
    fn reserve(&mut self, near: Option<NodeId>) -> OnceStep<V> {
        self.start_round(near.map_or(Phase::ReservingMajority, |_| Phase::ReservingNear));
        for member in &mut self.members {
            if near.is_none_or(|near| near == member.node) {
                member.status = Status::Asked;
            }
        }
        let purpose = Purpose::Reserve { kind: self.value.content.write_kind(), is_alone: near.is_some() };
        let ballot = self.value.ballot;
        self.ask(near.map_or(Audience::All, Audience::One), Request::Prepare { ballot, purpose })
    }

    fn offer(&mut self) -> OnceStep<V> {
        for index in 0..self.members.len() {
            let Member { node, status, .. } = self.members[index];
            self.members[index].is_eligible = self.completes_quorum(node, None);
            if status == AGREED {
                self.route.silent.retain(|silent| *silent != node);
            }
        }
        self.start_round(Phase::Offering);
        self.continue_offer()
    }

    fn start_round(&mut self, phase: Phase) {
        self.phase = phase;
        self.round += 1;
        for member in &mut self.members {
            member.status = Status::Unasked;
        }
    }

    /// Sends the value to the selected replicas that have not received it. Returns `None` if there are none.
    fn send(&mut self, is_selected: impl Fn(&Self, &Member) -> bool) -> Option<OnceStep<V>> {
        let is_recipient = |member: &Member| member.status == Status::Unasked && is_selected(self, member);
        let audience = Audience::of(self.members.iter().map(is_recipient))?;
        for (position, member) in self.members.iter_mut().enumerate() {
            if audience.includes(position, member.node) {
                member.status = Status::Asked;
            }
        }
        Some(self.ask(audience, Request::Write(self.value.clone())))
    }

    fn ask(&self, audience: Audience, request: Request<V>) -> OnceStep<V> {
        Step::Ask(RoundRequest { round: self.round, audience, request })
    }

    fn on_status(&mut self, round: u32, from: NodeId, status: Status) -> OnceStep<V> {
        let is_awaited = |member: &&mut Member| member.node == from && member.status == Status::Asked;
        let Some(member) = self.members.iter_mut().find(is_awaited).filter(|_| round == self.round) else {
            return Step::Wait;
        };
        member.status = status;
        match (self.phase, status) {
            (Phase::AwaitingStamp, _) => Step::Wait,
            (Phase::ReservingNear, AGREED) => self.offer(),
            (Phase::ReservingNear, Status::Replied(AcceptReply::Newer(_))) if !self.was_exposed => self.give_up_stamp(),
            // The other replicas may be a quorum without this one.
            (Phase::ReservingNear, _) => self.reserve(None),
            (Phase::ReservingMajority, _) => self.continue_reservation(),
            (Phase::Offering, _) => self.continue_offer(),
        }
    }

    fn continue_reservation(&mut self) -> OnceStep<V> {
        let is_unhelpful = |node| self.status_of(node).vote() == Vote::No || self.is_silent_in_round(node);
        match self.sets.verdict(|node| self.status_of(node).vote()) {
            Verdict::Reached => self.offer(),
            Verdict::Impossible => self.give_up_stamp(),
            Verdict::Pending if self.may_start_over() && self.sets.lacks_quorum_without(is_unhelpful) => {
                self.give_up_stamp()
            }
            Verdict::Pending => Step::Wait,
        }
    }

    fn continue_offer(&mut self) -> OnceStep<V> {
        let shortfall = quorum_shortfall::<R>(Flaw::WriteBelowQuorum);
        let verdict = self.sets.verdict_short_of(shortfall, |node| self.status_of(node).vote());
        let is_accepted = self.has(AGREED);
        match verdict {
            Verdict::Reached => return Step::Done(OnceOutcome::Written(self.value.ballot)),
            // An outstanding reply matters only if it can still show that no replica has held the value.
            Verdict::Impossible if is_accepted || self.was_exposed || self.has(Status::Inconclusive) => {
                return self.give_up_stamp();
            }
            Verdict::Impossible | Verdict::Pending => {}
        }
        // The acceptance has completed a quorum that agrees to the stamp, so every replica may now hold the value.
        if is_accepted {
            return self.send(|_, _| true).unwrap_or(Step::Wait);
        }
        if self.may_start_over() {
            return self.give_up_stamp();
        }
        let is_possible = verdict == Verdict::Pending;
        if let Some(step) = self.send(|this, member| is_possible && member.is_eligible && !this.is_silent(member.node))
        {
            return step;
        }
        if self.has(Status::Asked) {
            return Step::Wait;
        }
        // Only the silent replicas are left to form a quorum.
        let last_resort = self.send(|_, member| is_possible && member.is_eligible);
        last_resort.unwrap_or_else(|| self.give_up_stamp())
    }

    /// Ends the attempt under the current stamp, and requests a new one if that is safe and can help.
    fn give_up_stamp(&mut self) -> OnceStep<V> {
        if self.is_exposed() && !R::has_flaw(Flaw::ExposedWriteRetries) {
            return Step::Done(OnceOutcome::Unknown);
        }
        if self.has(Status::Replied(AcceptReply::Gated)) {
            return Step::Done(OnceOutcome::Gated);
        }
        match self.newest_nack() {
            Some(above) => self.request_stamp(above),
            None => Step::Done(self.on_deadline()),
        }
    }

    fn request_stamp(&mut self, above: Stamp) -> OnceStep<V> {
        let is_mutant = R::has_flaw(Flaw::ExposedWriteRetries) || R::has_flaw(Flaw::SilentRecipientIgnored);
        assert!(!self.is_exposed() || is_mutant, "a second stamp would apply the write twice");
        self.phase = Phase::AwaitingStamp;
        self.members.clear();
        self.was_exposed = false;
        Step::Again { above }
    }

    /// Whether `node` forms a quorum with `near` and the replicas that have agreed to the reservation.
    fn completes_quorum(&self, node: NodeId, near: Option<NodeId>) -> bool {
        let agrees = |other| other == node || Some(other) == near || self.status_of(other) == AGREED;
        self.sets.has_quorum(agrees) || R::has_flaw(Flaw::OffersUnreserved)
    }

    /// Whether any replica may hold the value, or may have held it.
    fn is_exposed(&self) -> bool {
        let may_be_held = self.has(Status::Asked) || self.has(AGREED) || self.has(Status::Inconclusive);
        self.was_exposed || (self.phase == Phase::Offering && may_be_held)
    }

    /// Whether a newer ballot or a gate has rejected a write that is not exposed.
    fn may_start_over(&self) -> bool {
        let is_rejected = self.newest_nack().is_some() || self.has(Status::Replied(AcceptReply::Gated));
        is_rejected && !self.is_exposed()
    }

    fn newest_nack(&self) -> Option<Stamp> {
        let seen = |member: &Member| {
            let Status::Replied(AcceptReply::Newer(seen)) = member.status else {
                return None;
            };
            Some(seen)
        };
        self.members.iter().filter_map(seen).max()
    }

    fn has(&self, status: Status) -> bool {
        self.members.iter().any(|member| member.status == status)
    }

    fn status_of(&self, node: NodeId) -> Status {
        let member = self.members.iter().find(|member| member.node == node);
        member.map_or(Status::Unasked, |member| member.status)
    }

    /// If an audience cannot name the replicas one by one, none counts as silent. So many replicas always reserve at a
    /// majority, after which all are eligible.
    fn is_silent(&self, node: NodeId) -> bool {
        self.members.len() <= Audience::POSITIONS && self.route.silent.contains(&node)
    }

    fn is_silent_in_round(&self, node: NodeId) -> bool {
        self.is_silent(node) && self.status_of(node) == Status::Asked
    }
}

impl<V: Value, R: Rules> Attempt<V> for Once<V, R> {
    type Outcome = OnceOutcome;

    fn start(&mut self, stamp: Stamp) -> OnceStep<V> {
        debug_assert_eq!(self.phase, Phase::AwaitingStamp, "the previous stamp is still in use");
        if stamp.time > self.until && !R::has_flaw(Flaw::ProposedBeyondUntil) {
            return Step::Done(self.on_deadline());
        }
        self.value.ballot = stamp;
        self.begin()
    }

    fn again(&mut self, stamp: Stamp) -> OnceStep<V> {
        self.start(stamp)
    }

    fn on_reply(&mut self, round: u32, from: NodeId, reply: Reply<V>) -> OnceStep<V> {
        match AcceptReply::from_reply(&reply) {
            Some(vote) => self.on_status(round, from, Status::Replied(vote)),
            None => Step::Wait,
        }
    }

    fn on_declined(&mut self, round: u32, from: NodeId) -> OnceStep<V> {
        self.on_status(round, from, Status::Declined)
    }

    fn on_inconclusive(&mut self, round: u32, from: NodeId) -> OnceStep<V> {
        self.on_status(round, from, Status::Inconclusive)
    }

    fn on_route(&mut self, route: Route) -> OnceStep<V> {
        self.route = route;
        let awaits_silent = self.members.iter().any(|member| self.is_silent_in_round(member.node));
        match self.phase {
            Phase::ReservingNear if awaits_silent => self.reserve(None),
            Phase::AwaitingStamp | Phase::ReservingNear => Step::Wait,
            Phase::ReservingMajority => self.continue_reservation(),
            Phase::Offering => self.continue_offer(),
        }
    }

    fn on_straggler_timeout(&mut self) -> OnceStep<V> {
        match (self.phase, self.newest_nack()) {
            (Phase::ReservingNear, _) => self.reserve(None),
            (Phase::ReservingMajority, Some(_)) if !self.was_exposed => self.give_up_stamp(),
            (Phase::Offering, Some(above)) if R::has_flaw(Flaw::SilentRecipientIgnored) && !self.has(AGREED) => {
                self.request_stamp(above)
            }
            (Phase::AwaitingStamp | Phase::ReservingMajority | Phase::Offering, _) => Step::Wait,
        }
    }

    fn on_view(&mut self, sets: ReplicaSets) -> OnceStep<V> {
        self.was_exposed = self.is_exposed() && !R::has_flaw(Flaw::ExposureLostWithView);
        self.sets = sets;
        match self.phase {
            Phase::AwaitingStamp => Step::Wait,
            Phase::ReservingNear | Phase::ReservingMajority | Phase::Offering => self.begin(),
        }
    }

    fn on_deadline(&self) -> OnceOutcome {
        if self.is_exposed() { OnceOutcome::Unknown } else { OnceOutcome::NoQuorum }
    }
}
