//! The part of driving a [`Once`](trellis_spec::register::Once) that rows and versioned keys share.
//!
//! The state machine may take a second stamp only if no replica has held its value. This module supplies the facts
//! from which [`ReplyKind::is_conclusive`] decides whether a reply proves that.

use std::collections::VecDeque;
use std::future::poll_fn;

use bytes::Bytes;
use futures_util::FutureExt;
use trellis_env::seeded::NodeRules;
use trellis_link::{Lane, Message};
use trellis_spec::gate::Gate;
use trellis_spec::hold::HoldId;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{Audience, Reply, ReplyKind, Request, Route};
use trellis_spec::reservation::Effect;
use trellis_spec::row::{Row, RowKey};
use trellis_spec::stamp::Stamp;

use super::driver::{Quorum, Timeout};
use super::hold::deferred_id;
use super::replies::{RoundReply, current_row_reply};
use super::reservation::Reservation;
use super::retry::{Contention, Retries};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Subject};
use crate::coordinator::routing::route::is_redirection;
use crate::coordinator::rows::operations::ClusterError;
use crate::replica::fencing::RequestContext;
use crate::replica::{ReplyWithBody, offer_body};
use crate::wire::encode;

/// An input for the state machine of a write.
pub(in crate::coordinator) enum OnceEvent {
    /// A replica has agreed to the request of this round, or has rejected it without ever having applied it.
    Reply(u32, NodeId, CallReply),
    /// A replica could not serve the request, and has not applied it.
    Declined(u32, NodeId),
    /// A replica will not agree to the request, but may have applied it.
    Inconclusive(u32, NodeId),
    Route(Route),
    View(ReplicaSets),
    Timeout(Timeout),
}

/// A request to one member.
enum Outgoing {
    /// A call, and its body.
    Call(Call, Option<Bytes>),
    /// A call to a peer, without a shard header.
    Encoded(Message),
}

/// The replicas of one write, and its reservations on them. Dropping it releases the reservations.
pub(in crate::coordinator) struct OnceQuorum<'a> {
    coordinator: &'a Coordinator,
    quorum: Quorum<'a>,
    /// The members of the quorum, in the order to which an audience refers.
    members: Vec<NodeId>,
    /// The route that the state machine has.
    route: Route,
    retries: Retries,
    /// The write's position among the holds of its key, once it has been rejected.
    priority: Option<HoldId>,
    attempt: StampAttempt,
}

/// The state of a write under one stamp. Dropping it releases the reservations.
#[derive(Default)]
struct StampAttempt {
    /// The latest round, or zero.
    round: u32,
    /// Whether a replica has rejected that round because of a newer ballot.
    is_preempted: bool,
    /// Whether any replica was asked to reserve the stamp.
    has_reserved: bool,
    /// This node's reservation, until it is sent the value.
    own_reservation: Option<Reservation>,
    /// The same for the other members.
    reservations: Vec<Reservation>,
    /// The reservations of this round that have not been sent, because their members are silent.
    postponed: Vec<(NodeId, Stamp, Call)>,
    /// The round and the member of each request whose outcome the state machine has not received. It receives only one.
    outstanding: Vec<(u32, NodeId)>,
    /// The events that the last straggler timeout has produced.
    events: VecDeque<OnceEvent>,
}

impl<'a> OnceQuorum<'a> {
    pub(in crate::coordinator) fn new(coordinator: &'a Coordinator, place: Place) -> Self {
        let route = coordinator.route_of_write(&place);
        let members = place.sets.members();
        let mut quorum = Quorum::new(coordinator, place);
        // The state machine sees every rejection, and decides by itself when a round has failed.
        quorum.retries_rejections = true;
        OnceQuorum {
            coordinator,
            quorum,
            members,
            route,
            retries: Retries::new(coordinator.env.clock.monotonic()),
            priority: None,
            attempt: StampAttempt::default(),
        }
    }

    pub(in crate::coordinator) fn place(&self) -> &Place {
        &self.quorum.place
    }

    pub(in crate::coordinator) fn route(&self) -> &Route {
        &self.route
    }

    /// Determines the route again, and returns it if it has changed.
    pub(in crate::coordinator) fn refresh_route(&mut self) -> Option<Route> {
        let route = self.coordinator.route_of_write(&self.quorum.place);
        (route != self.route).then(|| {
            self.route.clone_from(&route);
            route
        })
    }

    /// Serves a reservation for a row at this node's replica, if that needs no waiting. Otherwise, the caller must
    /// [send](Self::send) it.
    pub(in crate::coordinator) fn try_own_reservation(
        &mut self,
        row: Subject<'_>,
        round: u32,
        audience: Audience,
        request: &Request<Row>,
    ) -> Option<Reply<Row>> {
        let place = &self.quorum.place;
        let me = self.coordinator.me();
        let Some(Effect::Reserves { stamp, .. }) = Effect::of::<_, NodeRules>(request) else {
            return None;
        };
        if audience != Audience::One(me) || place.route.is_some() {
            return None;
        }
        let context = RequestContext::of_reader(place.partition, place.view, place.newest);
        let gate_key = row.gate.map(Vec::as_slice);
        let (reply, _) = (self.coordinator.replica).try_serve_row(context, row.key, gate_key, request)?;
        self.start_round(round, false);
        self.attempt.has_reserved = true;
        self.add_reservation(me, stamp);
        Some(reply)
    }

    /// Sends a reservation or the value.
    pub(in crate::coordinator) fn send(&mut self, round: u32, audience: Audience, call: Call) {
        let members = std::mem::take(&mut self.members);
        let positions = members.iter().copied().enumerate();
        let recipients =
            positions.filter_map(|(position, member)| audience.includes(position, member).then_some(member));
        let reserved_stamp = match Effect::of_call::<NodeRules>(&call) {
            Some(Effect::Reserves { stamp, .. }) => Some(stamp),
            Some(Effect::Writes(_) | Effect::Raises(_)) | None => None,
        };
        self.start_round(round, reserved_stamp.is_none());
        let body = self.attempt.has_reserved.then(|| offer_body(self.priority));
        let place = &self.quorum.place;
        let calls = &self.coordinator.calls;
        let is_remote = !calls.is_excluded() && recipients.clone().all(|member| member != calls.me);
        if reserved_stamp.is_none() && is_remote && place.route.is_none() {
            // All recipients get the same message, so the value is encoded once.
            let head = encode(&place.envelope(call));
            let body = body.unwrap_or_default();
            let message = Message { head, body };
            recipients.for_each(|member| self.send_value(member, Outgoing::Encoded(message.clone())));
        } else {
            let copies = std::iter::repeat_n(call, recipients.clone().count());
            for (member, call) in recipients.zip(copies) {
                match reserved_stamp {
                    // A slow disk agrees quickly, because a reservation needs no flush. The write would then depend on it.
                    Some(stamp) if self.can_do_without(member) => {
                        self.attempt.postponed.push((member, stamp, call));
                    }
                    Some(stamp) => self.send_reservation(member, stamp, call),
                    None => self.send_value(member, Outgoing::Call(call, body.clone())),
                }
            }
        }
        self.members = members;
    }

    /// The offer and its completion are one round, and so one proposal for the tracker.
    fn start_round(&mut self, round: u32, is_proposal: bool) {
        if std::mem::replace(&mut self.attempt.round, round) != round {
            self.quorum.start_round(round, is_proposal);
            self.attempt.is_preempted = false;
            self.attempt.postponed.clear();
        }
    }

    fn send_reservation(&mut self, member: NodeId, stamp: Stamp, call: Call) {
        self.attempt.has_reserved = true;
        self.add_reservation(member, stamp);
        let body = self.priority.is_some().then(|| offer_body(self.priority));
        self.call(member, Outgoing::Call(call, body), None);
    }

    /// Whether a member is silent, and those that are not form a quorum.
    fn can_do_without(&self, member: NodeId) -> bool {
        let silent = &self.route.silent;
        silent.contains(&member) && self.place().sets.has_quorum(|other| !silent.contains(&other))
    }

    /// Sends the reservations of the silent members, because another member has failed or is late.
    fn send_postponed(&mut self) {
        for (member, stamp, call) in std::mem::take(&mut self.attempt.postponed) {
            self.send_reservation(member, stamp, call);
        }
    }

    fn add_reservation(&mut self, member: NodeId, stamp: Stamp) {
        let node = self.quorum.place.node_of(member);
        let earlier = self.take_reservation(member);
        let reservation = earlier.unwrap_or_else(|| Reservation::new(&self.coordinator.calls, member, node, stamp));
        if member == self.coordinator.me() {
            self.attempt.own_reservation = Some(reservation);
        } else {
            self.attempt.reservations.push(reservation)
        }
    }

    fn take_reservation(&mut self, member: NodeId) -> Option<Reservation> {
        if member == self.coordinator.me() {
            return self.attempt.own_reservation.take();
        }
        let position = self.attempt.reservations.iter().position(|other| other.member == member)?;
        Some(self.attempt.reservations.swap_remove(position))
    }

    fn send_value(&mut self, member: NodeId, value: Outgoing) {
        // The call takes over the reservation, so that it is also released if the call is dropped before it is served.
        let reservation = self.take_reservation(member);
        self.call(member, value, reservation);
    }

    /// Sends a request of the current round. A reply ends `reservation`.
    fn call(&mut self, member: NodeId, request: Outgoing, reservation: Option<Reservation>) {
        let calls = &self.coordinator.calls;
        let place = &self.quorum.place;
        let round = self.attempt.round;
        let node = place.node_of(member);
        // The time of a reservation shows little about its node: it needs no flush, and can wait for a reader's hold.
        let carries_value = self.quorum.tracker.is_proposal(round);
        let awaited = carries_value.then(|| calls.silence.await_reply(node));
        let finish = move |(reply, body): ReplyWithBody, was_lost| {
            reservation.into_iter().for_each(Reservation::forget);
            let mut received = RoundReply::with_body(round, member, reply, &body);
            received.was_lost = was_lost;
            if let Some(awaited) = awaited {
                awaited.record_reply(received.kind() == ReplyKind::Agreed);
            }
            received
        };
        let mut call = match request {
            Outgoing::Call(call, body) => {
                let (_, envelope, payload) = place.address(member, call, body);
                calls.call_then(node, Lane::Control, envelope, payload, None, finish)
            }
            Outgoing::Encoded(message) => calls.call_remote_then(node, Lane::Control, place.partition, message, finish),
        };
        // The next reply can end the write. This node's replica has the value by then, unless it has to wait.
        if node == calls.me
            && let Some(received) = call.as_mut().now_or_never()
        {
            call = Box::pin(std::future::ready(received));
        }
        self.quorum.add_call(call);
        self.attempt.outstanding.push((round, member));
    }

    /// Stops waiting for a request, and returns whether it was outstanding.
    fn take_outstanding(&mut self, round: u32, member: NodeId) -> bool {
        let mut matching = self.attempt.outstanding.extract_if(.., |request| *request == (round, member));
        matching.next().is_some()
    }

    /// Waits for the next event. `row` returns the key that determines the write's shard.
    pub(in crate::coordinator) async fn next(&mut self, row: &(dyn Fn() -> RowKey + Sync)) -> OnceEvent {
        loop {
            if let Some(event) = self.attempt.events.pop_front() {
                return event;
            }
            match poll_fn(|context| self.quorum.poll_reply(context)).await {
                Err(Timeout::Stragglers) => self.on_stragglers(),
                Err(Timeout::Deadline) => return OnceEvent::Timeout(Timeout::Deadline),
                Ok(received) => {
                    let is_outstanding = self.take_outstanding(received.round, received.node);
                    if is_redirection(&received.reply)
                        && let Some(place) = self.coordinator.redirect(self.place(), &row(), &received.reply).await
                    {
                        self.members = place.sets.members();
                        self.attempt.postponed.clear();
                        return OnceEvent::View(self.quorum.move_to(place));
                    }
                    // A replica that was reported as inconclusive can still reply. Only the tracker needs that reply.
                    let event = self.on_reply(received);
                    if is_outstanding {
                        return event;
                    }
                }
            }
        }
    }

    fn on_reply(&mut self, received: RoundReply) -> OnceEvent {
        self.quorum.tracker.record(&received);
        let round = received.round;
        let member = received.node;
        let is_nack = observe_nack(&received.reply, self.coordinator);
        self.attempt.is_preempted |= is_nack && round == self.attempt.round;
        let carried_value = self.quorum.tracker.is_proposal(round);
        let kind = received.kind();
        if kind != ReplyKind::Agreed && !is_nack {
            self.send_postponed();
        }
        if !kind.is_conclusive::<NodeRules>(carried_value, received.was_lost) {
            OnceEvent::Inconclusive(round, member)
        } else if kind == ReplyKind::Declined {
            OnceEvent::Declined(round, member)
        } else {
            OnceEvent::Reply(round, member, received.reply)
        }
    }

    fn on_stragglers(&mut self) {
        self.send_postponed();
        let route = self.refresh_route();
        self.attempt.events.extend(route.map(OnceEvent::Route));
        // A write that has lost a race, and waits for a node that has failed since, would keep its reservation until
        // it expires, and so delay all writers of the key.
        if self.attempt.is_preempted && self.quorum.tracker.is_proposal(self.attempt.round) {
            let place = &self.quorum.place;
            let is_offline =
                |member| self.route.silent.contains(&member) && !self.coordinator.is_connected(place.node_of(member));
            let abandoned = self
                .attempt
                .outstanding
                .extract_if(.., |(round, member)| *round == self.attempt.round && is_offline(*member));
            self.attempt.events.extend(abandoned.map(|(round, member)| OnceEvent::Inconclusive(round, member)));
        }
        self.attempt.events.push_back(OnceEvent::Timeout(Timeout::Stragglers));
    }

    /// Gives up `stamp`, which has lost to `seen`, and backs off. Returns the stamp that the next one must exceed, or
    /// `None` at the deadline.
    pub(in crate::coordinator) async fn prepare_retry(
        &mut self,
        stamp: Stamp,
        seen: Stamp,
        until_us: u64,
    ) -> Option<Stamp> {
        self.quorum.restart();
        // Dropping the reservations releases them, so that other writers do not wait during the backoff.
        self.attempt = StampAttempt::default();
        let coordinator = self.coordinator;
        let started = self.retries.started;
        // Holds reject the write instead of queueing it, so a stream of them would starve it without a priority.
        self.priority.get_or_insert_with(|| deferred_id(stamp, coordinator.writer_deferral_us()));
        // A hold reports the write's own stamp, and a lead does not help against it.
        let is_held = seen <= stamp;
        let contention = if is_held { Contention::Queued } else { Contention::Unlikely };
        tokio::select! {
            biased;
            () = self.quorum.deadline() => return None,
            () = coordinator.back_off(&mut self.retries, contention) => {}
        }
        if is_held {
            return Some(stamp);
        }
        let elapsed = coordinator.env.clock.monotonic().saturating_sub(started);
        Some(coordinator.with_lead(seen, elapsed, until_us))
    }

    /// The gate as the replicas have reported it.
    pub(in crate::coordinator) fn gate(&self) -> Gate {
        self.quorum.tracker.gate
    }

    /// The error of a write whose value no replica holds.
    pub(in crate::coordinator) fn unwritten_error(&self) -> ClusterError {
        self.quorum.tracker.unwritten_error(&self.quorum.place.sets)
    }

    /// Ends the write. The replicas that have not acknowledged its value get some more time.
    pub(in crate::coordinator) fn finish(self) {
        self.quorum.finish(());
    }
}

/// Advances the coordinator's stamps past the one that a reply reports. Returns whether a newer ballot or a hold has
/// rejected the request.
fn observe_nack(call_reply: &CallReply, coordinator: &Coordinator) -> bool {
    fn observe<V>(reply: &Reply<V>, coordinator: &Coordinator) -> bool {
        coordinator.observe(reply);
        matches!(reply, Reply::Nack { .. })
    }
    if let CallReply::Row { reply, .. } = call_reply {
        return observe(reply, coordinator);
    }
    current_row_reply(call_reply).is_some_and(|reply| observe(reply, coordinator))
}
