//! The problems with unreachable nodes, and the outage that they can cause.
//!
//! A node cannot distinguish a failed peer from a failed link. No step here therefore gives up a node's data.

use super::next_step::{Diagnosis, NextStep};
use super::problem::{Problem, ProblemCode};
use super::{Facts, label, labels};
use crate::status::peers::relays::LostRelay;
use crate::status::{HealthState, LinkState, NodeRole, NodeStatus, Status};

/// The reason why a cluster does not serve if its rejected nodes cannot be replaced.
const MOSTLY_RESTORED: &str =
    "too many nodes are offline, or are rejected because their data directory is an older copy";

/// The reason why this node does not serve, if there is one, followed by the problems with other nodes.
pub(super) fn diagnose(status: &Status, facts: &Facts) -> Vec<Diagnosis> {
    let mut relays: Vec<Diagnosis> = (facts.lost_relays.iter()).map(|lost| relay_problem(status, lost)).collect();
    let mut outage = outage(status, facts);
    if let Some(outage) = &mut outage
        && outage.problem.code == ProblemCode::NoQuorum
        && !relays.is_empty()
    {
        // The relay and the outage are one problem, which keeps the code that monitors expect.
        let summary = format!("{}, and from a quorum", relays.remove(0).problem.summary);
        *outage = Diagnosis::new(ProblemCode::NoQuorum, summary, NextStep::RestoreRelay);
    }
    let is_explained = |node: &NodeStatus| {
        let mut relays = facts.lost_relays.iter();
        relays.any(|lost| lost.relay == node.id || lost.cut_off.contains(&node.id))
    };
    let others = status.nodes.iter().filter(|node| !is_explained(node));
    let others = others.filter_map(|node| node_problem(status, facts, node));
    outage.into_iter().chain(relays).chain(others).collect()
}

fn relay_problem(status: &Status, lost: &LostRelay) -> Diagnosis {
    let relay = label(status, &lost.relay);
    let peers = match lost.cut_off.len() {
        1 => "1 other node".to_owned(),
        count => format!("{count} other nodes"),
    };
    let summary = format!("the relay, {relay}, is unreachable, which cuts this node off from {peers}");
    Diagnosis::new(ProblemCode::NodeUnreachable, summary, NextStep::RestoreRelay).on(&lost.relay)
}

fn outage(status: &Status, facts: &Facts) -> Option<Diagnosis> {
    if facts.needs_adoption {
        return Some(Diagnosis::new(ProblemCode::AdoptionNeeded, MOSTLY_RESTORED, NextStep::Adopt));
    }
    if status.health.state == HealthState::Well {
        let action = "resolve the problems with nodes and disks; reads continue";
        return Some(Problem::new(ProblemCode::NoWriteQuorum, facts.writes.as_ref()?, action).into());
    }
    let (code, general_action) = if facts.lacks_quorum {
        (ProblemCode::NoQuorum, "resolve the problems with nodes and disks")
    } else {
        (ProblemCode::NotServing, "if this persists, check this node's log and the other problems")
    };
    if let Some(exclusion) = &facts.exclusion {
        return Some(Problem::new(code, &exclusion.summary, exclusion.action).into());
    }
    let summary = facts.missing_quorums.as_ref().unwrap_or(&status.health.reason);
    let mut replicas = facts.system_replicas.clone();
    replicas.retain(|id| *id != status.id && !facts.revoked.contains(id));
    let action = match &status.odd {
        Some(mismatch) => mismatch.advice.clone(),
        None if is_isolated(status, facts) => return Some(isolation(status, facts, code, summary)),
        None if replicas.is_empty() => general_action.to_owned(),
        None => format!("start these replicas of the buckets and access keys first: {}", labels(status, &replicas)),
    };
    Some(Problem::new(code, summary, action).into())
}

/// A problem of a node that reaches no other. All of them have the same step, which also names the nodes to start.
fn isolation(status: &Status, facts: &Facts, code: ProblemCode, summary: &str) -> Diagnosis {
    let is_needed = |node: &&NodeStatus| {
        node.role == NodeRole::Storage && !node.is_connected() && !facts.revoked.contains(&node.id)
    };
    let mut ids = Vec::from_iter(status.nodes.iter().filter(is_needed).map(|node| node.id.clone()));
    ids.sort_by_key(|id| !facts.system_replicas.contains(id));
    let step = NextStep::CheckOwnConnection;
    let action = format!(
        "{}; if it works, start {}, or see docs/operate/disaster-recovery.md",
        step.text(),
        labels(status, &ids)
    );
    Diagnosis { problem: Problem::new(code, summary, action), step: Some(step) }
}

/// Whether this node needs other nodes, and gets no response from any of them.
fn is_isolated(status: &Status, facts: &Facts) -> bool {
    let may_connect = |node: &&NodeStatus| {
        node.role != NodeRole::None && node.state != LinkState::ThisNode && !facts.revoked.contains(&node.id)
    };
    let mut others = status.nodes.iter().filter(may_connect).peekable();
    let is_silent = |node: &NodeStatus| !node.is_connected() && node.differs.is_none() && node.replied_by.is_none();
    others.peek().is_some() && others.all(is_silent) && !can_change_layout(status)
}

/// Whether a majority of the storage nodes is connected.
fn can_change_layout(status: &Status) -> bool {
    let storage = status.nodes.iter().filter(|node| node.role == NodeRole::Storage);
    2 * storage.clone().filter(|node| node.is_connected()).count() > storage.count()
}

fn node_problem(status: &Status, facts: &Facts, node: &NodeStatus) -> Option<Diagnosis> {
    let summary = |state: &str| format!("{} {state}", label(status, &node.id));
    let unreachable = |state, step| Diagnosis::new(ProblemCode::NodeUnreachable, summary(state), step);
    let diagnosis = match (node.role, node.is_connected(), node.differs) {
        (NodeRole::Storage | NodeRole::Gateway, false, _) if facts.revoked.contains(&node.id) => {
            unreachable("is revoked", NextStep::ReplaceNode)
        }
        (NodeRole::Storage | NodeRole::Gateway, false, Some(setting)) => {
            let action = format!("its {} differs from this node's; correct that", setting.name());
            Problem::new(ProblemCode::NodeUnreachable, summary("is unreachable"), action).into()
        }
        (NodeRole::Storage | NodeRole::Gateway, false, None) if is_isolated(status, facts) => {
            isolation(status, facts, ProblemCode::NodeUnreachable, &summary("is unreachable"))
        }
        (NodeRole::Storage | NodeRole::Gateway, false, None) => {
            unreachable("is unreachable", unreachable_step(status, facts))
        }
        (NodeRole::Absent, true, _) => {
            let summary = summary("was left out of the layout while it was offline, and has no partitions");
            let action = "apply a new layout to restore its role";
            Problem::new(ProblemCode::NodeLeftOut, summary, action).into()
        }
        (NodeRole::Storage | NodeRole::Gateway, true, _) | (NodeRole::Absent, false, _) | (NodeRole::None, ..) => {
            return None;
        }
    };
    Some(diagnosis.on(&node.id))
}

fn unreachable_step(status: &Status, facts: &Facts) -> NextStep {
    if status.health.state == HealthState::Unwell || facts.lacks_quorum || !can_change_layout(status) {
        NextStep::StartNode
    } else {
        NextStep::StartOrReplaceNode
    }
}
