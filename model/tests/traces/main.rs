//! Tests of trace replay. Valid traces must pass, and a trace with one forged detail must fail at that record.
//!
//! `docs/development/verification/traces.md` describes traces, and `docs/concepts/glossary.md` defines terms such as
//! view, stamp and gate.
//!
//! In the records, a `Told` event is an input to a state machine together with its output.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail like tests")]

mod blocks;
mod elections;
mod entry;
mod fencing;
mod items;
mod once;
mod pages;
mod purge;
mod replica;
mod scans;
mod store;
mod versions;

use std::cell::RefCell;

use trellis_model::trace::{ReplayReport, TraceFile, replay};
use trellis_spec::digest::leaves::{Extent, LeafSet};
use trellis_spec::flaw::Sound;
use trellis_spec::gate::{
    Deletion, DeletionDecision, DeletionStep, Emptiness, Gate, GateOutcome, GateState, SwapOutcome,
};
use trellis_spec::layout::{
    self, Announcement, AnnouncementSet, Election, Knowledge, Layout, LayoutDelta, LayoutMark, LayoutUpdate,
    LayoutVersion, Nomination, Partition, Refusal, Sources, Sync, SyncStep, View, pulled_rows, serve_elector,
};
use trellis_spec::listing::{Listing, ListingStep, ReplyFilter, Scanned};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{
    Accepted, Attempt, Cell, Conditional, ConditionalOutcome, Content, Fetch, OpId, Purpose, Reply, Request, Step,
    Write, WriteMode,
};
use trellis_spec::replica::{self as replica_step, Operation};
use trellis_spec::row::{BucketId, BucketName, Row, RowKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{
    self, AttemptRun, Candidate, ClearedStep, DeletionInput, DeletionRun, ElectionRun, ElectorStep, Event,
    FencingInput, FencingRejection, Input, LayoutsKnown, LayoutsStep, ListingEvent, ListingRun, MAGIC, Opened,
    Openness, Outcome, PageOf, PageStep, Reading, Record, Recorded, RecordedOperation, RefusedStep, Replacement, Run,
    Sink, SyncEvent, SyncInput, SyncRun, Traced, ValueRef, Values,
};

use elections::{deletion, election, elector, prepare};
use entry::{Entry, part};
use fencing::{fencing_input, layout_snapshot, rejection};
use pages::{listing, sync};
use scans::{pull, scan};
use store::MemoryStore;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
// The indices of the entries of `valid_trace`.
const LAYOUT_SNAPSHOT: usize = 1;
const STEP_READ: usize = 3;
const ATTEMPT: usize = 4;
const LISTING: usize = 5;
const SYNC: usize = 6;
const ELECTION: usize = 7;
const ELECTOR: usize = 9;
const DELETION: usize = 10;
const STEP_LATER: usize = 11;
const SCAN: usize = 12;
const PULL: usize = 13;
const REJECTION: usize = 14;
const LEARNED: usize = 15;
const ANNOUNCED: usize = 16;
const CLEARED: usize = 17;

fn stamp(time: u64) -> Stamp {
    Stamp::new(time, 7 << 48)
}

fn value(time: u64) -> Accepted<Row> {
    let bucket = BucketId([u8::try_from(time).unwrap(); 16]);
    Accepted {
        ballot: stamp(time),
        op: OpId([9; 16]),
        base: None,
        content: Content::Value(Row::Name(BucketName { bucket })),
    }
}

/// Returns the record of a replica's step, and the resulting row.
fn step(cell: &Cell<Row>, request: &Request<Row>, position: u64, durable: u64) -> (Entry, Cell<Row>) {
    let key = b"nphotos".to_vec();
    let mut store = MemoryStore::new(key.clone());
    store.rows.insert(key.clone(), cell.clone());
    store.next_position = position;
    store.durable = durable;
    let entry = store.serve(None, Operation::Row(request));
    (entry, store.rows[&key].clone())
}

fn knowledge() -> Knowledge {
    let member =
        |id: NodeId| layout::Member { id, ..layout::Member::storage([0; 32], [0; 16], String::new(), 1 << 40) };
    Knowledge::of(layout::initial(NODES.map(member).to_vec(), 3, 8).unwrap())
}

/// A sink that captures the record of one state machine.
#[derive(Default)]
struct CapturingSink(RefCell<Option<Record>>);

impl Sink for CapturingSink {
    fn take(&self, record: &Record) {
        *self.0.borrow_mut() = Some(record.clone());
    }
}

/// Returns the record that a node writes for a state machine that receives the inputs from `drive`.
fn recorded<M, R: Run<M>>(machine: M, run: R, drive: impl FnOnce(&mut Recorded<'_, M, R, CapturingSink>)) -> Entry {
    let sink = CapturingSink::default();
    drive(&mut Recorded::new(machine, Some(&sink), |_| run));
    Entry::Record(sink.0.take().unwrap())
}

/// A write that two of three replicas accept.
fn attempt() -> Entry {
    let view = knowledge().view(Partition(5));
    let sets = knowledge().replica_sets::<Sound>(Partition(5), view);
    let content = value(3).content;
    let write: Write<Row, Sound> = Write::new(WriteMode::Available, sets.clone(), OpId([9; 16]), content, 100);
    let mut values = Values::default();
    let run = AttemptRun {
        key: b"nphotos".to_vec(),
        gate_key: None,
        partition: Partition(5),
        view,
        sets,
        kind: write.kind(&mut values),
        events: Vec::new(),
        values,
    };
    recorded(write, run, |write| {
        let Step::Ask(ask) = write.on(Input::Start(stamp(3))) else { panic!("a write starts by sending a request") };
        for node in NODES {
            write.record_event(|run| run.record_sent(node, &ask.request));
        }
        for node in &NODES[..2] {
            write.on(Input::Reply(ask.round, *node, Reply::Accept));
        }
    })
}

fn header(incarnation: u64, part: u32) -> Entry {
    Entry::Record(Record::Opened(Opened { node: NODES[0], life: incarnation, part }))
}

/// A valid trace: a write at stamp 3, a read, one run of each kind of machine, two promises of an elector, a write at
/// stamp 4, two pages, a rejected request and a layout change.
fn valid_trace() -> (Vec<Entry>, Cell<Row>) {
    let (write, cell) = step(&Cell::default(), &Request::Write(value(3)), 10, 0);
    let (read, cell) = step(&cell, &Request::Read(Fetch::Metadata), 0, 10);
    let (later, cell) = step(&cell, &Request::Write(value(4)), 11, 10);
    let (first, promised) = elector(&Cell::default(), prepare(3), 8);
    let (second, _) = elector(&promised, prepare(4), 9);
    let mut entries = vec![header(1, 0), layout_snapshot(), write, read, attempt(), listing(), sync()];
    entries.extend([election(), first, second, deletion(), later]);
    entries.extend([scan(&cell), pull(&cell), rejection()]);
    entries.extend(fencing::node_leaves());
    (entries, cell)
}

fn replay_single(entries: &[Entry]) -> ReplayReport {
    replay([part(1, entries)])
}

/// Applies `forge` to the valid trace, and returns the report of the failed replay.
fn forged_report(forge: impl FnOnce(&mut Vec<Entry>)) -> String {
    forged_report_of(valid_trace().0, forge)
}

/// Like [`forged_report`], for another valid trace.
fn forged_report_of(mut entries: Vec<Entry>, forge: impl FnOnce(&mut Vec<Entry>)) -> String {
    let report = replay_single(&entries);
    assert!(report.is_good(), "{report}");
    forge(&mut entries);
    let report = replay_single(&entries);
    assert!(!report.is_good(), "{report}");
    report.to_string()
}

fn assert_contains(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "{word:?} is not in:\n{text}");
    }
}

#[test]
fn valid_trace_replays_with_the_expected_counts() {
    let (entries, _) = valid_trace();
    let report = replay_single(&entries);
    assert!(report.is_good(), "{report}");
    let tally = report.tally;
    assert_eq!((tally.steps, tally.linked, tally.attempts, tally.listings), (3, 2, 1, 1));
    assert_eq!((tally.syncs, tally.elections, tally.electors, tally.deletions), (1, 1, 2, 1));
    assert_eq!((tally.refused, tally.doors, tally.layouts), (1, 6, 3));
    assert_eq!(tally.pages, 2);
    assert_eq!((tally.told, tally.sent), (19, 12));
    assert_eq!((tally.cut_off, tally.gaps, tally.lost), (0, 0, 0));
    assert!(!replay([]).is_good(), "an empty trace must not pass");
}

#[test]
fn trace_truncated_at_any_byte_has_no_divergence() {
    let complete = part(1, &valid_trace().0);
    let steps = replay_single(&valid_trace().0).tally.steps;
    for length in 0..complete.bytes.len() {
        let part = TraceFile { bytes: complete.bytes[..length].to_vec(), ..complete.clone() };
        let report = replay([part]);
        assert!(report.divergence.is_none() && report.tally.steps <= steps, "{length}: {report}");
    }
}

#[test]
fn forged_reply_is_reported_with_location_and_description() {
    let text = forged_report(|entries| {
        let served = entries[STEP_READ].replica().outcome.as_mut().unwrap();
        served.reply = replica_step::Reply::Row(Reply::Accept, Gate::Open);
    });
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(
        lines[0],
        "0000000000000001-0000000001.trace, record 3: the replica of row `nphotos` in partition 5 at node 0000000000000001"
    );
    assert_contains(lines[1], &["input     read (Metadata)", "the row: the name of a bucket", "under 3.0007"]);
    assert_contains(lines[2], &["expected  holds the name of a bucket of operation 09090909 under 3.0007"]);
    assert_eq!(lines[3], "  recorded  accepted; no change");
}

#[test]
fn row_changed_between_two_steps_is_reported() {
    let (other, _) = step(&Cell::default(), &Request::Read(Fetch::Metadata), 0, 10);
    let text = forged_report(|entries| entries[STEP_READ] = other);
    assert_contains(&text, &["expected  on the row as it was left", "recorded  on this row: nothing"]);
}

#[test]
fn unstored_or_spurious_row_change_is_reported() {
    let text = forged_report(|entries| entries[STEP_LATER].replica().commit.kept = Replacement::AsItWas);
    assert_contains(
        &text,
        &["expected  a stored change: accepted; the row then: the name of a bucket", "recorded  none"],
    );
    let text = forged_report(|entries| entries[STEP_READ].replica().commit.kept = Replacement::Replaced(12));
    assert_contains(&text, &["expected  no change of a row"]);
}

#[test]
fn issuer_id_of_another_node_is_reported() {
    let mut other = header(1, 0);
    if let Entry::Record(Record::Opened(opened)) = &mut other {
        opened.node = NODES[1];
    }
    let report = replay([header(1, 0), other].map(|header| part(1, &[header, attempt()])));
    assert_contains(&report.to_string(), &["expected  an issuer ID of its own"]);
}

#[test]
fn driver_deviating_from_its_attempt_is_reported() {
    let text = forged_report(|entries| _ = entries[ATTEMPT].attempt().events.remove(2));
    assert_contains(&text, &["a write of row `nphotos`", "sent to node 0000000000000002", "it was not, before"]);
    let text = forged_report(|entries| {
        entries[ATTEMPT].attempt().events[2] = Event::Sent(NODES[0], Request::Read(Fetch::Metadata))
    });
    assert_contains(&text, &["expected  write the name", "recorded  read (Metadata) to node 0000000000000001"]);
    let text = forged_report(|entries| {
        entries[ATTEMPT].attempt().events[3] = Event::Sent(NodeId(8), Request::Read(Fetch::Metadata))
    });
    assert_contains(&text, &["once", "to node 0000000000000008"]);
    let text = forged_report(|entries| {
        let events = &mut entries[ATTEMPT].attempt().events;
        events[5] = events[4].clone();
    });
    assert_contains(&text, &["a reply only to a request of that round"]);
    let text = forged_report(|entries| {
        let events = &mut entries[ATTEMPT].attempt().events;
        events.push(Event::Stepped(Input::StragglerTimeout, Step::Wait));
    });
    assert_contains(&text, &["straggler timeout", "nothing after the end"]);
}

#[test]
fn attempt_with_quorums_outside_its_view_is_reported() {
    let text = forged_report(|entries| entries[ATTEMPT].attempt().sets = ReplicaSets::new(vec![vec![NODES[0]]]));
    assert_contains(
        &text,
        &[
            "record 4: a coordinator at node 0000000000000001",
            "input     partition 5 under view 1-1",
            "expected  quorums of node 0000000000000001, node 0000000000000002, node 0000000000000003",
            "recorded  quorums of node 0000000000000001\n",
        ],
    );
}

#[test]
fn wrong_attempt_step_or_non_increasing_stamp_is_reported() {
    let text = forged_report(|entries| {
        let events = &mut entries[ATTEMPT].attempt().events;
        events.truncate(5);
        let nack = Reply::Nack { seen: stamp(8) };
        events.push(Event::Stepped(Input::Reply(1, NODES[1], nack.clone()), Step::Wait));
        events[4] = Event::Stepped(Input::Reply(1, NODES[0], nack), Step::Wait);
    });
    assert_contains(&text, &["rejected for 8.0007", "expected  retry above 8.0007", "recorded  wait"]);
    let text = forged_report(|entries| {
        let events = &mut entries[ATTEMPT].attempt().events;
        events.truncate(4);
        let nack = Reply::Nack { seen: stamp(8) };
        events.push(Event::Stepped(Input::Reply(1, NODES[0], nack), Step::Wait));
        events.push(Event::Stepped(Input::StragglerTimeout, Step::Again { above: stamp(8) }));
        events.push(Event::Stepped(Input::Again(stamp(8)), Step::Wait));
    });
    assert_contains(&text, &["continue under 8.0007", "a stamp above 8.0007"]);
}

#[test]
fn crash_may_lose_only_changes_that_were_not_durable() {
    let (mut entries, _) = valid_trace();
    entries.truncate(SCAN);
    let after_restart = |cell: &Cell<Row>| {
        let (read, _) = step(cell, &Request::Read(Fetch::Metadata), 0, 0);
        replay([part(1, &entries), part(2, &[header(2, 0), read])])
    };
    let (_, durable) = step(&Cell::default(), &Request::Write(value(3)), 10, 0);
    let (_, newer) = step(&durable, &Request::Write(value(6)), 10, 0);
    assert!(after_restart(&durable).is_good() && after_restart(&newer).is_good());
    let text = after_restart(&Cell::default()).to_string();
    assert_contains(&text, &["as it was durable before the crash, or newer", "0000000002.trace, record 1"]);
    // After a clean shutdown, every change must survive.
    let closed: Vec<Entry> = entries.iter().cloned().chain([Entry::Record(Record::Closed)]).collect();
    let (read, _) = step(&durable, &Request::Read(Fetch::Metadata), 0, 0);
    let report = replay([part(1, &closed), part(2, &[header(2, 0), read])]);
    assert_contains(&report.to_string(), &["as it was left"]);
}

#[test]
fn gaps_are_counted_and_nothing_is_concluded_across_them() {
    let (mut entries, _) = valid_trace();
    entries.truncate(SCAN);
    let (read, _) = step(&Cell::default(), &Request::Read(Fetch::Metadata), 0, 0);
    let mut with_loss = entries.clone();
    with_loss.extend([Entry::Record(Record::Lost(4)), read.clone()]);
    let report = replay_single(&with_loss);
    assert!(report.is_good() && report.tally.lost == 4, "{report}");
    // One trace file is missing, or an entire run of the node.
    for (number, next) in [(2, header(1, 2)), (3, header(3, 0))] {
        let report = replay([part(1, &entries), part(number, &[next, read.clone()])]);
        assert!(report.is_good() && report.tally.gaps == 1, "{report}");
    }
    // Durable positions from before the gap do not apply to later runs.
    let (write, _) = step(&Cell::default(), &Request::Write(value(3)), 3, 0);
    let incarnations = [part(1, &entries), part(3, &[header(3, 0), write]), part(4, &[header(4, 0), read.clone()])];
    let report = replay(incarnations);
    assert!(report.is_good() && report.tally.gaps == 1, "{report}");
    // A trace file may end within its header, or directly after it.
    for length in 0..=MAGIC.len() {
        let mut started = part(2, &[]);
        started.bytes.truncate(length);
        let report = replay([part(1, &entries), started]);
        assert!(report.is_good() && report.tally.gaps == 1, "{report}");
    }
    let mut truncated = part(1, &entries);
    truncated.bytes.pop();
    let report = replay([truncated]);
    assert!(report.is_good() && report.tally.gaps == 1 && report.tally.steps == 2, "{report}");
}

#[test]
fn malformed_trace_is_rejected_without_panic() {
    let (entries, _) = valid_trace();
    let complete = part(1, &entries);
    for offset in (0..complete.bytes.len()).step_by(3) {
        let mut corrupt = complete.clone();
        corrupt.bytes[offset] ^= 0x55;
        // Any result is acceptable, but the replay must not panic.
        let _ = replay([corrupt]).to_string();
    }
    assert_contains(&replay_single(&entries[1..]).to_string(), &["the first record must identify the node"]);
    let text = TraceFile::new("a.trace".to_owned(), b"{}".to_vec());
    assert_contains(
        &replay([text]).to_string(),
        &["a.trace, record 0", "must start with the trace header of this version"],
    );
    let text = forged_report(|entries| {
        let dangling = ValueRef { value: 9, whole: true };
        let accepted = value(3);
        let request = Request::Write(trace::accepted(&accepted, &mut |_| dangling));
        entries[STEP_READ].replica().operation = RecordedOperation::Row(request);
    });
    assert_contains(&text, &["every value that a record mentions must be in it"]);
}
