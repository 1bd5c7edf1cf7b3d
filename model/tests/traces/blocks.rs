//! Valid and forged traces of block operations.
//!
//! `docs/design/blocks.md` describes references, their owners (the rows of objects) and *marks*, which record that a
//! block has lost its last reference. In a *pull*, a new replica copies the references of a partition.

use trellis_spec::block::{
    self, Data, DropOutcome, InquirySubject, Mark, StorePayload, StoreReply, StoreStep, UploadVerdict,
};
use trellis_spec::quorum::Verdict;
use trellis_spec::row::{Address, Block, BlockName, BlockReference, Placement, Upload, UploadState, VersionId};
use trellis_spec::trace::{
    DeleteStep, PlaceRun, PlacingStatus, PullEvent, PullRun, Release, ReleaseStep, StoreEvent, StoreRun,
    UploadVerdictStep,
};

use super::*;

const PARTITION: Partition = Partition(9);
const NAME: BlockName = BlockName([0xab; 32]);

fn version(number: u8) -> VersionId {
    VersionId([number; 16])
}

fn reference(number: u8) -> BlockReference {
    BlockReference { block: NAME, owner: owner(), version: version(number), until: 50 }
}

fn owner() -> Address {
    Address { placement: Placement::System, key: b"nphotos".to_vec() }
}

fn block_store(number: u8, payload: StorePayload) -> Entry {
    let first = StoreEvent::Done(StoreStep::Refer);
    let second = match payload {
        StorePayload::Data => StoreEvent::Done(StoreStep::Fill),
        StorePayload::Nothing => StoreEvent::Looked(Data::Verified),
    };
    Entry::Record(Record::Kept(StoreRun {
        partition: PARTITION,
        block: NAME,
        version: version(number),
        brought: payload,
        events: vec![first, second, StoreEvent::Replied(StoreReply::Both)],
    }))
}

fn released(number: u8, others: bool, dropped: DropOutcome) -> Entry {
    Entry::Record(Record::Released(ReleaseStep {
        partition: PARTITION,
        reference: reference(number),
        why: Release::Dead(InquirySubject { owner: owner(), version: version(number), until: 50 }),
        others,
        now_us: 1000,
        dropped,
    }))
}

fn deleted(now_us: u64, references: block::ReferenceState, may_delete: bool) -> Entry {
    Entry::Record(Record::Deleted(DeleteStep {
        partition: PARTITION,
        block: NAME,
        held: references,
        now_us,
        grace_us: 500,
        may_go: may_delete,
    }))
}

fn placed() -> Entry {
    let status = |verdict| PlacingStatus { verdict, needs_data: false };
    Entry::Record(Record::Placed(PlaceRun {
        partition: PARTITION,
        view: View::default(),
        block: Block { name: NAME, length: 7 },
        sets: ReplicaSets::new(vec![NODES.to_vec()]),
        events: vec![
            (NODES[1], StoreReply::Both, status(Verdict::Pending)),
            (NODES[0], StoreReply::Both, status(Verdict::Reached)),
        ],
    }))
}

fn pulled() -> Entry {
    let reported = |data| vec![(NAME, version(1), data)];
    Entry::Record(Record::Pulled(PullRun {
        partition: PARTITION,
        view: View::default(),
        sources: ReplicaSets::new(vec![NODES.to_vec()]),
        events: vec![
            PullEvent::Pulled(NODES[1], reported(Data::Absent), false),
            PullEvent::Pulled(NODES[2], reported(Data::Verified), true),
            PullEvent::Judged(Vec::new(), true),
        ],
    }))
}

const FIRST: usize = 1;
const SECOND: usize = 2;
const RELEASED: usize = 4;
const LAST: usize = 5;
const DELETED: usize = 6;
const PULLED: usize = 7;
const UPLOAD_VERDICT: usize = 8;

/// The lifecycle of a block that two versions reference, followed by a pull and an aborted upload.
fn lifecycle() -> Vec<Entry> {
    let mark = Mark { since_us: 1000 };
    let upload = Upload {
        initiated_ms: 0,
        initiator: String::new(),
        headers: Default::default(),
        state: UploadState::Aborted,
        until: 50,
    };
    let verdict = UploadVerdictStep { key: b"u".to_vec(), upload, fate: UploadVerdict::UpToObject(50) };
    vec![
        header(1, 0),
        block_store(1, StorePayload::Data),
        block_store(2, StorePayload::Nothing),
        placed(),
        released(1, true, DropOutcome::Gone),
        released(2, false, DropOutcome::Replaced(mark)),
        deleted(1500, block::ReferenceState::Marked(mark), true),
        pulled(),
        Entry::Record(Record::Fate(verdict)),
    ]
}

fn forged_lifecycle_report(forge: impl FnOnce(&mut Vec<Entry>)) -> String {
    forged_report_of(lifecycle(), forge)
}

#[test]
fn valid_block_lifecycle_replays() {
    let report = replay_single(&lifecycle());
    assert!(report.is_good(), "{report}");
    assert_eq!((report.tally.blocks, report.tally.told), (8, 6 + 2 + 3));
}

#[test]
fn wrong_block_store_or_placement_is_reported() {
    let text = forged_lifecycle_report(|entries| entries[FIRST].block_store().events.swap(0, 1));
    assert_contains(
        &text,
        &[
            "record 1: the store of block abababababababab in partition 9 at node 0000000000000001",
            "input     store the attached data",
            "expected  first the reference",
            "recorded  the data was written",
        ],
    );
    let text = forged_lifecycle_report(|entries| _ = entries[SECOND].block_store().events.remove(1));
    assert_contains(&text, &["expected  first a check of the data", "recorded  both are on disk"]);
    let text = forged_lifecycle_report(|entries| entries[3].placed().events[0].2.verdict = Verdict::Reached);
    assert_contains(
        &text,
        &[
            "the placement of block abababababababab",
            "input     node 0000000000000002 replies: both are on disk",
            "expected  more replies are needed",
            "recorded  it is stored",
        ],
    );
    let text = forged_lifecycle_report(|entries| entries[3].placed().events[1].0 = NODES[1]);
    assert_contains(&text, &["exactly one reply from each replica"]);
}

#[test]
fn reference_dropped_too_early_is_reported() {
    let text = forged_lifecycle_report(|entries| {
        entries[RELEASED] = released(1, false, DropOutcome::Replaced(Mark { since_us: 1000 }))
    });
    assert_contains(
        &text,
        &[
            "drop the reference of 01010101? version 01010101, proposed until 50, is dead; no others",
            "expected  another reference: that of 02020202",
        ],
    );
    let text = forged_lifecycle_report(|entries| entries[RELEASED].released().reference.until = 51);
    assert_contains(&text, &["expected  it is kept", "recorded  it is deleted"]);
    let text = forged_lifecycle_report(|entries| entries[LAST].released().dropped = DropOutcome::Gone);
    assert_contains(&text, &["expected  it is deleted, and a mark of 1000 µs takes its place"]);
    let mut leaving = lifecycle();
    leaving[LAST].released().why = Release::Left;
    assert!(replay_single(&leaving).is_good(), "a node that leaves needs no proof");
}

#[test]
fn block_deleted_too_early_is_reported() {
    let text = forged_lifecycle_report(|entries| entries[DELETED].deleted().now_us = 1499);
    assert_contains(
        &text,
        &[
            "can the data be deleted at 1499 µs, 500 µs after the mark? unreferenced since 1000 µs",
            "expected  it is kept",
            "recorded  it can be deleted",
        ],
    );
    let text = forged_lifecycle_report(|entries| _ = entries.remove(LAST));
    assert_contains(&text, &["expected  it is referenced", "recorded  unreferenced since 1000 µs"]);
    let older = Mark { since_us: 1 };
    let text =
        forged_lifecycle_report(|entries| entries[DELETED].deleted().held = block::ReferenceState::Marked(older));
    assert_contains(&text, &["expected  unreferenced since 1000 µs", "recorded  unreferenced since 1 µs"]);
    // After a crash, the replay cannot know which changes were undone.
    let mut entries = lifecycle();
    entries.truncate(LAST + 1);
    let next = [header(2, 0), deleted(1500, block::ReferenceState::Referenced, false)];
    let report = replay([part(1, &entries), part(2, &next)]);
    assert!(report.is_good(), "{report}");
    entries.push(Entry::Record(Record::Closed));
    let report = replay([part(1, &entries), part(2, &next)]);
    assert_contains(&report.to_string(), &["expected  unreferenced since 1000 µs"]);
}

#[test]
fn wrong_pull_or_upload_decision_is_reported() {
    let text = forged_lifecycle_report(|entries| {
        entries[PULLED].pulled().events[0] = PullEvent::Pulled(NODES[1], Vec::new(), true);
    });
    assert_contains(
        &text,
        &[
            "a pull of the references of partition 9 at node 0000000000000001",
            "input     node 0000000000000002 reports 0 references",
            "expected  more are needed",
            "recorded  enough have replied",
        ],
    );
    let text =
        forged_lifecycle_report(|entries| entries[PULLED].pulled().events[2] = PullEvent::Judged(vec![NAME], true));
    assert_contains(&text, &["all was fetched except 1 blocks", "expected  something is missing"]);
    let text = forged_lifecycle_report(|entries| {
        entries[UPLOAD_VERDICT].upload_verdict().fate = UploadVerdict::UpToObject(0);
    });
    assert_contains(&text, &["the collector at node", "expected  UpToObject(50)", "recorded  UpToObject(0)"]);
}
