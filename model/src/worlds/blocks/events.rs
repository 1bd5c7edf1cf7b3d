//! The steps of a block world as the messages and notes of a sequence diagram.
//!
//! [`blocks`](crate::worlds::blocks) defines *process*, *collector*, *reference* and *dead*.

use stateright::{Expectation, Model};

use trellis_spec::block::RelayStep;

use super::relay::RelayOutcome;
use super::show::{show_call, show_data, show_references, show_reply, version};
use super::state::State;
use super::{Action, BlockWorld, Verdict, rules, version_id};
use crate::story::walk::Replayable;
use crate::worlds::rows::{Event, Line, Names, NoteScope, Party, Table};

impl Replayable for BlockWorld {
    type Verdict = Verdict;

    fn names(&self) -> Names {
        Names::letters(self.node_count())
    }

    fn parties(&self, first: &State) -> Vec<(Party, String)> {
        let client = |pid: u8| {
            let name = first.name(pid.into());
            (Party::Client(pid), format!("{name} ({})", self.program(pid)))
        };
        let mut parties: Vec<(Party, String)> = (0..self.collector()).map(client).collect();
        parties.push((Party::Client(self.collector()), first.name(self.collector().into())));
        parties.push((Party::UnderWay, "sent earlier, not awaited".to_owned()));
        let names = self.names();
        let node = |node| (Party::Node(names.of(node)), format!("node {}", names.of(node)));
        parties.extend((0..self.node_count()).map(node));
        parties
    }

    fn events(&self, last: &State, action: Action, names: &Names) -> Vec<Event> {
        rules::select(self.missing_guard);
        let mut events = self.action_events(last, action, names);
        let mut next = last.without_results();
        self.apply(&mut next, action);
        let results = (0..).zip(&next.processes).filter_map(|(pid, process)| Some((pid, process.result.text()?)));
        events.extend(results.map(|(pid, text)| note(Party::Client(pid), text)));
        events
    }

    fn step(&self, last: &State, action: Action, names: &Names) -> (String, State, Names) {
        let events = self.events(last, action, names);
        let lines: Vec<String> = events.iter().map(|event| describe_event(last, event)).collect();
        let mut next = last.clone();
        self.apply(&mut next, action);
        self.drop_obsolete(&mut next);
        let names = if self.sorted { names.sorted(&next.nodes) } else { names.clone() };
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
        violated.next().map_or(Verdict::Fine, |property| Verdict::Violated(property.name))
    }
}

impl BlockWorld {
    fn action_events(&self, last: &State, action: Action, names: &Names) -> Vec<Event> {
        let party = |node: u8| Party::Node(names.of(node));
        let at_node = |node: u8, text: &str| vec![note(party(node), text)];
        match action {
            Action::Inquire(number) => {
                let text = format!("checks whether {} is dead", version(version_id(number)));
                vec![note(Party::Client(self.collector()), &text)]
            }
            Action::Deliver(pid, node) => self.exchange(last, (pid, node), names, Line::Reply),
            Action::Lose(pid, node) => self.exchange(last, (pid, node), names, Line::LostReply),
            Action::Cut(pid, node) => {
                let mut after = last.clone();
                self.apply(&mut after, action);
                let remaining = &after.nodes[usize::from(node)];
                let remaining = format!("references: {}; data: {}", show_references(remaining), show_data(remaining));
                let request = self.exchange(last, (pid, node), names, Line::LostReply).into_iter().take(1);
                let crash = note(party(node), &format!("crashes after its first step, with {remaining}"));
                request.chain([crash]).collect()
            }
            Action::StragglerTimeout(pid) => vec![note(Party::Client(pid), "stops waiting for the others")],
            Action::Late(node, index) => {
                let late = last.nodes[usize::from(node)].late.iter().nth(index.into());
                let text = late.map(show_call).unwrap_or_default();
                vec![message(Party::UnderWay, party(node), Line::Request, text)]
            }
            Action::Drop(node, dead) => {
                at_node(node, &format!("drops its reference of {}, which is dead", version(version_id(dead))))
            }
            Action::Notice(node) => at_node(node, "sees that the data can be deleted, and holds no lock"),
            Action::Delete(node) => at_node(node, "deletes the data"),
            Action::Learn => at_node(super::transition::ENTERING, "learns of the next layout"),
            Action::Pull(node, source) => {
                let from = &last.nodes[usize::from(source)];
                let text = if from.view.lo > last.nodes[usize::from(node)].view.lo {
                    "the older layout is retired".to_owned()
                } else {
                    format!("references: {}; data: {}", show_references(from), show_data(from))
                };
                vec![
                    message(party(node), party(source), Line::Request, "pull".to_owned()),
                    message(party(source), party(node), Line::Reply, text),
                ]
            }
            Action::Fetch(node) => at_node(node, "fetches the data"),
            Action::Synced(node) => at_node(node, "is synced"),
            Action::Retire(node) => at_node(node, "treats the next layout as the oldest active one"),
            Action::Leave => at_node(super::transition::LEAVING, "drops everything, because it left the partition"),
            Action::Relay(pid, source, target) => {
                let text = format!("store the block from {}", names.of(source));
                vec![message(Party::Client(pid), party(target), Line::Request, text)]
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
            events.push(message(target, caller, Line::Reply, show_reply(&reply)));
        }
        events
    }

    /// The request of a process, and the node's reply.
    fn exchange(&self, last: &State, (pid, node): (u8, u8), names: &Names, line: Line) -> Vec<Event> {
        let Some(request) = &last.processes[usize::from(pid)].call else {
            return Vec::new();
        };
        let client = Party::Client(pid);
        let server = Party::Node(names.of(node));
        let mut served = (*last.nodes[usize::from(node)]).clone();
        let reply = self.handle(&mut served, request, false).map(|reply| show_reply(&reply));
        vec![
            message(client, server, Line::Request, show_call(request)),
            message(server, client, line, reply.unwrap_or_default()),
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
        Party::Client(pid) => state.name(usize::from(*pid)),
        Party::UnderWay => "late".to_owned(),
        Party::Node(name) => name.to_string(),
    };
    match event {
        Event::Message { from, to, line, text } => {
            let lost = if *line == Line::LostReply { " (lost)" } else { "" };
            format!("{} to {}: {text}{lost}", name(from), name(to))
        }
        Event::Note(NoteScope::One(party), text) => format!("{} {text}", name(party)),
        Event::Note(NoteScope::All, text) => text.clone(),
    }
}
