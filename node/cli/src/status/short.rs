//! The status on a terminal: the verdict, the problems, the tolerance and one table of nodes.

use trellis_admin::{NodeRole, NodeStatus, NodeWork, Problem, ProblemCode, Status, free_for_blocks};
use trellis_cluster::Job;

use super::{backups, own_role, protection, state, unassigned_nodes, verdict, work};
use crate::names::Names;
use crate::terminal::output::{bytes, format_duration, short_id, table};

/// The time after its start within which a node notices the peers that were already unreachable.
const DETECTION_MAX_S: u64 = 60;

pub(super) fn to_text(status: &Status, options: &str) -> String {
    let names = Names::of(&status.nodes);
    // A node without a role matters only while it is connected.
    let is_shown = |node: &&NodeStatus| node.role != NodeRole::None || node.is_connected();
    let rows = status.nodes.iter().filter(is_shown).map(|node| row(node, status));
    let listed = (status.overall.problems.iter()).map(|problem| with_duration(problem, status));
    format!(
        "health   {verdict}{problems}{protection}{backups}{work}\n\n{nodes}{own_role}{unassigned}",
        verdict = verdict(status.overall.state),
        problems = problems(&Vec::from_iter(listed)),
        protection = status.protection.as_ref().map_or_else(String::new, protection),
        backups = backups::lines(&status.backups, &names),
        work = work::work(&copying(&status.work), &names),
        nodes = table(["NODE", "ZONE", "HOST", "STATE", "LATENCY", "FREE"], rows),
        own_role = own_role(status, options).map_or_else(String::new, |advice| format!("\nthis node {advice}")),
        unassigned = unassigned_nodes(status, &names, options),
    )
}

/// Lists the problems. A next step that several of them share follows the last one.
fn problems(problems: &[Problem]) -> String {
    let mut groups: Vec<Vec<&Problem>> = Vec::new();
    for problem in problems {
        match groups.iter_mut().find(|group| group[0].action == problem.action) {
            Some(group) => group.push(problem),
            None => groups.push(vec![problem]),
        }
    }
    let mut text = String::new();
    for group in groups {
        text.extend(group.iter().map(|problem| format!("\n         - {}", problem.summary)));
        text += &format!("\n           {}", group[0].action);
    }
    text
}

/// The work that restores redundancy.
fn copying(nodes: &[NodeWork]) -> Vec<NodeWork> {
    let workers = [Job::Migration, Job::Comparison].map(Job::name);
    let mut nodes = nodes.to_vec();
    for node in &mut nodes {
        (node.work).retain(|work| work.bytes_per_s > 0 && workers.contains(&work.worker.as_str()));
    }
    nodes
}

fn row(node: &NodeStatus, status: &Status) -> [String; 6] {
    let disks = status.disks.iter().find(|disks| disks.id == node.id);
    let cells = [
        Some(short_id(&node.id).to_owned()),
        (node.role != NodeRole::None).then(|| node.zone.clone()),
        node.host.clone(),
        Some(state(node).to_owned()),
        node.round_trip_ms.map(|time| format!("{time:.1} ms")),
        disks.and_then(|disks| free_for_blocks(&disks.disks)).map(bytes),
    ];
    cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}

/// Adds to the problem of an unreachable node how long it has lasted. The node omits that from the summary, which
/// notifications repeat later.
fn with_duration(problem: &Problem, status: &Status) -> Problem {
    let mut problem = problem.clone();
    let entries = (status.copies.lacks.iter()).filter(|entry| problem.node.as_ref() == Some(&entry.id));
    let seconds = entries.filter_map(|entry| entry.offline_seconds).max();
    if let (ProblemCode::NodeUnreachable, Some(seconds)) = (problem.code, seconds) {
        problem.summary += &format!(" (no response {})", absence(seconds, status.uptime_seconds));
    }
    problem
}

/// Describes the length of an absence, which a node measures only while it runs.
pub(super) fn absence(seconds: u64, uptime_seconds: u64) -> String {
    if uptime_seconds.saturating_sub(seconds) <= DETECTION_MAX_S {
        format!("for at least {}", format_duration(seconds))
    } else {
        format!("for {}", format_duration(seconds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absence_since_the_start_of_this_node_is_a_lower_bound() {
        assert_eq!(absence(7_200, 86_400), "for 2 h 0 min");
        assert_eq!(absence(7_200, 7_210), "for at least 2 h 0 min");
    }

    #[test]
    fn shared_next_step_is_printed_once() {
        let listed = [("a", "start it"), ("b", "wait"), ("c", "start it")];
        let listed = listed.map(|(summary, action)| Problem::new(ProblemCode::Other, summary, action));
        let text = problems(&listed);
        let lines: Vec<&str> = text.trim().lines().map(str::trim).collect();
        assert_eq!(lines, ["- a", "- c", "start it", "- b", "wait"]);
    }
}
