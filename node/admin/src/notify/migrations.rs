//! Determines which nodes make progress with a migration, by comparing their reports between rounds.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_cluster::{Amount, ReplicaReport, WorkerError, WorkerState};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::quorum::NodeId;

/// How long a sync may run without progress and without an error. A block takes 7 minutes at the lowest bandwidth limit.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(1800);

/// The last progress of each node.
#[derive(Default)]
pub(super) struct Migrations(BTreeMap<NodeId, Checkpoint>);

/// The state of a node's sync at one time.
struct Checkpoint {
    at: Duration,
    layout: LayoutVersion,
    unsynced_count: usize,
    copied: Amount,
    last_error: Option<WorkerError>,
}

impl Checkpoint {
    fn of(report: &ReplicaReport, at: Duration) -> Self {
        let sync = report.sync.as_ref();
        Checkpoint {
            at,
            layout: report.layout,
            unsynced_count: report.unsynced.len(),
            copied: sync.map(|sync| sync.done).unwrap_or_default(),
            last_error: sync.and_then(|sync| sync.last_error.clone()),
        }
    }

    fn is_ahead_of(&self, earlier: &Checkpoint) -> bool {
        // Each retry counts from zero, so a lower amount is progress too.
        let has_copied = self.copied != earlier.copied && self.copied != Amount::default();
        has_copied || self.layout != earlier.layout || self.unsynced_count < earlier.unsynced_count
    }
}

impl Migrations {
    /// Records the report of a node at this monotonic time. Returns whether the node has copied data since its previous
    /// report, or is waiting for a transfer that has not failed.
    pub(super) fn observe(&mut self, node: NodeId, report: &ReplicaReport, now: Duration) -> bool {
        let current = Checkpoint::of(report, now);
        let last = self.0.entry(node).or_insert_with(|| Checkpoint::of(report, now));
        if current.is_ahead_of(last) {
            *last = current;
            return true;
        }
        let is_working = (report.sync.as_ref()).is_some_and(|sync| sync.state == WorkerState::Working);
        is_working && current.last_error == last.last_error && now.saturating_sub(last.at) < TRANSFER_TIME_MAX
    }
}

#[cfg(test)]
mod tests {
    use trellis_cluster::{Job, WorkerReport};
    use trellis_spec::layout::Partition;

    use super::*;

    /// The report of a running sync that has copied these bytes, and last failed at this time.
    fn report(copied_bytes: u64, failed_ms: Option<u64>) -> ReplicaReport {
        let error = |at_ms| WorkerError { what: "no quorum".to_owned(), at_ms };
        ReplicaReport {
            unsynced: vec![Partition(0), Partition(1)],
            sync: Some(WorkerReport {
                state: WorkerState::Working,
                done: Amount { bytes: copied_bytes, ..Amount::default() },
                last_error: failed_ms.map(error),
                ..WorkerReport::idle(Job::Migration)
            }),
            ..ReplicaReport::default()
        }
    }

    /// Observes one report per minute.
    fn observe(reports: &[ReplicaReport]) -> Vec<bool> {
        let mut migrations = Migrations::default();
        let observe = |(report, minute)| migrations.observe(NodeId(1), report, Duration::from_secs(60 * minute));
        reports.iter().zip(0_u64..).map(observe).collect()
    }

    #[test]
    fn slow_transfer_counts_as_progress_but_a_hanging_one_does_not() {
        let slow: Vec<_> = (0..120).map(|minute| report(minute / 20, None)).collect();
        assert_eq!(observe(&slow), [true; 120]);
        let hanging = observe(&vec![report(5, None); 32]);
        assert_eq!(hanging[29..], [true, false, false]);
    }

    #[test]
    fn retries_count_as_progress_only_if_they_copy_data_or_finish_a_partition() {
        let mut finished_one = report(0, Some(5));
        finished_one.unsynced.pop();
        let reports = [
            report(9, None),
            report(0, Some(1)),
            report(0, Some(2)),
            report(3, Some(3)),
            report(0, Some(4)),
            finished_one,
        ];
        assert_eq!(observe(&reports), [true, false, false, true, false, true]);
    }

    #[test]
    fn sync_that_does_not_run_makes_no_progress() {
        let mut paused = report(9, Some(1));
        paused.sync.as_mut().unwrap().state = WorkerState::Paused;
        assert_eq!(observe(&[paused.clone(), paused]), [false, false]);
        assert_eq!(observe(&[ReplicaReport::default()]), [false]);
    }
}
