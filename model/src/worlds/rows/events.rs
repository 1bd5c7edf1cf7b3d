//! The steps of a row world as the messages and notes of a sequence diagram.
//!
//! [`rows`](crate::worlds::rows) defines *column*, *slot*, *seat*, *sync* and *late request*.

use super::show::{show_late, show_layout_changes, show_reply, show_response};
use super::{Action, Fusion, Slot, State, Verdict, World};
use crate::story::elements::{Event, Line, Names, NoteScope, Party, Table};
use crate::story::walk::Replayable;

impl World {
    /// The participants of a diagram, with their labels.
    pub fn parties(&self, first: &State) -> Vec<(Party, String)> {
        let clients = (0..).map(Party::Client).zip(self.script.clients());
        let mut parties: Vec<(Party, String)> = clients.collect();
        parties.push((Party::UnderWay, "sent earlier, not awaited".to_owned()));
        let names = Names::letters(self.replicas);
        for (index, column) in first.columns.iter().enumerate() {
            let name = names.of(index as u8);
            let sync = (0..first.ops.len()).find(|op| self.sync_column(*op) == Some(index));
            let sync = sync.map_or_else(String::new, |op| format!(" (#{op} sync)"));
            let failed_note = if column.dead { " (failed)" } else { "" };
            parties.push((Party::Node(name), format!("replica {name}{sync}{failed_note}")));
        }
        parties
    }

    /// The messages and notes that show a step.
    pub fn events(&self, last: &State, action: Action, names: &Names) -> Vec<Event> {
        let mut events = self.messages(last, action, names);
        let mut next = last.clone();
        self.apply(&mut next, action);
        for (index, (before, after)) in last.columns.iter().zip(&next.columns).enumerate() {
            let name = names.of(index as u8);
            let changes = show_layout_changes(name, before.layout_state, after.layout_state).into_iter();
            events.extend(changes.map(|text| Event::Note(NoteScope::One(Party::Node(name)), text)));
        }
        for (op, (before, after)) in last.ops.iter().zip(&next.ops).enumerate() {
            let response = show_response(op, before, after);
            events.extend(response.map(|text| Event::Note(NoteScope::One(self.party(op, names)), text)));
        }
        events
    }

    /// The participant that runs an operation.
    fn party(&self, op: usize, names: &Names) -> Party {
        match self.sync_column(op) {
            Some(column) => Party::Node(names.of(column as u8)),
            None => Party::Client(self.script.ops()[op].client),
        }
    }

    fn messages(&self, last: &State, action: Action, names: &Names) -> Vec<Event> {
        let node = |column: u8| Party::Node(names.of(column));
        let message = |from, to, line, text| Event::Message { from, to, line, text };
        let request = |op: u8, column| {
            let from = self.party(op.into(), names);
            message(from, node(column), Line::Request, self.describe_request(last, op))
        };
        let reply = |op: u8, column, line, text: String| {
            message(node(column), self.party(op.into(), names), line, format!("to #{op}: {text}"))
        };
        let note = |scope| vec![Event::Note(scope, self.describe_action(last, action, names))];
        match action {
            Action::Deliver { op, column } => {
                let reply_text = self.describe_reply(last, op, column);
                vec![request(op, column), reply(op, column, Line::Reply, reply_text)]
            }
            Action::Serve { op, column } if self.fusion == Fusion::Apart => vec![request(op, column)],
            Action::Serve { op, column } => {
                let reply_text = self.describe_reply(last, op, column);
                vec![request(op, column), reply(op, column, Line::LostReply, reply_text)]
            }
            Action::Receive { op, column } => match &last.columns[usize::from(column)].slots[usize::from(op)] {
                Slot::Replying(in_flight) => vec![reply(op, column, Line::Reply, show_reply(in_flight))],
                Slot::Open | Slot::Served | Slot::Replied(_) => Vec::new(),
            },
            Action::Late { column, index } => {
                let text = show_late(last, column, index);
                vec![message(Party::UnderWay, node(column), Line::Request, text)]
            }
            Action::Repair { from, to, row } => {
                let text = format!("repairs row {row}");
                vec![message(node(from), node(to), Line::Request, text)]
            }
            Action::StragglerTimeout { op }
            | Action::Restamp { op, .. }
            | Action::GoOn { op }
            | Action::GiveUp { op }
            | Action::Inform { op, .. } => note(NoteScope::One(self.party(op.into(), names))),
            Action::Flush { column } | Action::Crash { column } | Action::Learn { column } => {
                note(NoteScope::One(node(column)))
            }
            Action::Retire { column, .. } | Action::Drop { column } => note(NoteScope::One(node(column))),
            Action::Snapshot { column } | Action::LoseDisk { column } => note(NoteScope::One(node(column))),
            Action::Report { column, .. } | Action::Forget { column, .. } | Action::ForgetOther { column } => {
                note(NoteScope::One(node(column)))
            }
            Action::Decide => note(NoteScope::All),
        }
    }
}

impl Replayable for World {
    type Verdict = Verdict;

    fn names(&self) -> Names {
        Names::letters(self.replicas)
    }

    fn parties(&self, first: &State) -> Vec<(Party, String)> {
        self.parties(first)
    }

    fn events(&self, last: &State, action: Action, names: &Names) -> Vec<Event> {
        self.events(last, action, names)
    }

    fn step(&self, last: &State, action: Action, names: &Names) -> (String, State, Names) {
        self.step(last, action, names)
    }

    fn table(&self, state: &State, names: &Names) -> Table {
        self.table(state, names)
    }

    fn verdict(&self, state: &State) -> Verdict {
        state.verdict
    }
}
