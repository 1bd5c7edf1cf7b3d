//! The state of this node's background workers.

use crate::common::job::Job;
use crate::coordinator::Coordinator;
use crate::inventory::workers::{WorkerReport, WorkerState};

/// The reports of all jobs that have registered or run.
pub fn worker_reports(coordinator: &Coordinator) -> Vec<WorkerReport> {
    let repairs = coordinator.replica.repairs();
    let mut reports = repairs.workers.report(&coordinator.env);
    // Anti-entropy repair counts as working between two rounds if partitions are already due.
    let is_due = !repairs.due.is_empty();
    let is_starting =
        |report: &&mut WorkerReport| is_due && report.worker == Job::Comparison && report.state == WorkerState::Idle;
    reports.iter_mut().filter(is_starting).for_each(|report| report.state = WorkerState::Working);
    reports
}
