//! The participants and messages of the [index world](super), for transcripts and diagrams.

use super::{Action, Call, IndexWorld, Node, State, Task};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;
use crate::worlds::causal::describe::{describe_request, describe_response, describe_writes};
use crate::worlds::rules::select_rules;

impl IndexWorld {
    /// The request of an operation to a replica, and the response.
    fn exchange(&self, last: &State, op: usize, index: usize, is_received: bool) -> Vec<Event> {
        let line = self.script[op];
        let node = &last.nodes[index];
        let client = Party::client(line.client);
        let replica = Party::node(index);
        let call =
            if last.calls[op] == Call::Waiting { self.start(&mut last.clone(), op) } else { last.calls[op].clone() };
        let (request, response) = match call {
            Call::Running(Task::Item(_, request), ..) => {
                (describe_request(line.key, &request), describe_response(&node.evaluate(line.key, &request).0))
            }
            Call::Running(Task::Index(_, start, _), ..) => {
                let totals = node.index(start).totals.into_iter().next();
                let page = totals.map(|(key, totals)| format!("key {key}: {}", words(&totals.counts)));
                (format!("read the index from key {start}"), page.unwrap_or("no keys".to_owned()))
            }
            Call::Running(Task::Emptiness(_), ..) => {
                let occupancy = node.occupancy();
                let contents = if occupancy.has_live_value { "not empty" } else { "empty" };
                let response = format!("{contents}, gate {}", words(&occupancy.gate.gate));
                ("check for values".to_owned(), response)
            }
            Call::Waiting | Call::Finished => return vec![client.note(format!("#{op} sends no request"))],
        };
        vec![client.sends(replica, format!("#{op} {request}")), replica.replies(client, response, is_received)]
    }
}

impl Narrated for IndexWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let client = |op: usize| {
            let line = self.script[op];
            Lifeline::client(line.client, format!("#{op} {}", words(&line.kind)))
                .with_facts((state.calls[op] == Call::Finished).then(|| format!("#{op} has finished")))
        };
        let replica = |(index, node): (usize, &Node)| {
            let dots = node.rows.iter().flat_map(|rows| rows.item.entries.keys());
            let values = describe_writes(dots.fold(0, |writes, dot| writes | (1 << dot.number)));
            Lifeline::node(index, "replica")
                .with_facts([format!("values {values}")])
                .with_facts(node.gate.gate.is_closed().then_some("gate closed"))
        };
        let clients = (0..self.script.len()).map(client);
        let late = Lifeline::late_requests(state.late.len());
        let replicas = state.nodes.iter().enumerate();
        clients.chain([late]).chain(replicas.map(replica)).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        select_rules(self.missing_guard);
        match action {
            Action::Deliver(op, node) => self.exchange(last, op, node, true),
            Action::LoseResponse(op, node) => self.exchange(last, op, node, false),
            Action::Timeout(op) => {
                vec![Party::client(self.script[op].client).note(format!("#{op} stops waiting for stragglers"))]
            }
            Action::DeliverLate(index) => Vec::from_iter((last.late.iter().nth(index)).map(|(node, key, request)| {
                Party::UnderWay.sends(Party::node(*node), describe_request(*key, request))
            })),
            Action::CloseGate(node) => vec![Party::node(node).note("the deletion closes the gate")],
        }
    }

    fn remarks(&self, state: &State) -> Vec<String> {
        let acknowledged = format!("acknowledged: {}", describe_writes(state.history.results.acknowledged));
        let verdict = state.was_found_empty.then(|| "the bucket was found empty".to_owned());
        [acknowledged].into_iter().chain(verdict).collect()
    }
}
