//! The records of K2V items. A *vector* is the set of writes that a replica's partition has received.

use std::collections::BTreeMap;

use trellis_model::trace::{ReplayReport, TraceFile, replay};
use trellis_spec::causal::sync::{SourcePage, SyncStep};
use trellis_spec::causal::{
    Batch, Command, ContentDigests, Dot, Input, ItemChange, ItemRows, Operation, Outcome, Replica, Request, Response,
    Step, Token, Value,
};
use trellis_spec::flaw::Sound;
use trellis_spec::gate::Gate;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::row::{Blob, BucketState, RowKey};
use trellis_spec::stamp::Incarnation;
use trellis_spec::trace::items::{
    ContentDigest, ExchangeEvent, ExchangeRun, ItemRecord, OperationRun, Redact, ReplicaEvent, ReplicaStep, Rule, TAG,
};

use super::{NODES, assert_contains, header, knowledge, part};

const PARTITION: Partition = Partition(5);
const KEY: &[u8] = b"inbox";
const CONTENT: &[u8] = b"a private message";

/// A replica with one item, and the records of its steps.
#[derive(Clone, Default)]
struct Node {
    replica: Replica<RowKey>,
    rows: ItemRows<ContentDigest>,
    position: u64,
    durable: u64,
    records: Vec<ItemRecord>,
}

impl Node {
    fn record(&mut self, event: ReplicaEvent) {
        self.records.push(ItemRecord::Replica(ReplicaStep {
            partition: PARTITION,
            entered: LayoutVersion(1),
            durable: self.durable,
            event,
        }));
    }

    fn apply(&mut self, replica: Replica<RowKey>, rule: Rule, batch: Batch<RowKey, ContentDigest>) {
        self.record(ReplicaEvent::Applied { replica, written_at: self.position, rule, batch: batch.clone() });
        self.position += 10;
        self.replica.commit::<_, Sound>(&batch);
        (batch.items.iter()).for_each(|(_, change)| self.rows.commit(change.clone()));
        self.record(ReplicaEvent::Committed(batch, Some(self.position)));
    }

    fn write(&mut self, number: u64) {
        let key = KEY.to_vec();
        let rows = self.rows.clone();
        let request = Request::Write(value(number));
        let (response, batch) =
            self.replica.serve::<_, Sound>(&key, &rows, Gate::Open, &request, &ContentDigests::new());
        let rule = Rule::Serve { key, rows, gate: Gate::Open, request, digests: Default::default(), response };
        self.apply(self.replica.clone(), rule, batch);
    }

    fn read(&mut self) {
        self.record(ReplicaEvent::Read(KEY.to_vec(), self.rows.item.clone()));
    }

    fn sync_from(&mut self, source: &Node) {
        let from = NODES[1];
        let id = self.replica.start_sync(ReplicaSets::new(vec![vec![from]]));
        let SyncStep::Send(id, _) = self.replica.on_summary(id, from, source.replica.summary()) else {
            panic!("a page should follow the summary")
        };
        let page = SourcePage {
            rows: BTreeMap::from([(KEY.to_vec(), source.rows.export::<Sound>())]),
            bound: None,
            generation: 0,
        };
        let before = self.replica.clone();
        let rows = BTreeMap::from([(KEY.to_vec(), self.rows.clone())]);
        let (step, batch) = self.replica.on_page::<_, Sound>(id, from, &page, &rows);
        let rule = Rule::Join { id, from, page, rows, step };
        self.apply(before, rule, batch);
    }

    fn event(&mut self, index: usize) -> &mut ReplicaEvent {
        let ItemRecord::Replica(step) = &mut self.records[index] else { panic!("the record is not a replica's step") };
        &mut step.event
    }
}

fn value(number: u64) -> Value<ContentDigest> {
    let by = Incarnation(7);
    Value::new(Dot { by, number }, &Token::default(), Some(Blob::from(CONTENT)), 1).redact()
}

/// A node that has served the writes with these numbers.
fn after_writes(numbers: &[u64]) -> Node {
    let mut node = Node::default();
    numbers.iter().for_each(|number| node.write(*number));
    node
}

/// The trace file of the node's run with this number.
fn file(start: u64, records: &[ItemRecord]) -> TraceFile {
    let mut file = part(start, &[header(start, 0)]);
    for record in records {
        let frame = postcard::to_vec(&(TAG, record)).unwrap();
        file.bytes.extend(u32::try_from(frame.len()).unwrap().to_le_bytes());
        file.bytes.extend(frame);
    }
    file
}

fn replayed(records: &[ItemRecord]) -> ReplayReport {
    replay([file(1, records)])
}

#[track_caller]
fn assert_diverges(report: &ReplayReport, expected: &[&str]) {
    assert!(!report.is_good(), "{report}");
    assert_contains(&report.to_string(), expected);
}

/// A write that two replicas acknowledge. Its events are the start, the request and the two responses.
fn write_run() -> OperationRun {
    let sets = ReplicaSets::new(vec![NODES.to_vec()]);
    let argument = Command::Write(value(1));
    let mut operation = Operation::<_, Sound>::new(argument.clone(), sets.clone());
    let response = |index: usize| Input::Response(1, NODES[index], Response::Written);
    let inputs = [Input::Start, response(0), response(2)];
    let mut events = Vec::from(inputs.map(|input| ExchangeEvent::Input(input.clone(), operation.on(input))));
    events.insert(1, ExchangeEvent::Sent(knowledge().view(PARTITION), sets.clone()));
    ExchangeRun { partition: PARTITION, sets, argument, events, is_truncated: false }
}

#[test]
fn valid_records_of_items_pass_and_contain_no_content() {
    let mut node = after_writes(&[1, 2]);
    node.sync_from(&after_writes(&[3]));
    node.read();
    node.records.push(ItemRecord::Operation(write_run()));
    let report = replayed(&node.records);
    assert!(report.is_good(), "{report}");
    let text = "K2V: 3 replica steps (2 on previously seen items), 1 sync pages and 3 commits; 1 operations";
    assert_contains(&report.to_string(), &[text]);
    let bytes = file(1, &node.records).bytes;
    assert!(!bytes.windows(CONTENT.len()).any(|window| window == CONTENT));
}

#[test]
fn wrong_response_or_batch_of_an_item_rule_is_reported() {
    let mut node = after_writes(&[1]);
    if let ReplicaEvent::Applied { rule: Rule::Serve { response, .. }, .. } = node.event(0) {
        *response = Response::Watching;
    }
    let expected = ["record 1: the K2V replica", "expected  Written", "recorded  Watching"];
    assert_diverges(&replayed(&node.records), &expected);
    let mut node = Node::default();
    node.sync_from(&after_writes(&[3]));
    if let ReplicaEvent::Applied { batch, .. } = node.event(0) {
        batch.items.clear();
    }
    assert_diverges(&replayed(&node.records), &["record 1", "input     Join"]);
}

#[test]
fn omitted_altered_or_unrequested_commit_of_items_is_reported() {
    let valid = after_writes(&[1, 2]);
    let mut node = valid.clone();
    node.records.remove(1);
    assert_diverges(&replayed(&node.records), &["record 2", "no commit"]);
    let mut node = valid.clone();
    if let ReplicaEvent::Committed(batch, _) = node.event(1) {
        batch.received = Default::default();
    }
    assert_diverges(&replayed(&node.records), &["record 2", "input     a commit"]);
    let mut node = valid;
    node.records.remove(2);
    assert_diverges(&replayed(&node.records), &["record 3", "input     a commit"]);
}

#[test]
fn item_or_vector_that_differs_from_the_last_commit_is_reported() {
    let mut node = after_writes(&[1]);
    node.rows = ItemRows::default();
    node.read();
    assert_diverges(&replayed(&node.records), &["record 3", "as it was left"]);
    let mut node = after_writes(&[1]);
    node.replica = Replica::default();
    node.write(2);
    assert_diverges(&replayed(&node.records), &["record 3", "the vector as it was left"]);
    let mut repaired = after_writes(&[1]);
    repaired.record(ReplicaEvent::Repaired);
    repaired.records.extend(after_writes(&[2]).records);
    assert!(replayed(&repaired.records).is_good());
}

#[test]
fn commit_of_items_that_the_store_rejected_changes_nothing() {
    let mut node = after_writes(&[1]);
    if let ReplicaEvent::Committed(_, position) = node.event(1) {
        *position = None;
    }
    node.records.extend(after_writes(&[2]).records);
    assert!(replayed(&node.records).is_good());
}

#[test]
fn crash_may_lose_only_writes_of_items_that_were_not_durable() {
    let mut node = after_writes(&[1]);
    node.durable = node.position;
    node.write(2);
    let after_restart = |survivors: &[u64]| {
        let mut restarted = after_writes(survivors);
        restarted.records.clear();
        restarted.write(9);
        replay([file(1, &node.records), file(2, &restarted.records)])
    };
    assert!(after_restart(&[1]).is_good() && after_restart(&[1, 2, 3]).is_good());
    assert_diverges(&after_restart(&[2]), &["durable before the crash"]);
}

#[test]
fn items_may_be_discarded_only_with_their_bucket() {
    let discarded = |state, key: &[u8]| {
        let mut node = after_writes(&[1]);
        let (item, put, delete) = Default::default();
        let batch = Batch { items: vec![(key.to_vec(), ItemChange { item, put, delete })], ..Batch::default() };
        node.record(ReplicaEvent::Discarded(KEY.to_vec(), state));
        node.record(ReplicaEvent::Committed(batch, Some(20)));
        replayed(&node.records)
    };
    assert!(discarded(BucketState::Deleted, KEY).is_good());
    assert_diverges(&discarded(BucketState::Active, KEY), &["a deleted bucket"]);
    assert_diverges(&discarded(BucketState::Deleted, b"other"), &["only the removal of"]);
}

#[test]
fn driver_that_deviates_from_an_item_operation_is_reported() {
    let forged = |forge: fn(&mut OperationRun), expected: &str| {
        let mut run = write_run();
        forge(&mut run);
        assert_diverges(&replayed(&[ItemRecord::Operation(run)]), &["a K2V operation", expected]);
    };
    forged(|run| drop(run.events.remove(0)), "only the requests that the machine");
    forged(|run| drop(run.events.remove(1)), "is sent before the next input");
    forged(|run| drop(run.events.remove(2)), "recorded  Done(Written)");
    forged(|run| run.sets = ReplicaSets::new(vec![vec![NODES[0]]]), "a request to");
    forged(
        |run| run.events[2] = ExchangeEvent::Input(Input::Response(2, NODES[0], Response::Written), Step::Wait),
        "only responses to requests that were sent",
    );
    forged(
        |run| (run.events).push(ExchangeEvent::Input(Input::Deadline, Step::Done(Outcome::Unknown))),
        "no input after the outcome",
    );
}
