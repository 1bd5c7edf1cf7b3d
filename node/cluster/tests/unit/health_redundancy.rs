//! Tests of `health::redundancy`.

use std::collections::BTreeMap;

use trellis_cluster::common::amount::Amount;
use trellis_cluster::health::reason::{NodeReports, Reason};
use trellis_cluster::health::redundancy::{Redundancy, combine_reports};
use trellis_cluster::inventory::repair_state::ReplicaReport;
use trellis_cluster::layouts::LayoutSnapshot;
use trellis_cluster::{Count, Job, WorkerReport, WorkerState};
use trellis_spec::layout::{Knowledge, Layout, LayoutVersion, Member, Partition, initial};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;

/// A layout in which three nodes replicate one partition of rows and one of blocks.
fn newest() -> Layout {
    let member = |id: u8| Member {
        id: NodeId(u64::from(id)),
        ..Member::storage([id; 32], [id; 16], format!("zone-{id}"), 1 << 40)
    };
    initial((1..=3).map(member).collect(), 3, 1).unwrap()
}

fn count(rows: u64, bytes: u64, at_us: u64) -> Count {
    let blocks = 0;
    Count { amount: Amount { rows, blocks, bytes }, at_us, layout: LayoutVersion(1) }
}

fn in_sync() -> ReplicaReport {
    let size = count(5, 500, 70);
    ReplicaReport {
        layout: LayoutVersion(1),
        partitions: 2,
        complete_until_us: 77,
        held: BTreeMap::from([(Partition(0), size)]),
        ..ReplicaReport::default()
    }
}

/// Assesses a cluster in which two nodes are in sync, and the third has sent this report.
fn assess_with_third(third: Option<ReplicaReport>) -> Redundancy {
    let snapshot = LayoutSnapshot::begin(Peer { me: NodeId(1), knowledge: Knowledge::of(newest()) });
    let in_sync_nodes = [(NodeId(1), in_sync()), (NodeId(2), in_sync())];
    let nodes = in_sync_nodes.into_iter().chain(third.map(|third| (NodeId(3), third))).collect();
    combine_reports(&snapshot, NodeReports { nodes, ..NodeReports::default() })
}

#[test]
fn full_redundancy_needs_a_current_report_from_every_replica() {
    assert_eq!(assess_with_third(Some(in_sync())).full_until_us, Some(77));
    let outdated = ReplicaReport { outdated: vec![Partition(0)], comparison_left_s: Some(9), ..in_sync() };
    let report = assess_with_third(Some(outdated));
    assert_eq!((report.full_until_us, report.seconds_left()), (None, Some(9)));
    assert_eq!((report.lacks[0].why, report.outdated), (Reason::Outdated, 1));
    let behind = ReplicaReport { layout: LayoutVersion(0), ..in_sync() };
    let report = assess_with_third(Some(behind));
    assert_eq!((report.full_until_us, report.seconds_left()), (None, None));
    let mut offline = assess_with_third(None);
    assert_eq!((offline.full_until_us, offline.worst_missing, offline.below.len()), (None, 1, 2));
    let missing = offline.lacks.pop().unwrap().missing;
    assert_eq!((missing.at_least.rows, missing.at_most.bytes, missing.uncounted), (0, 500, 1));
}

#[test]
fn lost_blocks_and_stale_copies_are_reported() {
    let lost = ReplicaReport { lost: BTreeMap::from([(Partition(0), 3)]), ..in_sync() };
    let report = assess_with_third(Some(lost));
    let [group] = &report.lacks[..] else { panic!("{report:?}") };
    assert_eq!((group.why, group.missing.at_least.blocks, group.left_s), (Reason::Lost, 3, None));
    let old = ReplicaReport { is_old_copy: true, ..in_sync() };
    let report = assess_with_third(Some(old));
    assert_eq!((report.lacks[0].why, report.full_until_us), (Reason::OldCopy, None));
}

#[test]
fn syncing_node_is_missing_at_least_the_difference_to_its_peers() {
    let size = count(2, 120, 71);
    let syncing = ReplicaReport {
        unsynced: vec![Partition(0)],
        doubtful: vec![Partition(0)],
        held: BTreeMap::from([(Partition(0), size)]),
        sync: Some(WorkerReport { seconds_left: Some(30), ..WorkerReport::idle(Job::Migration) }),
        comparison_left_s: Some(2),
        ..in_sync()
    };
    let report = assess_with_third(Some(syncing.clone()));
    let [group] = &report.lacks[..] else { panic!("{report:?}") };
    assert_eq!((group.why, group.partitions, group.left_s), (Reason::Syncing, 1, Some(32)));
    assert_eq!((group.missing.at_least.rows, group.missing.at_least.bytes), (3, 380));
    assert_eq!(report.missing().at_most.rows, 5);
    // The other nodes counted later, so this node may have received their additional rows since its own count.
    let earlier = ReplicaReport { held: BTreeMap::from([(Partition(0), count(2, 120, 69))]), ..syncing };
    assert_eq!(assess_with_third(Some(earlier)).missing().at_least, Amount::default());
}

#[test]
fn outdated_replica_is_missing_at_most_what_the_others_have_added() {
    let at_most = |own_count| {
        let outdated = ReplicaReport {
            outdated: vec![Partition(0)],
            held: BTreeMap::from([(Partition(0), own_count)]),
            ..in_sync()
        };
        assess_with_third(Some(outdated)).missing().at_most
    };
    assert_eq!(at_most(count(5, 500, 60)), Amount::default());
    assert_eq!(at_most(count(4, 380, 60)), count(1, 120, 0).amount);
}

#[test]
fn intact_replica_is_reported_as_syncing_only_if_its_sync_fails() {
    let assess = |state| {
        let sync = WorkerReport { state, ..WorkerReport::idle(Job::Migration) };
        let report =
            assess_with_third(Some(ReplicaReport { unsynced: vec![Partition(0)], sync: Some(sync), ..in_sync() }));
        (report.lacks[0].why, report.worst_missing)
    };
    assert_eq!(assess(WorkerState::Working), (Reason::Outdated, 0));
    assert_eq!(assess(WorkerState::Paused), (Reason::Syncing, 1));
}
