//! When the data that a handover has kept is checked again.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_locks::Mutex;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::quorum::NodeId;

use crate::common::keyspace::PartitionEpoch;
use crate::coordinator::Coordinator;
use crate::inventory::handover::HandoverReport;

/// A check is repeated after this fraction of the time for which data has been kept. A repair usually takes seconds,
/// but a loss can last for years.
const BACKOFF_DIVISOR: u32 = 2;
/// The longest delay is `limits.repair_interval_ms`, or this much for each kept row or reference, which bounds the cost
/// of a large loss.
const DELAY_PER_KEPT: Duration = Duration::from_secs(10);

/// The epochs whose last check has kept data.
#[derive(Default)]
pub(in crate::transition::migration) struct Rechecks(Mutex<Schedule>);

#[derive(Default)]
struct Schedule {
    /// The newest layout, and its members that can supply evidence. Any change makes all checks due.
    circumstances: (LayoutVersion, Vec<NodeId>),
    epochs: BTreeMap<PartitionEpoch, Recheck>,
}

/// The times are monotonic.
struct Recheck {
    kept_since: Duration,
    due_at: Duration,
    report: HandoverReport,
}

impl Schedule {
    fn refresh(&mut self, coordinator: &Coordinator, now: Duration) {
        let snapshot = coordinator.layouts().now();
        let members = snapshot
            .peer
            .knowledge
            .newest()
            .into_iter()
            .flat_map(|newest| &newest.members);
        let available = members
            .map(|member| member.id)
            .filter(|node| coordinator.serves_handover(*node));
        let circumstances = (snapshot.newest(), available.collect());
        if circumstances != self.circumstances {
            self.circumstances = circumstances;
            for recheck in self.epochs.values_mut() {
                (recheck.kept_since, recheck.due_at) = (now, now);
            }
        }
    }
}

impl Rechecks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().epochs.is_empty()
    }

    pub(super) fn last_report(&self, epoch: PartitionEpoch) -> Option<HandoverReport> {
        self.0.lock().epochs.get(&epoch).map(|recheck| recheck.report.clone())
    }

    pub(super) fn is_any_due(&self, coordinator: &Coordinator) -> bool {
        let now = coordinator.env.clock.monotonic();
        let mut schedule = self.0.lock();
        schedule.refresh(coordinator, now);
        schedule.epochs.values().any(|recheck| recheck.due_at <= now)
    }

    /// Discards the schedule of all epochs but these, and removes those from the list that are not due.
    pub(super) fn retain_due(&self, coordinator: &Coordinator, epochs: &mut Vec<PartitionEpoch>) {
        let now = coordinator.env.clock.monotonic();
        let mut schedule = self.0.lock();
        schedule.refresh(coordinator, now);
        schedule.epochs.retain(|epoch, _| epochs.contains(epoch));
        epochs.retain(|epoch| schedule.epochs.get(epoch).is_none_or(|recheck| recheck.due_at <= now));
    }

    /// Records the result of a check, and logs a new loss.
    pub(super) fn record(&self, coordinator: &Coordinator, epoch: PartitionEpoch, report: &HandoverReport) {
        let (now, limits) = (coordinator.env.clock.monotonic(), &coordinator.limits);
        let mut schedule = self.0.lock();
        let previous = schedule.epochs.remove(&epoch);
        if report.is_complete() {
            return;
        }
        let kept = report.needed + report.unidentified;
        if kept > 0
            && previous
                .as_ref()
                .is_none_or(|previous| previous.report.example != report.example)
        {
            tracing::warn!(
                partition = epoch.partition.0,
                kept,
                example = report.example,
                "keeping data that the partition's owners do not have intact; do not erase this node"
            );
        }
        let kept_since = previous.map_or(now, |previous| previous.kept_since);
        let longest = DELAY_PER_KEPT.saturating_mul(u32::try_from(kept).unwrap_or(u32::MAX));
        let delay = ((now - kept_since) / BACKOFF_DIVISOR)
            .min(longest.max(Duration::from_millis(limits.repair_pause_ms)))
            .max(Duration::from_millis(limits.sync_pause_ms));
        let recheck = Recheck {
            kept_since,
            due_at: now + delay,
            report: report.clone(),
        };
        schedule.epochs.insert(epoch, recheck);
    }
}
