//! The state of this node's background workers.

use crate::coordinator::Coordinator;
use crate::inventory::workers::{Worker, WorkerReport, WorkerState};

/// Returns one report per background worker.
pub fn worker_reports(coordinator: &Coordinator) -> Vec<WorkerReport> {
    let repairs = coordinator.replica.repairs();
    let mut reports = repairs.workers.report(&coordinator.env);
    // Anti-entropy repair counts as working between two rounds if partitions are already due.
    let is_due = !repairs.due.is_empty();
    let is_starting =
        |report: &&mut WorkerReport| is_due && report.worker == Worker::Comparison && report.state == WorkerState::Idle;
    reports
        .iter_mut()
        .filter(is_starting)
        .for_each(|report| report.state = WorkerState::Working);
    reports
}
