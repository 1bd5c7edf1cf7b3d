//! Compares a configured capacity with the actual size of the disks.

use std::collections::BTreeMap;
use std::path::Path;

use rustix::fs::{stat, statvfs};
use trellis_env::size::format_bytes;

/// A capacity may exceed the disk size by 1/N without a warning, because a disk's nominal size is larger than its file
/// system.
const EXCESS_TOLERANCE_DIVISOR: u64 = 4;

/// The total size of the file systems that contain these directories, each counted once. Returns `None` if a size is
/// unavailable.
pub fn total_bytes<'a>(directories: impl IntoIterator<Item = &'a Path>) -> Option<u64> {
    let mut disks = BTreeMap::new();
    for directory in directories {
        let stats = statvfs(directory).ok()?;
        disks.insert(stat(directory).ok()?.st_dev, stats.f_blocks.saturating_mul(stats.f_frsize));
    }
    Some(disks.into_values().fold(0, u64::saturating_add)).filter(|bytes| *bytes > 0)
}

/// A warning about the named setting, if its capacity is far above the size of the disks.
pub fn excess(setting: &str, capacity_bytes: u64, total_bytes: u64) -> Option<String> {
    let is_far_above = capacity_bytes > total_bytes.saturating_add(total_bytes / EXCESS_TOLERANCE_DIVISOR);
    is_far_above.then(|| {
        format!(
            "{setting} is set to {}, but the size of its disk is only {}. Data is distributed by capacity, so the disk \
             would receive more than it can store; specify the size of the disk",
            format_bytes(capacity_bytes),
            format_bytes(total_bytes)
        )
    })
}
