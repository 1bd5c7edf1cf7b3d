//! The status of background workers, on this node and across the cluster.

use trellis_cluster::{
    self as cluster, ConditionReply, Job, ListedWorker, Redundancy, Worker, WorkerError, WorkerReport, WorkerState,
};
use trellis_spec::quorum::NodeId;

use crate::status::context::AdminContext;
use crate::status::{LinkState, NodeWork};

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
    reports.extend(Job::ALL.map(|(_, worker)| WorkerReport::idle(worker)));
    // The sort is stable, so an idle report remains only if there is no other.
    reports.sort_by_key(|report| report.worker);
    reports.dedup_by_key(|report| report.worker);
    reports
        .into_iter()
        .map(|report| ListedWorker::new(context.coordinator(), report))
        .collect()
}

fn workers(context: &AdminContext) -> Vec<WorkerReport> {
    let coordinator = context.coordinator();
    let mut workers = cluster::worker_reports(coordinator);
    workers.push(membership_report(context));
    workers.sort_by_key(|report| report.worker);
    workers
}

/// The workers that maintain replicas and membership. Clients of version 0.1 fail on the name of any other worker.
pub(crate) fn cluster_workers(context: &AdminContext) -> Vec<WorkerReport> {
    let mut workers = workers(context);
    workers.retain(|report| {
        !matches!(
            report.worker,
            Worker::Lifecycle | Worker::UploadExpiry | Worker::Webhooks | Worker::Sharding
        )
    });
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
        last_error: problem.map(|problem| WorkerError {
            what: problem,
            at_ms: context.now_ms(),
        }),
        ..WorkerReport::idle(Worker::Membership)
    }
}
