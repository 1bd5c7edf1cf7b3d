//! The actions of the world: when they are enabled, and what they do.
//!
//! [`causal`](crate::worlds::causal) defines *item*, *dot*, *vector*, *early*, *stage* and *sync*.

use serde::{Deserialize, Serialize};

use trellis_spec::causal::Item;

use super::client::{Call, Event};
use super::history::{Guarantee, Writes};
use super::node::Node;
use super::{CausalWorld, Key, Stage, State};

/// One step. Operations and nodes are identified by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The node serves the operation's request, and the coordinator receives the response.
    Deliver(usize, usize),
    /// The node serves the operation's request, but its response is lost.
    LoseResponse(usize, usize),
    /// The operation's straggler timeout expires.
    Timeout(usize),
    /// The operation's deadline passes.
    Deadline(usize),
    /// The operation's coordinator learns of the next stage of the transition.
    Learn(usize),
    /// A request of a finished round arrives.
    DeliverLate(usize),
    /// The second layout is elected.
    Elect,
    /// A node of the second layout starts its sync.
    StartSync(usize),
    /// A node starts anti-entropy with the second node as its source.
    StartRepair(usize, usize),
    /// The message between a syncing node and one of its sources arrives.
    DeliverPull(usize, usize),
    /// The node prunes the early dots of an item.
    Prune(usize, Key),
    /// The node loses an item row.
    LoseRow(usize, Key),
    /// The node crashes and restarts.
    Crash(usize),
}

impl CausalWorld {
    pub(super) fn nodes_in(&self, mask: u8) -> impl Iterator<Item = usize> + use<> {
        (0..self.nodes).filter(move |node| mask >> node & 1 == 1)
    }

    pub(super) fn operation_actions(&self, state: &State, op: usize, actions: &mut Vec<Action>) {
        let is_next = op == 0
            || self.script[op - 1].client != self.script[op].client
            || matches!(state.calls[op - 1], Call::Succeeded | Call::Failed);
        let (stage, outstanding, is_mutation) = match &state.calls[op] {
            Call::Waiting(stage) if is_next => (*stage, self.members[*stage as usize], self.script[op].kind.is_write()),
            Call::Running(coordinator) => {
                actions.extend(self.can_time_out(coordinator).then_some(Action::Timeout(op)));
                actions.extend(self.setup.has_deadlines.then_some(Action::Deadline(op)));
                (coordinator.stage, coordinator.outstanding, coordinator.mutation().is_some())
            }
            Call::Waiting(_) | Call::Succeeded | Call::Failed => return,
        };
        for node in self.nodes_in(outstanding) {
            actions.push(Action::Deliver(op, node));
            actions.extend(is_mutation.then_some(Action::LoseResponse(op, node)));
        }
        actions.extend((stage < state.stage).then_some(Action::Learn(op)));
    }

    pub(super) fn sync_actions(&self, state: &State, node_index: usize, actions: &mut Vec<Action>) {
        let node = &state.nodes[node_index];
        if !node.pulls.is_empty() {
            return actions.extend(node.pulls.keys().map(|source| Action::DeliverPull(node_index, *source)));
        }
        let is_in =
            |stage: Stage| (self.members.get(stage as usize)).is_some_and(|members| members >> node_index & 1 == 1);
        if is_in(Stage::Retired) && !node.is_synced {
            actions.push(match state.stage {
                Stage::Initial => Action::Elect,
                Stage::Transition | Stage::Retired => Action::StartSync(node_index),
            });
        }
        if is_in(node.stage) && state.repairs < self.setup.repairs {
            let sources = self.nodes_in(self.members[node.stage as usize] & !(1 << node_index));
            actions.extend(sources.map(|source| Action::StartRepair(node_index, source)));
        }
    }

    pub(super) fn background_actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend((0..state.late.len()).map(Action::DeliverLate));
        for (node_index, node) in state.nodes.iter().enumerate() {
            actions.extend((state.crashes < self.setup.crashes).then_some(Action::Crash(node_index)));
            for (key, rows) in node.rows.iter().enumerate().filter(|(_, rows)| !rows.item.is_empty()) {
                let can_prune = self.setup.prunes && !rows.item.early.is_empty() && !node.prune(key).is_empty();
                actions.extend(can_prune.then_some(Action::Prune(node_index, key)));
                actions
                    .extend((self.setup.loses_row && !state.has_lost_row).then_some(Action::LoseRow(node_index, key)));
            }
        }
    }

    pub(super) fn apply(&self, state: &mut State, action: Action) {
        match action {
            Action::Deliver(op, node) => self.deliver(state, op, node, true),
            Action::LoseResponse(op, node) => self.deliver(state, op, node, false),
            Action::Timeout(op) => self.notify(state, op, Event::Timeout),
            Action::Deadline(op) => self.notify(state, op, Event::Deadline),
            Action::Learn(op) => match &state.calls[op] {
                Call::Waiting(stage) => state.calls[op] = Call::Waiting(stage.next()),
                Call::Running(coordinator) => self.notify(state, op, Event::View(coordinator.stage.next())),
                Call::Succeeded | Call::Failed => {}
            },
            Action::DeliverLate(index) => {
                let (to, stage, key, request) = state.late.remove(index);
                if self.admit(&mut state.nodes[to], to, stage).is_ok() {
                    state.nodes[to].serve(to, key, &request);
                }
            }
            Action::Elect => state.stage = Stage::Transition,
            Action::StartSync(node_index) => self.start_sync(&mut state.nodes[node_index], node_index),
            Action::StartRepair(node_index, source) => {
                state.repairs += 1;
                Self::start_repair(&mut state.nodes[node_index], source);
            }
            Action::DeliverPull(node_index, source) => self.deliver_pull(state, node_index, source),
            Action::Prune(node_index, key) => {
                let batch = state.nodes[node_index].prune(key);
                state.nodes[node_index].commit(batch);
            }
            Action::LoseRow(node_index, key) => {
                (state.nodes[node_index].rows[key].item, state.has_lost_row) = (Item::default(), true)
            }
            Action::Crash(node_index) => {
                state.crashes += 1;
                state.nodes[node_index].restart();
                (0..self.script.len()).for_each(|op| self.notify(state, op, Event::Disconnected(node_index)));
            }
        }
        self.drop_obsolete(state);
        state.late.sort();
        state.late.dedup();
        let discarded = state.nodes.iter().fold(0, |all, node| all | self.discarded(node));
        self.check(state, Guarantee::OnlySeenIsReplaced, discarded & !state.history.discardable() == 0);
        let misses_write = (0..self.script.len()).any(|op| self.misses_write(state, op));
        self.check(state, Guarantee::PollMissesNothing, !misses_write);
    }

    /// Drops the delayed requests that would change nothing. Such a request cannot change anything later either,
    /// because replicas never lose a write, unless a guard is missing or a row is lost.
    fn drop_obsolete(&self, state: &mut State) {
        if self.missing_guard.is_some() || self.setup.loses_row {
            return;
        }
        state.late.retain(|(to, stage, key, request)| {
            let node = &state.nodes[*to];
            *stage > node.stage || (*stage == node.stage && !node.evaluate(*key, request).1.is_empty())
        });
    }

    /// The writes that the node considers replaced.
    fn discarded(&self, node: &Node) -> Writes {
        self.writes_with_dot(|dot| {
            let is_stored = node.rows.iter().any(|rows| rows.values.contains_key(&dot));
            let is_early = node.rows.iter().any(|rows| rows.item.early.contains(&dot));
            is_early || (node.replica.vector().contains(dot) && !is_stored)
        })
    }
}
