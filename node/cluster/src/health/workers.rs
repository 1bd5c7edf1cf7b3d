//! The state of this node's background workers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::common::job::{Job, Worker};
use crate::coordinator::Coordinator;
use crate::inventory::workers::{WorkerReport, WorkerState};

/// A worker, with the jobs that are listed under it. Released clients fail on an unknown worker, but not on a new field.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ListedWorker {
    #[serde(flatten)]
    pub report: WorkerReport,
    /// The reports of further jobs, by their names: `handover` and `conversion` under `migration`, and `usage-scan`
    /// under `collector`.
    #[serde(default)]
    pub jobs: BTreeMap<String, WorkerReport>,
}

impl ListedWorker {
    pub fn new(coordinator: &Coordinator, report: WorkerReport) -> Self {
        let own = Job::ALL.into_iter().filter(|(_, worker)| *worker == report.worker);
        let named =
            own.filter_map(|(job, _)| Some((job.subordinate_name()?.to_owned(), coordinator.progress(job).report())));
        let jobs = named.collect();
        ListedWorker { report, jobs }
    }
}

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
