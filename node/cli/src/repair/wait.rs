//! `trellis repair compare --wait` and `trellis repair scrub --wait`.
//!
//! A worker also ends its run if it has found data that it cannot read or repair. The command therefore succeeds only on
//! the node's report about its replicas.

use std::time::Duration;

use trellis_admin::{Client, ClientError, Request, routes};
use trellis_cluster::{Job, Reason, WorkerReport, WorkerState};

use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{bytes, counted, format_duration, note};
use crate::terminal::progress::{POLL_INTERVAL, Progress, Step};
use crate::worker::steps_of;

/// The total time for which replicas may stay out of sync while no repair is running. A repair that the node has
/// scheduled starts within a second.
const IDLE_MAX: Duration = Duration::from_secs(3);

/// The repair has not verified or restored all data of the node, or the scrub has not erased its deleted data.
#[derive(Debug, thiserror::Error)]
#[error(
    "the repair is incomplete: {0}. The node retries automatically; `trellis worker list` shows its progress, and \
     `trellis repair lost` lists any affected objects"
)]
struct IncompleteRepair(String);

/// Starts a run of `worker` with the request `start`, waits for it, and prints its result.
pub(super) async fn run(admin: &AdminArgs, node: &mut Client, start: &Request<()>, worker: Job) -> CliResult {
    let earlier_scrub_us = last_complete_scrub_us(node).await?;
    let before = worker_report(node, worker).await?;
    node.execute(start).await?;
    let finished = wait_for_run(node, &before).await?;
    if worker == Job::Scrub
        && finished.last_error != before.last_error
        && let Some(error) = &finished.last_error
    {
        note(format!("warning: {}. The node's log has any other errors of the scrub.", error.what));
    }
    let paused = finished.paused.clone();
    let failure = if worker == Job::Scrub && last_complete_scrub_us(node).await? == earlier_scrub_us {
        let unread = "the scrub could not read all data of this node";
        Some(paused.map_or_else(|| unread.to_owned(), |reason| format!("{unread}; {reason}")))
    } else if worker == Job::Scrub || paused.is_none() {
        // A scrub that has read everything is paused only by its compaction. Missing data matters more, so it comes first.
        wait_for_replicas(node)
            .await?
            .into_iter()
            .chain(paused)
            .reduce(|missing, reason| format!("{missing}; {reason}"))
    } else {
        paused
    };
    admin.print(&finished, |finished| {
        format!(
            "{} {}: {} {}, {}",
            if failure.is_some() { "stopped after" } else { "done in" },
            format_duration(finished.seconds),
            steps_of(finished).0,
            worker.unit(),
            bytes(finished.done.bytes)
        )
    })?;
    failure.map_or(Ok(()), |reason| Err(IncompleteRepair(reason).into()))
}

async fn worker_report(node: &mut Client, worker: Job) -> Result<WorkerReport, ClientError> {
    let workers = node.send(routes::ListWorkers).await?;
    let found = workers.into_iter().find(|report| report.worker == worker);
    Ok(found.unwrap_or_else(|| WorkerReport::idle(worker)))
}

/// The start of the node's last scrub without a read error.
async fn last_complete_scrub_us(node: &mut Client) -> Result<Option<u64>, ClientError> {
    let status = node.send(routes::GetStatus).await?;
    let own = status.copies.nodes.iter().find(|copies| copies.id == status.id);
    Ok(own.and_then(|copies| copies.evidence.scrubbed_us))
}

/// Waits until the worker has finished the requested run. `before` is the worker's report from before the request.
async fn wait_for_run(node: &mut Client, before: &WorkerReport) -> Result<WorkerReport, ClientError> {
    // An anti-entropy repair in progress picks up the new request, and a scrub restarts, so one more run is enough.
    let runs = before.runs + 1;
    let mut progress = Progress::new();
    loop {
        let current = worker_report(node, before.worker).await?;
        if current.runs >= runs && current.state != WorkerState::Working {
            return Ok(current);
        }
        show(&mut progress, &current);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits while anti-entropy repair restores the node's replicas. Returns the reason if some stay out of sync.
async fn wait_for_replicas(node: &mut Client) -> Result<Option<String>, ClientError> {
    let mut progress = Progress::new();
    let mut idle = Duration::ZERO;
    loop {
        let status = node.send(routes::GetStatus).await?;
        let mut own = status.copies.lacks.iter().filter(|missing| missing.id == status.id);
        // Outdated replicas were verified. That a peer has been unreachable is no fault of this node's data.
        let Some(missing) = own.find(|missing| missing.exact_reason() != Reason::Outdated) else {
            return Ok(None);
        };
        if idle >= IDLE_MAX {
            return Ok(Some(format!(
                "this node is not in sync for {}, because {}",
                counted(status.copies.partitions_of(missing), "partition", "partitions"),
                missing.exact_reason().description()
            )));
        }
        let repair = worker_report(node, Job::Comparison).await?;
        if repair.state == WorkerState::Working {
            show(&mut progress, &repair);
        } else {
            idle += POLL_INTERVAL;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn show(progress: &mut Progress, report: &WorkerReport) {
    let (done, total) = steps_of(report);
    progress.show(&Step {
        done,
        total,
        unit: report.worker.unit(),
        copied: report.done,
        bytes_per_s: report.bytes_per_s,
        seconds_left: report.seconds_left,
    });
}
