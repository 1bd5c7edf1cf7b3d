//! Warns if the capacity assigned to the local node exceeds the size of its disks.

use std::path::Path;

use trellis_admin::layout::{NewRole, PreviewNode, Role, StagedReport};
use trellis_admin::{Client, Status};
use trellis_cluster::folder::disk_size::{excess, total_bytes};

use crate::cli::terminal::output::{note, short_id};

/// The ID of a node and its assigned capacity in bytes.
type AssignedCapacity<'a> = (&'a str, u64);

pub(super) fn staged_capacities(staged: &StagedReport) -> Vec<AssignedCapacity<'_>> {
    let capacity = |role| match role {
        &NewRole::Assign {
            ref id,
            role: Role::Storage { capacity_bytes },
            ..
        } => Some((id.as_str(), capacity_bytes)),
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
    let Ok(status) = node.get::<Status>("/v1/status").await else {
        return;
    };
    let directories = status
        .storage
        .block_folders
        .iter()
        .map(|directory| Path::new(&directory.path));
    let capacity = capacities.iter().find(|(id, _)| *id == status.id);
    if let (Some((id, capacity_bytes)), Some(total)) = (capacity, total_bytes(directories))
        && let Some(warning) = excess(&format!("node {}", short_id(id)), *capacity_bytes, total)
    {
        note(format!("warning: {warning}"));
    }
}
