//! Clients' writes, which are [`Once`](trellis_spec::register::Once) attempts: their routes, the rules of their driver,
//! and replicas of release 0.5.0.
//!
//! Replicas keep no [reservations](trellis_spec::reservation) here. Those only delay requests, as this world's network
//! already can. [`rows`](crate::worlds::rows) defines *column* and *slot*.

use trellis_spec::layout::{Refusal, View};
use trellis_spec::register::{Audience, Reply, Request, Route, WriteMode, rejection_counts};
use trellis_spec::replica::Rejection;
use trellis_spec::reservation::{confirms_decline, probe, probed_reply};

use crate::operations::coordinator::{Call, CallReply, Coordinator, Move, SharedCoordinator};
use crate::operations::script::Kind;
use crate::operations::value::{Key, RowValue};
use crate::worlds::rows::{Column, Resend, Slot, State, World};
use crate::worlds::rules::MutantRules;

impl World {
    /// Makes unconditional writes those of clients, which take effect at most once. `near` has one character for each
    /// client: the letter of its near replica, or `-` if it has none.
    pub fn write_once(&mut self, near: &str) {
        let column = |letter: u8| (letter != b'-').then(|| letter - b'A');
        self.near = Some(near.bytes().map(column).collect());
        self.mode = WriteMode::Strict;
        self.sorted = false;
    }

    /// The route of an operation, if it is a client's unconditional write. Failed replicas are known to be silent.
    pub(crate) fn route(&self, op: usize) -> Option<Route> {
        let script_op = self.script.ops().get(op)?;
        let near = self.near.as_ref()?.get(usize::from(script_op.client));
        let node = |column: &u8| World::node(usize::from(*column));
        matches!(script_op.kind, Kind::Write | Kind::Delete).then(|| Route {
            near: near.and_then(Option::as_ref).map(node),
            silent: self.dead.iter().chain(&self.silent).map(node).collect(),
        })
    }

    /// The [probe](Resend::OrProbe) that an operation sends to a replica instead of its current request, if any.
    pub(super) fn probe_after_decline(&self, state: &State, op: usize, column: usize) -> Option<Call> {
        let has_declined = self.resend == Resend::OrProbe
            && self.old_replicas.contains(&(column as u8))
            && state.columns[column].slots[op] == Slot::Served;
        let Some(Call::Row(key, Request::Write(_))) = &state.running(op)?.call else {
            return None;
        };
        has_declined.then(|| Call::Row(*key, probe()))
    }

    /// Passes the reply of a replica to an operation.
    pub(super) fn deliver_reply(&self, state: &mut State, (op, column): (usize, usize), reply: CallReply) {
        let Some(running) = state.running(op).filter(|_| self.route(op).is_some()) else {
            return self.receive_reply(state, op, column, reply);
        };
        let is_offer = matches!(running.call, Some(Call::Row(_, Request::Write(_))));
        let is_resent = state.columns[column].slots[op] == Slot::Served;
        let is_probed = self.probe_after_decline(state, op, column).is_some();
        let is_conclusive = match is_probed {
            true => matches!(&reply, CallReply::Row(reply) if confirms_decline::<_, MutantRules>(running.stamp, reply)),
            false => !is_offer || rejection_counts::<MutantRules>(is_resent),
        };
        let is_rejected = matches!(&reply, CallReply::Row(reply) if *reply != Reply::Accept);
        // This refusal also stands for a full disk and for a corrupt row.
        let is_declined = is_probed || reply == CallReply::Refused(Refusal::Entering);
        if !is_declined && (is_conclusive || !is_rejected) {
            return self.receive_reply(state, op, column, reply);
        }
        let round = running.round;
        let mut coordinator = self.replay_round(state, op);
        let step = coordinator.on_failure(round, World::node(column), is_conclusive);
        state.column(column).slots[op] = Slot::Replied(reply);
        self.keep_replies(state, op, &*coordinator);
        self.drive(state, op, coordinator, step);
    }

    /// Stores a client's write together with the replies that it has received, because its steps depend on their order.
    /// It ignores them when the round is replayed.
    pub(super) fn keep_replies(&self, state: &mut State, op: usize, coordinator: &dyn Coordinator) {
        if self.route(op).is_some()
            && let Some(running) = state.running_mut(op)
        {
            running.coordinator = SharedCoordinator::from(coordinator.fork());
        }
    }

    /// Whether `step` adds recipients to the round in progress, whose requests and replies remain.
    pub(super) fn continues_round(&self, state: &State, op: usize, step: &Move) -> bool {
        let Move::Ask { round, audience, .. } = step else {
            return false;
        };
        matches!(audience, Audience::Several(_)) && state.running(op).is_some_and(|running| running.round == *round)
    }

    pub(super) fn add_recipients(
        &self,
        state: &mut State,
        op: usize,
        coordinator: Box<dyn Coordinator>,
        added: Audience,
    ) {
        let running = state.running_mut(op).expect("only a running operation has a round");
        let (Audience::Several(earlier), Audience::Several(added)) = (running.audience, added) else {
            unreachable!("a request to all replicas is not continued");
        };
        assert_eq!(earlier & added, 0, "a round names no recipient twice");
        running.audience = Audience::Several(earlier | added);
        running.coordinator = SharedCoordinator::from(coordinator);
    }

    /// Whether a client's write has offered its value to a failed replica, and has the replies of all others. Only its
    /// deadline can end it, because that replica may hold the value.
    pub(crate) fn awaits_only_failed(&self, state: &State, op: usize) -> bool {
        let Some(running) = state.running(op).filter(|_| self.route(op).is_some()) else {
            return false;
        };
        let is_awaited = |index: &usize| {
            self.is_recipient(running, *index) && !matches!(state.columns[*index].slots[op], Slot::Replied(_))
        };
        let mut awaited = (0..state.columns.len()).filter(is_awaited).peekable();
        matches!(running.call, Some(Call::Row(_, Request::Write(_))))
            && awaited.peek().is_some()
            && awaited.all(|index| state.columns[index].dead)
    }

    /// Serves a request for one row. A replica of release 0.5.0 receives a probe instead of a reservation.
    pub(super) fn serve_or_probe(
        &self,
        index: usize,
        replica: &mut Column,
        view: View,
        key: Key,
        request: &Request<RowValue>,
    ) -> Result<Reply<RowValue>, Rejection> {
        if request.reserved_kind().is_none() || !self.old_replicas.contains(&(index as u8)) {
            return self.serve_row(index, replica, view, key, request);
        }
        let reply = self.serve_row(index, replica, view, key, &probe())?;
        let gate = self.gate_of_row(replica, key).gate;
        Ok(probed_reply::<_, MutantRules>(request, reply, gate, true))
    }
}
