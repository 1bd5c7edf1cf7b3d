//! Counterexamples as text.
//!
//! [`versions`](crate::worlds::versions) defines *current row*, *stamp*, *gate* and *floor*.

use trellis_spec::register::{self, Accepted};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Outcome, Request, RowId, Version, VersionId};

use super::replica::Replica;
use super::script::Object;
use super::state::State;
use super::{Action, VersionWorld};

impl VersionWorld {
    /// Replays actions, and describes each with the rows that it changed and the responses that it caused.
    pub(super) fn describe(&self, mut state: State, actions: &[Action]) -> String {
        let mut lines = Vec::new();
        for action in actions {
            let before = state.clone();
            self.apply(&mut state, *action);
            lines.push(self.describe_action(&before, *action));
            for (index, replica) in state.replicas.iter().enumerate() {
                if *replica != before.replicas[index] {
                    lines.push(format!("    {}: {}", node(index), rows(replica)));
                }
            }
            for (op, call) in state.calls.iter().enumerate() {
                if let (None, Some(result)) = (before.calls[op].outcome(), call.outcome()) {
                    lines.push(format!("    {} returns: {}", self.label(op), outcome(result)));
                }
            }
        }
        lines.join("\n")
    }

    fn label(&self, op: usize) -> String {
        format!("#{op} {}", self.script.lines[op].name)
    }

    fn describe_action(&self, state: &State, action: Action) -> String {
        let send = |op: usize, replica: usize| {
            let request_text = state.calls[op]
                .coordinator()
                .map(|coordinator| request(&coordinator.request));
            let request_text = request_text.unwrap_or_else(|| "first request".to_owned());
            format!("{} to {}: {request_text}", self.label(op), node(replica))
        };
        match action {
            Action::Deliver { op, replica } => send(op, replica),
            Action::DeliverAndCrash { op, replica } => send(op, replica) + "; the replica responds and crashes",
            Action::LoseResponse { op, replica } => send(op, replica) + "; the response is lost",
            Action::DeliverLate(index) => format!(
                "late to {}: {}",
                node(state.late[index].0),
                request(&state.late[index].1)
            ),
            Action::Timeout(op) => format!("{} stops waiting for stragglers", self.label(op)),
            Action::Deadline(op) => format!("{} reaches its deadline", self.label(op)),
            Action::ChangeView(op) => format!("{} learns of the new layout", self.label(op)),
            Action::AdvanceLayout => "the layout change advances".to_owned(),
            Action::Sync { row: index, excluded } => {
                format!(
                    "D syncs {} without {}",
                    row(state.transition.unsynced[index]),
                    node(excluded)
                )
            }
            Action::Purge { replica, tombstone } => {
                format!("{} purges {}", node(replica), row(state.purgeable[tombstone].0))
            }
            Action::RaiseFloor(replica) => format!("{} purges a tombstone of another key", node(replica)),
        }
    }
}

fn node(index: usize) -> char {
    char::from(b'A' + index as u8)
}

/// `301.4` is the stamp with time 301 and incarnation 4.
pub(crate) fn stamp(stamp: Stamp) -> String {
    format!("{}.{}", stamp.time, stamp.by.0)
}

pub(crate) fn row(row: RowId) -> String {
    match row {
        RowId::Current => "current".to_owned(),
        RowId::Version(VersionId::Null) => "null".to_owned(),
        RowId::Version(VersionId::Stamped(id)) => format!("v{}", stamp(id)),
    }
}

fn version(version: &Version<Object>) -> String {
    let pending = if version.is_live() { "" } else { " pending" };
    let locked = if version.lock == Default::default() {
        ""
    } else {
        " locked"
    };
    let null = if version.id == VersionId::Null { " null" } else { "" };
    let revised = "'".repeat(version.revision as usize);
    format!("v{}{revised}{null}{pending}{locked}", stamp(version.stamp))
}

pub(crate) fn value(value: &Accepted<Version<Object>>) -> String {
    let content = value.content.live().map_or_else(|| "tombstone".to_owned(), version);
    format!("{content} at {}", stamp(value.ballot))
}

fn rows(replica: &Replica) -> String {
    let versions = replica
        .rows
        .versions
        .iter()
        .map(|(id, cell)| (RowId::Version(*id), cell));
    let cells = [(RowId::Current, &replica.rows.current)].into_iter().chain(versions);
    let cells = cells.map(|(id, cell)| {
        let stored = cell.accepted.as_ref().map_or_else(|| "missing".to_owned(), value);
        match cell.has_open_promise() {
            true => format!("{} = {stored}, promised {}", row(id), stamp(cell.promised)),
            false => format!("{} = {stored}", row(id)),
        }
    });
    let floor = (replica.floor != Stamp::ZERO).then(|| format!("purge watermark = {}", stamp(replica.floor)));
    let gate = (replica.gate.gate.is_versioned()).then(|| format!("gate = {:?}", replica.gate.gate));
    cells.chain(floor).chain(gate).collect::<Vec<_>>().join("; ")
}

pub(crate) fn request(request: &Request<Object>) -> String {
    let Request::Row(id, request) = request else {
        return "scan".to_owned();
    };
    match request {
        register::Request::Read(_) => format!("read {}", row(*id)),
        register::Request::Prepare { ballot, .. } => format!("prepare {} at {}", row(*id), stamp(*ballot)),
        register::Request::Write(new) => format!("write {} = {}", row(*id), value(new)),
        register::Request::WriteBack(new) => format!("write back {} = {}", row(*id), value(new)),
        register::Request::Accept(new) => format!("accept {} = {}", row(*id), value(new)),
    }
}

pub(crate) fn outcome(outcome: &Outcome<Object>) -> String {
    let list = |versions: &[Version<Object>]| versions.iter().map(version).collect::<Vec<_>>().join(", ");
    match outcome {
        Outcome::Written(written) => format!("wrote v{}", stamp(*written)),
        Outcome::PreconditionFailed(current) => format!("precondition failed on [{}]", list(current.as_slice())),
        Outcome::Found(found) => format!("found [{}]", list(found.as_slice())),
        Outcome::Listed(listed) => {
            let bound = listed.bound.map(|bound| format!(" above {}", stamp(bound)));
            format!("listed [{}]{}", list(&listed.versions), bound.unwrap_or_default())
        }
        Outcome::Deleted(removed) => format!("deleted [{}]", list(removed.as_slice())),
        Outcome::Amended(amended) => format!("amended {}", version(amended)),
        Outcome::Denied(locked) => format!("denied by {}", version(locked)),
        Outcome::Completed | Outcome::NoSuchVersion | Outcome::Gated | Outcome::Unknown | Outcome::Unavailable => {
            format!("{outcome:?}")
        }
    }
}
