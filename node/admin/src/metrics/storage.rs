//! Metrics for the node's disks and their usage.
//!
//! In the metrics and the fields of [`StorageStatus`], `write_admission` is the set of writes that the node
//! accepts, and `reclaimable` is the reclaimable space.

use std::path::Path;

use prometheus_client::encoding::EncodeLabelSet;
use trellis_cluster::{DiskReport, DiskState};
use trellis_storage::{Inodes, WriteAdmission};

use super::gauges::Gauges;
use crate::{StorageStatus, UploadsStatus};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct DirectoryLabels {
    /// The path of the directory. The name of the field is that of the label.
    folder: String,
}

fn directory_labels(directory: &str) -> DirectoryLabels {
    DirectoryLabels { folder: directory.to_owned() }
}

/// Registers the used and free space of the node's directories.
pub(super) fn register(gauges: &mut Gauges<'_>, storage: &StorageStatus, data_dir: &Path) {
    let accepts_new_data = storage.write_admission == WriteAdmission::Everything;
    let help = "0 while the data directory has no free space for new data, or cannot be written";
    gauges.gauge("takes_new_data", help, accepts_new_data.into());
    gauges.gauge("log_bytes", "Size of the commit log", storage.log_bytes);
    gauges.gauge("index_bytes", "Size of the row index", storage.index_bytes);
    gauges.gauge("blocks_bytes", "Size of the blocks on all disks of the node", storage.blocks_bytes);
    let reclaimable_bytes = storage.reclaimable.map_or(0, |space| space.bytes);
    gauges.gauge("returning_bytes", "Reclaimable space of deleted data", reclaimable_bytes);
    let help = "Number of times that the node has opened its data directory";
    gauges.counter("starts", help, storage.start_counter);
    let blocks = storage.block_dirs.iter();
    let blocks = blocks.filter_map(|directory| Some((directory_labels(&directory.path), directory.free_bytes?)));
    let writable = storage.free_bytes.saturating_sub(storage.min_free_bytes);
    let free = [(directory_labels(&data_dir.display().to_string()), writable)];
    let free = free.into_iter().chain(blocks);
    gauges.gauge_family(
        "disk_free_bytes",
        "Free space for new data on the file system of the data directory or of a block directory, excluding \
            `storage.min_free_bytes`",
        free,
    );
}

/// Registers the size and state of each disk.
pub(super) fn register_disks(gauges: &mut Gauges<'_>, disks: &[DiskReport]) {
    let sizes = disks.iter().filter_map(|disk| Some((directory_labels(&disk.directory), disk.size_bytes?)));
    gauges.gauge_family("disk_size_bytes", "Size of the file system of a directory", sizes);
    // `Offline` is a missing disk, and `Resting` one that is temporarily out of use.
    let is_in_use = |disk: &DiskReport| match disk.state {
        DiskState::InUse | DiskState::NearlyFull | DiskState::Full | DiskState::Stalled | DiskState::Other => true,
        DiskState::ReadOnly | DiskState::Offline | DiskState::Resting => false,
    };
    let in_use = disks.iter().map(|disk| (directory_labels(&disk.directory), is_in_use(disk).into()));
    gauges.gauge_family("disk_in_use", "0 while a disk is offline or read-only", in_use);
    let in_state = |states: &'static [DiskState]| {
        let disks = disks.iter();
        disks.map(move |disk| (directory_labels(&disk.directory), states.contains(&disk.state).into()))
    };
    let full = in_state(&[DiskState::NearlyFull, DiskState::Full]);
    gauges.gauge_family("disk_full", "1 while a disk has no free space or inodes for new data", full);
    let stalled = in_state(&[DiskState::Stalled]);
    gauges.gauge_family("disk_stalled", "1 while a write to a disk has been pending for 10 seconds or more", stalled);
}

/// Registers the inodes of the file systems that limit them.
pub(super) fn register_inodes(gauges: &mut Gauges<'_>, inodes: &[(String, Inodes)]) {
    let total = inodes.iter().map(|(directory, inodes)| (directory_labels(directory), inodes.total));
    gauges.gauge_family("disk_inodes", "Inodes of the file system of a directory", total);
    let free = inodes
        .iter()
        .map(|(directory, inodes)| (directory_labels(directory), inodes.free.saturating_sub(Inodes::RESERVE)));
    gauges.gauge_family(
        "disk_free_inodes",
        "Free inodes on the file system of a directory, excluding the reserve; omitted if the file system has \
            no limit",
        free,
    );
}

/// Registers the number and size of incomplete multipart uploads.
pub(super) fn register_uploads(gauges: &mut Gauges<'_>, uploads: Option<&UploadsStatus>) {
    let help = "Incomplete multipart uploads whose rows this node stores";
    gauges.optional_gauge("unfinished_uploads", help, uploads.map(|uploads| uploads.unfinished));
    let help = "Size, before replication, of the incomplete multipart uploads whose rows this node stores";
    gauges.optional_gauge("unfinished_uploads_bytes", help, uploads.map(|uploads| uploads.bytes));
}
