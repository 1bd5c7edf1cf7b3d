//! How much the disks of a node hold at all, beside what it is said to offer.

use std::collections::BTreeMap;
use std::path::Path;

use rustix::fs::{stat, statvfs};
use trellis_env::size::written;

/// What a node may offer above what its disks hold before anybody is warned, as a part of it: a quarter. Disks are sold with
/// more than a file system leaves.
const EXCESS_MIN_PART: u64 = 4;

/// What the file systems hold that these folders are on, each counted once; nothing where one cannot be asked.
pub fn total_bytes<'a>(folders: impl IntoIterator<Item = &'a Path>) -> Option<u64> {
    let mut disks = BTreeMap::new();
    for folder in folders {
        let found = statvfs(folder).ok()?;
        disks.insert(stat(folder).ok()?.st_dev, found.f_blocks.saturating_mul(found.f_frsize));
    }
    Some(disks.into_values().fold(0, u64::saturating_add)).filter(|bytes| *bytes > 0)
}

/// What to say of `what`, which is for so many bytes, if the disks below hold far fewer.
pub fn excess(what: &str, capacity_bytes: u64, total_bytes: u64) -> Option<String> {
    let is_far_above = capacity_bytes > total_bytes.saturating_add(total_bytes / EXCESS_MIN_PART);
    is_far_above.then(|| {
        format!(
            "{what} is set to {}, but the size of its disk is only {}. Data is distributed by capacity, so the disk \
             would receive more than it can store; specify the size of the disk",
            written(capacity_bytes),
            written(total_bytes)
        )
    })
}
