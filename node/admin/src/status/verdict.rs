//! The overall verdict on the cluster, and the problems behind it.
//!
//! `trellis status`, the console and the metrics all show this one assessment. It is a pure function of [`Status`]. Every
//! entry of `Status::warnings` and every reason for which a replica is incomplete becomes a problem, so that nothing which
//! the status reports as wrong can appear under the verdict "healthy".

use serde::{Deserialize, Serialize};
use trellis_cluster::{DiskReport, DiskState, Reason};
use trellis_storage::{FolderState, WriteAdmission};

use super::copies::{NodeMissingData, PartitionCopies};
use super::{HealthState, LinkState, NodeRole, NodeStatus, Status};

/// The length of a node ID as commands print it.
const ID_DIGITS: usize = 16;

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
    /// Requests are served, but redundancy is reduced or an operator has to act.
    Degraded,
    /// This node cannot serve some or all requests.
    Unavailable,
}

/// One reason why the cluster is not healthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Problem {
    /// The category.
    pub kind: ProblemKind,
    /// The ID of the affected node, if there is exactly one.
    pub node: Option<String>,
    /// A description of the problem.
    pub summary: String,
    /// The next step for the operator, unless the summary contains it or none is needed.
    pub action: Option<String>,
}

/// The category of a problem, most severe first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// This node cannot serve some or all requests.
    NotServing,
    /// No node has a replica of some blocks.
    DataLost,
    /// A node of the layout is not connected.
    NodeUnreachable,
    /// A disk does not complete writes.
    DiskStalled,
    /// A disk is missing or read-only.
    DiskFailed,
    /// A disk has no space for new data.
    DiskFull,
    /// A node's replicas are incomplete.
    UnderReplicated,
    /// A node that was left out of the layout is connected again and stores nothing.
    NodeLeftOut,
    /// An entry of the `warnings` field of the status, or a category that this version does not know.
    #[serde(other)]
    Warning,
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
    /// Assesses a status. Its fields `overall` and `verdict` are ignored, so this also works for older nodes.
    pub fn of(status: &Status) -> Self {
        let warning = |text: &String| Problem::new(ProblemKind::Warning, Some(&status.id), text.clone());
        let mut problems: Vec<Problem> = not_serving(status).into_iter().collect();
        problems.extend(status.nodes.iter().filter_map(|node| of_node(status, node)));
        problems.extend(of_disks(status));
        let lacks = status.copies.lacks.iter();
        let lacks: Vec<Problem> = lacks.filter_map(|lack| of_lack(status, lack, &problems)).collect();
        problems.extend(lacks);
        problems.extend(status.warnings.iter().map(warning));
        problems.sort_by_key(|problem| problem.kind);
        let state = match problems.first().map(|problem| problem.kind) {
            None => Verdict::Healthy,
            Some(ProblemKind::NotServing) => Verdict::Unavailable,
            Some(_) => Verdict::Degraded,
        };
        Assessment { state, problems }
    }
}

impl Problem {
    fn new(kind: ProblemKind, node: Option<&str>, summary: String) -> Self {
        Problem {
            kind,
            node: node.map(str::to_owned),
            summary,
            action: None,
        }
    }

    fn with_action(self, action: impl Into<String>) -> Self {
        let action = Some(action.into());
        Problem { action, ..self }
    }
}

fn short(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

fn label(status: &Status, id: &str) -> String {
    node_label(&status.nodes, id)
}

pub(super) fn node_label(nodes: &[NodeStatus], id: &str) -> String {
    match nodes.iter().find(|node| node.id == id && !node.name.is_empty()) {
        Some(node) => format!("node {} ({})", node.name, short(id)),
        None => format!("node {}", short(id)),
    }
}

fn not_serving(status: &Status) -> Option<Problem> {
    if status.health.state == HealthState::Unwell {
        let problem = Problem::new(ProblemKind::NotServing, None, status.health.reason.clone());
        let action = status.odd.as_ref().map(|odd| odd.advice.clone());
        return Some(Problem { action, ..problem });
    }
    // A node with a stalled disk stays connected, but cannot acknowledge a write.
    let replicas = usize::from(status.layout.replication_factor);
    let has_no_quorum = |partition: &PartitionCopies| {
        let with = |reason| partition.replicas.iter().filter(|of| of.reason == Some(reason)).count();
        let stalled = with(Reason::DiskStalled);
        stalled > 0 && replicas.saturating_sub(stalled + with(Reason::Away)) <= replicas / 2
    };
    let blocked = status.copies.count_partitions(has_no_quorum);
    (blocked > 0).then(|| {
        let all = status.layout.partitions;
        let summary = format!("{blocked} of {all} partitions cannot accept writes because of stalled disks");
        Problem::new(ProblemKind::NotServing, None, summary)
    })
}

fn of_node(status: &Status, node: &NodeStatus) -> Option<Problem> {
    let is_up = matches!(node.state, LinkState::ThisNode | LinkState::Connected);
    let (label, id) = (label(status, &node.id), Some(node.id.as_str()));
    match (node.role, is_up) {
        (NodeRole::Storage | NodeRole::Gateway, false) => {
            let problem = Problem::new(ProblemKind::NodeUnreachable, id, format!("{label} is unreachable"));
            Some(
                problem.with_action(match node.differs {
                    Some(shared) => format!("its {} differs from this node's; correct that", shared.name()),
                    None if status.health.state == HealthState::Unwell => {
                        "start the node or check its network; if too many nodes have failed permanently, see \
                     `trellis layout force --help`"
                            .to_owned()
                    }
                    None => "start the node or check its network; if it has failed permanently, replace it".to_owned(),
                }),
            )
        }
        (NodeRole::Absent, true) => {
            let summary = format!("{label} was left out of the layout while it was offline, and stores no data");
            let problem = Problem::new(ProblemKind::NodeLeftOut, id, summary);
            Some(problem.with_action("apply a new layout to restore its role"))
        }
        (NodeRole::Storage | NodeRole::Gateway, true) | (NodeRole::Absent, false) | (NodeRole::None, _) => None,
    }
}

fn of_disks(status: &Status) -> Vec<Problem> {
    let reported = status.disks.iter().flat_map(|node| {
        let disks = node.disks.iter();
        disks.map(|DiskReport { folder, state, why, .. }| (&node.id, folder, *state, why.as_ref()))
    });
    // A node outside the layout is not in `disks`, and neither is a node of an older version.
    let data = match status.storage.taking {
        WriteAdmission::Everything => DiskState::InUse,
        WriteAdmission::Upkeep => DiskState::NearlyFull,
        WriteAdmission::Nothing => DiskState::Full,
    };
    let blocks = status.storage.block_folders.iter().map(|folder| {
        let (state, why) = match &folder.how {
            FolderState::InUse => (DiskState::InUse, None),
            FolderState::ReadOnly(why) => (DiskState::ReadOnly, Some(why)),
            FolderState::Away(why) => (DiskState::Away, Some(why)),
            FolderState::Emptied(why) => (DiskState::Resting, Some(why)),
        };
        (&status.id, &folder.path, state, why)
    });
    let own = [(&status.id, &status.data_folder, data, None)]
        .into_iter()
        .chain(blocks);
    let (mut listed, mut problems) = (Vec::new(), Vec::new());
    for (id, folder, state, why) in reported.chain(own) {
        let Some((kind, what, action)) = disk_problem(state).filter(|_| !listed.contains(&(id, folder))) else {
            continue;
        };
        listed.push((id, folder));
        let why = why.map_or_else(String::new, |why| format!(": {why}"));
        let summary = format!("disk {folder} of {} {what}{why}", label(status, id));
        problems.push(Problem::new(kind, Some(id), summary).with_action(action));
    }
    problems
}

/// The category, description and next step for a disk state that needs attention.
fn disk_problem(state: DiskState) -> Option<(ProblemKind, &'static str, &'static str)> {
    const FREE_SPACE: &str = "delete data or add capacity";
    Some(match state {
        DiskState::InUse | DiskState::Other => return None,
        DiskState::NearlyFull => (ProblemKind::DiskFull, "is nearly full and rejects new data", FREE_SPACE),
        DiskState::Full => (ProblemKind::DiskFull, "is full", FREE_SPACE),
        DiskState::Stalled => (
            ProblemKind::DiskStalled,
            "is stalled",
            "check the kernel log and whether the file system is frozen",
        ),
        DiskState::ReadOnly => (
            ProblemKind::DiskFailed,
            "is read-only",
            "check the kernel log, then remount the disk for writing; after an I/O error, restart the node",
        ),
        DiskState::Away => (ProblemKind::DiskFailed, "is missing", "mount or replace the disk"),
        DiskState::Resting => (
            ProblemKind::DiskFailed,
            "is temporarily out of use",
            "wait up to a minute",
        ),
    })
}

/// The problem of incomplete replicas, unless one of the `known` problems already explains them.
fn of_lack(status: &Status, lack: &NodeMissingData, known: &[Problem]) -> Option<Problem> {
    let has = |id: &String, kind| {
        let mut of_kind = known.iter().filter(|problem| problem.kind == kind);
        of_kind.any(|problem| problem.node.as_ref() == Some(id))
    };
    let reason = lack.exactly();
    let is_explained = (reason == Reason::Away && has(&lack.id, ProblemKind::NodeUnreachable))
        || (reason == Reason::DiskStalled && has(&lack.id, ProblemKind::DiskStalled))
        || (reason.is_only_unseen() && lack.cannot_reach.iter().all(|id| has(id, ProblemKind::NodeUnreachable)));
    if is_explained {
        return None;
    }
    let (label, id) = (label(status, &lack.id), Some(lack.id.as_str()));
    if reason == Reason::Lost {
        let summary = format!("{label} references blocks of which no replica remains");
        let problem = Problem::new(ProblemKind::DataLost, id, summary);
        return Some(problem.with_action("run `trellis repair lost` to list the affected objects"));
    }
    let (partitions, all) = (status.copies.partitions_of(lack), status.layout.partitions);
    let cause = reason.description();
    let summary = format!("{label} is not in sync for {partitions} of {all} partitions: {cause}");
    Some(Problem::new(ProblemKind::UnderReplicated, id, summary))
}

#[cfg(test)]
mod tests;
