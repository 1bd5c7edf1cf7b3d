//! `trellis worker`.

use clap::{Args, Subcommand};
use trellis_admin::{ListedWorker, routes};
use trellis_cluster::{Job, PartitionWork, WorkerReport, WorkerState};

use super::CliResult;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{bytes, format_duration, table, utc_time};

/// Inspect the background workers of a node.
#[derive(Debug, Subcommand)]
pub(super) enum Worker {
    List(List),
}

/// List the background workers, with their state, progress, rate and last error.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis worker list --data /var/lib/trellis
  trellis worker list --json | jq '.[] | ., .jobs[] | select(.state == \"paused\")'")]
pub(super) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

impl Worker {
    pub(super) fn run(self) -> CliResult {
        let Worker::List(List { admin }) = self;
        admin.with_node(async |mut node| {
            let workers = node.send(routes::ListAllWorkers).await?;
            admin.print(&workers, |workers| to_text(workers))
        })
    }
}

fn to_text(workers: &[ListedWorker]) -> String {
    let mut jobs = Vec::new();
    for worker in workers {
        jobs.push((worker.report.worker.name(), &worker.report));
        jobs.extend(worker.jobs.iter().map(|(name, report)| (name.as_str(), report)));
    }
    let rows = table(
        ["WORKER", "STATE", "PROGRESS", "DONE", "RATE", "TIME LEFT", "LAST FINISHED"],
        jobs.iter().map(|(name, report)| row(name, report)),
    );
    let problems: String = jobs.iter().flat_map(|(name, report)| problems(name, report)).collect();
    let partitions: String = jobs.iter().filter_map(|(_, report)| partitions(report)).collect();
    format!("{rows}{partitions}{problems}")
}

fn row(name: &str, report: &WorkerReport) -> [String; 7] {
    let dash = || "-".to_owned();
    // A conversion has one step for each partition, and shares the worker of the migration, which has two.
    let steps = if name == "conversion" { (report.steps_done, report.steps) } else { steps_of(report) };
    [
        name.to_owned(),
        match report.state {
            WorkerState::Idle => "idle",
            WorkerState::Working => "working",
            WorkerState::Paused => "PAUSED",
        }
        .to_owned(),
        match (steps, report.worker.unit()) {
            ((0, 0), _) => dash(),
            ((done, 0), unit) => format!("{done} {unit}"),
            ((done, total), unit) => format!("{done} of {total} {unit}"),
        },
        format_done(report).unwrap_or_else(dash),
        match (report.bytes_per_s, report.rows_per_s) {
            (0, 0) => dash(),
            (0, rows) => format!("{rows} rows/s"),
            (per_s, _) => format!("{}/s", bytes(per_s)),
        },
        report.seconds_left.map_or_else(dash, format_duration),
        report.ended_ms.map_or_else(dash, utc_time),
    ]
}

/// The completed and the total steps of a worker, with partitions counted as the layout counts them. Migration and
/// anti-entropy repair take one step for the rows of a partition, and another for its blocks.
pub(super) fn steps_of(report: &WorkerReport) -> (u64, u64) {
    let done = report.steps_done;
    let total = report.steps;
    if !matches!(report.worker, Job::Migration | Job::Comparison) {
        return (done, total);
    }
    let done = if done < total { done / 2 } else { done.div_ceil(2) };
    (done, total.div_ceil(2))
}

fn format_done(report: &WorkerReport) -> Option<String> {
    let counted = [(report.done.rows, "rows"), (report.done.blocks, "blocks")];
    let counted = counted.iter().filter(|(count, _)| *count > 0);
    let mut counted: Vec<String> = counted.map(|(count, noun)| format!("{count} {noun}")).collect();
    counted.extend(Some(report.done.bytes).filter(|count| *count > 0).map(bytes));
    (!counted.is_empty()).then(|| counted.join(", "))
}

fn partitions(report: &WorkerReport) -> Option<String> {
    let row = |work: &PartitionWork| {
        let partition = work.partition;
        let done = work.done;
        format!(
            "\n  partition {partition}: {} rows, {} blocks, {} in {}",
            done.rows,
            done.blocks,
            bytes(done.bytes),
            format_duration(work.seconds)
        )
    };
    let rows: String = report.partitions.iter().map(row).collect();
    (!rows.is_empty()).then(|| format!("\n\n{} is working on:{rows}", report.worker.name()))
}

fn problems(name: &str, report: &WorkerReport) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(reason) = &report.paused {
        problems.push(format!("\n\n{name} is paused: {reason}"));
    }
    if let Some(error) = &report.last_error {
        problems.push(format!("\n\n{name}, last error, {}: {}", utc_time(error.at_ms), error.what));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_counted_as_in_the_layout() {
        let progress = |worker: Job, steps_done, steps| {
            let report = WorkerReport { steps, steps_done, ..WorkerReport::idle(worker) };
            row(worker.name(), &report)[2].clone()
        };
        assert_eq!(progress(Job::Comparison, 511, 512), "255 of 256 partitions");
        assert_eq!(progress(Job::Migration, 512, 512), "256 of 256 partitions");
        assert_eq!(progress(Job::TombstoneGc, 256, 256), "256 of 256 partitions");
    }
}
