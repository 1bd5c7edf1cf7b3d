//! The delivery of a request to a node, and of the node's reply to the process.

use std::sync::Arc;

use trellis_spec::quorum::Verdict;
use trellis_spec::register::Step;

use super::BlockWorld;
use super::last_result::LastResult;
use super::state::{Call, NodeReply, Slot, Stage, State};

impl BlockWorld {
    /// A node serves the request of a process, but the reply is lost. With `cut`, the node crashes midway.
    pub(super) fn serve_only(&self, state: &mut State, at: u8, node: u8, cut: bool) {
        let Some(call) = state.process(at).call.clone() else {
            return;
        };
        let node = state.node(node);
        node.slots[usize::from(at)] = Slot::Served;
        self.handle(node, &call, cut);
    }

    /// A node serves the request of a process, and the process receives the reply.
    pub(super) fn deliver(&self, state: &mut State, at: u8, node: u8) {
        let Some(call) = state.process(at).call.clone() else {
            return;
        };
        if let Some(reply) = self.handle(state.node(node), &call, false) {
            self.receive(state, at, node, reply);
        }
    }

    /// A process receives a node's reply in its current round.
    pub(super) fn receive(&self, state: &mut State, at: u8, node: u8, reply: NodeReply) {
        // All replies under the older view are discarded.
        if let NodeReply::Stale(view) = reply {
            let process = state.process(at);
            process.view = process.view.join(view);
            let with_data = matches!(process.call, Some(Call::Keep { with_data: true, .. }));
            state.node(node).slots[usize::from(at)] = Slot::Served;
            return self.place(state, at, with_data);
        }
        state.node(node).slots[usize::from(at)] = Slot::Answered(reply);
        let (stage, step) = self.replay_round(state, at, Some(node));
        if let Stage::Placing(placing) = &stage {
            return self.on_placing(state, at, placing.verdict());
        }
        if !matches!(step, Step::Wait) {
            state.process(at).stage = Arc::new(stage);
            self.on_step(state, at, step);
        }
    }

    /// Continues a process whose attempt to store the block has this verdict.
    pub(super) fn on_placing(&self, state: &mut State, at: u8, verdict: Verdict) {
        match verdict {
            Verdict::Reached => self.on_stored(state, at),
            Verdict::Pending => {}
            Verdict::Impossible => {
                state.process(at).result = LastResult::NotStored;
                self.finish(state, at);
            }
        }
    }
}
