//! Warns if the capacity assigned to the local node exceeds the size of its disks, or if a layout would fill disks.

use std::path::Path;

use trellis_admin::layout::{DiskCheck, NewRole, PreviewNode, Role, StagedReport};
use trellis_admin::{Client, routes};
use trellis_cluster::DiskContents;
use trellis_cluster::folder::disk_size::{excess, total_bytes};
use trellis_spec::healing::USED_PERCENT_MAX;

use crate::terminal::output::{bytes, note, short_id};

/// The ID of a node and its assigned capacity in bytes.
type AssignedCapacity<'a> = (&'a str, u64);

pub(super) fn staged_capacities(staged: &StagedReport) -> Vec<AssignedCapacity<'_>> {
    let capacity = |role| match role {
        &NewRole::Assign { ref id, role: Role::Storage { capacity_bytes }, .. } => Some((id.as_str(), capacity_bytes)),
        NewRole::Assign { .. } | NewRole::Remove { .. } => None,
    };
    staged.nodes.iter().filter_map(capacity).collect()
}

pub(super) fn previewed_capacities(nodes: &[PreviewNode]) -> Vec<AssignedCapacity<'_>> {
    let capacity = |node: &'_ PreviewNode| match node.role {
        Some(Role::Storage { capacity_bytes }) => Some(capacity_bytes),
        Some(_) | None => None,
    };
    let capacities = nodes.iter().map(|node| (node.id.as_str(), capacity(node)));
    capacities.filter_map(|(id, capacity)| Some((id, capacity?))).collect()
}

/// Warns if the capacity of the queried node far exceeds its disks. The disks of other nodes are not visible from here.
/// The command has already succeeded, so a failure to get the status is ignored.
pub(super) async fn warn(node: &mut Client, capacities: &[AssignedCapacity<'_>]) {
    if capacities.is_empty() {
        return;
    }
    let Ok(status) = node.send(routes::GetStatus).await else {
        return;
    };
    let directories = status.storage.block_dirs.iter().map(|directory| Path::new(&directory.path));
    let capacity = capacities.iter().find(|(id, _)| *id == status.id);
    if let (Some((id, capacity_bytes)), Some(total)) = (capacity, total_bytes(directories))
        && let Some(warning) = excess(&format!("node {}", short_id(id)), *capacity_bytes, total)
    {
        note(format!("warning: {warning}"));
    }
}

/// Warns about the disks that a migration would fill, and about nodes whose free space is unknown.
pub(super) fn free_space_warnings(check: &DiskCheck) -> String {
    let mut text = String::new();
    for disk in &check.low {
        let problem = if disk.overflows() {
            "NOT ENOUGH DISK SPACE".to_owned()
        } else {
            format!("AT LEAST {USED_PERCENT_MAX}% FULL afterwards")
        };
        let directory = match disk.holds {
            DiskContents::Blocks => "block directories",
            DiskContents::Data | DiskContents::Other => "data directory",
        };
        let id = disk.id.to_string();
        let needed = bytes(disk.needed_bytes);
        let free = bytes(disk.free_bytes);
        text += &format!("\n{problem}: {} must copy {needed}, and has {free} free in its {directory}.", short_id(&id));
    }
    if check.overflows() {
        text +=
            "\nFull nodes reject uploads, and the migration waits for space. First delete data, or add disks or nodes.";
    }
    for id in &check.unknown {
        text += &format!("\nNOT CHECKED: {} has not reported its disks.", short_id(&id.to_string()));
    }
    if !text.is_empty() {
        text.push('\n');
    }
    text
}
