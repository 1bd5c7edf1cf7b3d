//! The problems with incomplete replicas, and with objects that cannot be read.
//!
//! Each entry of `copies.lacks` in the status is the data that one node is missing for one reason.

use trellis_cluster::Reason;

use super::next_step::{Diagnosis, NextStep};
use super::problem::{Problem, ProblemCode, Severity};
use super::{Facts, INSPECT_NODE, label, labels};
use crate::size::binary_size;
use crate::status::Status;
use crate::status::redundancy::copies::{NodeMissingData, ReplicaCopies};

/// The subject of the problem that some objects need an unreachable node or a missing disk.
pub(super) const UNREADABLE_OBJECTS: &str = "unreadable-objects";

/// The problems that the `earlier` ones do not explain.
pub(super) fn diagnose(status: &Status, facts: &Facts, earlier: &[Diagnosis]) -> Vec<Diagnosis> {
    let mut unexplained = Vec::from_iter(&status.copies.lacks);
    unexplained.retain(|missing_data| !is_explained(status, missing_data, earlier));
    let problems = unexplained.into_iter().map(|missing_data| problem(status, missing_data));
    let mut problems: Vec<Diagnosis> = unreadable_objects(status, facts).into_iter().chain(problems).collect();
    // The reasons that one repair resolves are adjacent, and give the same problem.
    problems.dedup();
    problems
}

fn unreadable_objects(status: &Status, facts: &Facts) -> Option<Diagnosis> {
    let mut holders = Vec::new();
    if !facts.needed_nodes.is_empty() {
        holders.push(labels(status, &facts.needed_nodes));
    }
    if !facts.needed_disks.is_empty() {
        holders.push(format!("a disk of {}", labels(status, &facts.needed_disks)));
    }
    if holders.is_empty() {
        return None;
    }
    let summary = format!("some objects are unreadable without {}", holders.join(" or "));
    let mut diagnosis = Diagnosis::new(ProblemCode::UnderReplicated, summary, NextStep::RestoreHolders);
    // Requests for these objects fail.
    diagnosis.problem.severity = Severity::Critical;
    Some(diagnosis.about(UNREADABLE_OBJECTS))
}

fn is_explained(status: &Status, missing_data: &NodeMissingData, earlier: &[Diagnosis]) -> bool {
    let id = &missing_data.id;
    let has_problem = |code| {
        let mut problems = earlier.iter().map(|diagnosis| &diagnosis.problem);
        problems.any(|problem| problem.code == code && problem.node.as_ref() == Some(id))
    };
    // Every disconnected member is reported, either itself or by its relay.
    let is_disconnected = |id: &String| status.nodes.iter().any(|node| node.id == *id && !node.is_connected());
    match missing_data.exact_reason() {
        Reason::Offline => is_disconnected(id),
        Reason::DiskStalled => has_problem(ProblemCode::DiskStalled),
        Reason::DiskOffline => has_problem(ProblemCode::DiskFailed),
        Reason::DiskFull => has_problem(ProblemCode::DiskFull),
        Reason::OldCopy | Reason::Failing | Reason::Clock => has_problem(ProblemCode::CannotVote),
        // Only a recorded difference is a problem. These replicas merely lower the tolerance.
        Reason::Starting | Reason::Outdated => missing_data.cannot_reach.iter().all(is_disconnected),
        Reason::Lost | Reason::Behind | Reason::Syncing | Reason::Missed | Reason::Comparing => false,
    }
}

fn problem(status: &Status, missing_data: &NodeMissingData) -> Diagnosis {
    let label = label(status, &missing_data.id);
    let reason = missing_data.exact_reason();
    let partitions = status.copies.partitions_of(missing_data);
    let total = status.layout.partitions;
    let cause = reason.description();
    let summary = format!("{label} is not in sync for {partitions} of {total} partitions: {cause}");
    let diagnosis = match reason {
        Reason::Lost => {
            let summary = format!("{label} references blocks of which no replica remains");
            Diagnosis::new(ProblemCode::DataLost, summary, NextStep::ReviewLosses)
        }
        Reason::Behind | Reason::Syncing => Diagnosis::new(ProblemCode::Migrating, summary, NextStep::AwaitMigration),
        Reason::Missed | Reason::Comparing | Reason::Starting => {
            let summary = format!("{label} {}", repair_progress(status, &missing_data.id));
            Diagnosis::new(ProblemCode::UnderReplicated, summary, NextStep::AwaitRepair)
        }
        Reason::Offline
        | Reason::Outdated
        | Reason::OldCopy
        | Reason::Failing
        | Reason::Clock
        | Reason::DiskOffline
        | Reason::DiskFull
        | Reason::DiskStalled => Problem::new(ProblemCode::UnderReplicated, summary, INSPECT_NODE).into(),
    };
    diagnosis.on(&missing_data.id)
}

/// The remaining work of a node's repair, as a predicate. It includes the partitions that are waiting for their first
/// comparison, because a replaced disk affects them too.
fn repair_progress(status: &Status, id: &str) -> String {
    let awaits_repair = |reason| matches!(reason, Reason::Missed | Reason::Comparing | Reason::Starting);
    let is_affected =
        |replica: &ReplicaCopies| replica.id == id && awaits_repair(replica.reason.unwrap_or(replica.why));
    let partitions = (status.copies).count_partitions(|partition| partition.replicas.iter().any(is_affected));
    let replicas = status.copies.below.iter().flat_map(|partition| &partition.replicas);
    let sizes = (replicas.filter(|replica| is_affected(replica))).map(|replica| replica.missing.at_least.bytes);
    let size = match sizes.fold(0, u64::saturating_add) {
        0 => String::new(),
        bytes => format!(", with at least {} left to copy at the last count", binary_size(bytes)),
    };
    let total = status.layout.partitions;
    format!("is not in sync for {partitions} of {total} partitions: it is repairing its replicas{size}")
}
