//! The lines of `trellis status` about the storage of the queried node.
//!
//! In the status, `storage.write_admission` is the set of writes that the node accepts, and `storage.reclaimable` is
//! the reclaimable space.

use std::path::Path;

use trellis_admin::{self as admin, BlockDirectoryStatus, StorageStatus};
use trellis_cluster::{DiskReport, DiskState};
use trellis_storage::{DirectoryState, WriteAdmission};

use crate::terminal::output::{bytes, format_duration, quoted};

/// The free space of a local directory as the table of disks shows it, so that one disk has one figure.
pub(super) fn free_bytes(status: &admin::Status, directory: &str) -> Option<u64> {
    own_disk(status, directory)?.free_bytes
}

/// This node's report about one of its directories.
pub(super) fn own_disk<'a>(status: &'a admin::Status, directory: &str) -> Option<&'a DiskReport> {
    let own_disks = status.disks.iter().find(|node| node.id == status.id)?;
    own_disks.disks.iter().find(|disk| disk.directory == directory)
}

/// The line for a block directory. It is omitted if the directory is in use and has no configured capacity.
pub(super) fn block_directory_line(directory: &BlockDirectoryStatus, status: &admin::Status) -> String {
    let data_dir = &status.data_dir;
    if directory.capacity_bytes.is_none() && directory.how == DirectoryState::InUse {
        return String::new();
    }
    let size = |size: Option<u64>| size.map_or_else(|| "-".to_owned(), bytes);
    let next_step = match &directory.how {
        DirectoryState::InUse if directory.capacity_bytes == Some(0) => format!(
            "\n         the scrub moves its blocks to other disks; to start it now, run: trellis repair scrub --wait --data {}",
            quoted(Path::new(data_dir))
        ),
        DirectoryState::InUse => String::new(),
        DirectoryState::ReadOnly(_) => {
            "\n         check the disk, then remount it for writing; after an I/O error, restart the node".to_owned()
        }
        DirectoryState::Emptied(_) => "\n         no action is needed; it is back in use within a minute".to_owned(),
        DirectoryState::Offline(_) => format!(
            "\n         mount the disk. If it has failed permanently, stop the node, provide an empty directory on \
             another disk, run this command, and start the node. Blocks without another replica are lost:\
             \n         trellis repair replace-folder {} --data {}",
            quoted(Path::new(&directory.path)),
            quoted(Path::new(data_dir))
        ),
    };
    format!(
        "\nblocks   {}: {} used of {}, {} free, {}{next_step}",
        directory.path,
        size(directory.used_bytes),
        size(directory.capacity_bytes),
        size(free_bytes(status, &directory.path).or(directory.free_bytes)),
        directory.how
    )
}

/// The space that will be reclaimed from deleted data, and when a full disk will accept writes again.
pub(super) fn reclaimable_space(storage: &StorageStatus) -> String {
    if is_unwritable(storage) {
        return String::new();
    }
    let is_full = storage.write_admission != WriteAdmission::Everything;
    let Some(space) = storage.reclaimable else {
        return if is_full {
            "\n         new data is rejected until you delete data or add capacity".to_owned()
        } else {
            String::new()
        };
    };
    let next_step = match space.writes_in_s {
        Some(seconds) => format!("; new data will be accepted in about {}", format_duration(seconds)),
        None if is_full => "; that is not enough for new data: delete more data or add capacity".to_owned(),
        None => String::new(),
    };
    let reasons = [
        (space.upload_timeout_bytes, "the upload timeout, because it was written recently"),
        (space.grace_bytes, "the grace period for downloads"),
        (space.quorum_bytes, "a quorum, which takes longer while nodes are offline"),
    ];
    let reasons = reasons.map(|(size, reason)| match size {
        0 => String::new(),
        size => format!("\n           {} is waiting for {reason}", bytes(size)),
    });
    let reasons = reasons.concat();
    format!(
        "\n         {} of deleted data will be reclaimed within {}{next_step}{reasons}",
        bytes(space.bytes),
        format_duration(space.all_in_s.max(1))
    )
}

/// Whether writes are rejected although there is free space, for example on a read-only file system.
fn is_unwritable(storage: &StorageStatus) -> bool {
    storage.write_admission == WriteAdmission::Nothing && storage.free_bytes > storage.min_free_bytes
}

/// Describes the writes that the node accepts. `data_dir_state` is the state of its data directory, which can show a
/// fault before a write to the row store has failed.
pub(super) fn accepted_writes(storage: &StorageStatus, data_dir_state: Option<DiskState>) -> &'static str {
    let is_unusable =
        |directory: &BlockDirectoryStatus| directory.how != DirectoryState::InUse || directory.free_bytes == Some(0);
    let rejects_blocks = !storage.block_dirs.is_empty() && storage.block_dirs.iter().all(is_unusable);
    match storage.write_admission {
        _ if is_unwritable(storage) || data_dir_state == Some(DiskState::ReadOnly) => "NOT WRITABLE: only reads",
        WriteAdmission::Everything if data_dir_state == Some(DiskState::Full) => "OUT OF INODES: writes can fail",
        WriteAdmission::Everything if rejects_blocks => "NO NEW BLOCKS: only small objects, reads and deletes",
        WriteAdmission::Everything => "accepting writes",
        WriteAdmission::Upkeep => "NEARLY FULL: only reads and deletes",
        WriteAdmission::Nothing => "FULL: only reads",
    }
}

#[cfg(test)]
mod tests {
    use trellis_admin::status::ReclaimableSpace;

    use super::*;

    #[test]
    fn full_disk_shows_when_it_will_accept_writes_again() {
        let output = |writes_in_s| {
            reclaimable_space(&StorageStatus {
                start_counter: 1,
                commit_counter: 1,
                log_bytes: 0,
                index_bytes: 0,
                blocks_bytes: 0,
                block_dirs: Vec::new(),
                free_bytes: 0,
                min_free_bytes: 1,
                write_admission: WriteAdmission::Upkeep,
                reclaimable: Some(ReclaimableSpace {
                    bytes: 5_000_000,
                    all_in_s: 90,
                    writes_in_s,
                    grace_bytes: 5_000_000,
                    ..ReclaimableSpace::default()
                }),
            })
        };
        let soon = output(Some(45));
        assert!(soon.contains("new data will be accepted in about 45 s"), "{soon}");
        assert!(soon.ends_with("is waiting for the grace period for downloads"), "{soon}");
        assert!(output(None).contains("that is not enough for new data"));
    }
}
