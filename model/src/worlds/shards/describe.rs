//! Counterexamples as text. The shards are X, Y and Z, and `X1` is node 1 of X.
//!
//! [`shards`](crate::worlds::shards) defines *actor*, *map*, *fence*, *gate* and *floor*.

use trellis_spec::stamp::Stamp;

use super::client::History;
use super::replica::{Call, Message, Replica, Row};
use super::state::State;
use super::{Action, ShardWorld};
use crate::worlds::versions::describe::{self as text, stamp, value};

impl ShardWorld {
    /// Replays actions, and describes each with the changes and the responses that it caused.
    pub(super) fn describe(&self, mut state: State, actions: &[Action]) -> String {
        let mut lines = Vec::new();
        for action in actions {
            let before = state.clone();
            self.apply(&mut state, *action);
            lines.push(if let Action::Deliver { actor, message, fate } = *action {
                let message_text = self.message(&before, &before.actors[actor].endpoint.pending[message]);
                format!("{:?} {actor} {message_text}: {fate:?}", self.roles[actor])
            } else if let Action::DeliverLate(index) = *action {
                format!("late {}", self.message(&before, &before.late[index]))
            } else {
                format!("{action:?}")
            });
            if state.maps.len() > before.maps.len() {
                let stage = state.map().current_move().map(|moving| moving.stage);
                lines.push(format!("    map {}: {stage:?}", state.map().version()));
            }
            for index in (0..state.replicas.len()).filter(|index| state.replicas[*index] != before.replicas[*index]) {
                lines.push(format!(
                    "    {}: {}",
                    self.node(&state, index),
                    contents(&state.replicas[index])
                ));
            }
            for op in (0..self.operations()).filter(|op| before.history.is_definite(*op).is_none()) {
                let outcome = match &*state.history {
                    History::Rows(records) => records[op]
                        .as_ref()
                        .and_then(|record| Some(format!("{:?}", record.outcome.as_ref()?))),
                    History::Versions(history) => history.outcome(op).map(text::outcome),
                };
                lines.extend(outcome.map(|outcome| format!("    #{op} returns: {outcome}")));
            }
        }
        lines.extend(self.local_violation(&state).map(|(_, read)| read));
        lines.extend(state.violated.map(|claim| format!("violated: {claim}")));
        lines.join("\n")
    }

    pub(super) fn node(&self, state: &State, replica: usize) -> String {
        let shard = state.replicas[replica].shard;
        format!("{}{}", ["X", "Y", "Z"][shard], replica - self.partitions[shard].first)
    }

    fn message(&self, state: &State, message: &Message) -> String {
        let call = match &*message.call {
            Call::Key(key, _, request) => format!("key {key}: {}", text::request(request)),
            Call::Copy(to, copy) => format!("copy {} = {}", row(*to), value(copy)),
            Call::Report(target) => format!("report {}", row(*target)),
            Call::Purge(target, _) => format!("purge {}", row(*target)),
            Call::Digest(_) => "digest".to_owned(),
            Call::Pull(..) | Call::PullAll(_) => "pull".to_owned(),
            call @ (Call::Scan(_) | Call::SetGate(_) | Call::Floor | Call::ReadFence) => format!("{call:?}"),
        };
        let fence = message.header.as_ref().map_or(0, |header| header.fence.version);
        format!(
            "to {} ({:?}, fence {fence}): {call}",
            self.node(state, message.to),
            message.view
        )
    }
}

fn row(row: Row) -> String {
    format!("key {} {}", row.key, text::row(row.id))
}

fn contents(replica: &Replica) -> String {
    let cells = replica.rows().map(|(id, cell)| {
        let stored = cell.accepted.as_ref().map_or_else(|| "missing".to_owned(), value);
        let promise = cell
            .has_open_promise()
            .then(|| format!(", promised {}", stamp(cell.promised)));
        format!("{} = {stored}{}", row(id), promise.unwrap_or_default())
    });
    let others = [
        replica.fence.as_ref().map(|fence| format!("fence {}", fence.version)),
        (replica.floor != Stamp::ZERO).then(|| format!("purge watermark {}", stamp(replica.floor))),
        (replica.gate.ballot != Stamp::ZERO).then(|| format!("gate {:?}", replica.gate.gate)),
    ];
    cells.chain(others.into_iter().flatten()).collect::<Vec<_>>().join("; ")
}
