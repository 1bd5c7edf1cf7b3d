//! The problems with disks and their space.

use trellis_cluster::{Condition, DiskReport, DiskState};
use trellis_env::size::format_bytes;
use trellis_storage::{DirectoryState, WriteAdmission};

use super::next_step::{Diagnosis, NextStep};
use super::problem::{Problem, ProblemCode};
use super::{label, short_id};
use crate::status::{NodeRole, NodeStatus, RetainedBlocks, Status};

/// A disk can count as filling once less than this share of it is free.
const FILLING_FREE_PERCENT: u64 = 10;
/// The growth for which even an empty node needs space.
const GROWTH_MIN_BYTES: u64 = 1 << 30;
/// The maximum number of partitions that one problem names.
const NAMED_PARTITIONS_MAX: usize = 8;

/// The warnings about a storage node that is running out of disk space, or has exceeded its capacity.
pub(crate) fn space(status: &Status, node: &NodeStatus, condition: &Condition) -> Vec<Problem> {
    if node.role != NodeRole::Storage {
        return Vec::new();
    }
    let label = label(status, &node.id);
    let stored = condition.stored_bytes.unwrap_or(0);
    let filling = |disk: &DiskReport| {
        let free = disk.free_bytes?;
        let size = disk.size_bytes?;
        // A disk that is mostly used by other files is no problem while the node's data can still double.
        let threshold = (size / 100 * FILLING_FREE_PERCENT).min(stored.max(GROWTH_MIN_BYTES));
        (disk.state == DiskState::InUse && free < threshold).then(|| {
            let directory = &disk.directory;
            let free = format_bytes(free);
            let size = format_bytes(size);
            let summary = format!("disk {directory} of {label} is filling up: {free} of {size} remain for new data");
            let action = "add a disk or a node, or delete data, before it is full";
            Problem::new(ProblemCode::DiskFilling, summary, action).about(directory)
        })
    };
    let excess = (stored > node.capacity_bytes).then(|| {
        let stored = format_bytes(stored);
        let offered = format_bytes(node.capacity_bytes);
        let summary = format!("{label} stores {stored}, but offers a capacity of {offered}");
        let action = format!(
            "add a node, delete data, or run `trellis layout assign {} --capacity SIZE` and `trellis layout apply`",
            short_id(&node.id)
        );
        Problem::new(ProblemCode::CapacityExceeded, summary, action)
    });
    let problems = condition.disks.iter().filter_map(filling).chain(excess);
    problems.map(|problem| problem.on(&node.id)).collect()
}

/// The warnings about blocks whose space is reclaimed only at an operator's request.
pub(super) fn retained(status: &Status) -> impl Iterator<Item = Diagnosis> {
    status.retained.iter().map(|retained| {
        let RetainedBlocks { id, bytes, partitions } = retained;
        let blocks = match bytes {
            0 => "will retain the blocks of deleted objects".to_owned(),
            _ => format!("retains {} of blocks", format_bytes(*bytes)),
        };
        let summary = format!(
            "{} {blocks}{}, because a forced layout may have lost objects there",
            label(status, id),
            in_partitions(partitions)
        );
        Diagnosis::new(ProblemCode::BlocksRetained, summary, NextStep::FreeRetained).on(id)
    })
}

/// Names the first few of these partitions, as a phrase with a leading space.
fn in_partitions(partitions: &[u16]) -> String {
    let named = partitions.iter().take(NAMED_PARTITIONS_MAX).map(u16::to_string);
    let named = Vec::from_iter(named).join(", ");
    match partitions.len() {
        0 => " in some partitions".to_owned(),
        1 => format!(" in partition {named}"),
        2..=NAMED_PARTITIONS_MAX => format!(" in partitions {named}"),
        count => format!(" in partitions {named} and {} more", count - NAMED_PARTITIONS_MAX),
    }
}

/// Corrects the problems with the space of a witness. Its capacity does not affect placement, and more nodes would not
/// relieve it.
pub(super) fn adapt_to_witness(diagnoses: &mut Vec<Diagnosis>, witness: &str) {
    let is_on_witness = |problem: &Problem| problem.node.as_deref() == Some(witness);
    diagnoses
        .retain(|Diagnosis { problem, .. }| !is_on_witness(problem) || problem.code != ProblemCode::CapacityExceeded);
    for Diagnosis { problem, .. } in diagnoses {
        if is_on_witness(problem) && matches!(problem.code, ProblemCode::DiskFull | ProblemCode::DiskFilling) {
            let action = "the witness deletes its blocks once both storage sites are in sync; until then, or if metadata \
                          fills the disk, give it more space";
            problem.action = action.to_owned();
        }
    }
}

/// The disks that do not accept all writes.
pub(super) fn faults(status: &Status) -> Vec<Diagnosis> {
    let reported = status.disks.iter().flat_map(|node| {
        let disks = node.disks.iter();
        disks.map(|DiskReport { directory, state, why: reason, .. }| (&node.id, directory, *state, reason.as_ref()))
    });
    // A node outside the layout is not in `disks`.
    let data_state = match status.storage.write_admission {
        WriteAdmission::Everything => DiskState::InUse,
        WriteAdmission::Upkeep => DiskState::NearlyFull,
        WriteAdmission::Nothing => DiskState::Full,
    };
    let blocks = status.storage.block_dirs.iter().map(|directory| {
        let (state, reason) = match &directory.how {
            DirectoryState::InUse => (DiskState::InUse, None),
            DirectoryState::ReadOnly(reason) => (DiskState::ReadOnly, Some(reason)),
            DirectoryState::Offline(reason) => (DiskState::Offline, Some(reason)),
            DirectoryState::Emptied(reason) => (DiskState::Resting, Some(reason)),
        };
        (&status.id, &directory.path, state, reason)
    });
    let local = [(&status.id, &status.data_dir, data_state, None)].into_iter().chain(blocks);
    let mut listed = Vec::new();
    let mut problems = Vec::new();
    for (id, directory, state, reason) in reported.chain(local) {
        let Some((code, description, action)) = disk_problem(state).filter(|_| !listed.contains(&(id, directory)))
        else {
            continue;
        };
        listed.push((id, directory));
        let reason = reason.map_or_else(String::new, |reason| format!(": {reason}"));
        let summary = format!("disk {directory} of {} {description}{reason}", label(status, id));
        problems.push(Diagnosis {
            problem: Problem::new(code, summary, action).on(id).about(directory),
            step: (state == DiskState::Offline).then_some(NextStep::MountDisk),
        });
    }
    problems
}

/// The code, description and next step for a disk state that needs attention.
fn disk_problem(state: DiskState) -> Option<(ProblemCode, &'static str, &'static str)> {
    const FREE_SPACE: &str = "delete data or add capacity";
    Some(match state {
        DiskState::InUse | DiskState::Other => return None,
        DiskState::NearlyFull => (ProblemCode::DiskFull, "is nearly full and rejects new data", FREE_SPACE),
        DiskState::Full => (ProblemCode::DiskFull, "is full", FREE_SPACE),
        DiskState::Stalled => {
            (ProblemCode::DiskStalled, "is stalled", "check the kernel log and whether the file system is frozen")
        }
        DiskState::ReadOnly => (
            ProblemCode::DiskFailed,
            "is read-only",
            "check the kernel log, then remount the disk for writing; after an I/O error, restart the node",
        ),
        DiskState::Offline => (ProblemCode::DiskFailed, "is missing", NextStep::MountDisk.text()),
        DiskState::Resting => (ProblemCode::DiskFailed, "is temporarily out of use", "wait up to a minute"),
    })
}
