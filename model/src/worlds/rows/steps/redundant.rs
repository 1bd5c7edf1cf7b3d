//! Discards redundant replies: those whose loss changes no possible future.
//!
//! This reduction is part of the search in [strides](super::stride).
//!
//! [`rows`](crate::worlds::rows) defines *column* and *slot*.

use std::sync::Arc;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::{Audience, Reply, Request, WriteMode};

use super::layouts::can_reply;
use crate::operations::coordinator::{Call, CallReply, Move};
use crate::worlds::rows::state::Running;
use crate::worlds::rows::{AntiEntropy, Collection, Column, DiskLoss, Disks, Slot, State, World};

impl World {
    /// The reply that a replica would send to an operation now, and whether the replica would change; `None` if it
    /// would not reply.
    pub(super) fn current_reply(&self, state: &State, op: usize, column: usize) -> Option<(CallReply, bool)> {
        let running = state.running(op)?;
        let replica = &state.columns[column];
        let call = running.call.clone()?;
        let is_open =
            matches!(call, Call::Pull(_)) || self.is_open(replica) || replica.layout_state.view.is_behind(running.view);
        if !can_reply(replica) || !self.is_recipient(running, column) || !is_open {
            return None;
        }
        let mut after = Column::clone(replica);
        let with_body = running.audience != Audience::All || column == 0;
        let reply = self.serve_call(column, &mut after, running.view, call, with_body);
        Some((reply, after != **replica))
    }

    /// Whether a replica that rejects a request will always reject it. This is false in worlds with purges, lost rows,
    /// gates or repairs.
    pub(crate) fn is_monotone(&self) -> bool {
        let keeps_rows = self.disks == Disks::Immediate && self.disk_loss == DiskLoss::Never;
        keeps_rows && self.collection == Collection::Off && !self.script.has_gate() && self.entropy == AntiEntropy::Off
    }

    /// Discards the replies in flight that are redundant:
    ///
    /// - A reply that the replica would still send, because the request can be repeated.
    /// - The rejection of a write that cannot retry, because its outcome is unknown with or without the rejection.
    /// - A positive reply in a phase that can no longer reach a quorum. Rejections are permanent, so the phase will end
    ///   with one.
    pub(super) fn discard_redundant_replies(&self, state: &mut State) {
        for op in 0..state.ops.len() {
            let in_flight = |column: &Arc<Column>| matches!(column.slots[op], Slot::Replying(_));
            if !state.columns.iter().any(in_flight) {
                continue;
            }
            for column in 0..state.columns.len() {
                if self.is_redundant(state, op, column) {
                    self.discard_reply(state, op, column);
                }
            }
            if self.cannot_reach_quorum(state, op) {
                for column in 0..state.columns.len() {
                    if is_positive(&state.columns[column].slots[op]) {
                        self.discard_reply(state, op, column);
                    }
                }
            }
        }
    }

    /// Discards a reply. If serving the request again would change nothing, the request counts as unserved.
    fn discard_reply(&self, state: &mut State, op: usize, column: usize) {
        let changes = self.current_reply(state, op, column).is_some_and(|(_, changes)| changes);
        state.column(column).slots[op] = if changes { Slot::Served } else { Slot::Open };
    }

    fn is_redundant(&self, state: &State, op: usize, column: usize) -> bool {
        let Slot::Replying(reply) = &state.columns[column].slots[op] else {
            return false;
        };
        let is_write = |running: &Running| matches!(running.call, Some(Call::Row(_, Request::Write(_))));
        let is_rejected = matches!(reply, CallReply::Row(Reply::Nack { .. }));
        let learns_nothing = is_rejected && self.mode == WriteMode::Strict && state.running(op).is_some_and(is_write);
        learns_nothing || self.current_reply(state, op, column) == Some((reply.clone(), false))
    }

    /// Whether the current phase of an operation can no longer reach a quorum.
    fn cannot_reach_quorum(&self, state: &State, op: usize) -> bool {
        let Some(running) = state.running(op) else { return false };
        if self.protocol.has_flaw(Flaw::AnswersKeptAcrossViews) {
            return false;
        }
        let pending_reply = |column: usize| match &state.columns[column].slots[op] {
            slot @ Slot::Replying(_) => Some(slot.clone()),
            Slot::Open => Some(Slot::Replying(self.current_reply(state, op, column)?.0)),
            Slot::Served | Slot::Replied(_) => None,
        };
        let mut coordinator = running.coordinator.fork();
        !(0..state.columns.len()).any(|column| match pending_reply(column) {
            Some(slot) if is_positive(&slot) => {
                let Slot::Replying(reply) = slot else { return false };
                coordinator.on_call_reply(running.round, World::node(column), reply) != Move::Wait
            }
            Some(_) | None => false,
        })
    }

    /// Whether a read has enough replies in flight to continue, but has not received them. Such a state is redundant,
    /// because the read could have been served later.
    pub(super) fn has_read_too_early(&self, state: &State) -> bool {
        (0..state.ops.len()).any(|op| {
            let Some(running) = state.running(op) else { return false };
            let is_read = match &running.call {
                Some(Call::Pull(_) | Call::Scan(_) | Call::Row(_, Request::Read(_))) => true,
                Some(Call::Row(..)) | None => false,
            };
            let mut coordinator = running.coordinator.fork();
            is_read
                && (0..state.columns.len()).any(|column| match &state.columns[column].slots[op] {
                    Slot::Replying(reply) => {
                        coordinator.on_call_reply(running.round, World::node(column), reply.clone()) != Move::Wait
                    }
                    Slot::Open | Slot::Served | Slot::Replied(_) => false,
                })
        })
    }
}

fn is_positive(slot: &Slot) -> bool {
    matches!(slot, Slot::Replying(CallReply::Row(Reply::Accept | Reply::Promise { .. })))
}
