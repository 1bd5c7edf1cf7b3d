//! How well the data is protected: the failures that the cluster survives, and its backups.

use serde::{Deserialize, Serialize};
use trellis_cluster::in_use;
use trellis_env::CollectTree;
use trellis_link::{PeerId, RelayedLink};
use trellis_spec::layout::Knowledge;

use super::problem::{Problem, ProblemCode};
use super::replicas::UNREADABLE_OBJECTS;
use super::short_id;
use crate::BackupReport;
use crate::layout::Tolerance;
use crate::status::peers::votes::Votes;
use crate::status::redundancy::completeness::Completeness;
use crate::status::{NodeStatus, Status};

/// The time allowed for the first complete run of a backup. `deploy/monitoring/alerts.yaml` has the same limit.
const FIRST_BACKUP_MAX_HOURS: u64 = 24;

/// A description of the cluster's protection. It does not affect the verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Protection {
    /// The further failures that the cluster survives. Nodes that cannot vote count as failed, and so do replicas that are
    /// not known to be complete.
    pub tolerance: Tolerance,
    /// Sentences that qualify the tolerance, or describe a choice of the operator.
    pub notes: Vec<String>,
}

impl Protection {
    pub(crate) fn of(
        knowledge: &Knowledge,
        status: &Status,
        votes: &Votes,
        completeness: &Completeness,
        links: &[RelayedLink],
        has_no_backup: bool,
    ) -> Self {
        let members = in_use(knowledge).flat_map(|layout| &layout.members);
        let failed = members.filter(|member| !votes.writers.contains(&PeerId(member.key)));
        let failed = failed.map(|member| member.id).collect_tree();
        let is_complete = |node, partition| completeness.includes(node, partition);
        Protection {
            tolerance: Tolerance::observed(knowledge, &failed, links, &is_complete),
            notes: notes(status, has_no_backup),
        }
    }
}

pub(super) fn notes(status: &Status, has_no_backup: bool) -> Vec<String> {
    use ProblemCode::{DiskFailed, DiskFull, DiskStalled};
    let is_disk_fault = |problem: &Problem| matches!(problem.code, DiskFailed | DiskFull | DiskStalled);
    let is_unreadable = |problem: &Problem| problem.subject.as_deref() == Some(UNREADABLE_OBJECTS);
    let notes = [
        (
            status.overall.problems.iter().any(is_unreadable),
            "The unreadable objects are lost if the nodes and disks that they need do not return.",
        ),
        (
            status.overall.problems.iter().any(is_disk_fault),
            "The tolerance can be lower until the problems with disks are resolved.",
        ),
        (
            status.layout.replication_factor == 1 && status.disks.iter().any(|node| node.disks.len() > 1),
            "One replica on several disks depends on all of them: data is lost if any disk fails.",
        ),
        (has_no_backup, "No backup is recorded."),
    ];
    notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| (*note).to_owned()).collect()
}

pub(crate) fn backup_problem(backup: &BackupReport, nodes: &[NodeStatus], now_ms: u64) -> Option<Problem> {
    if let Some((name, task)) = backup.failed_task() {
        let noun = if task == "create" { "run" } else { task };
        // The cause can name objects, so it is not part of the problem, which notifications send to other services.
        let mut summary = format!("the last {noun} of backup {name} failed");
        let mut action =
            format!("the backup's entry in the status has the cause; this problem ends when a {noun} succeeds");
        if backup.reports_damage() {
            summary = format!("backup {name} is damaged, and its newest snapshot is not known to be intact");
            action =
                "check its disk, run `trellis backup check REPOSITORY --read-data 100`, and follow its advice; this \
                 problem ends when that finds the newest snapshot intact"
                    .to_owned();
        }
        return Some(Problem::new(ProblemCode::BackupFailing, summary, action).about(&backup.name));
    }
    let name = &backup.name;
    let hours = backup.age_s(now_ms) / 3600;
    if let Some(node) = backup.departed_node(nodes) {
        let summary = format!("backup {name} has stopped, because its node {} has left the cluster", short_id(node));
        let action = format!(
            "run `trellis backup init REPOSITORY --nightly` on another node, or retire the backup with `trellis backup forget {name}`"
        );
        return Some(Problem::new(ProblemCode::BackupFailing, summary, action).about(name));
    }
    let (code, summary) = match backup.complete_as_of_ms {
        None if hours >= FIRST_BACKUP_MAX_HOURS => {
            (ProblemCode::BackupFailing, format!("no run of backup {name} has completed in {hours} hours"))
        }
        Some(_) if backup.age_s(now_ms) >= backup.max_age_s => {
            (ProblemCode::BackupOld, format!("the last complete run of backup {name} started {hours} hours ago"))
        }
        None | Some(_) => return None,
    };
    let action = format!(
        "check its schedule and the report of its last run; if it is not daily, give it --max-age; if it is retired, run \
         `trellis backup forget {name}`"
    );
    Some(Problem::new(code, summary, action).about(name))
}
