//! The participants and steps of the world, for transcripts and diagrams.
//!
//! Partitions are atomic here, so a step is drawn as one request to each partition that it changes.
//! [`recovery`](crate::worlds::recovery) defines *map*.

use trellis_spec::row::RowKey;
use trellis_spec::shard::{KeySpan, ShardId};

use super::client::Operation;
use super::reconciliation::Reconciliation;
use super::state::{BucketRow, KEYS, Rows, Shard, State, index};
use super::{Action, RecoveryWorld};
use crate::story::elements::{Event, NoteScope, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;

const BUCKET: Party = Party::Node('R');
const ITEMS: Party = Party::Node('I');

fn shard_party(shard: usize) -> Party {
    Party::Node(char::from(b'a' + shard as u8))
}

/// The participant that represents a partition. Partitions are numbered in the order in which the effect of a failure
/// on them is decided.
fn partition_party(partition: usize) -> Party {
    let others = [BUCKET, ITEMS].into_iter();
    others.chain((0..).map(shard_party)).nth(partition).unwrap_or(BUCKET)
}

impl RecoveryWorld {
    /// The requests of a step to the partitions that it changes, or a note if it changes none.
    fn requests(&self, last: &State, action: Action, sender: Party, text: &str) -> Vec<Event> {
        let next = self.step(last, action).unwrap_or_else(|| last.clone());
        let has_changed = |shard: &usize| {
            let before = last.shards.get(*shard);
            before.is_none_or(|before| before.current != next.shards[*shard].current)
        };
        let bucket = (last.row() != next.row()).then_some(BUCKET);
        let items = (last.items.current != next.items.current).then_some(ITEMS);
        let shards = (0..next.shards.len()).filter(has_changed).map(shard_party);
        let changed = bucket.into_iter().chain(items).chain(shards);
        let mut events: Vec<Event> = changed.map(|partition| sender.sends(partition, text)).collect();
        if events.is_empty() {
            events.push(sender.note(text));
        }
        events
    }
}

impl Narrated for RecoveryWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let mut lifelines = Vec::new();
        for (client, operations) in self.clients.iter().enumerate().skip(1) {
            for (position, operation) in operations.iter().enumerate() {
                let has_finished = position < state.clients[client].finished_count;
                let result = has_finished.then(|| format!("operation {position} ({}) has finished", words(operation)));
                lifelines.push(Lifeline::client(client, words(operation)).with_facts(result));
            }
        }
        for (index, node) in state.nodes.iter().enumerate() {
            let status = if node.recovery.is_pending() { "not reconciled" } else { "reconciled" };
            let cache = format!("has cached map {}", node.map.version());
            lifelines.push((Lifeline::node(index, "node").with_facts([status])).with_activity(Some(cache)));
        }
        lifelines.push(Lifeline::new(BUCKET, "bucket's row").with_facts(bucket(state.row())));
        if self.has(Operation::Item) {
            lifelines.push(Lifeline::new(ITEMS, "K2V partition").with_facts(contents(&state.items.current)));
        }
        for (position, shard) in state.shards.iter().enumerate() {
            let name = format!("shard {}", name(state.id(position)));
            lifelines.push(Lifeline::new(shard_party(position), name).with_facts(contents(&shard.current)));
        }
        lifelines
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        self.select_rules();
        let requests = |sender: Party, text: &str| self.requests(last, action, sender, text);
        let proposal = |text: String, is_chosen: bool| {
            let fate = if is_chosen { "" } else { " (reaches only a minority)" };
            vec![Party::node(0).sends(BUCKET, text + fate)]
        };
        let decided = partition_party(last.failure.as_ref().map_or(0, |failure| failure.next));
        let decision = |text: String| {
            if decided == ITEMS && !self.has(Operation::Item) {
                vec![Event::Note(NoteScope::All, format!("the unused K2V partition {text}"))]
            } else {
                vec![decided.note(text)]
            }
        };
        match action {
            Action::Client(client) => {
                let operation = self.clients[client][last.clients[client].finished_count];
                requests(Party::client(client), &words(&operation))
            }
            Action::StartMove { from, merges, is_chosen } => {
                let verb = if merges { "merge" } else { "split" };
                proposal(format!("{verb} at {}", key(KEYS[from])), is_chosen)
            }
            Action::Abandon { is_chosen } => proposal("abandon the move".to_owned(), is_chosen),
            Action::Mover => requests(Party::node(0), "continue the move"),
            Action::Fence(shard) => vec![Party::node(0).sends(shard_party(shard), "current header")],
            Action::Remove(shard) => vec![shard_party(shard).note("removes its departed rows")],
            Action::Purge(shard) => vec![shard_party(shard).note("purges the tombstone")],
            Action::Fail => vec![Event::Note(NoteScope::All, "nodes fail, and a layout is forced".to_owned())],
            Action::Survive => decision("keeps its majority".to_owned()),
            Action::RollBack(choice) => decision(format!("is rolled back to state {choice}")),
            Action::Reconcile(node) => {
                let text = match last.nodes[node].reconciliation {
                    Reconciliation::Surveying(_) => "reconcile: survey the shards",
                    Reconciliation::Rebuilding(_) => "reconcile: rebuild the map",
                    Reconciliation::Fencing(..) => "reconcile: restore the fences",
                };
                requests(Party::node(node), text)
            }
            Action::Audit => requests(Party::node(0), "search for locked versions"),
            Action::Restart(node) => vec![Party::node(node).note("restarts")],
        }
    }

    fn remarks(&self, state: &State) -> Vec<String> {
        self.select_rules();
        let expected = format!("the key is {}; reads must return {}", key(state.key()), rows(&state.expected));
        [expected].into_iter().chain(state.violation().map(str::to_owned)).collect()
    }
}

fn bucket(BucketRow { state, record, map, .. }: &BucketRow) -> Vec<String> {
    let shards = map.shards().iter().enumerate();
    let shards = shards.map(|(position, shard)| format!("{} {}", name(shard.id), span(&map.span(position))));
    let mut parts = vec![format!("map {}: {}", map.version(), Vec::from_iter(shards).join(", "))];
    parts.extend(map.current_move().map(|moving| {
        let source = name(moving.source);
        let destination = name(moving.destination);
        format!("{:?} {} from {source} to {destination}", moving.stage, span(&moving.keys))
    }));
    parts.push(format!("{state:?}, {:?} at {}", record.gate.gate, record.gate.ballot.time));
    parts.extend(record.has_object_lock.then(|| "Object Lock".to_owned()));
    parts.extend(record.has_items.then(|| "items".to_owned()));
    parts
}

fn contents(shard: &Shard) -> [String; 3] {
    let fence = shard.fence.as_ref().map_or("no fence".to_owned(), |fence| {
        format!("fence {} {} up to {}", fence.version, span(&fence.stable), end(&fence.end))
    });
    let gate = shard.gate.gate;
    let ballot = shard.gate.ballot.time;
    [fence, format!("gate {} at {ballot}", words(&gate)), format!("rows {}", rows(&shard.rows))]
}

fn rows(rows: &Rows) -> String {
    let named = ["object", "version", "log"].iter().zip(rows);
    let rows = named.filter_map(|(name, value)| value.map(|value| format!("{name} {} {:?}", value.write, value.kind)));
    format!("[{}]", rows.collect::<Vec<_>>().join(", "))
}

fn name(shard: ShardId) -> String {
    format!("S{}", index(shard))
}

fn span(keys: &KeySpan) -> String {
    format!("{}..{}", key(&keys.from), end(&keys.to))
}

fn end(end: &Option<RowKey>) -> String {
    end.as_deref().map_or("end".to_owned(), key)
}

fn key(key: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(key))
}
