//! Disk scans of a partition's blocks: exclusive access, and how long their results stay valid.

use std::time::Duration;

use trellis_cluster::blocks::presence::{DiskScans, ScanDecision, ScanTotals};
use trellis_spec::layout::Partition;

const HERE: Partition = Partition(1);

const SEVEN: ScanTotals = ScanTotals {
    references: 7,
    blocks: 14,
    bytes: 700,
};

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn scan(scans: &DiskScans, from: u64, to: u64) {
    match scans.try_scan(HERE, at(from)) {
        ScanDecision::Scan(guard) => guard.done(at(to), SEVEN),
        other @ (ScanDecision::Cached(_) | ScanDecision::Busy) => panic!("{other:?}"),
    }
}

#[test]
fn scan_stays_valid_in_proportion_to_its_duration() {
    let scans = DiskScans::default();
    scan(&scans, 10, 12);
    let seen = |now| matches!(scans.try_scan(HERE, at(now)), ScanDecision::Cached(SEVEN));
    assert!(seen(12) && seen(51) && !seen(52));
    let age = |partition, now| scans.age(partition, at(now));
    assert_eq!(
        (age(HERE, 50), age(HERE, 9), age(Partition(2), 50)),
        (at(40), at(0), at(0))
    );
    // The result of an instant scan expires immediately.
    scan(&scans, 60, 60);
    assert!(!seen(60));
}

#[test]
fn scan_is_exclusive_until_its_guard_is_dropped() {
    let scans = DiskScans::default();
    let first = scans.try_scan(HERE, at(1));
    assert!(matches!(scans.try_scan(HERE, at(2)), ScanDecision::Busy));
    assert!(matches!(scans.try_scan(Partition(2), at(2)), ScanDecision::Scan(_)));
    drop(first);
    assert!(matches!(scans.try_scan(HERE, at(3)), ScanDecision::Scan(_)));
}

#[test]
fn invalidated_scan_does_not_store_its_result() {
    let scans = DiskScans::default();
    let ScanDecision::Scan(first) = scans.try_scan(HERE, at(1)) else {
        panic!("no other scan is in progress")
    };
    scans.invalidate(&[HERE]);
    let second = scans.try_scan(HERE, at(2));
    // The invalidated scan neither stores its result nor releases the second scan's guard.
    first.done(at(9), SEVEN);
    assert!(matches!(scans.try_scan(HERE, at(9)), ScanDecision::Busy));
    drop(second);
    assert!(matches!(scans.try_scan(HERE, at(9)), ScanDecision::Scan(_)));
}

#[test]
fn estimated_size_scales_with_the_number_of_references() {
    assert_eq!(
        (SEVEN.now(7), SEVEN.now(8), SEVEN.now(0)),
        ((14, 700), (16, 800), (0, 0))
    );
    assert_eq!(ScanTotals::default().now(3), (0, 0));
}
