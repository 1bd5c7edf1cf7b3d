//! The evaluation of the cluster: its problems, and the verdict that follows from them.
//!
//! `trellis status`, `trellis wait`, the console, the metrics, the strict probe and notifications all use this one list.
//! It is a pure function of [`Status`] and [`Facts`]. The readiness probes compute only its first entry, the reason why
//! the node does not serve (`context/serving.rs`).
//!
//! In the status, each entry of `copies.lacks` is the data that one node is missing for one reason, `odd` is a setting
//! in which this node differs from the others, and `storage.taking` is the set of writes that it accepts.

pub(super) mod disks;
pub(crate) mod problem;
pub(crate) mod protection;

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use trellis_cluster::Reason;

use super::redundancy::copies::{CopiesState, NodeMissingData};
use super::redundancy::transition::Transition;
use super::{HealthState, LinkState, NodeRole, NodeStatus, Status};
use problem::{Problem, ProblemCode, ProblemKind};

/// The length of a node ID as commands print it.
const ID_DIGITS: usize = 16;

/// The `problem` of a node that is revoked.
pub(super) const REVOKED: &str = "the node is revoked";

/// The next step if only the affected node has the details.
pub(super) const INSPECT_NODE: &str = "run `trellis status` on that node for the cause and the remedy";

/// The reason why a cluster does not serve if its rejected nodes cannot be replaced.
const MOSTLY_RESTORED: &str =
    "too many nodes are offline, or are rejected because their data directory is an older copy";

/// The verdict, and the problems that lead to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Assessment {
    /// The verdict.
    pub state: Verdict,
    /// The problems, most severe first. Empty if the cluster is healthy.
    pub problems: Vec<Problem>,
}

/// The state of the cluster as one node sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// No problem is known.
    #[default]
    Healthy,
    /// Reads and writes are served, but redundancy is reduced or an operator has to act.
    Degraded,
    /// This node cannot serve some or all requests.
    Unavailable,
}

/// The inputs of the evaluation that a status does not contain.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// The problems that were found from other sources than the status.
    pub problems: Vec<Problem>,
    /// Whether too few replicas of some partition can vote.
    pub lacks_quorum: bool,
    /// The IDs of the unreachable replicas of the buckets and access keys, if those have no quorum.
    pub system_replicas: Vec<String>,
    /// A description of the writes that have no quorum.
    pub writes: Option<String>,
    /// Whether the nodes that are rejected as older copies cannot be replaced.
    pub needs_adoption: bool,
    /// The node ID of the witness.
    pub witness: Option<String>,
}

/// The verdict under the names that the JSON field `verdict` has always used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LegacyVerdict"))]
#[serde(rename_all = "kebab-case")]
pub enum LegacyVerdict {
    /// Healthy.
    #[default]
    Well,
    /// Degraded.
    Ailing,
    /// Unavailable.
    NotServing,
}

impl LegacyVerdict {
    /// The verdict on a status.
    pub fn of(status: &Status) -> Self {
        Assessment::of(status).state.into()
    }
}

impl From<Verdict> for LegacyVerdict {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Healthy => LegacyVerdict::Well,
            Verdict::Degraded => LegacyVerdict::Ailing,
            Verdict::Unavailable => LegacyVerdict::NotServing,
        }
    }
}

impl Verdict {
    /// All verdicts.
    pub const ALL: [Verdict; 3] = [Verdict::Healthy, Verdict::Degraded, Verdict::Unavailable];

    /// The name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Healthy => "healthy",
            Verdict::Degraded => "degraded",
            Verdict::Unavailable => "unavailable",
        }
    }
}

impl Assessment {
    /// The assessment in a node's status. It is computed here for the first release, which sends no `overall`.
    pub fn of(status: &Status) -> Self {
        let mut reported = status.overall.clone();
        if reported.state == Verdict::Healthy || reported.problems.is_empty() {
            let warning = |text: &String| Problem::of_message(ProblemCode::Other, text).on(&status.id);
            let problems = status.warnings.iter().map(warning).collect();
            return Self::evaluate(
                status,
                Facts {
                    problems,
                    ..Facts::default()
                },
            );
        }
        for problem in &mut reported.problems {
            problem.severity = problem.severity.max(problem.kind.least_severity());
        }
        reported
    }

    /// Whether the cluster waits for `trellis layout adopt`.
    #[doc(hidden)]
    pub fn needs_adoption(&self) -> bool {
        self.problems.iter().any(|problem| problem.summary == MOSTLY_RESTORED)
    }

    /// Assesses a status, whose fields `overall` and `verdict` are ignored.
    pub(super) fn evaluate(status: &Status, facts: Facts) -> Self {
        let mut problems: Vec<Problem> = not_serving(status, &facts).into_iter().collect();
        problems.extend(status.nodes.iter().filter_map(|node| node_problem(status, node)));
        problems.extend(disks::faults(status));
        problems.extend(facts.problems);
        if let Some(witness) = &facts.witness {
            disks::adapt_to_witness(&mut problems, witness);
        }
        let missing = status.copies.lacks.iter();
        let replication_problems: Vec<Problem> = missing
            .filter_map(|missing_data| replication_problem(status, missing_data, &problems))
            .collect();
        problems.extend(replication_problems);
        problems.sort_by_key(|problem| (Reverse(problem.severity), problem.kind));
        let state = match problems.first().map(|problem| problem.kind) {
            None => Verdict::Healthy,
            Some(ProblemKind::NotServing) => Verdict::Unavailable,
            Some(_) => Verdict::Degraded,
        };
        Assessment { state, problems }
    }
}

impl Status {
    /// Whether `trellis wait` returns: every replica is verified to be in sync and can vote, and no data is migrating.
    pub fn is_settled(&self) -> bool {
        let prevents_votes =
            |problem: &Problem| matches!(problem.code, ProblemCode::NoQuorum | ProblemCode::CannotVote);
        self.copies.state == CopiesState::Full
            && self.layout.transition == Transition::Done
            && !self.overall.problems.iter().any(prevents_votes)
    }
}

pub(super) fn short_id(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

fn label(status: &Status, id: &str) -> String {
    node_label(&status.nodes, id)
}

pub(crate) fn node_label(nodes: &[NodeStatus], id: &str) -> String {
    match nodes.iter().find(|node| node.id == id && !node.name.is_empty()) {
        Some(node) => format!("node {} ({})", node.name, short_id(id)),
        None => format!("node {}", short_id(id)),
    }
}

fn not_serving(status: &Status, facts: &Facts) -> Option<Problem> {
    if facts.needs_adoption {
        let action =
            "erase nothing. Start all nodes, and run `trellis layout adopt`, which first shows what may be lost";
        return Some(Problem::new(ProblemCode::AdoptionNeeded, MOSTLY_RESTORED, action));
    }
    if status.health.state == HealthState::Well {
        let action = "resolve the problems with nodes and disks; reads continue";
        return Some(Problem::new(ProblemCode::NoWriteQuorum, facts.writes.as_ref()?, action));
    }
    let (code, general_action) = match facts.lacks_quorum {
        true => (ProblemCode::NoQuorum, "resolve the problems with nodes and disks"),
        false => (
            ProblemCode::NotServing,
            "if this persists, check this node's log and the other problems",
        ),
    };
    let can_return = |id: &&String| !status.nodes.iter().any(|node| node.id == **id && node.is_revoked());
    let replicas = facts.system_replicas.iter().filter(can_return);
    let labels: Vec<String> = replicas
        .filter(|id| **id != status.id)
        .map(|id| label(status, id))
        .collect();
    let action = match &status.odd {
        Some(mismatch) => mismatch.advice.clone(),
        None if labels.is_empty() => general_action.to_owned(),
        None => format!(
            "start these replicas of the buckets and access keys first: {}",
            labels.join(", ")
        ),
    };
    Some(Problem::new(code, &status.health.reason, action))
}

impl NodeStatus {
    /// Whether the node is revoked, so that it can never connect again.
    pub fn is_revoked(&self) -> bool {
        self.problem.as_deref() == Some(REVOKED)
    }
}

/// Whether a majority of the storage nodes is connected.
fn can_change_layout(status: &Status) -> bool {
    let storage = status.nodes.iter().filter(|node| node.role == NodeRole::Storage);
    let is_connected = |node: &&NodeStatus| matches!(node.state, LinkState::ThisNode | LinkState::Connected);
    2 * storage.clone().filter(is_connected).count() > storage.count()
}

fn node_problem(status: &Status, node: &NodeStatus) -> Option<Problem> {
    let is_connected = matches!(node.state, LinkState::ThisNode | LinkState::Connected);
    let problem = |code, state: &str, action: &str| {
        Some(Problem::new(code, format!("{} {state}", label(status, &node.id)), action).on(&node.id))
    };
    match (node.role, is_connected) {
        (NodeRole::Storage | NodeRole::Gateway, false) if node.is_revoked() => problem(
            ProblemCode::NodeUnreachable,
            "is revoked",
            "replace it, or remove it from the layout",
        ),
        (NodeRole::Storage | NodeRole::Gateway, false) => {
            let action = match node.differs {
                Some(setting) => format!("its {} differs from this node's; correct that", setting.name()),
                None if status.health.state == HealthState::Unwell || !can_change_layout(status) => {
                    "start the node or check its network; if too many nodes have failed permanently, see \
                     `trellis layout force --help`"
                        .to_owned()
                }
                None => "start the node or check its network; if it has failed permanently, replace it \
                         (`trellis join --replace`)"
                    .to_owned(),
            };
            problem(ProblemCode::NodeUnreachable, "is unreachable", &action)
        }
        (NodeRole::Absent, true) => problem(
            ProblemCode::NodeLeftOut,
            "was left out of the layout while it was offline, and stores no data",
            "apply a new layout to restore its role",
        ),
        (NodeRole::Storage | NodeRole::Gateway, true) | (NodeRole::Absent, false) | (NodeRole::None, _) => None,
    }
}

/// The problem of incomplete replicas, unless one of `earlier_problems` already explains them.
fn replication_problem(
    status: &Status,
    missing_data: &NodeMissingData,
    earlier_problems: &[Problem],
) -> Option<Problem> {
    let has_problem = |id: &String, code| {
        let mut with_code = earlier_problems.iter().filter(|problem| problem.code == code);
        with_code.any(|problem| problem.node.as_ref() == Some(id))
    };
    let (id, reason) = (&missing_data.id, missing_data.exact_reason());
    let is_explained = match reason {
        Reason::Away => has_problem(id, ProblemCode::NodeUnreachable),
        Reason::DiskStalled => has_problem(id, ProblemCode::DiskStalled),
        Reason::DiskAway => has_problem(id, ProblemCode::DiskFailed),
        Reason::DiskFull => has_problem(id, ProblemCode::DiskFull),
        Reason::OldCopy | Reason::Failing | Reason::Clock => has_problem(id, ProblemCode::CannotVote),
        Reason::Starting | Reason::Outdated => {
            (missing_data.cannot_reach.iter()).all(|id| has_problem(id, ProblemCode::NodeUnreachable))
        }
        Reason::Lost | Reason::Behind | Reason::Syncing | Reason::Missed | Reason::Comparing => false,
    };
    if is_explained {
        return None;
    }
    let label = label(status, id);
    let (code, action) = match reason {
        Reason::Lost => {
            let summary = format!("{label} references blocks of which no replica remains");
            let action = "run `trellis repair lost` to list the affected objects";
            return Some(Problem::new(ProblemCode::DataLost, summary, action).on(id));
        }
        Reason::Behind | Reason::Syncing => (
            ProblemCode::Migrating,
            "keep all nodes running until `trellis wait` returns; if it makes no progress, run `trellis worker list` \
             on that node",
        ),
        Reason::Missed | Reason::Comparing | Reason::Starting => (
            ProblemCode::UnderReplicated,
            "wait for the automatic repair; if it makes no progress, run `trellis worker list` on that node",
        ),
        Reason::Away
        | Reason::Outdated
        | Reason::OldCopy
        | Reason::Failing
        | Reason::Clock
        | Reason::DiskAway
        | Reason::DiskFull
        | Reason::DiskStalled => (ProblemCode::UnderReplicated, INSPECT_NODE),
    };
    let (partitions, total) = (status.copies.partitions_of(missing_data), status.layout.partitions);
    let cause = reason.description();
    let summary = format!("{label} is not in sync for {partitions} of {total} partitions: {cause}");
    Some(Problem::new(code, summary, action).on(id))
}

#[cfg(test)]
mod tests;
