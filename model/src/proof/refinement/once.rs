//! Maps each transition of a world to steps of `once.sys`, for the unconditional writes of clients to one row.
//!
//! The abstract round of a write has the number of its operation. Lost replies and timeouts map to no step.
//!
//! [`rows`](crate::worlds::rows) defines *column* and *slot*.

use std::rc::Rc;

use trellis_spec::layout::View;
use trellis_spec::register::{Reply, Request};
use trellis_spec::stamp::Stamp;

use super::execution::{Checked, Execution};
use super::instance::{Nodes, Purpose, Round, encode, node_set};
use super::mapping::Transition;
use crate::operations::coordinator::{Call, CallReply, Outcome};
use crate::operations::value::Key;
use crate::proof::logic::System;
use crate::worlds::rows::{Action, Fusion, Progress, Running, Slot, State, World};

/// The abstract execution that corresponds to the path so far.
#[derive(Clone)]
pub(super) struct OnceMapping<'a> {
    key: Key,
    pub(super) execution: Execution<'a>,
    /// One entry for each operation of the script.
    writes: Vec<Write>,
}

#[derive(Clone, Default)]
struct Write {
    /// The stamps that it has used. The last is the current one.
    stamps: Vec<Stamp>,
    /// The nodes to which it has sent its value under the current stamp.
    recipients: Nodes,
    has_finished: bool,
}

/// Whether a system is `once.sys` or a variant of it, rather than of `trellis.sys`.
pub(super) fn is_about_once(system: &System) -> bool {
    system.actions.iter().any(|action| action.name == "abandon")
}

/// Whether `once.sys`, which has one layout, says anything about a world.
pub(super) fn covers(world: &World) -> bool {
    !world.has_transitions() && (0..world.script.ops().len()).any(|op| world.route(op).is_some())
}

impl<'a> OnceMapping<'a> {
    pub(super) fn new(system: &'a System, world: &World, key: Key) -> Self {
        let count = world.script.ops().len();
        let round = |op| Round {
            purpose: Purpose::Request(op),
            view: View::default(),
            ballot: Stamp::ZERO,
            replies: Vec::new(),
            sources: None,
            is_confirmed: false,
        };
        let mut execution = Execution::new(system, world);
        execution.instance.rounds.extend((0..count).map(round).map(Rc::new));
        OnceMapping { key, execution, writes: vec![Write::default(); count] }
    }

    /// Takes the abstract steps of a transition.
    pub(super) fn follow(&mut self, transition: &Transition<'_>) -> Checked {
        if let Action::Deliver { op, column } | Action::Serve { op, column } = transition.action {
            self.serve(transition, op, column)?;
        } else if let Action::Late { column, index } = transition.action {
            self.serve_late(transition, column.into(), index.into())?;
        }
        for op in 0..self.writes.len() {
            if !self.writes[op].stamps.is_empty() && !self.writes[op].has_finished {
                self.coordinator(transition, transition.after, op)?;
            }
        }
        for (replica, node) in transition.after.columns.iter().zip(transition.nodes) {
            let cell = &replica.rows[usize::from(self.key.0)];
            let seen = encode(cell.promised.max(cell.ballot_or_watermark(replica.watermark)));
            if !self.holds("seen", &[*node, seen]) {
                self.execution.step("raise", &[("n", *node), ("s", seen)])?;
            }
        }
        Ok(())
    }

    /// A replica serves the current request of an operation. A write starts when its first request is served.
    fn serve(&mut self, transition: &Transition<'_>, op: u8, column: u8) -> Checked {
        let Transition { world, before, .. } = *transition;
        let index = usize::from(op);
        if world.route(index).is_none() || world.script.ops()[index].key != self.key {
            return Ok(());
        }
        self.coordinator(transition, before, index)?;
        let Progress::Running(running) = &before.ops[index].progress else {
            unreachable!("only running operations send requests")
        };
        let reply = world.serve_current_request(&mut before.clone(), op, column);
        let is_accepted = reply == CallReply::Row(Reply::Accept);
        let is_received = matches!(transition.action, Action::Deliver { .. }) || world.fusion == Fusion::Apart;
        let node = transition.nodes[usize::from(column)];
        let parameters = [("r", op.into()), ("n", node), ("s", encode(running.stamp))];
        if !is_offer(running) {
            return if is_accepted && is_received { self.execution.step("agree", &parameters) } else { Ok(()) };
        }
        if before.columns[usize::from(column)].slots[index] == Slot::Served {
            self.send(transition, index, node, running.stamp)?;
        }
        match (is_accepted, is_received) {
            (true, _) => self.accept(transition, index, node, running.stamp),
            (false, true) => self.execution.step("reject", &parameters),
            (false, false) => Ok(()),
        }
    }

    /// A request of a finished round arrives. Its reply is lost.
    fn serve_late(&mut self, transition: &Transition<'_>, column: usize, index: usize) -> Checked {
        let (_, key, Request::Write(value)) = &transition.before.columns[column].late[index] else {
            return Ok(());
        };
        let ballot_in = |state: &State| state.columns[column].rows[usize::from(key.0)].ballot();
        let is_stored = ballot_in(transition.before) != ballot_in(transition.after);
        let writer = self.writes.iter().position(|write| write.stamps.contains(&value.ballot));
        match writer.filter(|_| *key == self.key && is_stored) {
            Some(op) => self.accept(transition, op, transition.nodes[column], value.ballot),
            None => Ok(()),
        }
    }

    /// The decisions that have brought the coordinator of a write to `state`.
    fn coordinator(&mut self, transition: &Transition<'_>, state: &State, op: usize) -> Checked {
        let running = match &state.ops[op].progress {
            Progress::Running(running) => running,
            Progress::Responded { outcome, .. } => return self.respond(transition, op, outcome),
            Progress::Waiting => return Ok(()),
        };
        let previous = self.writes[op].stamps.last().copied();
        if previous != Some(running.stamp) {
            if previous.is_some() {
                self.execution.step("abandon", &[("r", op as u64)])?;
            }
            self.writes[op].stamps.push(running.stamp);
            self.writes[op].recipients = 0;
            (self.execution).step("choose", &[("r", op as u64), ("s", encode(running.stamp))])?;
        }
        for (column, node) in transition.nodes.iter().enumerate() {
            let is_new = self.writes[op].recipients >> node & 1 == 0;
            if is_offer(running) && is_new && transition.world.is_recipient(running, column) {
                self.send(transition, op, *node, running.stamp)?;
            }
        }
        Ok(())
    }

    fn respond(&mut self, transition: &Transition<'_>, op: usize, outcome: &Outcome) -> Checked {
        self.writes[op].has_finished = true;
        let stamp = *self.writes[op].stamps.last().expect("the write has started");
        if *outcome == Outcome::Nothing {
            return self.execution.step("abandon", &[("r", op as u64)]);
        }
        if *outcome != Outcome::Wrote {
            return Ok(());
        }
        let holders = self.nodes_with(transition, "stored", op, stamp);
        let parameters = [("r", op as u64), ("q", holders), ("s", encode(stamp))];
        self.execution.step("acknowledge", &parameters)
    }

    fn send(&mut self, transition: &Transition<'_>, op: usize, node: u64, stamp: Stamp) -> Checked {
        self.writes[op].recipients |= 1 << node;
        let quorum = self.nodes_with(transition, "agreed", op, stamp) | 1 << node;
        let parameters = [("r", op as u64), ("n", node), ("s", encode(stamp)), ("q", quorum)];
        self.execution.step("send", &parameters)
    }

    fn accept(&mut self, transition: &Transition<'_>, op: usize, node: u64, stamp: Stamp) -> Checked {
        let holders = self.nodes_with(transition, "stored", op, stamp);
        let source = holders.checked_ilog2().map_or(node, u64::from);
        let parameters = [("r", op as u64), ("n", node), ("s", encode(stamp)), ("m", source)];
        self.execution.step("accept", &parameters)
    }

    /// The nodes for which the relation `name` holds with a write and its stamp.
    fn nodes_with(&self, transition: &Transition<'_>, name: &str, op: usize, stamp: Stamp) -> Nodes {
        let nodes = transition.nodes.iter().copied();
        node_set(nodes.filter(|node| self.holds(name, &[op as u64, *node, encode(stamp)])))
    }

    fn holds(&self, name: &str, arguments: &[u64]) -> bool {
        self.execution.run.value(&self.execution.instance, name, arguments) == Some(1)
    }
}

fn is_offer(running: &Running) -> bool {
    matches!(running.call, Some(Call::Row(_, Request::Write(_))))
}
