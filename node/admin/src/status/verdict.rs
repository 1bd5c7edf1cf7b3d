//! The overall verdict on the cluster, and the problems behind it.
//!
//! `trellis status`, the console and the metrics all show this one assessment. It is a pure function of [`Status`] and
//! of the partitions that have no quorum. Every entry of `Status::warnings` and every reason for which a replica is
//! incomplete becomes a problem, so that nothing which the status reports as wrong can appear under the verdict
//! "healthy".
//!
//! In the status, each entry of `copies.lacks` is the data that one node is missing for one reason, `odd` is a setting
//! in which this node differs from the others, and `storage.taking` is the set of writes that it accepts.

use serde::{Deserialize, Serialize};
use trellis_cluster::{DiskReport, DiskState, Reason};
use trellis_storage::{FolderState, WriteAdmission};

use super::redundancy::copies::NodeMissingData;
use super::{HealthState, LinkState, NodeRole, NodeStatus, Status};

/// The length of a node ID as commands print it.
const ID_DIGITS: usize = 16;

/// The `problem` of a node that is revoked.
pub(super) const REVOKED: &str = "the node is revoked";

/// The reason why a cluster does not serve if its rejected nodes cannot be replaced.
const MOSTLY_RESTORED: &str =
    "too many nodes are offline, or are rejected because their data directory is an older copy";
const ADOPTION_ADVICE: &str =
    "erase nothing. Start all nodes, and run `trellis layout adopt`, which first shows what may be lost";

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

/// The quorums that failures have cost the cluster. They cannot be derived from a status, which does not list the nodes
/// of each partition.
#[derive(Debug, Default)]
pub(super) struct Outage {
    /// The IDs of the unreachable replicas of the buckets and access keys, if those have no quorum.
    pub system_replicas: Vec<String>,
    /// A description of the writes that have no quorum.
    pub writes: Option<String>,
    /// Whether the nodes that are rejected as older copies cannot be replaced.
    pub needs_adoption: bool,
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
    /// Assesses a status. The verdict is recomputed, because older nodes send no `overall`. A reported `Unavailable` is
    /// kept, because the other fields do not show whether writes have a quorum.
    pub fn of(status: &Status) -> Self {
        match status.overall.state {
            Verdict::Unavailable if !status.overall.problems.is_empty() => status.overall.clone(),
            Verdict::Unavailable | Verdict::Degraded | Verdict::Healthy => Self::during(status, Outage::default()),
        }
    }

    /// Whether the cluster waits for `trellis layout adopt`.
    #[doc(hidden)]
    pub fn needs_adoption(&self) -> bool {
        self.problems.iter().any(|problem| problem.summary == MOSTLY_RESTORED)
    }

    /// Assesses a status, whose fields `overall` and `verdict` are ignored.
    pub(super) fn during(status: &Status, outage: Outage) -> Self {
        let warning = |text: &String| Problem::new(ProblemKind::Warning, Some(&status.id), text.clone());
        let mut problems: Vec<Problem> = not_serving(status, outage).into_iter().collect();
        problems.extend(status.nodes.iter().filter_map(|node| node_problem(status, node)));
        problems.extend(disk_problems(status));
        let missing = status.copies.lacks.iter();
        let replication_problems: Vec<Problem> = missing
            .filter_map(|missing_data| replication_problem(status, missing_data, &problems))
            .collect();
        problems.extend(replication_problems);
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

fn short_id(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

fn label(status: &Status, id: &str) -> String {
    node_label(&status.nodes, id)
}

pub(super) fn node_label(nodes: &[NodeStatus], id: &str) -> String {
    match nodes.iter().find(|node| node.id == id && !node.name.is_empty()) {
        Some(node) => format!("node {} ({})", node.name, short_id(id)),
        None => format!("node {}", short_id(id)),
    }
}

fn not_serving(status: &Status, outage: Outage) -> Option<Problem> {
    if outage.needs_adoption {
        return Some(
            Problem::new(ProblemKind::NotServing, None, MOSTLY_RESTORED.to_owned()).with_action(ADOPTION_ADVICE),
        );
    }
    if status.health.state == HealthState::Well {
        let problem = Problem::new(ProblemKind::NotServing, None, outage.writes?);
        return Some(problem.with_action("resolve the problems with nodes and disks; reads continue"));
    }
    let problem = Problem::new(ProblemKind::NotServing, None, status.health.reason.clone());
    let can_return = |id: &&String| !status.nodes.iter().any(|node| node.id == **id && node.is_revoked());
    let replicas = outage.system_replicas.iter().filter(can_return);
    let labels: Vec<String> = replicas.map(|id| label(status, id)).collect();
    let restore_system = || {
        format!(
            "start these replicas of the buckets and access keys first: {}",
            labels.join(", ")
        )
    };
    let action = match &status.odd {
        Some(mismatch) => Some(mismatch.advice.clone()),
        None => (!labels.is_empty()).then(restore_system),
    };
    Some(Problem { action, ..problem })
}

impl NodeStatus {
    /// Whether the node is revoked, so that it can never connect again.
    pub fn is_revoked(&self) -> bool {
        self.problem.as_deref() == Some(REVOKED)
    }
}

fn node_problem(status: &Status, node: &NodeStatus) -> Option<Problem> {
    let is_connected = matches!(node.state, LinkState::ThisNode | LinkState::Connected);
    let (label, id) = (label(status, &node.id), Some(node.id.as_str()));
    match (node.role, is_connected) {
        (NodeRole::Storage | NodeRole::Gateway, false) if node.is_revoked() => {
            let problem = Problem::new(ProblemKind::NodeUnreachable, id, format!("{label} is revoked"));
            Some(problem.with_action("replace it, or remove it from the layout"))
        }
        (NodeRole::Storage | NodeRole::Gateway, false) => {
            let problem = Problem::new(ProblemKind::NodeUnreachable, id, format!("{label} is unreachable"));
            Some(
                problem.with_action(match node.differs {
                    Some(setting) => format!("its {} differs from this node's; correct that", setting.name()),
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

fn disk_problems(status: &Status) -> Vec<Problem> {
    let reported = status.disks.iter().flat_map(|node| {
        let disks = node.disks.iter();
        disks.map(
            |DiskReport {
                 folder: directory,
                 state,
                 why: reason,
                 ..
             }| (&node.id, directory, *state, reason.as_ref()),
        )
    });
    // A node outside the layout is not in `disks`, and neither is a node of an older version.
    let data_state = match status.storage.taking {
        WriteAdmission::Everything => DiskState::InUse,
        WriteAdmission::Upkeep => DiskState::NearlyFull,
        WriteAdmission::Nothing => DiskState::Full,
    };
    let blocks = status.storage.block_folders.iter().map(|directory| {
        let (state, reason) = match &directory.how {
            FolderState::InUse => (DiskState::InUse, None),
            FolderState::ReadOnly(reason) => (DiskState::ReadOnly, Some(reason)),
            FolderState::Away(reason) => (DiskState::Away, Some(reason)),
            FolderState::Emptied(reason) => (DiskState::Resting, Some(reason)),
        };
        (&status.id, &directory.path, state, reason)
    });
    let local = [(&status.id, &status.data_folder, data_state, None)]
        .into_iter()
        .chain(blocks);
    let (mut listed, mut problems) = (Vec::new(), Vec::new());
    for (id, directory, state, reason) in reported.chain(local) {
        let Some((kind, description, action)) = disk_problem(state).filter(|_| !listed.contains(&(id, directory)))
        else {
            continue;
        };
        listed.push((id, directory));
        let reason = reason.map_or_else(String::new, |reason| format!(": {reason}"));
        let summary = format!("disk {directory} of {} {description}{reason}", label(status, id));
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

/// The problem of incomplete replicas, unless one of `earlier_problems` already explains them.
fn replication_problem(
    status: &Status,
    missing_data: &NodeMissingData,
    earlier_problems: &[Problem],
) -> Option<Problem> {
    let has_problem = |id: &String, kind| {
        let mut of_kind = earlier_problems.iter().filter(|problem| problem.kind == kind);
        of_kind.any(|problem| problem.node.as_ref() == Some(id))
    };
    let reason = missing_data.exact_reason();
    let is_explained = (reason == Reason::Away && has_problem(&missing_data.id, ProblemKind::NodeUnreachable))
        || (reason == Reason::DiskStalled && has_problem(&missing_data.id, ProblemKind::DiskStalled))
        || (reason.is_only_unverified()
            && missing_data
                .cannot_reach
                .iter()
                .all(|id| has_problem(id, ProblemKind::NodeUnreachable)));
    if is_explained {
        return None;
    }
    let (label, id) = (label(status, &missing_data.id), Some(missing_data.id.as_str()));
    if reason == Reason::Lost {
        let summary = format!("{label} references blocks of which no replica remains");
        let problem = Problem::new(ProblemKind::DataLost, id, summary);
        return Some(problem.with_action("run `trellis repair lost` to list the affected objects"));
    }
    let (partitions, total) = (status.copies.partitions_of(missing_data), status.layout.partitions);
    let cause = reason.description();
    let summary = format!("{label} is not in sync for {partitions} of {total} partitions: {cause}");
    Some(Problem::new(ProblemKind::UnderReplicated, id, summary))
}

#[cfg(test)]
mod tests;
