//! The agents and the situations of the [recovery world](super), for [guided walks](crate::search::guided).
//!
//! [`recovery`](crate::worlds::recovery) defines *force*, *map* and *mover*.

use std::mem::discriminant;

use super::client::Operation;
use super::reconciliation::Reconciliation;
use super::state::{Rows, State, index};
use super::{Action, RecoveryWorld};
use crate::search::guided::{Guided, situation};

/// The agents other than the nodes and the clients, which follow them.
#[derive(Clone, Copy)]
enum Background {
    Mover,
    Operator,
    Requests,
    Cleanup,
    Faults,
    Rollbacks,
}

const BACKGROUND_AGENTS: usize = Background::Rollbacks as usize + 1;

impl Guided for RecoveryWorld {
    fn agents(&self, state: &State) -> usize {
        BACKGROUND_AGENTS + state.nodes.len() + state.clients.len()
    }

    fn classify(&self, state: &State, action: Action, enabled: usize) -> (usize, u64) {
        match action {
            Action::Reconcile(node) => (BACKGROUND_AGENTS + node, 32),
            Action::Client(client) => (BACKGROUND_AGENTS + state.nodes.len() + client, 8),
            Action::Mover | Action::StartMove { .. } => (Background::Mover as usize, 64),
            Action::Abandon { .. } => (Background::Operator as usize, 8),
            Action::Fence(_) => (Background::Requests as usize, 8),
            Action::Remove(_) | Action::Purge(_) | Action::Audit => (Background::Cleanup as usize, 16),
            Action::Fail | Action::Restart(_) => (Background::Faults as usize, 2),
            // A partition survives about as often as it is rolled back.
            Action::Survive => (Background::Rollbacks as usize, enabled as u64),
            Action::RollBack(_) => (Background::Rollbacks as usize, 1),
        }
    }

    /// One situation for the map and the fences, and one for the bucket's row and the gates.
    fn situations(&self, state: &State, situations: &mut Vec<usize>) {
        let row = state.row();
        let node = &state.nodes[0];
        let phase = match &node.reconciliation {
            _ if state.failure.is_some() => Phase::Failing,
            _ if !node.recovery.is_pending() => Phase::Reconciled,
            Reconciliation::Surveying(_) => Phase::Surveying,
            Reconciliation::Rebuilding(rebuild) => Phase::Rebuilding(rebuild.has_plan()),
            Reconciliation::Fencing(..) => Phase::Fencing,
        };
        let route = state.route(&row.map);
        let owner = &state.shards[route[0]];
        let clients = state.clients.iter().zip(&self.clients);
        let remaining = clients.flat_map(|(client, operations)| &operations[client.finished_count..]);
        // `None` if all operations have finished.
        let has_write = remaining.map(|operation| matches!(operation, Operation::Write | Operation::Item)).max();
        let progress = (phase, has_write, state.system.is_damaged(0), owner.is_damaged(0));

        let fence_age = |shard: usize| {
            let fence = state.shards[shard].current.fence.as_ref();
            fence.map_or(0, |fence| fence.version).cmp(&row.map.version())
        };
        let moving = row.map.current_move().filter(|moving| moving.keys.contains(state.key()));
        let moving = moving.map(|moving| {
            let fences = [moving.source, moving.destination].map(|shard| fence_age(index(shard)));
            (discriminant(&moving.stage), fences)
        });
        let has_rows = owner.current.rows != Rows::default();
        situations.push(situation((progress, moving, fence_age(route[0]), has_rows)));

        let record = row.record;
        let gate = owner.current.gate;
        let gates = (record.gate.gate, gate.gate, gate.ballot > record.gate.ballot);
        let hides_items = node.has_items && !record.has_items;
        situations.push(situation((progress, discriminant(&row.state), gates, hides_items)));
    }
}

/// The progress of the first node after a force.
#[derive(Clone, Copy, Hash)]
enum Phase {
    Failing,
    Surveying,
    /// Whether the new map has been computed.
    Rebuilding(bool),
    Fencing,
    Reconciled,
}
