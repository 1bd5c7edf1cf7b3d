//! The agents and the situations of a row world, for [guided walks](crate::search::guided).
//!
//! [`rows`](crate::worlds::rows) defines *column*.

use std::mem::discriminant;

use super::weight;
use crate::operations::coordinator::Call;
use crate::operations::operation::bucket_row;
use crate::operations::script::Kind;
use crate::search::guided::{Guided, situation};
use crate::worlds::rows::{Action, Column, Progress, State, World};

/// The agents other than the operations and the syncs, which follow them.
#[derive(Clone, Copy)]
enum Background {
    Network,
    Elections,
    Gossip,
    Disks,
    Faults,
    Purges,
}

const BACKGROUND_AGENTS: usize = Background::Purges as usize + 1;

impl Guided for World {
    fn agents(&self, state: &State) -> usize {
        BACKGROUND_AGENTS + state.ops.len()
    }

    fn classify(&self, _: &State, action: Action, _: usize) -> (usize, u64) {
        let agent = match action {
            Action::Deliver { op, .. }
            | Action::Serve { op, .. }
            | Action::Receive { op, .. }
            | Action::StragglerTimeout { op }
            | Action::Restamp { op, .. }
            | Action::GiveUp { op }
            | Action::Inform { op, .. }
            | Action::GoOn { op } => BACKGROUND_AGENTS + usize::from(op),
            Action::Late { .. } | Action::Repair { .. } => Background::Network as usize,
            Action::Decide => Background::Elections as usize,
            Action::Learn { .. } | Action::Retire { .. } | Action::Drop { .. } => Background::Gossip as usize,
            Action::Flush { .. } | Action::Snapshot { .. } => Background::Disks as usize,
            Action::Crash { .. } | Action::LoseDisk { .. } => Background::Faults as usize,
            Action::Report { .. } | Action::Forget { .. } | Action::ForgetOther { .. } => Background::Purges as usize,
        };
        (agent, weight(&action))
    }

    /// One situation for each unfinished operation of the script: its kind and phase, and what the replicas hold.
    fn situations(&self, state: &State, situations: &mut Vec<usize>) {
        let count = |holds: &dyn Fn(&Column) -> bool| {
            let survivors = state.columns.iter().filter(|column| !column.dead);
            survivors.filter(|column| holds(column)).count().min(2)
        };
        let has_object =
            |column: &Column| (column.rows[0].accepted.as_ref()).is_some_and(|row| row.content.live().is_some());
        let bucket = usize::from(bucket_row(self.script.keys()).0);
        let has_bucket_row = |column: &Column| column.rows.get(bucket).is_some_and(|row| row.accepted.is_some());
        let replicas = (
            count(&has_bucket_row) > 0,
            count(&has_object),
            count(&|column| self.gate(column).gate.is_closed()),
            state.columns.iter().any(|column| column.dead),
        );
        let newest_layout = state.columns.iter().map(|column| column.layout_state.view.hi).max();
        for (script_op, op) in self.script.ops().iter().zip(&state.ops) {
            let running = match &op.progress {
                Progress::Waiting => None,
                Progress::Running(running) => Some(running).filter(|running| running.after.is_some()),
                Progress::Responded { .. } => continue,
            };
            let phase = running.map(|running| {
                let request = match &running.call {
                    Some(Call::Row(_, request)) => Some(discriminant(request)),
                    Some(Call::Scan(_) | Call::Pull(_)) | None => None,
                };
                (request, Some(running.view.hi) < newest_layout)
            });
            let has_response = state.outcomes().next().is_some();
            situations.push(situation((discriminant(&script_op.kind), phase, replicas, has_response)));
            if script_op.kind == Kind::DropBucket && self.is_gate_only_on_lost_nodes(state) {
                let call = running.and_then(|running| running.call.as_ref()).map(discriminant);
                situations.push(situation((call, phase, replicas)));
            }
        }
    }
}

impl World {
    /// Whether the gate is closed, but only on nodes that the forced layout loses or has lost.
    fn is_gate_only_on_lost_nodes(&self, state: &State) -> bool {
        let Some(force) = &self.force else { return false };
        let columns = (0..).zip(&state.columns);
        let mut closed = columns.filter(|(_, column)| self.gate(column).gate.is_closed()).peekable();
        closed.peek().is_some() && closed.all(|(node, _)| force.lost.contains(&node))
    }
}
