//! Metrics for background workers.

use prometheus_client::encoding::EncodeLabelSet;
use trellis_cluster::{Worker, WorkerReport, WorkerState};

use super::gauges::Gauges;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WorkerLabels {
    worker: &'static str,
}

pub(super) fn register(gauges: &mut Gauges<'_>, workers: &[WorkerReport]) {
    // The membership worker never finishes, and its peers already have their own metrics.
    let workers = workers.iter().filter(|report| report.worker != Worker::Membership);
    let each = || workers.clone().map(|report| (worker_labels(report.worker), report));
    let is = |state| move |(labels, report): (WorkerLabels, &WorkerReport)| (labels, u64::from(report.state == state));
    gauges.each(
        "worker_working",
        "1 while a background worker is running",
        each().map(is(WorkerState::Working)),
    );
    gauges.each(
        "worker_paused",
        "1 while a background worker is blocked",
        each().map(is(WorkerState::Paused)),
    );
    let steps = "Total steps (partitions, blocks or rows) of the current or last run; omitted if unknown";
    let known = each().filter(|(_, report)| report.steps > 0);
    gauges.each(
        "worker_steps",
        steps,
        known.map(|(labels, report)| (labels, report.steps)),
    );
    let done = each().map(|(labels, report)| (labels, report.steps_done));
    gauges.each("worker_steps_done", "Completed steps of the current or last run", done);
    let left = each().filter_map(|(labels, report)| Some((labels, report.seconds_left?)));
    gauges.each("worker_left_seconds", "Estimated time until the run finishes", left);
    let runs = each().map(|(labels, report)| (labels, report.runs));
    gauges.each_total("worker_runs", "Completed runs", runs);
    let ended = each().filter_map(|(labels, report)| Some((labels, report.ended_ms? / 1000)));
    gauges.each(
        "worker_ended_timestamp_seconds",
        "Time at which the last run finished",
        ended,
    );
    let failed = each().filter_map(|(labels, report)| Some((labels, report.last_error.as_ref()?.at_ms / 1000)));
    gauges.each("worker_failed_timestamp_seconds", "Time of the last error", failed);
}

fn worker_labels(worker: Worker) -> WorkerLabels {
    WorkerLabels { worker: worker.name() }
}
