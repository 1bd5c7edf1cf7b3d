//! The disk space of a development cluster, which may be as little as the 64 MiB tmpfs of a container.

use std::path::{Path, PathBuf};

use rustix::fs::{StatVfs, statvfs};
use trellis_storage::RowsConfig;

const MIB: u64 = 1 << 20;
/// A small reserve of free space, because a development cluster shares its disk with other applications.
const RESERVE_BYTES: u64 = 64 * MIB;
/// A file system below this size has the smaller reserve.
const SMALL_DISK_BYTES: u64 = 512 * MIB;
const SMALL_DISK_RESERVE_BYTES: u64 = 16 * MIB;
/// The reserve must hold several log segments for cleaning and for recovery, and every node preallocates one.
const SMALL_DISK_SEGMENT_BYTES: u64 = MIB;
/// The space above the reserve without which a cluster does not count as ready.
const USABLE_MIN_BYTES: u64 = MIB;

/// A disk on which a development cluster cannot store objects.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "the disk that holds {directory} has {} MiB free, but storing objects needs {} MiB; free some space, or choose \
     another directory with --data",
    free_bytes / MIB,
    needed_bytes.div_ceil(MIB)
)]
pub struct DiskFull {
    directory: PathBuf,
    free_bytes: u64,
    needed_bytes: u64,
}

/// The limits of the row stores in `directory`. They depend on the size of the file system and not on its free space,
/// so that they stay the same while it fills up.
pub fn rows_config(directory: &Path) -> RowsConfig {
    let size_bytes = file_system(directory).map(|status| status.f_blocks.saturating_mul(status.f_frsize));
    if size_bytes.is_some_and(|size_bytes| size_bytes < SMALL_DISK_BYTES) {
        RowsConfig {
            min_free_bytes: SMALL_DISK_RESERVE_BYTES,
            segment_bytes: SMALL_DISK_SEGMENT_BYTES,
            ..RowsConfig::default()
        }
    } else {
        RowsConfig { min_free_bytes: RESERVE_BYTES, ..RowsConfig::default() }
    }
}

/// Fails if the nodes that run in `directory` have no space for an object.
pub fn check(directory: &Path, config: &RowsConfig) -> Result<(), DiskFull> {
    let free_bytes = file_system(directory).map_or(0, |status| status.f_bavail.saturating_mul(status.f_frsize));
    let needed_bytes = config.min_free_bytes.saturating_add(USABLE_MIN_BYTES);
    if free_bytes >= needed_bytes {
        return Ok(());
    }
    Err(DiskFull { directory: directory.to_owned(), free_bytes, needed_bytes })
}

/// The file system that holds `directory`, or will hold it once it is created.
fn file_system(directory: &Path) -> Option<StatVfs> {
    directory.ancestors().find_map(|path| statvfs(path).ok())
}
