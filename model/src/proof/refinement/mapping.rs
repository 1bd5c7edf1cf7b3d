//! Maps each transition of a world to steps of the abstract system, for one row.
//!
//! The steps are derived from what the code did: the replies that it sent, the changes to the nodes, the requests that
//! followed, and the results that clients received. Rejections, lost messages and timeouts map to no step.
//!
//! [`rows`](crate::worlds::rows) defines *column*, *seat* and *pull*.

use std::sync::Arc;

use trellis_spec::layout::{LayoutVersion, View};
use trellis_spec::register::{self, Accepted, Audience, Cell, Request};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::tombstone_ballot;

use super::execution::{Checked, Execution};
use super::instance::{Purpose, Reply, encode, node_set};
use crate::operations::coordinator::{Call, CallReply, Outcome, Pull, PullReply};
use crate::operations::value::{Key, RowValue, writer};
use crate::proof::logic::{Sort, System};
use crate::worlds::rows::{Action, Collection, Column, Fusion, Progress, State, World, oldest_needed};

/// A transition of a world, before its columns (the replicas' states) are sorted for symmetry reduction.
pub(super) struct Transition<'a> {
    pub(super) world: &'a World,
    pub(super) before: &'a State,
    pub(super) action: Action,
    pub(super) after: &'a State,
    /// The node in each column.
    pub(super) nodes: &'a [u64],
}

/// The abstract execution that corresponds to the path so far.
#[derive(Clone)]
pub(super) struct Mapping<'a> {
    key: Key,
    pub(super) execution: Execution<'a>,
    operations: Vec<Operation>,
}

/// The abstract rounds of an operation or a sync.
#[derive(Clone, Copy, Default)]
struct Operation {
    /// The round of its current request, once a replica has served that request.
    current: Option<usize>,
    /// Its latest round.
    latest: Option<usize>,
    /// The latest pull of a sync that is running.
    pull: Option<usize>,
    /// The ballot of its latest proposal.
    proposed: Stamp,
}

impl<'a> Mapping<'a> {
    pub(super) fn new(system: &'a System, world: &World, initial: &State, key: Key) -> Checked<Self> {
        let mut execution = Execution::new(system, world);
        for layout in 1..u64::from(initial.decided) {
            execution.step("elect", &[("k", layout), ("e", layout + 1), ("c", 1)])?;
        }
        Ok(Mapping { key, execution, operations: vec![Operation::default(); initial.ops.len()] })
    }

    /// Takes the abstract steps of a transition, and compares the resulting states.
    pub(super) fn follow(&mut self, transition: &Transition<'_>) -> Checked {
        let Transition { world, before, after, .. } = *transition;
        self.action(transition)?;
        for op in 0..before.ops.len() {
            self.coordinator(transition, op)?;
        }
        for (column, node) in transition.nodes.iter().enumerate() {
            let replica = &after.columns[column];
            if Arc::ptr_eq(&before.columns[column], replica) {
                continue;
            }
            // With a single layout, a replica counts as reporting every tombstone that it holds.
            if world.collection != Collection::Off
                && !world.has_transitions()
                && let Some(tombstone) = tombstone_ballot(self.cell(replica))
            {
                self.report(*node, replica, tombstone)?;
            }
            self.compare(*node, replica)?;
        }
        Ok(())
    }

    /// The steps of the node at which the action takes place.
    fn action(&mut self, transition: &Transition<'_>) -> Checked {
        let Transition { before, after, .. } = *transition;
        let node_and_states = |column: u8| {
            let column = usize::from(column);
            (transition.nodes[column], &*before.columns[column], &*after.columns[column])
        };
        match transition.action {
            Action::Deliver { op, column } | Action::Serve { op, column } => self.serve(transition, op, column),
            Action::Receive { op, column } => {
                if let Some(round) = self.operations[usize::from(op)].current {
                    let replies = self.execution.instance.round_mut(round).replies.iter_mut();
                    for reply in replies.filter(|reply| reply.node == node_and_states(column).0) {
                        reply.is_received = true;
                    }
                }
                self.sync_node(transition, op.into(), before)
            }
            Action::GoOn { op } => self.sync_node(transition, op.into(), before),
            Action::Late { column, .. } | Action::Learn { column } | Action::Repair { to: column, .. } => {
                let (node, old, new) = node_and_states(column);
                self.replica(node, old, new)
            }
            Action::Retire { column, to } => {
                let (node, old, new) = node_and_states(column);
                self.certify(transition, to.into())?;
                self.view(node, old.layout_state.view, new.layout_state.view)
            }
            Action::Decide => {
                let newest = u64::from(before.decided);
                let oldest = oldest_needed(before).0;
                let parameters = [("k", newest), ("e", newest + 1), ("c", oldest)];
                self.execution.step("elect", &parameters)
            }
            Action::Drop { column } => self.execution.step("drop", &[("n", node_and_states(column).0)]),
            Action::Report { column, row } if Key(row) == self.key => {
                let (node, old, _) = node_and_states(column);
                self.report(node, old, after.reports[&(old.layout_state.view, self.key, column)])
            }
            Action::Forget { column, row } if Key(row) == self.key => {
                let (node, old, _) = node_and_states(column);
                self.execution.purge(node, old.layout_state.view, self.cell(old).ballot())
            }
            Action::Forget { column, .. } | Action::ForgetOther { column } => {
                let (node, _, new) = node_and_states(column);
                self.execution.step("raise", &[("n", node), ("s", encode(new.watermark))])
            }
            Action::Report { .. } | Action::Inform { .. } | Action::Snapshot { .. } => Ok(()),
            Action::StragglerTimeout { .. } | Action::Restamp { .. } | Action::GiveUp { .. } => Ok(()),
            Action::Flush { .. } | Action::Crash { .. } | Action::LoseDisk { .. } => {
                unreachable!("worlds with disk faults are outside the scope of the proof")
            }
        }
    }

    /// A replica serves the current request of an operation.
    fn serve(&mut self, transition: &Transition<'_>, op: u8, column: u8) -> Checked {
        let Transition { world, before, .. } = *transition;
        let mut served = before.clone();
        let call_reply = world.serve_current_request(&mut served, op, column);
        let op = usize::from(op);
        let column = usize::from(column);
        let node = transition.nodes[column];
        let replica = &*served.columns[column];
        let Progress::Running(running) = &before.ops[op].progress else {
            unreachable!("only running operations send requests")
        };
        let call = running.call.as_ref().expect("the operation has sent a request");
        // A read fetches a body from one replica, which changes neither the stamp nor the round that justifies it.
        if self.operations[op].current.is_none() && !matches!(running.audience, Audience::One(_)) {
            self.start(transition, op, running.view, call)?;
        }
        self.replica(node, &before.columns[column], replica)?;
        let is_received = matches!(transition.action, Action::Deliver { .. });
        let is_lost = !is_received && world.fusion == Fusion::Fused;
        if let (Some(round), false) = (self.operations[op].current, is_lost)
            && let Some(reply) = self.reply(node, replica, call, call_reply)
        {
            self.execution.answer(round, Reply { is_received, ..reply })?;
        }
        self.sync_node(transition, op, &served)
    }

    /// Starts the abstract round of a request. A round starts when its first request is served, which is after the
    /// client's call.
    fn start(&mut self, transition: &Transition<'_>, op: usize, view: View, call: &Call) -> Checked {
        let (purpose, ballot) = match call {
            // A reservation changes no row, and no result rests on it.
            Call::Row(_, request) if request.reserved_kind().is_some() => return Ok(()),
            Call::Row(key, Request::Prepare { ballot, .. }) if *key == self.key => (Purpose::Request(op), *ballot),
            Call::Row(key, _) if *key == self.key => (Purpose::Request(op), Stamp::ZERO),
            Call::Pull(_) => (Purpose::Pull(op), Stamp::ZERO),
            Call::Row(..) | Call::Scan(_) => return Ok(()),
        };
        let round = self.execution.start(purpose, view, ballot)?;
        let operation = &mut self.operations[op];
        (operation.current, operation.latest) = (Some(round), Some(round));
        if let (Call::Pull(_), Some(column)) = (call, transition.world.sync_column(op)) {
            operation.pull = Some(round);
            let parameters = [("r", round as u64), ("n", transition.nodes[column])];
            self.execution.step("begin_pull", &parameters)?;
        }
        Ok(())
    }

    /// The state that a reply reports, or `None` for a rejection. Fields that the message omits are read from the
    /// replica.
    fn reply(&self, node: u64, replica: &Column, call: &Call, call_reply: CallReply) -> Option<Reply> {
        let mut cell = self.cell(replica).clone();
        let mut watermark = replica.watermark;
        match call_reply {
            CallReply::Row(register::Reply::Row { accepted }) => cell.accepted = accepted,
            CallReply::Row(register::Reply::Accept) => cell.accepted = value_to_store(call).cloned(),
            CallReply::Row(register::Reply::Promise { accepted, watermark: sent_watermark }) => {
                // A promise that reports a value omits the purge watermark, which the coordinator then ignores.
                if accepted.is_none() {
                    watermark = sent_watermark;
                }
                cell.accepted = accepted;
            }
            CallReply::Pulled(PullReply::Rows(page)) => {
                watermark = page.watermark;
                let starts_before = matches!(call, Call::Pull(Pull::Rows(from)) if *from <= self.key);
                if starts_before && page.bound.is_none_or(|bound| self.key < bound) {
                    let row = page.rows.into_iter().find(|(key, _)| *key == self.key);
                    cell = row.map(|(_, cell)| cell).unwrap_or_default();
                }
            }
            CallReply::Pulled(PullReply::Summary(summary)) => {
                // A digest stands for the rows from which it was computed.
                let rows = replica.snapshot.as_ref().unwrap_or(&replica.rows);
                (cell, watermark) = (rows[usize::from(self.key.0)].clone(), summary.watermark);
            }
            CallReply::Row(_) | CallReply::Scanned(_) | CallReply::Refused(_) | CallReply::Unstored(_) => return None,
        }
        Some(Reply {
            node,
            stamp: cell.ballot(),
            promised: promise(&cell),
            value: cell.accepted,
            watermark,
            is_received: true,
        })
    }

    fn report(&mut self, node: u64, replica: &Column, stamp: Stamp) -> Checked {
        let reply = Reply {
            node,
            stamp,
            value: None,
            promised: promise(self.cell(replica)),
            watermark: replica.watermark,
            is_received: true,
        };
        self.execution.report(replica.layout_state.view, reply)
    }

    /// The changes of a replica that adopts a view and serves a request.
    fn replica(&mut self, node: u64, old: &Column, new: &Column) -> Checked {
        self.view(node, old.layout_state.view, new.layout_state.view)?;
        let empty = Cell::default();
        let has_entered = old.layout_state.entered != new.layout_state.entered;
        let old = if has_entered { &empty } else { self.cell(old) };
        let new = self.cell(new);
        match &new.accepted {
            Some(value) if new.accepted != old.accepted => self.execution.take(node, value),
            _ if new.promised != old.promised => {
                let parameters = [("n", node), ("b", encode(new.promised))];
                self.execution.step("promise", &parameters)
            }
            Some(_) | None => Ok(()),
        }
    }

    fn view(&mut self, node: u64, old: View, new: View) -> Checked {
        for layout in old.hi.0..new.hi.0 {
            let parameters = [("n", node), ("k", layout), ("e", layout + 1)];
            self.execution.step("learn", &parameters)?;
        }
        if new.lo > old.lo {
            self.execution.step("retire", &[("n", node), ("c", new.lo.0)])?;
        }
        Ok(())
    }

    fn certify(&mut self, transition: &Transition<'_>, layout: u64) -> Checked {
        let Execution { run, instance } = &self.execution;
        if run.value(instance, "certified", &[layout]) == Some(1) {
            return Ok(());
        }
        let columns = transition.before.columns.iter().zip(transition.nodes);
        let synced = columns.filter(|(replica, _)| replica.layout_state.synced.0 >= layout);
        let nodes = node_set(synced.map(|(_, node)| *node));
        self.execution.step("certify", &[("c", layout), ("q", nodes)])
    }

    /// Maps the changes that a sync makes to its own node after `from`: it adopts a view from a rejection, or copies a
    /// row.
    fn sync_node(&mut self, transition: &Transition<'_>, op: usize, from: &State) -> Checked {
        let Some(column) = transition.world.sync_column(op) else {
            return Ok(());
        };
        let node = transition.nodes[column];
        let old = &from.columns[column];
        let new = &transition.after.columns[column];
        self.view(node, old.layout_state.view, new.layout_state.view)?;
        let copied = self.cell(new).ballot();
        if let Some(pull) = self.operations[op].pull
            && old.layout_state.entered == new.layout_state.entered
            && copied != self.cell(old).ballot()
        {
            let sources = self.execution.round(pull).senders(|_| true);
            self.execution.judge(pull, sources, copied)?;
            self.execution.step("copy", &[("r", pull as u64), ("n", node)])?;
        }
        Ok(())
    }

    /// The decisions of an operation's coordinator.
    fn coordinator(&mut self, transition: &Transition<'_>, op: usize) -> Checked {
        let old = &transition.before.ops[op];
        let new = &transition.after.ops[op];
        if let Some(column) = transition.world.sync_column(op) {
            self.sync(transition, op, column)?;
        }
        let Progress::Running(old) = &old.progress else {
            return Ok(());
        };
        match &new.progress {
            Progress::Running(new) if (new.round, new.view, &new.call) == (old.round, old.view, &old.call) => {
                return Ok(());
            }
            Progress::Running(new) => {
                if let Some(Call::Row(key, Request::Accept(value))) = &new.call
                    && *key == self.key
                    && value.ballot != self.operations[op].proposed
                {
                    let round = self.latest(op, old.view)?;
                    self.operations[op].proposed = value.ballot;
                    self.execution.propose(round, value)?;
                }
            }
            Progress::Responded { outcome, .. } if transition.world.script.ops()[op].key == self.key => {
                self.respond(op, old.view, old.call.as_ref(), outcome)?;
            }
            Progress::Responded { .. } | Progress::Waiting => {}
        }
        self.operations[op].current = None;
        Ok(())
    }

    /// Maps the result of an operation, which its latest round must confirm.
    fn respond(&mut self, op: usize, view: View, call: Option<&Call>, outcome: &Outcome) -> Checked {
        let returned = match outcome {
            Outcome::Wrote => None,
            Outcome::Found(object) | Outcome::Refused(object) => Some(*object),
            Outcome::Unknown | Outcome::Nothing | Outcome::Listed(_) | Outcome::Dropped | Outcome::Synced => {
                return Ok(());
            }
        };
        let round = self.latest(op, view)?;
        let stamp = match returned {
            Some(object) => self.execution.round(round).newest(|reply| writer(reply.value.as_ref()) == object),
            None => call.and_then(value_to_store).map_or(Stamp::ZERO, |value| value.ballot),
        };
        self.execution.confirm(round, stamp)
    }

    /// The latest round of an operation. A decision without any round is checked against an empty one.
    fn latest(&mut self, op: usize, view: View) -> Checked<usize> {
        match self.operations[op].latest {
            Some(round) => Ok(round),
            None => self.execution.start(Purpose::Request(op), view, Stamp::ZERO),
        }
    }

    /// Maps the steps in which a sync raises its node's purge watermark, finishes or stops.
    fn sync(&mut self, transition: &Transition<'_>, op: usize, column: usize) -> Checked {
        let Transition { before, after, .. } = *transition;
        let node = transition.nodes[column];
        let old = &before.columns[column];
        let new = &after.columns[column];
        let raised_under = |state: &State| match &state.ops[op].progress {
            Progress::Running(running) if running.raised => Some(running.view),
            Progress::Running(_) | Progress::Waiting | Progress::Responded { .. } => None,
        };
        if let Some(view) = raised_under(after).filter(|view| raised_under(before) != Some(*view)) {
            let round = self.latest(op, view)?;
            let sources = self.execution.round(round).senders(|_| true);
            let parameters = [("r", round as u64), ("n", node), ("q", sources), ("b", encode(new.watermark))];
            self.execution.step("take_floors", &parameters)?;
        }
        if new.layout_state.synced > old.layout_state.synced {
            self.execution.sync(op, node, new.layout_state.view, self.cell(new).ballot())?;
        }
        if after.ops[op].progress == Progress::Waiting && self.operations[op].pull.take().is_some() {
            self.execution.step("end_pull", &[("n", node)])?;
        }
        Ok(())
    }

    /// Checks that the abstract state of a node equals its real state.
    fn compare(&mut self, node: u64, replica: &Column) -> Checked {
        let layout_state = replica.layout_state;
        let cell = self.cell(replica);
        let layouts = [
            ("knows", layout_state.view.hi.0),
            ("beyond", layout_state.view.hi.0 - 1),
            ("retired", layout_state.view.lo.0 - 1),
            ("newer", layout_state.entered.0 - 1),
            ("synced", layout_state.synced.0),
        ];
        for (name, last) in layouts {
            self.execution.compare(name, node, Sort::Layout, |layout| layout <= last)?;
        }
        // The abstract system keeps the rows that a node drops, and proves that they are never read.
        if layout_state.dropped != LayoutVersion::default() {
            return Ok(());
        }
        for (name, last) in [("has", cell.ballot()), ("promised", promise(cell)), ("floor", replica.watermark)] {
            let last = encode(last);
            self.execution.instance.add_stamp(last);
            self.execution.compare(name, node, Sort::Stamp, |stamp| stamp <= last)?;
        }
        Ok(())
    }

    fn cell<'c>(&self, replica: &'c Column) -> &'c Cell<RowValue> {
        &replica.rows[usize::from(self.key.0)]
    }
}

/// The lowest stamp that a row still accepts.
fn promise(cell: &Cell<RowValue>) -> Stamp {
    cell.promised.max(cell.ballot())
}

/// The value that a replica is to store for a request.
fn value_to_store(call: &Call) -> Option<&Accepted<RowValue>> {
    match call {
        Call::Row(_, Request::Write(value) | Request::WriteBack(value) | Request::Accept(value)) => Some(value),
        Call::Row(..) | Call::Scan(_) | Call::Pull(_) => None,
    }
}
