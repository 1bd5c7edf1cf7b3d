//! Formats the states and steps of a workbench world as text.

use std::fmt::{self, Debug, Formatter};

use super::show::words;
use super::state::{Envelope, Progress, Replica};
use super::world::{Action, Bench};
use super::{Config, Membership, Party, Protocol, State};
use crate::operations::value::OpIndex;
use crate::worlds::rows::Table;
use crate::worlds::rows::show::show_outcome;

impl<P: Protocol> Bench<P> {
    /// Describes a step in one line, including the responses that clients receive.
    pub(super) fn narrate(&self, last: &State<P>, action: Action) -> String {
        let mut parts = Vec::from_iter(self.describe_start(action));
        match self.handled_message(last, action) {
            Some(envelope) => parts.push(show_envelope::<P>(&envelope)),
            None => parts.push(self.describe_fault(action)),
        }
        let lost = if action.loses_response() { " (lost)" } else { "" };
        let responses = self.responses(last, action);
        parts.extend(responses.iter().map(|response| show_envelope::<P>(response) + lost));
        parts.extend(self.completions(last, action).into_iter().map(|(_, text)| text));
        parts.join("; ")
    }

    /// The message that is handled in a step.
    pub(super) fn handled_message(&self, last: &State<P>, action: Action) -> Option<Envelope<P::Message>> {
        match action {
            Action::Begin(start, _) => {
                let sent = self.start(&mut last.clone(), start).swap_remove(start.first);
                Some(Envelope::of(Party::Client(start.op), sent))
            }
            Action::Deliver(position, _) => last.flight.get(position).cloned(),
            Action::Crash(_) | Action::Remove(_) | Action::Inform(_) | Action::Add(_) => None,
        }
    }

    /// Describes the operation that the action starts, if any.
    pub(super) fn describe_start(&self, action: Action) -> Option<String> {
        match action {
            Action::Begin(start, _) => {
                let starts = format!("#{} starts to {}", start.op.0, self.request(start.op).kind);
                Some(match self.script.keys() {
                    1 => starts,
                    _ => format!("{starts} key {}", self.script.ops[usize::from(start.op.0)].key.0),
                })
            }
            Action::Deliver(..) | Action::Crash(_) | Action::Remove(_) | Action::Inform(_) | Action::Add(_) => None,
        }
    }

    /// Describes an action that delivers no message, such as a crash or a membership change.
    pub(super) fn describe_fault(&self, action: Action) -> String {
        match (action, P::MEMBERSHIP) {
            (Action::Begin(..) | Action::Deliver(..), _) => String::new(),
            (Action::Crash(node), _) => format!("node {node} crashes"),
            (Action::Remove(node), Membership::Shards) => format!("node {node} is suspected"),
            (Action::Remove(node), Membership::Service | Membership::Fixed) => {
                format!("the configuration service removes node {node}")
            }
            (Action::Add(node), _) => format!("the configuration service adds node {node}"),
            (Action::Inform(node), Membership::Shards) => format!("node {node} learns of all suspicions"),
            (Action::Inform(node), Membership::Service | Membership::Fixed) => {
                format!("node {node} learns of the newest configuration")
            }
        }
    }

    /// The operations that complete in a step, each with a description of its outcome.
    pub(super) fn completions(&self, last: &State<P>, action: Action) -> Vec<(OpIndex, String)> {
        let mut next = last.clone();
        self.apply(&mut next, action);
        let ops = (0..next.ops.len() as u8).map(OpIndex);
        let completed = ops.filter(|op| last.outcome(*op).is_none()).filter_map(|op| {
            let outcome = next.outcome(op)?;
            Some((op, format!("#{} returns: {}", op.0, show_outcome(outcome))))
        });
        completed.collect()
    }
}

impl<P: Protocol> State<P> {
    /// A table with a row for each node and a column for each field. Messages and operations are listed below it.
    pub(super) fn table(&self) -> Table {
        let show = |replica: &Option<Replica<P::Node>>| {
            replica.iter().flat_map(|replica| self.show_replica(replica)).collect()
        };
        let shown: Vec<Vec<(String, String)>> = self.nodes.iter().map(show).collect();
        // Omit the fields that have their default value on every node.
        let mut columns: Vec<&str> = Vec::new();
        for (name, _) in shown.iter().flatten() {
            let is_shown = |(column, cell): &(String, String)| column == name && !cell.is_empty();
            if !columns.contains(&name.as_str()) && shown.iter().flatten().any(is_shown) {
                columns.push(name);
            }
        }
        let row = |(number, cells): (usize, &Vec<(String, String)>)| {
            let crashed = if cells.is_empty() { " (crashed)" } else { "" };
            let mut row = vec![format!("{number}{crashed}")];
            row.extend(columns.iter().map(|column| {
                let cell = cells.iter().find(|(name, _)| name == column);
                cell.map_or_else(String::new, |(_, cell)| cell.clone())
            }));
            row
        };
        let mut header = vec!["node"];
        header.extend(&columns);
        Table {
            head: header.into_iter().map(str::to_owned).collect(),
            rows: shown.iter().enumerate().map(row).collect(),
            below: self.footer(),
        }
    }

    /// The named cells of a node's row: its value, its other fields, and its knowledge of the membership. A field named
    /// `value` is not shown a second time.
    fn show_replica(&self, Replica { epoch, kept: state }: &Replica<P::Node>) -> Vec<(String, String)> {
        let value = P::value(state).map_or_else(|| "nothing".to_owned(), |by| format!("#{}'s", by.0));
        let mut cells = vec![("value".to_owned(), value)];
        cells.extend(P::show_node(state).into_iter().filter(|(name, _)| name != "value"));
        match P::MEMBERSHIP {
            Membership::Fixed => {}
            Membership::Service => cells.push(("membership".to_owned(), format!("configuration {epoch}"))),
            Membership::Shards => {
                let trusted = &self.configs[usize::from(*epoch)];
                let nodes = self.configs[0].members.iter().map(|node| Party::Node(*node));
                let suspects: Vec<String> = nodes.filter(|node| !trusted.has(*node)).map(name).collect();
                cells.push(("suspects".to_owned(), suspects.join(", ")));
            }
        }
        cells
    }

    fn footer(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if P::MEMBERSHIP == Membership::Service {
            let configs = self.configs.iter();
            let show = |config: &Config| format!("configuration {}: nodes {}", config.epoch, words(&config.members));
            lines.extend(configs.map(show));
        }
        let flight = self.flight.iter();
        lines.extend(flight.map(|envelope| format!("in flight from {}", show_envelope::<P>(envelope))));
        let ops = self.ops.iter().enumerate();
        lines.extend(ops.map(|(op, progress)| match progress {
            Progress::Waiting => format!("#{op}: queued"),
            Progress::Running { client, .. } => match P::show_client(client).as_str() {
                "" => format!("#{op}: in progress"),
                client => format!("#{op}: in progress, {client}"),
            },
            Progress::Responded { outcome, .. } => format!("#{op}: {}", show_outcome(outcome)),
        }));
        let sessions = self.sessions.iter();
        lines.extend(sessions.map(|(op, client)| format!("session after #{}: {}", op.0, P::show_client(client))));
        lines
    }
}

impl<P: Protocol> Debug for State<P> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.table())
    }
}

/// Formats a message with its sender and recipient.
fn show_envelope<P: Protocol>(Envelope { from, to, message, .. }: &Envelope<P::Message>) -> String {
    format!("{} to {}: {}", name(*from), name(*to), P::show_message(message))
}

/// The name of a party in transcripts.
pub(super) fn name(party: Party) -> String {
    match party {
        Party::Node(node) => format!("node {node}"),
        Party::Client(op) => format!("#{}", op.0),
    }
}
