//! Warns if the capacity assigned to the local node exceeds the size of its disks.

use std::path::Path;

use trellis_admin::layout::{NewRole, PreviewNode, Role, StagedReport};
use trellis_admin::{Client, Status};
use trellis_cluster::folder::disk_size::{excess, total_bytes};

use crate::cli::terminal::output::{note, short};

/// The ID of a node and its assigned capacity in bytes.
type Offer<'a> = (&'a str, u64);

pub(super) fn staged(staged: &StagedReport) -> Vec<Offer<'_>> {
    let offer = |role| match role {
        &NewRole::Assign {
            ref id,
            role: Role::Storage { capacity_bytes },
            ..
        } => Some((id.as_str(), capacity_bytes)),
        NewRole::Assign { .. } | NewRole::Remove { .. } => None,
    };
    staged.nodes.iter().filter_map(offer).collect()
}

pub(super) fn previewed(nodes: &[PreviewNode]) -> Vec<Offer<'_>> {
    let offer = |node: &'_ PreviewNode| match node.role {
        Some(Role::Storage { capacity_bytes }) => Some(capacity_bytes),
        Some(_) | None => None,
    };
    let offers = nodes.iter().map(|node| (node.id.as_str(), offer(node)));
    offers.filter_map(|(id, offer)| Some((id, offer?))).collect()
}

/// Warns if the capacity of the queried node far exceeds its disks. The disks of other nodes are not visible from here.
/// The command has already succeeded, so a failure to get the status is ignored.
pub(super) async fn warn(node: &mut Client, offers: &[Offer<'_>]) {
    if offers.is_empty() {
        return;
    }
    let Ok(status) = node.get::<Status>("/v1/status").await else {
        return;
    };
    let folders = status
        .storage
        .block_folders
        .iter()
        .map(|folder| Path::new(&folder.path));
    let offer = offers.iter().find(|(id, _)| *id == status.id);
    if let (Some((id, capacity_bytes)), Some(total)) = (offer, total_bytes(folders))
        && let Some(warning) = excess(&format!("node {}", short(id)), *capacity_bytes, total)
    {
        note(format!("warning: {warning}"));
    }
}
