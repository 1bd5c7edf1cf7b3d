//! The evaluation of the cluster: its problems, and the verdict that follows from them.
//!
//! `trellis status`, `trellis wait`, the console, the metrics, the strict probe and notifications all use this one list.
//! It is a pure function of [`Status`] and [`Facts`]. The readiness probes compute only its first entry, the reason why
//! the node does not serve (`assembly/serving.rs`).
//!
//! In the status, `odd` is a setting in which this node differs from the others, and `storage.write_admission` is the
//! set of writes that it accepts.

pub(super) mod disks;
pub(crate) mod next_step;
mod nodes;
pub(crate) mod problem;
pub(crate) mod protection;
mod replicas;
pub(super) mod webhooks;

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::local::exclusion::Exclusion;
use super::peers::relays::LostRelay;
use super::redundancy::copies::CopiesState;
use super::redundancy::transition::Transition;
use super::{NodeStatus, Status};
use next_step::Diagnosis;
use problem::{Problem, ProblemCode, ProblemKind};

/// The length of a node ID as commands print it.
const ID_DIGITS: usize = 16;
/// The maximum number of nodes that one problem names.
const LABELS_MAX: usize = 3;

/// The next step if only the affected node has the details.
pub(super) const INSPECT_NODE: &str = "run `trellis status` on that node for the cause and the remedy";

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
    pub problems: Vec<Diagnosis>,
    /// The reason why this node can never serve again, if there is one.
    pub exclusion: Option<Exclusion>,
    /// Whether too few replicas of some partition can vote.
    pub lacks_quorum: bool,
    /// A description of those partitions, if nothing else keeps this node from serving.
    pub missing_quorums: Option<String>,
    /// The unreachable relays that this node needs.
    pub lost_relays: Vec<LostRelay>,
    /// The IDs of the revoked nodes.
    pub revoked: Vec<String>,
    /// The IDs of the unreachable nodes without which some objects cannot be read.
    pub needed_nodes: Vec<String>,
    /// The IDs of the nodes with a missing or failing disk without which some objects cannot be read.
    pub needed_disks: Vec<String>,
    /// The IDs of the unreachable replicas of the buckets and access keys, if those have no quorum.
    pub system_replicas: Vec<String>,
    /// A description of the writes that have no quorum.
    pub writes: Option<String>,
    /// Whether the nodes that are rejected as older copies cannot be replaced.
    pub needs_adoption: bool,
    /// The node ID of the witness.
    pub witness: Option<String>,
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
    /// Whether the cluster waits for `trellis layout adopt`.
    pub fn needs_adoption(&self) -> bool {
        (self.problems.iter()).any(|problem| problem.code == ProblemCode::AdoptionNeeded)
    }

    /// Assesses a status, whose field `overall` is ignored.
    pub(super) fn evaluate(status: &Status, facts: Facts) -> Self {
        Self::with_problems(&diagnose(status, facts))
    }

    pub(super) fn with_problems(diagnoses: &[Diagnosis]) -> Self {
        let problems: Vec<Problem> = diagnoses.iter().map(|diagnosis| diagnosis.problem.clone()).collect();
        let state = match problems.first().map(|problem| problem.kind) {
            None => Verdict::Healthy,
            Some(ProblemKind::NotServing) => Verdict::Unavailable,
            Some(_) => Verdict::Degraded,
        };
        Assessment { state, problems }
    }
}

/// The problems of a status, most severe first.
pub(super) fn diagnose(status: &Status, mut facts: Facts) -> Vec<Diagnosis> {
    let mut diagnoses = nodes::diagnose(status, &facts);
    diagnoses.extend(disks::faults(status));
    diagnoses.extend(disks::retained(status));
    diagnoses.append(&mut facts.problems);
    if let Some(witness) = &facts.witness {
        disks::adapt_to_witness(&mut diagnoses, witness);
    }
    // Incomplete replicas come last, because most of the other problems explain some of them.
    diagnoses.extend(replicas::diagnose(status, &facts, &diagnoses));
    diagnoses.sort_by_key(|Diagnosis { problem, .. }| (Reverse(problem.severity), problem.kind));
    diagnoses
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

/// Names the first few of these nodes.
fn labels(status: &Status, ids: &[String]) -> String {
    let labels: Vec<String> = ids.iter().take(LABELS_MAX).map(|id| label(status, id)).collect();
    match ids.len() - labels.len() {
        0 => labels.join(", "),
        more => format!("{} and {more} more", labels.join(", ")),
    }
}

#[cfg(test)]
mod manual;
#[cfg(test)]
mod tests;
