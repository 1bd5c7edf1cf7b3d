//! Tests of `health::redundancy`.

use std::collections::BTreeMap;
use trellis_cluster::common::amount::Amount;
use trellis_cluster::health::reason::{Heard, Reason};
use trellis_cluster::health::redundancy::{Redundancy, below, judge, lacks, left_s, missing};
use trellis_cluster::inventory::evidence::Evidence;
use trellis_cluster::layouts::Known;
use trellis_cluster::{Count, Worker, WorkerReport};
use trellis_spec::layout::{Knowledge, Member, initial};
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;

/// Three nodes that hold all of one partition of rows and one of blocks.
fn newest() -> Layout {
    let member = |id: u8| Member {
        id: NodeId(u64::from(id)),
        ..Member::storage([id; 32], [id; 16], format!("zone-{id}"), 1 << 40)
    };
    initial((1..=3).map(member).collect(), 3, 1).unwrap()
}

fn count(rows: u64, bytes: u64, at_us: u64) -> Count {
    let blocks = 0;
    Count {
        amount: Amount { rows, blocks, bytes },
        at_us,
        layout: LayoutVersion(1),
    }
}

fn whole() -> Evidence {
    let held = count(5, 500, 70);
    Evidence {
        layout: LayoutVersion(1),
        partitions: 2,
        whole_until_us: 77,
        held: BTreeMap::from([(Partition(0), held)]),
        ..Evidence::default()
    }
}

fn judged(third: Option<Evidence>) -> Redundancy {
    let known = Known::begin(Peer {
        me: NodeId(1),
        knowledge: Knowledge::of(newest()),
    });
    let two = [(NodeId(1), whole()), (NodeId(2), whole())];
    let nodes = two.into_iter().chain(third.map(|third| (NodeId(3), third))).collect();
    judge(
        &known,
        Heard {
            nodes,
            ..Heard::default()
        },
    )
}

#[test]
fn full_is_said_only_of_what_every_replica_has_seen_since_anything_happened() {
    assert_eq!(judged(Some(whole())).full_until_us, Some(77));
    let outdated = Evidence {
        outdated: vec![Partition(0)],
        comparison_left_s: Some(9),
        ..whole()
    };
    let told = judged(Some(outdated));
    assert_eq!((told.full_until_us, told.left_s()), (None, Some(9)));
    assert_eq!((told.lacks[0].why, told.outdated), (Reason::Outdated, 1));
    let behind = Evidence {
        layout: LayoutVersion(0),
        ..whole()
    };
    let told = judged(Some(behind));
    assert_eq!((told.full_until_us, told.left_s()), (None, None));
    let mut away = judged(None);
    assert_eq!((away.full_until_us, away.worst_missing, away.below.len()), (None, 1, 2));
    let missing = away.lacks.pop().unwrap().missing;
    assert_eq!(
        (missing.at_least.rows, missing.at_most.bytes, missing.uncounted),
        (0, 500, 1)
    );
}

#[test]
fn what_nobody_has_any_more_and_who_never_serves_again_is_said() {
    let lost = Evidence {
        lost: BTreeMap::from([(Partition(0), 3)]),
        ..whole()
    };
    let told = judged(Some(lost));
    let [lack] = &told.lacks[..] else { panic!("{told:?}") };
    assert_eq!(
        (lack.why, lack.missing.at_least.blocks, lack.left_s),
        (Reason::Lost, 3, None)
    );
    let old = Evidence {
        is_old_copy: true,
        ..whole()
    };
    let told = judged(Some(old));
    assert_eq!((told.lacks[0].why, told.full_until_us), (Reason::OldCopy, None));
}

#[test]
fn who_syncs_lacks_at_least_what_others_hold_more() {
    let held = count(2, 120, 71);
    let syncing = Evidence {
        unsynced: vec![Partition(0)],
        held: BTreeMap::from([(Partition(0), held)]),
        sync: Some(WorkerReport {
            seconds_left: Some(30),
            ..WorkerReport::idle(Worker::Migration)
        }),
        comparison_left_s: Some(2),
        ..whole()
    };
    let told = judged(Some(syncing.clone()));
    let [lack] = &told.lacks[..] else { panic!("{told:?}") };
    assert_eq!((lack.why, lack.partitions, lack.left_s), (Reason::Syncing, 1, Some(32)));
    assert_eq!((lack.missing.at_least.rows, lack.missing.at_least.bytes), (3, 380));
    assert_eq!(told.missing().at_most.rows, 5);
    // Others counted later: it may have been told of what they found more.
    let earlier = Evidence {
        held: BTreeMap::from([(Partition(0), count(2, 120, 69))]),
        ..syncing
    };
    assert_eq!(judged(Some(earlier)).missing().at_least, Amount::default());
}
