//! Metrics for background workers.

use prometheus_client::encoding::EncodeLabelSet;
use trellis_cluster::{Job, WorkerReport, WorkerState};

use super::gauges::Gauges;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WorkerLabels {
    worker: &'static str,
}

pub(super) fn register(gauges: &mut Gauges<'_>, workers: &[WorkerReport]) {
    // The membership worker is omitted. It never finishes, and its progress only counts connected peers, which have
    // their own metrics.
    let has_metrics = |job: Job| job != Job::Membership && job.parent().is_none();
    let workers = workers.iter().filter(|report| has_metrics(report.worker));
    let labelled_reports = || workers.clone().map(|report| (worker_labels(report.worker), report));
    let in_state =
        |state| move |(labels, report): (WorkerLabels, &WorkerReport)| (labels, u64::from(report.state == state));
    gauges.gauge_family(
        "worker_working",
        "1 while a background worker is running",
        labelled_reports().map(in_state(WorkerState::Working)),
    );
    gauges.gauge_family(
        "worker_paused",
        "1 while a background worker has work to do but is blocked",
        labelled_reports().map(in_state(WorkerState::Paused)),
    );
    let help = "Total steps (partitions, blocks or rows) of the current or last run; omitted if unknown";
    let with_steps = labelled_reports().filter(|(_, report)| report.steps > 0);
    gauges.gauge_family("worker_steps", help, with_steps.map(|(labels, report)| (labels, report.steps)));
    let done = labelled_reports().map(|(labels, report)| (labels, report.steps_done));
    gauges.gauge_family("worker_steps_done", "Completed steps of the current or last run", done);
    let seconds_left = labelled_reports().filter_map(|(labels, report)| Some((labels, report.seconds_left?)));
    gauges.gauge_family("worker_left_seconds", "Estimated time until the current run finishes", seconds_left);
    let runs = labelled_reports().map(|(labels, report)| (labels, report.runs));
    gauges.counter_family("worker_runs", "Completed runs of a background worker", runs);
    let end_times = labelled_reports().filter_map(|(labels, report)| Some((labels, report.ended_ms? / 1000)));
    gauges.gauge_family("worker_ended_timestamp_seconds", "Time at which the last run finished", end_times);
    let error_times =
        labelled_reports().filter_map(|(labels, report)| Some((labels, report.last_error.as_ref()?.at_ms / 1000)));
    gauges.gauge_family("worker_failed_timestamp_seconds", "Time of the last error", error_times);
}

fn worker_labels(worker: Job) -> WorkerLabels {
    WorkerLabels { worker: worker.name() }
}
