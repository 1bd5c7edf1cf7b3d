//! The state of this node's background workers.

use crate::coordinator::Coordinator;
use crate::inventory::workers::{Worker, WorkerReport, WorkerState};

/// Returns one report per background worker.
pub fn worker_reports(coordinator: &Coordinator) -> Vec<WorkerReport> {
    let repairs = coordinator.replica.repairs();
    let mut reports = repairs.workers.report(&coordinator.env);
    // Between two runs there may be something to do already.
    let is_due = repairs.due.len() > 0;
    let begins =
        |report: &&mut WorkerReport| is_due && report.worker == Worker::Comparison && report.state == WorkerState::Idle;
    reports
        .iter_mut()
        .filter(begins)
        .for_each(|report| report.state = WorkerState::Working);
    reports
}
