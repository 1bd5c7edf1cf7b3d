//! Compares the verdict and the stated tolerance with the real contents of the disks, throughout a run.
//!
//! The nodes are queried in turn. Once a node can know of a fault, a statement that the fault contradicts may be
//! repeated for [`OVERSTATEMENT_MAX`], and no longer.
//!
//! A healthy verdict is false if a storage node is down, or if an owner has lost its share of a block that a row names.
//! A tolerance of N nodes is false if the loss of some N running nodes would destroy such a block, or a row that has
//! reached a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use trellis_admin::{SimulatedStatus, Verdict};
use trellis_spec::quorum::NodeId;

use crate::allowances::Allowance;
use crate::simulation::World;
use crate::simulation::inspection::check_redundancy;
use crate::simulation::inspection::disks::layout_state;

/// The shortest interval between two queries.
const QUERY_INTERVAL: Duration = Duration::from_millis(600);
/// The interval grows by the time since the last fault, divided by this number, because a run can wait for hours.
const BACKOFF_DIVISOR: u32 = 20;
/// This allows for one comparison that fails, the delay of five seconds before the next, and that comparison.
const OVERSTATEMENT_MAX: Duration = Duration::from_secs(8);

/// The overstatements of one node's last status, each with the time since which the node has repeated it.
type Overstatements = BTreeMap<String, Duration>;

/// Suspends the queries. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct StatusPause(Arc<AtomicBool>);

impl StatusPause {
    pub(crate) fn set(&self, is_paused: bool) {
        self.0.store(is_paused, Ordering::Relaxed);
    }
}

/// Queries the nodes in turn, until one of their statements fails the run.
pub(crate) async fn poll(world: &World) {
    let mut overstatements = vec![Overstatements::new(); world.cluster.len()];
    for node in (0..world.cluster.len()).cycle().skip(1) {
        // An overstatement is followed closely, so that two brief ones do not count as one that lasts.
        let backoff = if overstatements.iter().all(Overstatements::is_empty) {
            world.journal.time_since_fault() / BACKOFF_DIVISOR
        } else {
            Duration::ZERO
        };
        world.sim.sleep(QUERY_INTERVAL + backoff).await;
        if world.status_pause.0.load(Ordering::Relaxed) {
            continue;
        }
        let previous = std::mem::take(&mut overstatements[node]);
        let Some(status) = world.cluster.status(node).await else {
            continue;
        };
        world.counters.count(match status.redundancy.full_until_us {
            Some(_) => "a node reported full redundancy during the faults",
            None => "a node reported reduced redundancy",
        });
        if world.params.inspects_disks {
            check_redundancy(world, node, &status.redundancy);
        }
        let now = world.sim.now();
        for overstatement in contradictions(world, node, &status) {
            let since = previous.get(&overstatement).copied().unwrap_or(now);
            if now - since > OVERSTATEMENT_MAX {
                let failure = format!("since {since:?}, node {node} {overstatement}");
                return world.journal.fail(failure);
            }
            world.counters.allow(Allowance::BriefOverstatement);
            overstatements[node].insert(overstatement, since);
        }
    }
}

/// Each statement in the status of a node that is false now, with the fact that contradicts it.
fn contradictions(world: &World, node: usize, status: &SimulatedStatus) -> Vec<String> {
    let cluster = &world.cluster;
    let state = layout_state(world, node);
    let Some(layout) = state.as_ref().and_then(|state| state.peer.knowledge.newest()) else {
        return Vec::new();
    };
    let running: BTreeSet<NodeId> = world.running_nodes().into_iter().map(|node| cluster.id(node)).collect();
    let mut contradictions = Vec::new();
    if status.assessment.state == Verdict::Healthy {
        world.counters.count("status: a healthy verdict was checked");
        let storage = layout.members.iter().filter(|member| member.role.stores());
        let stopped = storage.filter(|member| !running.contains(&member.id));
        let stopped = stopped.map(|member| format!("the node in {} is down", member.zone));
        let facts = stopped.chain(cluster.removals().missing_shares(layout));
        contradictions.extend(facts.map(|fact| format!("reports a healthy cluster, but {fact}")));
    }
    let tolerance = &status.protection.tolerance;
    // Data that a failure makes unreadable also stops requests.
    let losses = tolerance.without_data_loss.nodes.max(tolerance.without_stopping.nodes);
    if losses > 0 {
        world.counters.count("status: a stated tolerance was checked");
        let facts = cluster.removals().endangered_by(losses, &running).into_iter();
        contradictions.extend(facts.map(|fact| format!("states that {losses} nodes can fail, but {fact}")));
    }
    contradictions
}
