//! Valid and forged traces of tombstone purges and purge watermarks; see `docs/design/tombstones.md`.

use trellis_spec::tombstone::SyncActivity;
use trellis_spec::trace::{PurgeContext, PurgeDecision, PurgeDecisionStep, PurgedRow, RaisedWatermark, ReportStep};

use super::fencing::{PARTITION, second_layout, view};
use super::*;

const REPORTED: usize = 4;
const PURGE_DECISION: usize = 5;
const PURGE: usize = 6;
const READ_AFTER_PURGE: usize = 7;
const RAISED: usize = 8;
const PULLED: usize = 9;

fn purge_context() -> PurgeContext {
    PurgeContext { view: view(1, 1), known_at: 0, syncs: SyncActivity::Quiet }
}

fn reported(ballot: Stamp) -> Entry {
    Entry::Record(Record::Reported(ReportStep {
        partition: PARTITION,
        entered: LayoutVersion(1),
        grounds: purge_context(),
        held: vec![(b"nphotos".to_vec(), ballot)],
    }))
}

/// A purge decision for which all replicas hold the tombstone.
fn purge_decision() -> Entry {
    let row = PurgeDecision {
        key: b"nphotos".to_vec(),
        tombstone: stamp(5),
        reports: NODES.map(|node| (node, stamp(5))).to_vec(),
        goes: true,
    };
    Entry::Record(Record::Judged(PurgeDecisionStep {
        partition: PARTITION,
        view: view(1, 1),
        sets: knowledge().replica_sets::<Sound>(PARTITION, view(1, 1)),
        rows: vec![row],
    }))
}

fn purge() -> Entry {
    Entry::Record(Record::Forgotten(PurgedRow {
        partition: PARTITION,
        entered: LayoutVersion(1),
        grounds: purge_context(),
        key: b"nphotos".to_vec(),
        tombstone: stamp(5),
        watermark: stamp(5),
        position: 12,
    }))
}

fn raised(entered: u64) -> Entry {
    Entry::Record(Record::Raised(RaisedWatermark {
        partition: PARTITION,
        entered: LayoutVersion(entered),
        watermark: stamp(7),
        position: 22,
    }))
}

/// A row is written, deleted and purged. A sync (the copying of a partition for a new layout) then raises the
/// watermark, and a later page of rows for another node includes that watermark.
fn lifecycle() -> Vec<Entry> {
    let deletion = Accepted { content: Content::Tombstone, ..value(5) };
    let (write, cell) = step(&Cell::default(), &Request::Write(value(3)), 10, 0);
    let (deleted, _) = step(&cell, &Request::Write(deletion), 11, 10);
    let (mut read_after_purge, cell) = step(&Cell::default(), &Request::Read(Fetch::Metadata), 0, 12);
    *read_after_purge.watermark() = stamp(5);
    let mut pulled = pull(&cell);
    let page = pulled.page();
    page.cells.clear();
    page.durable = 22;
    page.of = PageOf::Pull { extent: Extent::Everything, watermark: stamp(7) };
    let start = [header(1, 0), layout_snapshot()];
    let end = [raised(1), pulled];
    let middle = [write, deleted, reported(stamp(5)), purge_decision(), purge(), read_after_purge];
    start.into_iter().chain(middle).chain(end).collect()
}

#[test]
fn valid_tombstone_purge_replays() {
    let report = replay_single(&lifecycle());
    assert!(report.is_good(), "{report}");
    assert_eq!(report.tally.forgetting, 4);
}

#[test]
fn tombstone_report_that_differs_from_the_row_is_a_mismatch() {
    let text = forged_report_of(lifecycle(), |entries| entries[REPORTED] = reported(stamp(6)));
    assert_contains(
        &text,
        &[
            "record 4: the replica of row `nphotos` in partition 5 at node 0000000000000001",
            "expected  a value under 5.0007",
            "recorded  a value under 6.0007",
        ],
    );
    // A replica must not report its watermark in place of a row.
    let text = forged_report_of(lifecycle(), |entries| entries.insert(READ_AFTER_PURGE, reported(stamp(5))));
    assert_contains(&text, &["record 7: the replica", "recorded  a value under 5.0007"]);
}

#[test]
fn purge_or_report_during_a_sync_or_in_another_view_is_a_mismatch() {
    let text = forged_report_of(lifecycle(), |entries| {
        entries[REPORTED].reported().grounds.syncs = SyncActivity::Pulling;
    });
    assert_contains(
        &text,
        &[
            "record 4: the data of node 0000000000000001 in partition 5",
            "incoming rows: Pulling",
            "expected  no: nothing is purged or reported",
        ],
    );
    let text = forged_report_of(lifecycle(), |entries| entries[PURGE].purge().grounds.view = view(1, 2));
    assert_contains(&text, &["record 6: the data of", "on reports under view 1-2? The node has view 1-1"]);
}

#[test]
fn purge_without_all_replicas_is_reported() {
    let text =
        forged_report_of(lifecycle(), |entries| _ = entries[PURGE_DECISION].purge_decision().rows[0].reports.pop());
    assert_contains(
        &text,
        &[
            "record 5: GC of the tombstone of row `nphotos` in partition 5 at node 0000000000000001",
            "can the tombstone under 5.0007 be purged? node 0000000000000001 holds 5.0007, node 0000000000000002 holds 5.0007",
            "expected  it is kept",
            "recorded  it can be purged",
        ],
    );
    let text = forged_report_of(lifecycle(), |entries| {
        let step = entries[PURGE_DECISION].purge_decision();
        step.sets = ReplicaSets::new(vec![vec![NODES[0]]]);
    });
    assert_contains(&text, &["record 5: a coordinator", "recorded  quorums of node 0000000000000001"]);
}

#[test]
fn decreasing_watermark_is_reported() {
    let text = forged_report_of(lifecycle(), |entries| *entries[READ_AFTER_PURGE].watermark() = stamp(4));
    assert_contains(&text, &["record 7: the replica", "a purge watermark of at least 5.0007", "recorded  4.0007"]);
    let text = forged_report_of(lifecycle(), |entries| entries[RAISED].raised().watermark = stamp(4));
    assert_contains(&text, &["record 8: the purge watermark of partition 5", "expected  at least 5.0007"]);
    let text = forged_report_of(lifecycle(), |entries| {
        let PageOf::Pull { watermark, .. } = &mut entries[PULLED].page().of else {
            panic!("the page belongs to a pull")
        };
        *watermark = stamp(6);
    });
    assert_contains(&text, &["for a pull from", "a purge watermark of at least 7.0007", "recorded  6.0007"]);
    // A page need not reflect changes that were not durable when the scan started.
    let mut entries = lifecycle();
    entries[PULLED].page().durable = 21;
    entries[PULLED].page().of = PageOf::Pull { extent: Extent::Everything, watermark: stamp(5) };
    let report = replay_single(&entries);
    assert!(report.is_good(), "{report}");
}

#[test]
fn new_owner_serving_before_its_watermark_is_raised_is_reported() {
    // The node leaves in the second layout, and rejoins in the third.
    let first = knowledge().newest().unwrap().clone();
    let second = second_layout();
    let third = Layout { version: LayoutVersion(3), previous: second.hash(), ..first };
    let mut newer = knowledge();
    newer.learn(second).unwrap();
    let mut snapshot = layout_snapshot();
    snapshot.layout_snapshot().knowledge = newer.clone();
    let learned = Entry::Record(Record::Layouts(LayoutsStep {
        told: LayoutUpdate::Elected(vec![third.clone()]),
        news: LayoutDelta { learned: vec![LayoutVersion(3)], ..LayoutDelta::default() },
        written_at: 21,
    }));
    newer.learn(third).unwrap();
    let mut store = MemoryStore::new(b"nphotos".to_vec());
    store.fencing = FencingInput {
        known_at: 21,
        opened: Some(Openness { synced: LayoutVersion(1), raised: LayoutVersion(3) }),
        ..fencing_input(&newer, view(1, 3))
    };
    store.durable = 22;
    let mut read = store.serve(None, Operation::Row(&Request::Read(Fetch::Metadata)));
    *read.watermark() = stamp(7);
    let entries = vec![header(1, 0), snapshot, learned, raised(3), read];
    let text = forged_report_of(entries, |entries| _ = entries.remove(3));
    assert_contains(&text, &["record 3: the replica", "expected  no reply before a sync raised the purge watermark"]);
}
