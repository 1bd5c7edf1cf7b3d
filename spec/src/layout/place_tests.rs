//! Tests of the placement of layouts with an erasure code or a witness.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;

use super::assign::{AssignError, Role, Violation, ZoneRedundancy};
use super::{Layout, LayoutRequirements, Member, Partition, first, successor};
use crate::quorum::NodeId;
use crate::share::{Code, Share};

const TIB: u64 = 1 << 40;

/// A node of 1 TiB in the zone of that letter. The node in zone `w` is a small witness.
fn member(id: u64, zone: char) -> Member {
    let mut member = Member::test(id, &zone.to_string());
    let capacity_bytes = if zone == 'w' { 1 } else { TIB };
    member.role = Role::Storage { capacity_bytes };
    member.set_witness(zone == 'w');
    member
}

fn cluster(zones: &str, code: Option<Code>) -> LayoutRequirements {
    let mut requirements = LayoutRequirements {
        members: (1..).zip(zones.chars()).map(|(id, zone)| member(id, zone)).collect(),
        replication_factor: code.map_or(3, Code::width),
        redundancy: ZoneRedundancy::Maximum,
    };
    requirements.set_code(code);
    requirements
}

fn next(before: &Layout, change: impl FnOnce(&mut LayoutRequirements)) -> Layout {
    let mut requirements = before.requirements();
    change(&mut requirements);
    let next = successor(before, requirements, BTreeMap::new()).unwrap();
    assert_eq!(next.check(Some(before)), Ok(()));
    next
}

#[test]
fn new_code_spreads_every_slot_over_all_nodes() {
    for code in Code::ALL {
        let width = usize::from(code.width());
        let layout = first(cluster(&"abcdef"[..width], Some(code)), 64).unwrap();
        assert_eq!((layout.code(), layout.check(None)), (Some(code), Ok(())));
        for slot in 0..width {
            let count = layout.assignment.iter().filter(|entry| entry[slot] == 0).count();
            assert!(count.abs_diff(64 / width) <= 1, "{code}: slot {slot} in {count} partitions");
        }
    }
}

#[test]
fn replacement_takes_the_free_slot_and_inherits_the_code() {
    let before = first(cluster("abc", Some(Code::TwoOne)), 8).unwrap();
    let mut after = next(&before, |requirements| requirements.members[2] = member(0, 'c'));
    for partition in before.partitions() {
        let shares = |layout: &Layout, ids: [u64; 3]| ids.map(|id| layout.share(NodeId(id), partition));
        assert_eq!(shares(&after, [1, 2, 0]), shares(&before, [1, 2, 3]));
    }
    after.assignment[5].swap(0, 1);
    assert_eq!(after.check(Some(&before)), Err(Violation::Moves(Partition(5))));
}

#[test]
fn another_replication_factor_removes_every_trace_of_the_code() {
    let before = first(cluster("abc", Some(Code::TwoOne)), 8).unwrap();
    let after = next(&before, |requirements| requirements.replication_factor = 2);
    assert_eq!(after.members, cluster("abc", None).members);
    assert!(after.assignment.iter().all(|entry| entry.is_sorted()));
}

#[test]
fn zone_holds_at_most_m_slots_whenever_that_is_possible() {
    let cases = [
        (Code::TwoOne, "aaaabc", true),
        (Code::TwoTwo, "aaaaaabb", true),
        (Code::ThreeTwo, "aaaaabbc", true),
        (Code::FourTwo, "aaaaabbcd", true),
        (Code::TwoOne, "aab", false),
        (Code::FourTwo, "aaabbc", false),
    ];
    for (code, zones, is_possible) in cases {
        for redundancy in [ZoneRedundancy::Maximum, ZoneRedundancy::AtLeast(1), ZoneRedundancy::AtLeast(2)] {
            let coded = LayoutRequirements { redundancy, ..cluster(zones, Some(code)) };
            let copies = first(cluster(zones, None), 16).unwrap();
            let converted = next(&copies, |requirements| *requirements = coded.clone());
            for layout in [first(coded, 16).unwrap(), converted] {
                assert_eq!(layout.zones_beyond_parity().is_empty(), is_possible, "{code} on {zones}");
            }
        }
    }
}

#[test]
fn witness_is_in_every_partition_and_does_not_limit_the_capacity() {
    let mut layout = first(cluster("aawbb", None), 16).unwrap();
    assert_eq!((layout.usable_bytes(), layout.check(None)), (2 * TIB, Ok(())));
    for entry in &layout.assignment {
        assert!(matches!(entry[..], [0 | 1, 2, 3 | 4]), "{entry:?}");
    }
    assert_eq!(layout.share(NodeId(3), Partition(0)), Some(Share::Nothing));
    layout.assignment[1].remove(1);
    assert_eq!(layout.check(None), Err(Violation::Replicas(Partition(1))));
}

#[test]
fn witness_holds_nothing_with_fewer_than_three_replicas() {
    let before = first(cluster("awb", None), 4).unwrap();
    let after = next(&before, |requirements| requirements.replication_factor = 2);
    assert!(!after.has_shares() && after.assignment.iter().all(|entry| entry[..] == [0, 2]));
    assert_eq!(next(&after, |requirements| requirements.replication_factor = 3).assignment, before.assignment);
}

#[test]
fn witness_is_neither_left_out_nor_assigned_a_barred_partition() {
    let layout = first(cluster("aawbb", None), 4).unwrap();
    let requirements = layout.requirements().without_offline(|node| node == NodeId(3));
    assert_eq!(requirements, layout.requirements());
    let barred = BTreeMap::from([(Partition(2), BTreeSet::from([NodeId(3)]))]);
    assert_eq!(successor(&layout, requirements, barred), Err(AssignError::Stuck(Partition(2))));
}
