//! When the data that a handover has kept is checked again, by the rule for [retries](crate::inventory::retries).

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_locks::Mutex;

use super::report::HandoverReport;
use crate::common::keyspace::PartitionEpoch;
use crate::coordinator::Coordinator;
use crate::inventory::retries::{Attempt, Backoff, Cause};

/// The epochs whose last check has kept data.
#[derive(Default)]
pub(super) struct Rechecks(Mutex<BTreeMap<PartitionEpoch, Recheck>>);

struct Recheck {
    backoff: Backoff,
    report: HandoverReport,
}

impl Rechecks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(super) fn last_report(&self, epoch: PartitionEpoch) -> Option<HandoverReport> {
        self.0.lock().get(&epoch).map(|recheck| recheck.report.clone())
    }

    pub(super) fn is_any_due(&self, coordinator: &Coordinator) -> bool {
        let attempt = coordinator.attempt();
        self.0.lock().values().any(|recheck| recheck.backoff.allows(&attempt))
    }

    /// Discards the schedule of all epochs but these, and removes those from the list that are not due.
    pub(super) fn retain_due(&self, coordinator: &Coordinator, epochs: &mut Vec<PartitionEpoch>) {
        let attempt = coordinator.attempt();
        let mut rechecks = self.0.lock();
        rechecks.retain(|epoch, _| epochs.contains(epoch));
        epochs.retain(|epoch| {
            rechecks
                .get(epoch)
                .is_none_or(|recheck| recheck.backoff.allows(&attempt))
        });
    }

    /// Records the result of a check that has ended at `now`, and logs a new loss.
    pub(super) fn record(&self, epoch: PartitionEpoch, attempt: Attempt, report: &HandoverReport, now: Duration) {
        let mut rechecks = self.0.lock();
        let previous = rechecks.remove(&epoch);
        if report.is_complete() {
            return;
        }
        let kept = report.needed + report.unidentified;
        let is_new = (previous.as_ref()).is_none_or(|previous| previous.report.example != report.example);
        if kept > 0 && is_new {
            tracing::warn!(
                partition = epoch.partition.0,
                kept,
                example = report.example,
                "keeping data that the partition's owners do not have intact; do not erase this node"
            );
        }
        let previous = previous.map(|previous| previous.backoff);
        let recheck = Recheck {
            backoff: attempt.failed(previous.as_ref(), Cause::Unknown, now),
            report: report.clone(),
        };
        rechecks.insert(epoch, recheck);
    }
}
