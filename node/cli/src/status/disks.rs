//! The table of disks in `trellis status`.

use trellis_admin::{DiskReportState, NodeDisks};
use trellis_cluster::{DiskReport, DiskState};

use crate::names::Names;
use crate::terminal::output::{amount, bytes, table};

/// One row for each disk, and one for each node that reports no disks.
pub(super) fn table_of(nodes: &[NodeDisks], names: &Names<'_>) -> String {
    let rows = nodes.iter().flat_map(|node| rows(node, names.name(&node.id)));
    table(["NODE", "DIRECTORY", "SIZE", "FREE", "STATE", "WAITING FOR SPACE"], rows)
}

fn rows(node: &NodeDisks, name: &str) -> Vec<[String; 6]> {
    let dash = || "-".to_owned();
    let no_report = match node.report_state {
        DiskReportState::Reported => None,
        DiskReportState::NoResponse => Some("NO RESPONSE"),
    };
    if let Some(reason) = no_report {
        return vec![[name.to_owned(), dash(), dash(), dash(), reason.to_owned(), waiting(node)]];
    }
    let size = |size: Option<u64>| size.map_or_else(dash, bytes);
    let row = |(index, disk): (usize, &DiskReport)| {
        [
            name.to_owned(),
            disk.directory.clone(),
            size(disk.size_bytes),
            size(disk.free_bytes),
            state(disk),
            // This figure applies to the node, so only its first disk shows it.
            if index == 0 { waiting(node) } else { dash() },
        ]
    };
    node.disks.iter().enumerate().map(row).collect()
}

fn state(disk: &DiskReport) -> String {
    let state = match disk.state {
        DiskState::InUse => "in use",
        DiskState::NearlyFull => "NEARLY FULL: only reads and deletes",
        DiskState::Full => "FULL",
        DiskState::ReadOnly => "READ-ONLY",
        DiskState::Offline => "MISSING",
        DiskState::Resting => "temporarily out of use",
        DiskState::Stalled => "STALLED",
        DiskState::Other => "unknown; run `trellis status` on that node",
    };
    match &disk.why {
        Some(reason) => format!("{state}: {reason}"),
        None => state.to_owned(),
    }
}

fn waiting(node: &NodeDisks) -> String {
    match (node.waiting_partitions, node.waiting.at_least.is_zero()) {
        (0, _) => "-".to_owned(),
        (partitions, true) => format!("at least {} partitions", partitions.div_ceil(2)),
        (_, false) => format!("at least {}", amount(&node.waiting.at_least)),
    }
}
