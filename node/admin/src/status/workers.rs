//! What works in the background of this node, and of all.

use trellis_cluster::{self as cluster, Redundancy, Told, Worker, WorkerError, WorkerReport, WorkerState};
use trellis_spec::quorum::NodeId;

use super::observer::Observer;
use super::{LinkState, NodeWork};

/// What takes a while on the nodes of the layout, as these told of it.
pub(super) fn of_all(redundancy: &Redundancy, name: impl Fn(NodeId) -> String) -> Vec<NodeWork> {
    let of_node = |(node, told): (&NodeId, &Told)| {
        let work = told.condition()?.work.clone();
        (!work.is_empty()).then(|| NodeWork { id: name(*node), work })
    };
    redundancy.conditions.iter().filter_map(of_node).collect()
}

/// All workers of a node.
pub(crate) fn workers(observer: &Observer) -> Vec<WorkerReport> {
    let coordinator = observer.coordinator();
    let mut workers = cluster::worker_reports(coordinator);
    workers.push(membership(observer));
    workers.sort_by_key(|report| report.worker);
    workers
}

/// The workers that maintain replicas and membership. Clients of version 0.1 fail on the name of any other worker.
pub(crate) fn cluster_workers(observer: &Observer) -> Vec<WorkerReport> {
    let mut workers = workers(observer);
    workers.retain(|report| {
        !matches!(
            report.worker,
            Worker::Lifecycle | Worker::UploadExpiry | Worker::Webhooks | Worker::Sharding
        )
    });
    workers
}

/// Membership never rests: its steps are the nodes that it keeps up with, done where they are connected.
fn membership(observer: &Observer) -> WorkerReport {
    let nodes = observer.nodes();
    let others = nodes.iter().filter(|node| node.state != LinkState::ThisNode);
    let connected = others.clone().filter(|node| node.state == LinkState::Connected);
    let problem = others.clone().find_map(|node| node.problem.clone());
    WorkerReport {
        state: WorkerState::Working,
        steps: others.count() as u64,
        steps_done: connected.count() as u64,
        seconds: observer.uptime().as_secs(),
        // The problem is there now.
        last_error: problem.map(|what| WorkerError {
            what,
            at_ms: observer.now_ms(),
        }),
        ..WorkerReport::idle(Worker::Membership)
    }
}
