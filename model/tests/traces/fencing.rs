//! Valid and forged traces of epoch fencing and of changes to the layout state.
//!
//! `docs/design/layouts.md` describes epoch fencing.
//!
//! In the records, `shown` is the input of epoch fencing, `asked` the request's view, `footing` the node's fencing
//! state and `said` its decision. `told` is a layout update, `news` its effect, and `heard` the received announcements
//! of finished syncs. `doors` counts the fencing decisions that were checked.

use super::*;

pub(super) const PARTITION: Partition = Partition(5);

pub(super) fn view(lo: u64, hi: u64) -> View {
    View { lo: LayoutVersion(lo), hi: LayoutVersion(hi) }
}

/// Returns the inputs of epoch fencing for a request with this view and the node's newest layout.
pub(super) fn fencing_input(knowledge: &Knowledge, requested_view: View) -> FencingInput {
    FencingInput {
        known_at: 0,
        footing: knowledge.fencing_state(NODES[0], PARTITION),
        asked: requested_view,
        newest: LayoutMark::of(&knowledge.newest().unwrap().hash()),
        opened: Some(Openness { synced: LayoutVersion(1), raised: LayoutVersion::default() }),
    }
}

pub(super) fn layout_snapshot() -> Entry {
    Entry::Record(Record::Known(LayoutsKnown { at: 0, knowledge: knowledge(), heard: AnnouncementSet::default() }))
}

/// A request under a layout that the node does not know.
pub(super) fn rejection() -> Entry {
    let input = FencingInput { opened: None, ..fencing_input(&knowledge(), view(1, 2)) };
    Entry::Record(Record::Refused(RefusedStep {
        partition: PARTITION,
        key: b"nphotos".to_vec(),
        shown: input,
        said: FencingRejection::Refused(Refusal::NeedLayout(LayoutVersion(2))),
    }))
}

/// The layout in which the node no longer owns the partition.
pub(super) fn second_layout() -> Layout {
    let knowledge = knowledge();
    let first = knowledge.newest().unwrap().clone();
    let mut assignment = first.assignment.clone();
    assignment[usize::from(PARTITION.0)] = vec![1, 2];
    Layout { version: LayoutVersion(2), previous: first.hash(), assignment, ..first }
}

fn synced(node: NodeId) -> Announcement {
    Announcement { node, partition: PARTITION, version: LayoutVersion(2) }
}

/// The node learns the second layout, the other nodes sync for it, and the node drops its rows.
pub(super) fn node_leaves() -> Vec<Entry> {
    let learned = LayoutsStep {
        told: LayoutUpdate::Elected(vec![second_layout()]),
        news: LayoutDelta { learned: vec![LayoutVersion(2)], ..LayoutDelta::default() },
        written_at: 21,
    };
    let announcements = vec![synced(NODES[1]), synced(NODES[2])];
    let announced = LayoutsStep {
        told: LayoutUpdate::Synced(announcements.clone()),
        news: LayoutDelta {
            heard: announcements,
            raised: vec![(PARTITION, LayoutVersion(2))],
            ..LayoutDelta::default()
        },
        written_at: 22,
    };
    let cleared =
        ClearedStep { partition: PARTITION, entered: Some(LayoutVersion(1)), known_at: 22, cleared: LayoutVersion(0) };
    vec![
        Entry::Record(Record::Layouts(learned)),
        Entry::Record(Record::Layouts(announced)),
        Entry::Record(Record::Cleared(cleared)),
    ]
}

#[test]
fn wrong_fencing_decision_is_reported() {
    let text = forged_report(|entries| {
        entries[REJECTION].rejection().said = FencingRejection::Refused(Refusal::Stale(view(1, 1)))
    });
    assert_contains(
        &text,
        &[
            "record 14: epoch fencing of partition 5 at node 0000000000000001, for row `nphotos`",
            "input     a request under view 1-2 and layout",
            "node state: view 1-1, a role from layout 1 to 1",
            "expected  rejected: the node does not know layout 2",
            "recorded  rejected: the node has seen view 1-1",
        ],
    );
    // A request that should have been rejected was served.
    let text = forged_report(|entries| entries[STEP_READ].replica().fencing.view = view(0, 1));
    assert_contains(&text, &["record 3: the replica", "expected  rejected: Refused(Stale(", "recorded  holds"]);
    let text = forged_report(|entries| {
        entries[STEP_READ].openness().synced = LayoutVersion::default();
        entries.remove(LAYOUT_SNAPSHOT);
    });
    assert_contains(&text, &["record 2: the replica", "expected  rejected: Refused(Entering)"]);
    let text = forged_report(|entries| entries[STEP_READ].replica().fencing.sender_newest = LayoutMark(7));
    assert_contains(&text, &["record 3: the replica", "expected  rejected: OtherLayouts"]);
}

#[test]
fn fencing_state_that_contradicts_the_layouts_is_reported() {
    let mut newer = knowledge();
    newer.learn(second_layout()).unwrap();
    let text = forged_report(|entries| {
        let fencing = &mut entries[STEP_READ].replica().fencing;
        fencing.state = newer.fencing_state(NODES[0], PARTITION);
        fencing.view = view(1, 2);
    });
    assert_contains(
        &text,
        &[
            "expected  according to its layouts: view 1-1, a role from layout 1 to 1",
            "recorded  view 1-2, a role from layout 1 to 1",
        ],
    );
    let text = forged_report(|entries| entries[STEP_READ].openness().synced = LayoutVersion(2));
    assert_contains(&text, &["as received: synced for layout 1", "recorded  synced for layout 2"]);
}

#[test]
fn wrongly_applied_layout_update_is_reported() {
    let text = forged_report(|entries| entries[LEARNED].layouts().news.learned.clear());
    assert_contains(
        &text,
        &[
            "record 15: the layout state of node 0000000000000001",
            "input     layouts 2",
            "expected  layout 2 is new",
            "recorded  nothing new",
        ],
    );
    let text = forged_report(|entries| entries[ANNOUNCED].layouts().news.raised.clear());
    assert_contains(
        &text,
        &[
            "input     2 syncs",
            "partition 5 needs layout 2 and newer",
            "recorded  new: node 0000000000000002 is synced for partition 5 of layout 2",
        ],
    );
    // One of two nodes is not a majority.
    let text = forged_report(|entries| {
        let step = entries[ANNOUNCED].layouts();
        step.told = LayoutUpdate::Synced(vec![synced(NODES[1])]);
        step.news.heard.pop();
    });
    assert_contains(&text, &["recorded  new:", "partition 5 needs layout 2 and newer"]);
    let text = forged_report(|entries| {
        let duplicate = entries[ANNOUNCED].clone();
        entries.insert(CLEARED, duplicate);
        *entries[CLEARED].layouts() =
            LayoutsStep { news: LayoutDelta::default(), written_at: 23, ..entries[CLEARED].layouts().clone() };
    });
    assert_contains(&text, &["input     2 syncs", "expected  a change", "recorded  nothing new"]);
    let text = forged_report(|entries| entries[ANNOUNCED].layouts().written_at = 20);
    assert_contains(&text, &["a position after the last change"]);
}

#[test]
fn partition_dropped_too_early_is_reported() {
    let text = forged_report(|entries| {
        entries[CLEARED].cleared().known_at = 21;
    });
    assert_contains(
        &text,
        &[
            "record 17: the data of node 0000000000000001 in partition 5",
            "can the node drop the rows that it holds since layout 1?",
            "expected  no: they are kept",
        ],
    );
}

#[test]
fn durable_layout_state_must_survive_a_restart() {
    let (entries, _) = valid_trace();
    let snapshot_of = |knowledge: Knowledge, announcements: &[Announcement]| {
        let snapshot = LayoutsKnown { at: 0, knowledge, heard: announcements.iter().copied().collect() };
        Entry::Record(Record::Known(snapshot))
    };
    let mut newer = knowledge();
    newer.learn(second_layout()).unwrap();
    let after_restart = |snapshot: Entry, end: &[Entry]| {
        let before: Vec<Entry> = entries.iter().chain(end).cloned().collect();
        replay([part(1, &before), part(2, &[header(2, 0), snapshot])])
    };
    // The change was not durable before the crash, so it may or may not survive.
    for snapshot in [snapshot_of(knowledge(), &[]), snapshot_of(newer.clone(), &[synced(NODES[1])])] {
        let report = after_restart(snapshot, &[]);
        assert!(report.is_good(), "{report}");
    }
    let text = after_restart(snapshot_of(Knowledge::default(), &[]), &[]).to_string();
    assert_contains(
        &text,
        &["0000000002.trace, record 1", "as it was durable before the crash, or newer: layouts up to 1"],
    );
    // After a clean shutdown, every change must survive.
    let closed = [Entry::Record(Record::Closed)];
    let text = after_restart(snapshot_of(newer, &[synced(NODES[1])]), &closed).to_string();
    assert_contains(&text, &["as it was when the node stopped: layouts up to 2", "recorded  layouts up to 2"]);
    assert!(entries[LAYOUT_SNAPSHOT].clone().layout_snapshot().heard.announcements().next().is_none());
}

#[test]
fn later_part_is_checked_against_its_own_snapshot() {
    let (entries, _) = valid_trace();
    let mut later = vec![header(1, 1), entries[LAYOUT_SNAPSHOT].clone()];
    later.extend(entries[LAYOUT_SNAPSHOT + 1..].iter().cloned());
    let report = replay([part(2, &later)]);
    assert!(report.is_good() && report.tally.doors == 6, "{report}");
    // The snapshot may precede the records of changes that it includes.
    let mut newer = knowledge();
    newer.learn(second_layout()).unwrap();
    *later[1].layout_snapshot() = LayoutsKnown { at: 21, knowledge: newer, heard: AnnouncementSet::default() };
    let report = replay([part(2, &later)]);
    assert!(report.is_good() && report.tally.doors == 0, "{report}");
    // If both trace files are present, the snapshot must equal the result of the recorded changes.
    *later[1].layout_snapshot() =
        LayoutsKnown { heard: [synced(NODES[1])].into_iter().collect(), ..later[1].layout_snapshot().clone() };
    later.truncate(2);
    let report = replay([part(1, &entries), part(2, &later)]);
    assert_contains(&report.to_string(), &["expected  as its changes left it: layouts up to 2"]);
}

#[test]
fn snapshot_after_a_gap_restores_the_layout_state() {
    let (mut entries, _) = valid_trace();
    let lost = Entry::Record(Record::Lost(4));
    entries.insert(LAYOUT_SNAPSHOT + 1, lost);
    let report = replay_single(&entries);
    assert!(report.is_good() && report.tally.doors == 0, "{report}");
    assert_contains(&report.to_string(), &["6 of all these without the node's layout state"]);
    // A snapshot before the gap is discarded, but one after the gap is used.
    let snapshot = entries.remove(LAYOUT_SNAPSHOT);
    entries.insert(LAYOUT_SNAPSHOT + 1, snapshot);
    let report = replay_single(&entries);
    assert!(report.is_good() && report.tally.doors == 6, "{report}");
    assert_contains(&report.to_string(), &["0 of all these without the node's layout state"]);
    // A change that the snapshot includes is skipped, and a later change is checked.
    let mut newer = knowledge();
    newer.learn(second_layout()).unwrap();
    let snapshot = entries[LAYOUT_SNAPSHOT + 1].layout_snapshot();
    (snapshot.at, snapshot.knowledge) = (21, newer);
    let report = replay_single(&entries);
    assert!(report.is_good() && report.tally.layouts == 3, "{report}");
    entries[ANNOUNCED + 1].layouts().news.raised.clear();
    assert_contains(&replay_single(&entries).to_string(), &["partition 5 needs layout 2 and newer"]);
}
