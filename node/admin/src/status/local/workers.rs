//! The status of background workers, on this node and across the cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_cluster::{self as cluster, ConditionReply, Job, Redundancy, WorkerError, WorkerReport, WorkerState};
use trellis_spec::quorum::NodeId;

use crate::context::AdminContext;
use crate::status::{LinkState, NodeWork};

/// A worker, with the jobs that are listed under it.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListedWorker {
    /// The report of the worker.
    #[serde(flatten)]
    pub report: WorkerReport,
    /// The reports of further jobs, by their names: `handover` and `conversion` under `migration`, and `usage-scan`
    /// under `collector`.
    pub jobs: BTreeMap<String, WorkerReport>,
}

/// The long-running work that the nodes of the layout reported.
pub(crate) fn node_work(redundancy: &Redundancy, name: impl Fn(NodeId) -> String) -> Vec<NodeWork> {
    let work_of_node = |(node, report): (&NodeId, &ConditionReply)| {
        let work = report.condition()?.work.clone();
        (!work.is_empty()).then(|| NodeWork { id: name(*node), work })
    };
    redundancy.conditions.iter().filter_map(work_of_node).collect()
}

/// All workers and jobs of a node, including those that have not run yet.
pub(crate) fn all_workers(context: &AdminContext) -> Vec<ListedWorker> {
    let mut reports = workers(context);
    let listed = Job::ALL.into_iter().filter(|job| job.parent().is_none());
    reports.extend(listed.map(WorkerReport::idle));
    // The sort is stable, so an idle report remains only if there is no other.
    reports.sort_by_key(|report| report.worker);
    reports.dedup_by_key(|report| report.worker);
    reports.into_iter().map(|report| with_jobs(context, report)).collect()
}

/// Adds the jobs that are listed under a worker. Their reports carry the name of that worker.
fn with_jobs(context: &AdminContext, report: WorkerReport) -> ListedWorker {
    let worker = report.worker;
    let entry = |job: Job| {
        let report = context.coordinator().progress(job).report();
        (job.name().to_owned(), WorkerReport { worker, ..report })
    };
    let children = Job::ALL.into_iter().filter(|job| job.parent() == Some(worker));
    let jobs = children.map(entry).collect();
    ListedWorker { report, jobs }
}

fn workers(context: &AdminContext) -> Vec<WorkerReport> {
    let coordinator = context.coordinator();
    let mut workers = cluster::worker_reports(coordinator);
    workers.retain(|report| report.worker.parent().is_none());
    workers.push(membership_report(context));
    workers.sort_by_key(|report| report.worker);
    workers
}

/// The workers that maintain replicas and membership.
pub(crate) fn cluster_workers(context: &AdminContext) -> Vec<WorkerReport> {
    let mut workers = workers(context);
    workers
        .retain(|report| !matches!(report.worker, Job::Lifecycle | Job::UploadExpiry | Job::Webhooks | Job::Sharding));
    workers
}

/// Reports membership as a worker that is always running. Its total number of steps is the number of other nodes, and
/// each connected node counts as a completed step.
fn membership_report(context: &AdminContext) -> WorkerReport {
    let nodes = context.nodes();
    let peers = nodes.iter().filter(|node| node.state != LinkState::ThisNode);
    let connected = peers.clone().filter(|node| node.state == LinkState::Connected);
    let problem = peers.clone().find_map(|node| node.problem.clone());
    WorkerReport {
        state: WorkerState::Working,
        steps: peers.count() as u64,
        steps_done: connected.count() as u64,
        seconds: context.uptime().as_secs(),
        // The problem is ongoing, so it gets the current time.
        last_error: problem.map(|problem| WorkerError { what: problem, at_ms: context.now_ms() }),
        ..WorkerReport::idle(Job::Membership)
    }
}
