//! The delivery of a request to a node, and of the node's reply to the process.
//!
//! [`blocks`](crate::worlds::blocks) defines *process*.

use std::sync::Arc;

use trellis_spec::quorum::Verdict;
use trellis_spec::register::Step;

use super::BlockWorld;
use super::last_result::LastResult;
use super::state::{Call, NodeReply, Slot, Stage, State};

impl BlockWorld {
    /// A node serves the request of a process, but the reply is lost. With `crashes`, the node crashes midway.
    pub(super) fn serve_only(&self, state: &mut State, pid: u8, node: u8, crashes: bool) {
        let Some(call) = state.process(pid).call.clone() else {
            return;
        };
        let node = state.node(node);
        node.slots[usize::from(pid)] = Slot::Served;
        self.handle(node, &call, crashes);
    }

    /// A node serves the request of a process, and the process receives the reply.
    pub(super) fn deliver(&self, state: &mut State, pid: u8, node: u8) {
        let Some(call) = state.process(pid).call.clone() else {
            return;
        };
        if let Some(reply) = self.handle(state.node(node), &call, false) {
            self.receive(state, pid, node, reply);
        }
    }

    /// A process receives a node's reply in its current round.
    pub(super) fn receive(&self, state: &mut State, pid: u8, node: u8, reply: NodeReply) {
        // The node knows a newer layout, so the process discards all replies that it received under its older view.
        if let NodeReply::Stale(view) = reply {
            let process = state.process(pid);
            process.view = process.view.join(view);
            let with_data = matches!(process.call, Some(Call::Keep { with_data: true, .. }));
            state.node(node).slots[usize::from(pid)] = Slot::Served;
            return self.store_block(state, pid, with_data);
        }
        state.node(node).slots[usize::from(pid)] = Slot::Replied(reply);
        let (stage, step) = self.replay_round(state, pid, Some(node));
        if let Stage::Placing(placing) = &stage {
            return self.on_placing(state, pid, placing.verdict());
        }
        if !matches!(step, Step::Wait) {
            state.process(pid).stage = Arc::new(stage);
            self.on_step(state, pid, step);
        }
    }

    /// Continues a process according to the current result of its attempt to store the block.
    pub(super) fn on_placing(&self, state: &mut State, pid: u8, verdict: Verdict) {
        match verdict {
            Verdict::Reached => self.on_stored(state, pid),
            Verdict::Pending => {}
            Verdict::Impossible => {
                state.process(pid).result = LastResult::NotStored;
                self.finish(state, pid);
            }
        }
    }
}
