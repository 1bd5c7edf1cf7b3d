//! The steps of a block world as the messages and notes of a sequence diagram.

use stateright::{Expectation, Model};
use trellis_spec::block::RelayStep;

use super::relay::RelayOutcome;
use super::show::{call, data, references, show_reply, version};
use super::state::State;
use super::{Action, BlockWorld, Verdict, numbered, rules};
use crate::story::walk::Replayable;
use crate::worlds::rows::{Event, Line, Names, NoteScope, Party, Table};

impl Replayable for BlockWorld {
    type Verdict = Verdict;

    fn names(&self) -> Names {
        Names::plain(self.node_count())
    }

    fn parties(&self, first: &State) -> Vec<(Party, String)> {
        let client = |at: u8| {
            let name = first.name(at.into());
            (Party::Client(at), format!("{name} ({})", self.program(at)))
        };
        let mut parties: Vec<(Party, String)> = (0..self.collector()).map(client).collect();
        parties.push((Party::Client(self.collector()), first.name(self.collector().into())));
        parties.push((Party::UnderWay, "sent earlier, not awaited".to_owned()));
        let names = self.names();
        let node = |at| (Party::Node(names.of(at)), format!("node {}", names.of(at)));
        parties.extend((0..self.node_count()).map(node));
        parties
    }

    fn events(&self, last: &State, action: Action, names: &Names) -> Vec<Event> {
        rules::select(self.missing_guard);
        let mut events = self.action_events(last, action, names);
        let mut next = last.without_results();
        self.act(&mut next, action);
        let results = (0..)
            .zip(&next.processes)
            .filter_map(|(at, process)| Some((at, process.result.text()?)));
        events.extend(results.map(|(at, text)| note(Party::Client(at), text)));
        events
    }

    fn step(&self, last: &State, action: Action, names: &Names) -> (String, State, Names) {
        let events = self.events(last, action, names);
        let lines: Vec<String> = events.iter().map(|event| describe_event(last, event)).collect();
        let mut next = last.clone();
        self.act(&mut next, action);
        self.drop_obsolete(&mut next);
        let names = if self.sorted {
            names.sorted(&next.nodes)
        } else {
            names.clone()
        };
        self.normalize(&mut next);
        (lines.join("; "), next, names)
    }

    fn table(&self, state: &State, names: &Names) -> Table {
        let mut table = state.table(names);
        table.below.push(self.verdict(state).to_string());
        table
    }

    fn verdict(&self, state: &State) -> Verdict {
        let properties = self.properties().into_iter();
        let mut violated = properties
            .filter(|property| property.expectation == Expectation::Always && !(property.condition)(self, state));
        violated
            .next()
            .map_or(Verdict::Fine, |property| Verdict::Violated(property.name))
    }
}

impl BlockWorld {
    fn action_events(&self, last: &State, action: Action, names: &Names) -> Vec<Event> {
        let place = |at: u8| Party::Node(names.of(at));
        let at_node = |at: u8, text: &str| vec![note(place(at), text)];
        match action {
            Action::Inquire(number) => {
                let text = format!("checks whether {} is dead", version(numbered(number)));
                vec![note(Party::Client(self.collector()), &text)]
            }
            Action::Deliver(at, node) => self.exchange(last, (at, node), names, Line::Answer),
            Action::Lose(at, node) => self.exchange(last, (at, node), names, Line::LostAnswer),
            Action::Cut(at, node) => {
                let mut after = last.clone();
                self.act(&mut after, action);
                let left = &after.nodes[usize::from(node)];
                let left = format!("references: {}; data: {}", references(left), data(left));
                let request = self
                    .exchange(last, (at, node), names, Line::LostAnswer)
                    .into_iter()
                    .take(1);
                let crash = note(place(node), &format!("crashes after its first step, with {left}"));
                request.chain([crash]).collect()
            }
            Action::Patience(at) => vec![note(Party::Client(at), "stops waiting for the others")],
            Action::Late(node, index) => {
                let late = last.nodes[usize::from(node)].late.iter().nth(index.into());
                let text = late.map(call).unwrap_or_default();
                vec![message(Party::UnderWay, place(node), Line::Request, text)]
            }
            Action::Drop(node, dead) => at_node(
                node,
                &format!("drops its reference of {}, which is dead", version(numbered(dead))),
            ),
            Action::Notice(node) => at_node(node, "sees that the data can be deleted, and holds no lock"),
            Action::Delete(node) => at_node(node, "deletes the data"),
            Action::Learn => at_node(super::transition::ENTERING, "learns of the next layout"),
            Action::Pull(node, source) => {
                let from = &last.nodes[usize::from(source)];
                let text = if from.view.lo > last.nodes[usize::from(node)].view.lo {
                    "the older layout is retired".to_owned()
                } else {
                    format!("references: {}; data: {}", references(from), data(from))
                };
                vec![
                    message(place(node), place(source), Line::Request, "pull".to_owned()),
                    message(place(source), place(node), Line::Answer, text),
                ]
            }
            Action::Fetch(node) => at_node(node, "fetches the data"),
            Action::Synced(node) => at_node(node, "is synced"),
            Action::Retire(node) => at_node(node, "treats the next layout as the oldest active one"),
            Action::Leave => at_node(
                super::transition::LEAVING,
                "drops everything, because it left the partition",
            ),
            Action::Relay(at, source, target) => {
                let text = format!("store the block from {}", names.of(source));
                vec![message(Party::Client(at), place(target), Line::Request, text)]
            }
            Action::ContinueRelay => self.relay_events(last, names),
        }
    }

    /// The next step of the relay, and the reply that follows it, if any.
    fn relay_events(&self, last: &State, names: &Names) -> Vec<Event> {
        let Some(relay) = &last.relay else {
            return Vec::new();
        };
        let target = Party::Node(names.of(relay.target));
        let outcome = self.run_relay_step(&mut last.clone(), relay.clone());
        let text = match (relay.step(), &outcome) {
            (_, RelayOutcome::FetchFailed) => "cannot fetch the data, because the source has deleted it",
            (RelayStep::Fetch, _) => "fetches the data from the source",
            (RelayStep::CheckView, _) => "checks the view of the request",
        };
        let mut events = vec![note(target, text)];
        if let RelayOutcome::Replies(reply) = outcome {
            let caller = relay.caller.map_or(Party::UnderWay, Party::Client);
            events.push(message(target, caller, Line::Answer, show_reply(&reply)));
        }
        events
    }

    /// The request of a process, and the node's reply.
    fn exchange(&self, last: &State, (at, node): (u8, u8), names: &Names, line: Line) -> Vec<Event> {
        let Some(request) = &last.processes[usize::from(at)].call else {
            return Vec::new();
        };
        let (client, place) = (Party::Client(at), Party::Node(names.of(node)));
        let mut served = (*last.nodes[usize::from(node)]).clone();
        let reply = self.handle(&mut served, request, false).map(|reply| show_reply(&reply));
        vec![
            message(client, place, Line::Request, call(request)),
            message(place, client, line, reply.unwrap_or_default()),
        ]
    }
}

fn note(party: Party, text: &str) -> Event {
    Event::Note(NoteScope::One(party), text.to_owned())
}

fn message(from: Party, to: Party, line: Line, text: String) -> Event {
    Event::Message { from, to, line, text }
}

fn describe_event(state: &State, event: &Event) -> String {
    let name = |party: &Party| match party {
        Party::Client(at) => state.name(usize::from(*at)),
        Party::UnderWay => "late".to_owned(),
        Party::Node(name) => name.to_string(),
    };
    match event {
        Event::Message { from, to, line, text } => {
            let lost = if *line == Line::LostAnswer { " (lost)" } else { "" };
            format!("{} to {}: {text}{lost}", name(from), name(to))
        }
        Event::Note(NoteScope::One(party), text) => format!("{} {text}", name(party)),
        Event::Note(NoteScope::All, text) => text.clone(),
    }
}
