//! Converts paths through a workbench world to transcripts and sequence diagrams, for any protocol.

use stateright::Model;

use super::narrate::name;
use super::state::Envelope;
use super::trial::Verdict;
use super::world::{Action, Bench};
use super::{Party, Protocol, State};
use crate::story::walk::Replayable;
use crate::worlds::rows::{self, Event, Fusion, Line, Names, NoteScope, Table};

impl<P: Protocol> Replayable for Bench<P> {
    type Verdict = Verdict;

    fn names(&self) -> Names {
        Names::numbers(self.nodes)
    }

    fn parties(&self, _: &State<P>) -> Vec<(rows::Party, String)> {
        let clients = (0..).map(rows::Party::Client).zip(self.script.clients());
        let nodes = (0..self.nodes).map(Party::Node);
        let nodes = nodes.map(|node| (self.participant(node), name(node)));
        clients.chain(nodes).collect()
    }

    fn events(&self, last: &State<P>, action: Action, _: &Names) -> Vec<Event> {
        let note = |party, text| Event::Note(NoteScope::One(self.participant(party)), text);
        let mut events = match (self.handled_message(last, action), action) {
            (Some(envelope), _) => {
                let prefix = self.describe_start(action).map(|prefix| prefix + ": ").unwrap_or_default();
                vec![self.message(&envelope, Line::Reply, &prefix)]
            }
            (None, Action::Crash(node) | Action::Remove(node) | Action::Inform(node) | Action::Add(node)) => {
                vec![note(Party::Node(node), self.describe_fault(action))]
            }
            (None, Action::Begin(..) | Action::Deliver(..)) => Vec::new(),
        };
        let line = if action.loses_response() { Line::LostReply } else { Line::Reply };
        let responses = self.responses(last, action);
        events.extend(responses.iter().map(|response| self.message(response, line, "")));
        let completed = self.completions(last, action).into_iter();
        events.extend(completed.map(|(op, text)| note(Party::Client(op), text)));
        events
    }

    fn step(&self, last: &State<P>, action: Action, names: &Names) -> (String, State<P>, Names) {
        let next = self.next_state(last, action).unwrap_or_else(|| last.clone());
        (self.narrate(last, action), next, names.clone())
    }

    fn table(&self, state: &State<P>, _: &Names) -> Table {
        let mut table = state.table();
        let guarantee = self.guarantee.name();
        let verdict = self.verdict(state);
        table.below.push(format!("{guarantee}: {verdict}"));
        table
    }

    fn verdict(&self, state: &State<P>) -> Verdict {
        if self.guarantee.holds(&self.protocol, &self.script, state) { Verdict::Kept } else { Verdict::Broken }
    }

    /// A step that loses a response is possible only if it sends one.
    fn is_possible(&self, state: &State<P>, step: Action) -> bool {
        let mut actions = Vec::new();
        self.actions(state, &mut actions);
        actions.contains(&step) && self.next_state(state, step).is_some()
    }
}

impl<P: Protocol> Bench<P> {
    /// The diagram's participant for a party. An operation is drawn at its client.
    fn participant(&self, party: Party) -> rows::Party {
        match party {
            Party::Node(node) => rows::Party::Node(self.names().of(node)),
            Party::Client(op) => rows::Party::Client(self.script.ops[usize::from(op.0)].client),
        }
    }

    /// The arrow for a message, whose label starts with `prefix`. It has the style `response_line` if the recipient is
    /// a client.
    fn message(&self, envelope: &Envelope<P::Message>, response_line: Line, prefix: &str) -> Event {
        let line = if envelope.to.is_node() { Line::Request } else { response_line };
        Event::Message {
            from: self.participant(envelope.from),
            to: self.participant(envelope.to),
            line,
            text: prefix.to_owned() + &P::show_message(&envelope.message),
        }
    }

    /// The responses that a step sends to clients, which are received or lost in the same step. There are none without
    /// [fusion](super::world), the reduction that merges the sending and receiving of a response.
    pub(super) fn responses(&self, last: &State<P>, action: Action) -> Vec<Envelope<P::Message>> {
        if self.fusion == Fusion::Apart {
            return Vec::new();
        }
        let unfused = Bench { fusion: Fusion::Apart, ..self.clone() };
        let mut next = last.clone();
        unfused.apply(&mut next, action);
        let earlier_messages = last.flight.len() - usize::from(matches!(action, Action::Deliver(..)));
        let sent = next.flight.into_iter().skip(earlier_messages);
        sent.filter(|envelope| !envelope.to.is_node()).collect()
    }
}
