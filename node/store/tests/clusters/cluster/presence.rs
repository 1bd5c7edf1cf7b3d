//! Disk scans of a partition's blocks: exclusive access, and how long their results stay valid.

use std::time::Duration;

use trellis_cluster::blocks::presence::listings::{ListedPartition, ListingDecision};
use trellis_cluster::blocks::presence::{DiskScans, ScanDecision, ScanTotals};
use trellis_spec::layout::Partition;

const PARTITION: Partition = Partition(1);

const TOTALS: ScanTotals = ScanTotals { references: 7, blocks: 14, bytes: 700 };

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn scan(scans: &DiskScans, from: u64, to: u64) {
    scan_partition(scans, PARTITION, from, to);
}

fn scan_partition(scans: &DiskScans, partition: Partition, from: u64, to: u64) {
    match scans.try_scan(partition, secs(from)) {
        ScanDecision::Scan(mut guard) => {
            guard.progress.cost = secs(to - from);
            assert!(guard.done(secs(to), TOTALS));
        }
        other @ (ScanDecision::Cached(_) | ScanDecision::Busy) => panic!("{other:?}"),
    }
}

#[test]
fn scan_stays_valid_in_proportion_to_its_duration() {
    let scans = DiskScans::default();
    scan(&scans, 10, 12);
    let is_cached = |now| matches!(scans.try_scan(PARTITION, secs(now)), ScanDecision::Cached(TOTALS));
    assert!(is_cached(12) && is_cached(51) && !is_cached(52));
    let age = |partition, now| scans.age(partition, secs(now));
    assert_eq!((age(PARTITION, 50), age(PARTITION, 9), age(Partition(2), 50)), (secs(40), secs(0), secs(0)));
    // The result of an instant scan expires immediately.
    scan(&scans, 60, 60);
    assert!(!is_cached(60));
}

#[test]
fn scan_stays_valid_in_proportion_to_the_entire_pass() {
    const DAY: u64 = 24 * 3600;
    for (cost, validity) in [(1, 200), (6, DAY), (1000, 200_000), (DAY, 30 * DAY)] {
        let scans = DiskScans::default();
        for number in 0..10 {
            let from = u64::from(number) * cost;
            scan_partition(&scans, Partition(number), from, from + cost);
        }
        let is_valid = |now| scans.is_valid(Partition(0), secs(cost + now));
        assert!(is_valid(validity - 1) && !is_valid(validity), "{cost}");
    }
}

#[test]
fn interrupted_scan_keeps_its_progress_unless_it_is_invalidated() {
    let scans = DiskScans::default();
    let step = || match scans.try_scan(PARTITION, secs(1)) {
        ScanDecision::Scan(mut guard) => {
            guard.progress.totals.blocks += 1;
            (guard.progress.totals.blocks, guard.is_first)
        }
        other @ (ScanDecision::Cached(_) | ScanDecision::Busy) => panic!("{other:?}"),
    };
    assert_eq!([step(), step()], [(1, true), (2, false)]);
    scans.invalidate(&[PARTITION]);
    assert_eq!(step(), (1, false));
}

#[test]
fn scan_is_exclusive_until_its_guard_is_dropped() {
    let scans = DiskScans::default();
    let first = scans.try_scan(PARTITION, secs(1));
    assert!(matches!(scans.try_scan(PARTITION, secs(2)), ScanDecision::Busy));
    assert!(matches!(scans.try_scan(Partition(2), secs(2)), ScanDecision::Scan(_)));
    drop(first);
    assert!(matches!(scans.try_scan(PARTITION, secs(3)), ScanDecision::Scan(_)));
}

#[test]
fn invalidated_scan_does_not_store_its_result() {
    let scans = DiskScans::default();
    let ScanDecision::Scan(first) = scans.try_scan(PARTITION, secs(1)) else { panic!("no other scan is in progress") };
    scans.invalidate(&[PARTITION]);
    let second = scans.try_scan(PARTITION, secs(2));
    // The invalidated scan neither stores its result nor releases the second scan's guard.
    first.done(secs(9), TOTALS);
    assert!(matches!(scans.try_scan(PARTITION, secs(9)), ScanDecision::Busy));
    drop(second);
    assert!(matches!(scans.try_scan(PARTITION, secs(9)), ScanDecision::Scan(_)));
}

#[test]
fn estimated_size_scales_with_the_number_of_references() {
    assert_eq!((TOTALS.scaled_to(7), TOTALS.scaled_to(8), TOTALS.scaled_to(0)), ((14, 700), (16, 800), (0, 0)));
    assert_eq!(ScanTotals::default().scaled_to(3), (0, 0));
}

/// The scans of 256 partitions, which take 7 seconds each and stay valid for a day.
fn scanned_partitions() -> (DiskScans, Vec<Partition>) {
    let scans = DiskScans::default();
    let all = Vec::from_iter((0..256).map(Partition));
    for partition in &all {
        let from = 7 * u64::from(partition.0);
        scan_partition(&scans, *partition, from, from + 7);
    }
    (scans, all)
}

#[test]
fn listing_starts_only_if_several_partitions_need_it_and_omits_those_that_are_invalidated() {
    let (scans, all) = scanned_partitions();
    let decide = |number: usize| scans.decide_listing(all[number], &all, secs(2000));
    scans.invalidate(&all[..3]);
    assert!(matches!(decide(0), ListingDecision::Skip));
    scans.invalidate(&all[..4]);
    assert!(matches!(decide(0), ListingDecision::Start));
    assert!(matches!(decide(1), ListingDecision::Continue));
    scans.invalidate(&all[1..2]);
    scans.finish_listing(all.iter().map(|partition| (*partition, ListedPartition::default())).collect());
    scans.invalidate(&all[2..3]);
    assert!(matches!(decide(0), ListingDecision::Ready(_)));
    assert!(matches!([decide(1), decide(2)], [ListingDecision::Skip, ListingDecision::Skip]));
}

#[test]
fn first_expiry_starts_a_listing_and_other_results_stay_valid_only_while_it_advances() {
    const DAY: u64 = 24 * 3600;
    let (scans, all) = scanned_partitions();
    let decision = scans.decide_listing(all[0], &all, secs(DAY + 7));
    assert!(matches!(decision, ListingDecision::Start));
    let is_valid = || scans.is_valid(all[1], secs(DAY + 2000));
    let wait = scans.wait_for_listing();
    assert!(is_valid());
    drop(wait);
    assert!(!is_valid());
}
