//! Clients' writes, which are [`Once`](trellis_spec::register::Once) attempts: their routes, and the rules of their
//! driver.
//!
//! Replicas keep no [reservations](trellis_spec::reservation) here. Those only delay requests, as this world's network
//! already can. [`rows`](crate::worlds::rows) defines *column* and *slot*.

use trellis_spec::layout::Refusal;
use trellis_spec::register::{Audience, ReplyKind, Request, Route, WriteMode};

use crate::operations::coordinator::{Call, CallReply, Coordinator, Move, SharedCoordinator};
use crate::operations::script::Kind;
use crate::worlds::rows::{Slot, State, World};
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

    /// Passes the reply of a replica to an operation.
    pub(super) fn deliver_reply(&self, state: &mut State, (op, column): (usize, usize), reply: CallReply) {
        let Some(running) = state.running(op).filter(|_| self.route(op).is_some()) else {
            return self.receive_reply(state, op, column, reply);
        };
        let is_offer = matches!(running.call, Some(Call::Row(_, Request::Write(_))));
        let is_resent = state.columns[column].slots[op] == Slot::Served;
        let kind = if let CallReply::Row(reply) = &reply {
            ReplyKind::of(reply)
        } else {
            // This refusal also stands for a full disk and for a corrupt row. Any other changes the view.
            (reply == CallReply::Refused(Refusal::Entering)).then_some(ReplyKind::Declined)
        };
        let is_conclusive = kind.is_none_or(|kind| kind.is_conclusive::<MutantRules>(is_offer, is_resent));
        if is_conclusive && kind != Some(ReplyKind::Declined) {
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
}
