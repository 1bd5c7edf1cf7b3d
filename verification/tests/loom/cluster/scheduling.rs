//! The scheduling of background checks of a partition (the unit of data placement): checks are exclusive, and changes
//! that arrive during a check cause another one.

use std::sync::Arc;
use std::time::Duration;

use loom::future::block_on;
use trellis_spec::layout::Partition;

use super::due::{Due, Priority};
use super::presence::{DiskScans, ScanDecision, ScanTotals};
use crate::sync::{AtomicU64, Ordering};
use crate::{explore, spawn};

const PARTITION: Partition = Partition(7);

/// The state of a partition, the state that the last check observed, and the number of checks in progress.
#[derive(Default)]
struct Probe {
    state: AtomicU64,
    observed: AtomicU64,
    in_progress: AtomicU64,
}

impl Probe {
    /// The loop of each `Comparison` task.
    fn check_due(&self, due: &Due) {
        while let Some(claim) = due.take() {
            assert_eq!(self.in_progress.fetch_add(1, Ordering::SeqCst), 0, "two workers check concurrently");
            self.observed.store(self.state.load(Ordering::SeqCst), Ordering::SeqCst);
            self.in_progress.fetch_sub(1, Ordering::SeqCst);
            drop(claim);
        }
    }
}

/// This test detects the following bugs: giving a partition to two workers; losing a partition that became due again
/// while it was being checked.
#[test]
fn partition_is_checked_exclusively_and_again_after_a_fault() {
    explore(3, || {
        let due = Arc::new(Due::default());
        let probe = Arc::new(Probe::default());
        due.add([PARTITION], Priority::Routine);
        let workers = [(); 2].map(|()| {
            let due = due.clone();
            let probe = probe.clone();
            spawn(move || probe.check_due(&due))
        });
        probe.state.store(1, Ordering::SeqCst);
        due.add([PARTITION], Priority::Urgent);
        workers.into_iter().for_each(|worker| worker.join().unwrap());
        probe.check_due(&due);
        assert_eq!(probe.observed.load(Ordering::SeqCst), 1);
    });
}

/// This test detects the following bugs: waking a worker before the partition is queued; losing a partition that became
/// due again during its check.
#[test]
fn waiting_worker_is_woken_when_a_partition_is_due() {
    explore(3, || {
        let due = Arc::new(Due::default());
        let probe = Arc::new(Probe::default());
        let notifiers = [1, 2].map(|bit| {
            let due = due.clone();
            let probe = probe.clone();
            spawn(move || {
                probe.state.fetch_or(bit, Ordering::SeqCst);
                due.add([PARTITION], Priority::Urgent);
            })
        });
        while probe.observed.load(Ordering::SeqCst) != 3 {
            block_on(due.added());
            probe.check_due(&due);
        }
        notifiers.into_iter().for_each(|notifier| notifier.join().unwrap());
    });
}

/// Scans the partition. A scan of the old state takes 2 s and is cached until 42 s. A scan of the new state takes 1 s
/// and is cached until 21 s.
fn scan(scans: &DiskScans, state: &AtomicU64) {
    if let ScanDecision::Scan(mut in_progress) = scans.try_scan(PARTITION, Duration::ZERO) {
        let observed_state = state.load(Ordering::SeqCst);
        in_progress.progress.cost = Duration::from_secs(3 - observed_state);
        in_progress.done(Duration::from_secs(3 - observed_state), ScanTotals::default());
    }
}

/// This test detects the following bugs: an invalidation that misses the scan in progress; a scan that stores its
/// result in place of a later scan.
#[test]
fn scan_from_before_an_invalidation_is_not_cached() {
    explore(3, || {
        let scans = Arc::new(DiskScans::default());
        let state = Arc::new(AtomicU64::new(1));
        let invalidator = {
            let scans = scans.clone();
            let state = state.clone();
            spawn(move || {
                state.store(2, Ordering::SeqCst);
                scans.invalidate(&[PARTITION]);
                scan(&scans, &state);
            })
        };
        scan(&scans, &state);
        invalidator.join().unwrap();
        match scans.try_scan(PARTITION, Duration::from_secs(30)) {
            ScanDecision::Cached(_) => panic!("the outdated scan was cached"),
            ScanDecision::Scan(_) => {}
            ScanDecision::Busy => panic!("the partition is claimed, but no scan is running"),
        }
    });
}
