//! Describes the states and steps of a row world as text.
//!
//! [`rows`](crate::worlds::rows) defines *column*, *slot*, *seat* and *late request*.

use std::fmt;

use trellis_spec::digest::leaves::Digest;
use trellis_spec::layout::{Refusal, View};
use trellis_spec::register::{Accepted, Cell, Content, OpId, Reply, Request};
use trellis_spec::stamp::Stamp;

use super::state::Running;
use super::{Action, Column, DiskLoss, LayoutState, Op, Progress, Slot, State, World};
use crate::operations::coordinator::{Call, CallReply, Outcome, Pull, PullReply};
use crate::operations::value::{Body, Bucket, Key, OpIndex, RowValue};
use crate::story::elements::Names;

impl World {
    /// Describes a step and its effects.
    pub fn narrate(&self, last: &State, action: Action, names: &Names) -> String {
        let mut next = last.clone();
        self.apply(&mut next, action);
        let mut text = self.describe_action(last, action, names);
        for (index, (before, after)) in last.columns.iter().zip(&next.columns).enumerate() {
            if (&before.rows, before.watermark) != (&after.rows, after.watermark) {
                text += &format!("; {} now holds {}", names.of(index as u8), show_rows(after));
            }
            for change in show_layout_changes(names.of(index as u8), before.layout_state, after.layout_state) {
                text += &format!("; {change}");
            }
        }
        for (op, (before, after)) in last.ops.iter().zip(&next.ops).enumerate() {
            if let Some(change) = show_response(op, before, after).or_else(|| show_new_round(op, before, after)) {
                text += &format!("; {change}");
            }
        }
        text
    }

    /// Takes a step, and returns its description, the next state, and the node names after sorting.
    pub fn step(&self, last: &State, action: Action, names: &Names) -> (String, State, Names) {
        let text = self.narrate(last, action, names);
        let mut next = last.clone();
        self.apply(&mut next, action);
        let unsorted = World { sorted: false, ..self.clone() };
        unsorted.normalize(&mut next);
        let names = if self.sorted { names.sorted(&next.columns) } else { names.clone() };
        self.normalize(&mut next);
        (text, next, names)
    }

    /// Describes the current request of an operation.
    pub(super) fn describe_request(&self, last: &State, op: u8) -> String {
        let running = last.running(op.into());
        let call = running.and_then(|running| running.call.as_ref());
        let request = call.map_or_else(|| "nothing".to_owned(), show_call);
        match running {
            Some(running) if running.after.is_none() => {
                format!("#{op} starts to {}: {request}", self.script.ops()[usize::from(op)].kind)
            }
            Some(_) | None => format!("#{op} {request}"),
        }
    }

    /// Describes a step, without its effects.
    pub(super) fn describe_action(&self, last: &State, action: Action, names: &Names) -> String {
        match action {
            Action::Deliver { op, column } => {
                let reply = self.describe_reply(last, op, column);
                format!("{} at {} -> {reply}", self.describe_request(last, op), names.of(column))
            }
            Action::Serve { op, column } => {
                let reply = self.describe_reply(last, op, column);
                format!("{} at {} -> {reply}, not received", self.describe_request(last, op), names.of(column))
            }
            Action::Receive { op, column } => format!("#{op} receives the reply of {}", names.of(column)),
            Action::Late { column, index } => {
                format!("late at {}: {}", names.of(column), show_late(last, column, index))
            }
            Action::StragglerTimeout { op } => format!("#{op} stops waiting for the others"),
            Action::Restamp { op, far: false } => format!("#{op} gets a stamp just above the highest it has seen"),
            Action::Restamp { op, far: true } => format!("#{op} gets a stamp above all others"),
            Action::GiveUp { op } => format!("#{op} aborts"),
            Action::Flush { column } => format!("{} makes its rows durable", names.of(column)),
            Action::Crash { column } => format!("{} crashes and restarts", names.of(column)),
            Action::Repair { from, to, row } => {
                format!("{} repairs row {row} of {}", names.of(from), names.of(to))
            }
            Action::Learn { column } => format!("{} learns of the next layout", names.of(column)),
            Action::Retire { column, to } => {
                format!("{} treats layout {to} as the oldest active one", names.of(column))
            }
            Action::Drop { column } => format!("{} drops its rows", names.of(column)),
            Action::Inform { op, column } => format!("#{op}'s coordinator learns the layouts of {}", names.of(column)),
            Action::Decide if self.adoption().is_some() => "the backups are restored and adopted".to_owned(),
            Action::Snapshot { column } if self.adoption().is_some() => format!("{} is backed up", names.of(column)),
            Action::Decide => "the next layout is elected".to_owned(),
            Action::Snapshot { column } => format!("{} reads its rows for a later reply", names.of(column)),
            Action::LoseDisk { column } if self.disk_loss == DiskLoss::CorruptRow => {
                format!("the row of {} becomes corrupt", names.of(column))
            }
            Action::LoseDisk { column } if self.disk_loss == DiskLoss::Full => {
                format!("the disk of {} fills up, or regains space if it was full", names.of(column))
            }
            Action::LoseDisk { column } => format!("the disk of {} loses everything", names.of(column)),
            Action::GoOn { op } => format!("#{op} continues after raising its node's purge watermark"),
            Action::Report { column, row } => format!("{} reports its ballot for row {row}", names.of(column)),
            Action::Forget { column, row } => format!("{} purges the tombstone of row {row}", names.of(column)),
            Action::ForgetOther { column } => format!("{} purges the tombstone of some other row", names.of(column)),
        }
    }

    /// Describes the reply that a replica would send to an operation.
    pub(super) fn describe_reply(&self, last: &State, op: u8, column: u8) -> String {
        self.protocol.activate();
        show_reply(&self.serve_current_request(&mut last.clone(), op, column))
    }
}

/// Describes the changes of a node's view and sync state.
pub(super) fn show_layout_changes(name: char, before: LayoutState, after: LayoutState) -> Vec<String> {
    let mut changes = Vec::new();
    if before.view != after.view {
        changes.push(format!("{name} is in {}", show_view(after.view)));
    }
    if before.synced != after.synced {
        changes.push(format!("{name} is synced for {}", after.synced.0));
    }
    changes
}

/// Describes the outcome of an operation, if it returned in this step.
pub(super) fn show_response(op: usize, before: &Op, after: &Op) -> Option<String> {
    match (&before.progress, &after.progress) {
        (Progress::Running(_), Progress::Responded { outcome, .. }) => {
            Some(format!("#{op} returns: {}", show_outcome(outcome)))
        }
        (Progress::Running(_) | Progress::Waiting | Progress::Responded { .. }, _) => None,
    }
}

fn show_new_round(op: usize, before: &Op, after: &Op) -> Option<String> {
    match (&before.progress, &after.progress) {
        (Progress::Running(old), Progress::Running(new)) if old.round != new.round => {
            let call = new.call.as_ref()?;
            Some(format!("#{op} sends to all: {}", show_call(call)))
        }
        (Progress::Running(_) | Progress::Waiting | Progress::Responded { .. }, _) => None,
    }
}

pub(crate) fn show_reply(reply: &CallReply) -> String {
    match reply {
        CallReply::Row(Reply::Row { accepted, .. }) => show_value(accepted.as_ref()),
        CallReply::Row(Reply::Accept) => "accepted".to_owned(),
        CallReply::Row(Reply::Promise { accepted, .. }) => format!("promised, holds {}", show_value(accepted.as_ref())),
        CallReply::Row(Reply::Nack { seen }) => format!("rejected for {}", show_stamp(*seen)),
        CallReply::Row(Reply::Gated) => "the gate is closed".to_owned(),
        CallReply::Row(Reply::TooFarAhead) => "too far ahead".to_owned(),
        CallReply::Unstored(vote) => format!("{} (not stored)", show_reply(&CallReply::Row(vote.clone()))),
        CallReply::Refused(refusal) => show_refusal(refusal),
        CallReply::Pulled(PullReply::Summary(summary)) => {
            let Digest([first, second, ..]) = summary.tree.root();
            format!("the digest is {first:02x}{second:02x}")
        }
        CallReply::Pulled(PullReply::Rows(pulled)) => {
            let rows = pulled.rows.iter().map(|(key, cell)| format!("{}: {}", key.0, show_cell(cell)));
            format!("[{}]", rows.collect::<Vec<_>>().join(", "))
        }
        CallReply::Scanned(scanned) => {
            let rows: Vec<String> =
                scanned.rows.iter().map(|(key, value)| format!("{}: {}", key.0, show_value(Some(value)))).collect();
            let bound = scanned.bound.map_or_else(|| "the end".to_owned(), |bound| bound.0.to_string());
            format!("[{}] up to {bound}", rows.join(", "))
        }
    }
}

/// Describes a request of a finished round.
pub(super) fn show_late(last: &State, column: u8, index: u8) -> String {
    let late = last.columns[usize::from(column)].late.get(usize::from(index));
    late.map_or_else(String::new, |(_, key, request)| show_request(*key, request))
}

pub(crate) fn show_stamp(stamp: Stamp) -> String {
    if stamp == Stamp::ZERO { "0".to_owned() } else { format!("{}.{}", stamp.time, stamp.by.0) }
}

pub(crate) fn show_view(view: View) -> String {
    format!("layouts {}..{}", view.lo.0, view.hi.0)
}

fn show_refusal(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Stale(view) => format!("view rejected, the node has {}", show_view(*view)),
        Refusal::NeedLayout(version) => format!("the node needs layout {}", version.0),
        Refusal::NotOwner(view) => format!("not an owner in {}", show_view(*view)),
        Refusal::Entering => "the node has no purge watermark yet".to_owned(),
    }
}

fn show_op(op: OpId) -> String {
    match op.0 {
        [0, ..] => "no operation".to_owned(),
        [op, 0, ..] => format!("#{}", op - 1),
        [op, step, ..] => format!("#{}/{step}", op - 1),
    }
}

fn show_value(value: Option<&Accepted<RowValue>>) -> String {
    let Some(value) = value else {
        return "nothing".to_owned();
    };
    let content = match &value.content {
        Content::Tombstone => format!("tombstone of {}", show_op(value.op)),
        Content::Value(RowValue::Object(OpIndex(writer), Body::Detached)) => format!("metadata of #{writer}'s"),
        Content::Value(RowValue::Object(OpIndex(writer), Body::Absent | Body::Here)) => format!("#{writer}'s"),
        Content::Value(RowValue::Gate(gate)) => format!("gate {gate:?}"),
        Content::Value(RowValue::Bucket(Bucket::Deleting(writer))) => format!("bucket claimed by {}", show_op(*writer)),
        Content::Value(RowValue::Bucket(bucket @ (Bucket::Active | Bucket::Deleted))) => format!("bucket {bucket:?}"),
    };
    format!("{content} @{}", show_stamp(value.ballot))
}

pub(super) fn show_request(key: Key, request: &Request<RowValue>) -> String {
    let row = if key.0 == 0 { String::new() } else { format!(" (row {})", key.0) };
    match request {
        Request::Read(fetch) => format!("read {fetch:?}{row}"),
        Request::Write(new) => format!("write {}{row}", show_value(Some(new))),
        Request::WriteBack(new) => format!("write back {}{row}", show_value(Some(new))),
        Request::Prepare { ballot, .. } if request.reserved_kind().is_some() => {
            format!("reserve {}{row}", show_stamp(*ballot))
        }
        Request::Prepare { ballot, .. } => format!("prepare {}{row}", show_stamp(*ballot)),
        Request::Accept(new) => format!("accept {}{row}", show_value(Some(new))),
    }
}

pub(crate) fn show_call(call: &Call) -> String {
    match call {
        Call::Row(key, request) => show_request(*key, request),
        Call::Scan(from) => format!("scan from {}", from.0),
        Call::Pull(Pull::Summary) => "compute a digest of the rows".to_owned(),
        Call::Pull(Pull::Rows(from)) => format!("pull from {}", from.0),
    }
}

pub(crate) fn show_outcome(outcome: &Outcome) -> String {
    let object =
        |writer: &Option<OpIndex>| writer.map_or_else(|| "nothing".to_owned(), |writer| format!("#{}'s", writer.0));
    match outcome {
        Outcome::Wrote => "done".to_owned(),
        Outcome::Refused(found) => format!("rejected, there is {}", object(found)),
        Outcome::Found(found) => format!("found {}", object(found)),
        Outcome::Listed(rows) => {
            let rows: Vec<String> = rows.iter().map(|(key, writer)| format!("{}: #{}'s", key.0, writer.0)).collect();
            format!("[{}]", rows.join(", "))
        }
        Outcome::Synced => "synced".to_owned(),
        Outcome::Dropped => "the bucket is deleted".to_owned(),
        Outcome::Unknown => "outcome unknown".to_owned(),
        Outcome::Nothing => "no result".to_owned(),
    }
}

pub(crate) fn show_cell(cell: &Cell<RowValue>) -> String {
    let value = show_value(cell.accepted.as_ref());
    if cell.promised > cell.ballot() { format!("{value}, promised {}", show_stamp(cell.promised)) } else { value }
}

fn show_rows(column: &Column) -> String {
    let cells: Vec<String> = column.rows.iter().map(show_cell).collect();
    let cells = cells.join(" | ");
    if column.watermark == Stamp::ZERO {
        cells
    } else {
        format!("{cells}, purge watermark {}", show_stamp(column.watermark))
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (column, name) in self.columns.iter().zip('A'..) {
            write!(f, "{name}: {}", show_rows(column))?;
            if column.dead {
                write!(f, " (failed)")?;
            }
            if !column.durable.is_empty() && column.durable != column.rows {
                write!(f, " (not durable)")?;
            }
            let layout_state = column.layout_state;
            if layout_state.view.hi.0 > 1 {
                write!(f, " ({}, synced {})", show_view(layout_state.view), layout_state.synced.0)?;
            }
            for (_, key, request) in &column.late {
                write!(f, "\n   late: {}", show_request(*key, request))?;
            }
            writeln!(f)?;
        }
        let names: Vec<char> = ('A'..).take(self.columns.len()).collect();
        for (index, op) in self.ops.iter().enumerate() {
            writeln!(f, "#{index}: {}", self.show_progress(index, op, &names))?;
        }
        write!(f, "{}", self.verdict)
    }
}

impl State {
    /// Describes the progress of an operation. `names` are the names of the columns.
    pub(super) fn show_progress(&self, index: usize, op: &Op, names: &[char]) -> String {
        match &op.progress {
            Progress::Waiting => "queued".to_owned(),
            Progress::Responded { outcome, .. } => show_outcome(outcome),
            Progress::Running(Running { call: None, .. }) => "waits for a stamp".to_owned(),
            Progress::Running(Running { call: Some(call), after, .. }) => {
                let slots = self.columns.iter().map(|column| show_slot(&column.slots[index]));
                let slots: Vec<String> = names.iter().zip(slots).map(|(name, slot)| format!("{name} {slot}")).collect();
                let prefix = if after.is_none() { "not started: " } else { "" };
                format!("{prefix}{} ({})", show_call(call), slots.join(", "))
            }
        }
    }
}

/// Describes the state of a request at a node.
fn show_slot(slot: &Slot) -> &'static str {
    match slot {
        Slot::Open => "has not handled it",
        Slot::Served => "handled it",
        Slot::Replying(_) => "is replying",
        Slot::Replied(_) => "reply received",
    }
}
