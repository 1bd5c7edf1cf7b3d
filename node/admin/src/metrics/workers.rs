//! What works in the background.

use prometheus_client::encoding::EncodeLabelSet;
use trellis_cluster::{Worker, WorkerReport, WorkerState};

use super::gauges::Gauges;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Who {
    worker: &'static str,
}

pub(super) fn tell(gauges: &mut Gauges<'_>, workers: &[WorkerReport]) {
    // Membership never ends, and the nodes that it keeps up with are told one by one.
    let workers = workers.iter().filter(|report| report.worker != Worker::Membership);
    let each = || workers.clone().map(|report| (who(report.worker), report));
    let is = |state| move |(who, report): (Who, &WorkerReport)| (who, u64::from(report.state == state));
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
    gauges.each("worker_steps", steps, known.map(|(who, report)| (who, report.steps)));
    let done = each().map(|(who, report)| (who, report.steps_done));
    gauges.each("worker_steps_done", "Completed steps of the current or last run", done);
    let left = each().filter_map(|(who, report)| Some((who, report.seconds_left?)));
    gauges.each("worker_left_seconds", "Estimated time until the run finishes", left);
    let runs = each().map(|(who, report)| (who, report.runs));
    gauges.each_total("worker_runs", "Completed runs", runs);
    let ended = each().filter_map(|(who, report)| Some((who, report.ended_ms? / 1000)));
    gauges.each(
        "worker_ended_timestamp_seconds",
        "Time at which the last run finished",
        ended,
    );
    let failed = each().filter_map(|(who, report)| Some((who, report.last_error.as_ref()?.at_ms / 1000)));
    gauges.each("worker_failed_timestamp_seconds", "Time of the last error", failed);
}

fn who(worker: Worker) -> Who {
    Who { worker: worker.name() }
}
