//! Valid and forged traces of tombstone purges and purge watermarks (floors).

use trellis_spec::tombstone::SyncActivity;
use trellis_spec::trace::{PurgeContext, PurgeDecision, PurgeDecisionStep, PurgedRow, RaisedFloor, ReportStep};

use super::fencing::{P, second, view};
use super::*;

const REPORTED: usize = 4;
const JUDGED: usize = 5;
const FORGOTTEN: usize = 6;
const GONE: usize = 7;
const RAISED: usize = 8;
const PULLED: usize = 9;

fn grounds() -> PurgeContext {
    PurgeContext {
        view: view(1, 1),
        known_at: 0,
        syncs: SyncActivity::Quiet,
    }
}

fn reported(held: Stamp) -> Entry {
    Entry::Record(Record::Reported(ReportStep {
        partition: P,
        entered: LayoutVersion(1),
        grounds: grounds(),
        held: vec![(b"nphotos".to_vec(), held)],
    }))
}

/// A purge decision for which all replicas hold the tombstone.
fn judged() -> Entry {
    let row = PurgeDecision {
        key: b"nphotos".to_vec(),
        tombstone: stamp(5),
        reports: NODES.map(|node| (node, stamp(5))).to_vec(),
        goes: true,
    };
    Entry::Record(Record::Judged(PurgeDecisionStep {
        partition: P,
        view: view(1, 1),
        sets: knowledge().replica_sets::<Sound>(P, view(1, 1)),
        rows: vec![row],
    }))
}

fn forgotten() -> Entry {
    Entry::Record(Record::Forgotten(PurgedRow {
        partition: P,
        entered: LayoutVersion(1),
        grounds: grounds(),
        key: b"nphotos".to_vec(),
        tombstone: stamp(5),
        floor: stamp(5),
        position: 12,
    }))
}

fn raised(entered: u64) -> Entry {
    Entry::Record(Record::Raised(RaisedFloor {
        partition: P,
        entered: LayoutVersion(entered),
        floor: stamp(7),
        position: 22,
    }))
}

/// A row is written, deleted and purged. A sync then raises the watermark, and a later pull returns it.
fn lifecycle() -> Vec<Entry> {
    let deletion = Accepted {
        content: Content::Tombstone,
        ..value(5)
    };
    let (write, left) = step(&Cell::default(), &Request::Write(value(3)), 10, 0);
    let (deleted, _) = step(&left, &Request::Write(deletion), 11, 10);
    let (mut gone, left) = step(&Cell::default(), &Request::Read(Fetch::Head), 0, 12);
    gone.step().0.floor = stamp(5);
    let mut pulled = pull(&left);
    let page = pulled.page();
    page.cells.clear();
    page.durable = 22;
    page.of = PageOf::Pull {
        extent: Extent::Everything,
        floor: stamp(7),
    };
    let (begin, end) = ([opened(1, 0), known()], [raised(1), pulled]);
    let middle = [write, deleted, reported(stamp(5)), judged(), forgotten(), gone];
    begin.into_iter().chain(middle).chain(end).collect()
}

#[test]
fn valid_tombstone_purge_replays() {
    let replayed = one(&lifecycle());
    assert!(replayed.is_good(), "{replayed}");
    assert_eq!(replayed.tally.forgetting, 4);
}

#[test]
fn tombstone_report_that_differs_from_the_row_is_a_mismatch() {
    let text = forged_of(lifecycle(), |entries| entries[REPORTED] = reported(stamp(6)));
    assert_contains(
        &text,
        &[
            "record 4: the replica of row `nphotos` in partition 5 at node 0000000000000001",
            "expected  held under 5.0007",
            "recorded  held under 6.0007",
        ],
    );
    // A replica must not report its watermark in place of a row.
    let text = forged_of(lifecycle(), |entries| entries.insert(GONE, reported(stamp(5))));
    assert_contains(&text, &["record 7: the replica", "recorded  held under 5.0007"]);
}

#[test]
fn purge_or_report_during_a_sync_or_in_another_view_is_a_mismatch() {
    let text = forged_of(lifecycle(), |entries| {
        entries[REPORTED].reported().grounds.syncs = SyncActivity::Pulling;
    });
    assert_contains(
        &text,
        &[
            "record 4: what node 0000000000000001 holds of partition 5",
            "incoming rows: Pulling",
            "expected  no: nothing is purged or reported",
        ],
    );
    let text = forged_of(lifecycle(), |entries| {
        entries[FORGOTTEN].forgotten().grounds.view = view(1, 2)
    });
    assert_contains(
        &text,
        &["record 6: what", "on reports under view 1-2? The node has view 1-1"],
    );
}

#[test]
fn purge_without_all_replicas_is_reported() {
    let text = forged_of(lifecycle(), |entries| {
        _ = entries[JUDGED].judged().rows[0].reports.pop()
    });
    assert_contains(
        &text,
        &[
            "record 5: GC of the tombstone of row `nphotos` in partition 5 at node 0000000000000001",
            "can the tombstone under 5.0007 be purged? node 0000000000000001 holds 5.0007, node 0000000000000002 holds 5.0007",
            "expected  it is kept",
            "recorded  it can be purged",
        ],
    );
    let text = forged_of(lifecycle(), |entries| {
        let step = entries[JUDGED].judged();
        step.sets = ReplicaSets::new(vec![vec![NODES[0]]]);
    });
    assert_contains(
        &text,
        &["record 5: a coordinator", "recorded  quorums of node 0000000000000001"],
    );
}

#[test]
fn decreasing_watermark_is_reported() {
    let text = forged_of(lifecycle(), |entries| entries[GONE].step().0.floor = stamp(4));
    assert_contains(
        &text,
        &[
            "record 7: the replica",
            "a floor of at least 5.0007",
            "recorded  4.0007",
        ],
    );
    let text = forged_of(lifecycle(), |entries| entries[RAISED].raised().floor = stamp(4));
    assert_contains(
        &text,
        &["record 8: the floor of partition 5", "expected  at least 5.0007"],
    );
    let text = forged_of(lifecycle(), |entries| {
        let PageOf::Pull { floor, .. } = &mut entries[PULLED].page().of else {
            panic!("the page belongs to a pull")
        };
        *floor = stamp(6);
    });
    assert_contains(
        &text,
        &["to a pull from", "a floor of at least 7.0007", "recorded  6.0007"],
    );
    // A page need not reflect changes that were not durable when the scan started.
    let mut entries = lifecycle();
    entries[PULLED].page().durable = 21;
    entries[PULLED].page().of = PageOf::Pull {
        extent: Extent::Everything,
        floor: stamp(5),
    };
    let replayed = one(&entries);
    assert!(replayed.is_good(), "{replayed}");
}

#[test]
fn new_owner_serving_before_its_watermark_is_raised_is_reported() {
    // The node leaves in the second layout, and rejoins in the third.
    let (first, second) = (knowledge().newest().unwrap().clone(), second());
    let third = Layout {
        version: LayoutVersion(3),
        previous: second.hash(),
        ..first
    };
    let mut newer = knowledge();
    newer.learn(second).unwrap();
    let mut begin = known();
    begin.known().knowledge = newer.clone();
    let learned = Entry::Record(Record::Layouts(LayoutsStep {
        told: LayoutUpdate::Elected(vec![third.clone()]),
        news: LayoutDelta {
            learned: vec![LayoutVersion(3)],
            ..LayoutDelta::default()
        },
        written_at: 21,
    }));
    newer.learn(third).unwrap();
    let (mut read, _) = step(&Cell::default(), &Request::Read(Fetch::Head), 0, 22);
    let served = read.step().0;
    served.shown = shown(&newer, view(1, 3));
    served.shown.known_at = 21;
    served.shown.opened = Some(Openness {
        synced: LayoutVersion(1),
        raised: LayoutVersion(3),
    });
    (served.view, served.entered, served.floor) = (view(1, 3), LayoutVersion(3), stamp(7));
    let entries = vec![opened(1, 0), begin, learned, raised(3), read];
    let text = forged_of(entries, |entries| _ = entries.remove(3));
    assert_contains(
        &text,
        &[
            "record 3: the replica",
            "expected  no reply before a sync raised the floor",
        ],
    );
}
