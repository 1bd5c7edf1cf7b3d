//! Metrics for the node's disks and their usage.

use std::path::Path;

use prometheus_client::encoding::EncodeLabelSet;
use trellis_cluster::{DiskReport, DiskState};
use trellis_storage::{Inodes, WriteAdmission};

use super::gauges::Gauges;
use crate::{StorageStatus, UploadsStatus};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct DirectoryLabels {
    folder: String,
}

fn directory_labels(folder: &str) -> DirectoryLabels {
    DirectoryLabels {
        folder: folder.to_owned(),
    }
}

/// Registers the used and free space of the node's directories.
pub(super) fn register(gauges: &mut Gauges<'_>, storage: &StorageStatus, data: &Path) {
    let takes_all = storage.taking == WriteAdmission::Everything;
    let room = "0 while the data directory has no free space for new data, or cannot be written";
    gauges.one("takes_new_data", room, takes_all.into());
    gauges.one("log_bytes", "Size of the commit log", storage.log_bytes);
    gauges.one("index_bytes", "Size of the row index", storage.index_bytes);
    gauges.one(
        "blocks_bytes",
        "Size of the blocks on all disks of the node",
        storage.blocks_bytes,
    );
    let returning = storage.returning.map_or(0, |space| space.bytes);
    gauges.one("returning_bytes", "Reclaimable space of deleted data", returning);
    let starts = "Number of times that the node has started";
    gauges.total("starts", starts, storage.start_counter);
    let blocks = storage.block_folders.iter();
    let blocks = blocks.filter_map(|folder| Some((directory_labels(&folder.path), folder.free_bytes?)));
    let writable = storage.free_bytes.saturating_sub(storage.min_free_bytes);
    let free = [(directory_labels(&data.display().to_string()), writable)];
    let free = free.into_iter().chain(blocks);
    gauges.each(
        "disk_free_bytes",
        "Free space for new data on the file system of a directory, excluding the reserve",
        free,
    );
}

/// Registers the size and state of each disk.
pub(super) fn register_disks(gauges: &mut Gauges<'_>, disks: &[DiskReport]) {
    let sizes = disks
        .iter()
        .filter_map(|disk| Some((directory_labels(&disk.folder), disk.size_bytes?)));
    gauges.each("disk_size_bytes", "Size of the file system of a directory", sizes);
    let is_in_use = |disk: &DiskReport| match disk.state {
        DiskState::InUse | DiskState::NearlyFull | DiskState::Full | DiskState::Stalled | DiskState::Other => true,
        DiskState::ReadOnly | DiskState::Away | DiskState::Resting => false,
    };
    let in_use = disks
        .iter()
        .map(|disk| (directory_labels(&disk.folder), is_in_use(disk).into()));
    gauges.each("disk_in_use", "0 while a disk is missing or read-only", in_use);
    let is = |states: &'static [DiskState]| {
        let disks = disks.iter();
        disks.map(move |disk| (directory_labels(&disk.folder), states.contains(&disk.state).into()))
    };
    let full = is(&[DiskState::NearlyFull, DiskState::Full]);
    gauges.each("disk_full", "1 if the disk has no free space for new data", full);
    let stalled = is(&[DiskState::Stalled]);
    gauges.each(
        "disk_stalled",
        "1 if writes to the disk neither complete nor fail",
        stalled,
    );
}

/// Registers the inodes of the file systems that limit them.
pub(super) fn register_inodes(gauges: &mut Gauges<'_>, inodes: &[(String, Inodes)]) {
    let total = inodes
        .iter()
        .map(|(folder, inodes)| (directory_labels(folder), inodes.total));
    gauges.each("disk_inodes", "Inodes of the file system of a directory", total);
    let free = inodes
        .iter()
        .map(|(folder, inodes)| (directory_labels(folder), inodes.free.saturating_sub(Inodes::RESERVE)));
    gauges.each(
        "disk_free_inodes",
        "Free inodes on the file system of a directory, excluding the reserve",
        free,
    );
}

/// Registers the number and size of incomplete multipart uploads.
pub(super) fn register_uploads(gauges: &mut Gauges<'_>, uploads: Option<&UploadsStatus>) {
    let unfinished = "Incomplete multipart uploads whose rows this node stores";
    gauges.known(
        "unfinished_uploads",
        unfinished,
        uploads.map(|uploads| uploads.unfinished),
    );
    let bytes = "Size of the parts of incomplete multipart uploads, before replication";
    gauges.known("unfinished_uploads_bytes", bytes, uploads.map(|uploads| uploads.bytes));
}
