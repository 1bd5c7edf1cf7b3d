//! Finds the partitions that have a quorum for reads, but too few replicas that can store new data.

use std::collections::BTreeSet;

use trellis_cluster::{DiskContents, DiskReport, DiskState, Reason};
use trellis_env::CollectTree;

use crate::status::{DiskReportState, Status};

/// The data that a write stores.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Data {
    Rows,
    /// Blocks, and the rows that record which object versions use them.
    Blocks,
}

/// Describes the writes that cannot reach a quorum, if there are any. `count_blocked` receives a predicate that selects
/// nodes by ID. It returns the number of partitions that have no quorum among the selected nodes, or `None` if that
/// number is zero.
pub(crate) fn write_outage(
    status: &Status,
    count_blocked: impl Fn(&dyn Fn(&str) -> bool) -> Option<usize>,
) -> Option<String> {
    let blocked_partitions = |data| {
        let writable = writable_nodes(status, data);
        count_blocked(&|id| writable.contains(id))
    };
    let blocked = blocked_partitions(Data::Blocks)?;
    let total = status.layout.partitions;
    let writes = match blocked_partitions(Data::Rows) {
        Some(_) => "uploads fail",
        None => "uploads fail, except for small objects",
    };
    Some(format!("{writes}: {blocked} of {total} partitions have no quorum of nodes that can store new data"))
}

/// The IDs of the connected nodes that are not known to reject this data.
fn writable_nodes(status: &Status, data: Data) -> BTreeSet<&str> {
    let connected = (status.nodes.iter()).filter(|node| node.is_connected());
    let mut nodes: BTreeSet<&str> = connected.map(|node| node.id.as_str()).collect_tree();
    let mut has_disk_report = BTreeSet::new();
    for node in status.disks.iter().filter(|node| node.report_state == DiskReportState::Reported) {
        has_disk_report.insert(&node.id);
        if !can_store(&node.disks, data) {
            nodes.remove(node.id.as_str());
        }
    }
    for missing in &status.copies.lacks {
        let reason = missing.exact_reason();
        // A write that a node rejected for a full disk counts only if the node has not reported its disks, because such
        // a report is more recent.
        let is_full = reason == Reason::DiskFull && !has_disk_report.contains(&missing.id);
        if is_full || matches!(reason, Reason::OldCopy | Reason::Failing | Reason::Clock) {
            nodes.remove(missing.id.as_str());
        }
    }
    nodes
}

/// The space for new blocks on a node with these disks; `None` if it is unknown.
pub fn free_for_blocks(disks: &[DiskReport]) -> Option<u64> {
    let has_block_disks = disks.iter().any(|disk| disk.holds == DiskContents::Blocks);
    let usable = disks
        .iter()
        .filter(|disk| (disk.holds == DiskContents::Blocks) == has_block_disks && disk.state == DiskState::InUse);
    usable.map(|disk| disk.free_bytes).sum::<Option<u64>>().filter(|_| !disks.is_empty())
}

fn can_store(disks: &[DiskReport], data: Data) -> bool {
    let is_usable = |disk: &&DiskReport| matches!(disk.state, DiskState::InUse | DiskState::Other);
    let (block_disks, data_disks): (Vec<&DiskReport>, Vec<&DiskReport>) =
        disks.iter().partition(|disk| disk.holds == DiskContents::Blocks);
    // A node writes blocks to its other disks if one disk fails, but keeps waiting for a disk that stalls.
    let is_stalled = block_disks.iter().any(|disk| disk.state == DiskState::Stalled);
    let stores_blocks = block_disks.is_empty() || (block_disks.iter().any(is_usable) && !is_stalled);
    data_disks.iter().all(is_usable) && (data == Data::Rows || stores_blocks)
}
