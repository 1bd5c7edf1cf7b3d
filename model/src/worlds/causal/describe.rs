//! The participants and messages of the world, for transcripts and diagrams.
//!
//! `#2` is the operation with that number, and the value that it writes. [`causal`](crate::worlds::causal) defines
//! *item*, *dot*, *vector*, *early*, *stage* and *sync*.

use trellis_spec::causal::range::RangeReport;
use trellis_spec::causal::{Dot, Item, Request, Response, Value};

use super::client::{Call, Task, writes_of};
use super::history::{Writes, lines};
use super::node::{Node, PullMessage};
use super::{Action, Bytes, CausalWorld, Key, Stage, State};
use crate::story::elements::{Event, NoteScope, Party};
use crate::story::narrated::{Lifeline, Narrated, letter};
use crate::workbench::show::words;
use crate::worlds::rules::select_rules;

pub(super) fn describe_writes(writes: Writes) -> String {
    let names: Vec<String> = lines(writes).map(|op| format!("#{op}")).collect();
    format!("[{}]", names.join(" "))
}

fn describe_values(values: &[Value<Bytes>]) -> String {
    describe_writes(writes_of(values))
}

pub(super) fn describe_request(key: Key, request: &Request<Bytes>) -> String {
    match request {
        Request::Write(value) if value.is_live() => format!("write #{} to item {key}", value.entry.time_ms),
        Request::Write(value) => format!("write tombstone #{} to item {key}", value.entry.time_ms),
        Request::Read(_) => format!("read item {key}"),
        Request::Offer(offer) => {
            let values = describe_values(&offer.values);
            let replaced = offer.gone.len();
            format!("offer {values} and {replaced} replaced dots for item {key}")
        }
        Request::Watch(..) => format!("watch item {key}"),
    }
}

pub(super) fn describe_response(response: &Response<Bytes>) -> String {
    match response {
        Response::Values(values) => describe_values(values),
        Response::Written | Response::Watching | Response::Rejected(_) => words(response),
    }
}

fn describe_task(task: &Task) -> String {
    match task {
        Task::Item(key, _, Some(request)) => describe_request(*key, request),
        Task::Item(key, _, None) => format!("item {key}"),
        Task::Scan(start, _) => format!("scan from item {start}"),
        Task::Watch(..) => "watch the range".to_owned(),
    }
}

impl CausalWorld {
    fn client_lifeline(&self, state: &State, op: usize) -> Lifeline {
        let line = &self.script[op];
        let result = match &state.calls[op] {
            Call::Waiting(_) | Call::Running(_) => None,
            Call::Succeeded if line.kind.is_write() => Some(format!("#{op} is acknowledged")),
            Call::Succeeded => Some(format!("#{op} returns")),
            Call::Failed => Some(format!("#{op} fails")),
        };
        let activity = state.calls[op].coordinator().map(|coordinator| {
            let awaited: String = self.nodes_in(coordinator.outstanding).map(letter).collect();
            format!("#{op} awaits {awaited}: {}", describe_task(&coordinator.task))
        });
        let is_last = self.script.get(op + 1).is_none_or(|next| next.client != line.client);
        let seen = Some(state.clients[line.client].seen()).filter(|seen| is_last && *seen != 0);
        Lifeline::client(line.client, format!("#{op} {}", line.text))
            .with_facts(result)
            .with_facts(seen.map(|seen| format!("last read {}", describe_writes(seen))))
            .with_activity(activity)
    }

    fn node_lifeline(&self, index: usize, node: &Node) -> Lifeline {
        let in_rows = |has: fn(&Item, &Dot) -> bool| {
            self.writes_with_dot(|dot| node.rows.iter().any(|rows| has(&rows.item, &dot)))
        };
        let values = in_rows(|item, dot| item.entries.contains_key(dot));
        let early = in_rows(|item, dot| item.early.contains(dot));
        let vector = self.writes_with_dot(|dot| node.replica.vector().contains(dot));
        let sources: String = node.pulls.keys().copied().map(letter).collect();
        Lifeline::node(index, "replica")
            .with_facts([format!("values {}, vector {}", describe_writes(values), describe_writes(vector))])
            .with_facts((early != 0).then(|| format!("early {}", describe_writes(early))))
            .with_facts((node.stage != Stage::Initial).then(|| format!("stage: {}", words(&node.stage))))
            .with_facts(node.is_synced.then_some("synced"))
            .with_activity((!sources.is_empty()).then(|| format!("pulls from {sources}")))
    }

    /// The request of an operation to a replica, and the response.
    fn exchange(&self, last: &State, op: usize, to: usize, is_received: bool) -> Vec<Event> {
        let client = Party::client(self.script[op].client);
        let replica = Party::node(to);
        let mut state = last.clone();
        if let Call::Waiting(stage) = state.calls[op] {
            self.start(&mut state, op, stage);
        }
        let Some(coordinator) = state.calls[op].coordinator() else {
            return vec![client.note(format!("#{op} sends no request"))];
        };
        let node = &mut state.nodes[to];
        let response = match (self.admit(node, to, coordinator.stage), &coordinator.task) {
            (Err(_), _) => "rejected: stale view".to_owned(),
            (Ok(()), Task::Item(key, _, Some(request))) => describe_response(&node.evaluate(*key, request).0),
            (Ok(()), Task::Item(..) | Task::Scan(..)) => "page".to_owned(),
            (Ok(()), Task::Watch(_, marker)) => {
                if node.watch_range(marker) == RangeReport::Watching {
                    "watching".to_owned()
                } else {
                    "changed".to_owned()
                }
            }
        };
        vec![
            client.sends(replica, format!("#{op} {}", describe_task(&coordinator.task))),
            replica.replies(client, response, is_received),
        ]
    }
}

impl Narrated for CausalWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let clients = (0..self.script.len()).map(|op| self.client_lifeline(state, op));
        let nodes = state.nodes.iter().enumerate();
        let nodes = nodes.map(|(index, node)| self.node_lifeline(index, node));
        let late = Lifeline::late_requests(state.late.len());
        clients.chain([late]).chain(nodes).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        select_rules(self.missing_guard);
        let note = |op: usize, text: &str| Party::client(self.script[op].client).note(format!("#{op} {text}"));
        vec![match action {
            Action::Deliver(op, node) => return self.exchange(last, op, node, true),
            Action::LoseResponse(op, node) => return self.exchange(last, op, node, false),
            Action::Timeout(op) => note(op, "stops waiting for stragglers"),
            Action::Deadline(op) => note(op, "reaches its deadline"),
            Action::Learn(op) => note(op, "learns of the next view"),
            Action::DeliverLate(index) => {
                let (to, _, key, request) = &last.late[index];
                Party::UnderWay.sends(Party::node(*to), describe_request(*key, request))
            }
            Action::Elect => Event::Note(NoteScope::All, "the second layout is elected".to_owned()),
            Action::StartSync(node) => Party::node(node).note("starts its sync"),
            Action::StartRepair(node, source) => {
                Party::node(node).note(format!("starts a repair from {}", letter(source)))
            }
            Action::DeliverPull(node, source) => {
                let receiver = Party::node(node);
                let sender = Party::node(source);
                match &last.nodes[node].pulls[&source].1 {
                    PullMessage::Request(pull, _) => receiver.sends(sender, format!("pull: {}", words(pull))),
                    PullMessage::Summary(..) => sender.replies(receiver, format!("summary for {}", letter(node)), true),
                    PullMessage::Page(..) => sender.replies(receiver, format!("page for {}", letter(node)), true),
                }
            }
            Action::Prune(node, key) => Party::node(node).note(format!("prunes item {key}")),
            Action::LoseRow(node, key) => Party::node(node).note(format!("loses the row of item {key}")),
            Action::Crash(node) => Party::node(node).note("crashes and restarts"),
        }]
    }

    fn allows(&self, state: &State, action: Action) -> bool {
        let mut actions = Vec::new();
        (0..self.script.len()).for_each(|op| self.operation_actions(state, op, &mut actions));
        (0..self.nodes).for_each(|node| self.sync_actions(state, node, &mut actions));
        self.background_actions(state, &mut actions);
        actions.contains(&action)
    }
}
