//! The disk usage of a node's directories.
//!
//! The field `how` is the state of a block directory. One that is `Offline` is missing, and one that is `Emptied` is
//! temporarily out of use, which a disk report calls `Resting`.

pub(crate) mod disks;
pub(crate) mod sampler;
pub(crate) mod stalls;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use trellis_cluster::inventory::reclaimable::WaitReason;
use trellis_storage::{BlockDirectoryInfo, DirectoryState, Inodes, Rows, WriteAdmission};

use super::storage::disks::{inodes, write_admission};
use super::storage::sampler::Sampler;
use super::{BlockDirectoryStatus, ReclaimableSpace, StorageStatus};
use crate::context::NodeComponents;

/// How long a caller waits for a measurement before it gets the previous one.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for the sizes of the commit log and the index, on which no problem depends.
const SIZES_TIMEOUT: Duration = Duration::from_millis(500);

/// Storage without any figures or faults.
pub(crate) const UNMEASURED: StorageStatus = StorageStatus {
    start_counter: 0,
    commit_counter: 0,
    log_bytes: 0,
    index_bytes: 0,
    blocks_bytes: 0,
    block_dirs: Vec::new(),
    free_bytes: 0,
    min_free_bytes: 0,
    write_admission: WriteAdmission::Everything,
    reclaimable: None,
};

/// Measures the directories of a node.
#[derive(Default)]
pub(crate) struct StorageMonitor {
    free_space: Sampler<FreeSpace>,
    /// The sizes of the commit log and the index, which consist of few, large files.
    sizes: Sampler<[u64; 2]>,
    inodes: Sampler<Vec<(String, Inodes)>>,
}

/// The measurements that need no directory scan.
#[derive(Clone)]
struct FreeSpace {
    free_bytes: Option<u64>,
    blocks: Vec<BlockDirectoryInfo>,
}

impl StorageMonitor {
    /// The inodes of the data directory and of each mounted block directory, if its file system limits them.
    pub(crate) async fn inodes(&self, components: &NodeComponents) -> Vec<(String, Inodes)> {
        let data_dir = components.data_dir.clone();
        let blocks = components.blocks.clone();
        let read = move || {
            let blocks = blocks.directories().into_iter().filter(is_available).map(|directory| directory.path);
            let inodes_of = |path: PathBuf| Some((path.display().to_string(), inodes(&path)?));
            blocks.chain([data_dir]).filter_map(inodes_of).collect()
        };
        self.inodes.measure(&components.env, MEASURE_TIMEOUT, read).await.unwrap_or_default()
    }

    async fn free_space(&self, components: &NodeComponents) -> (Option<u64>, Vec<BlockDirectoryInfo>) {
        let data_dir = components.data_dir.clone();
        let blocks = components.blocks.clone();
        let read = move || FreeSpace { free_bytes: free_bytes(&data_dir), blocks: blocks.directories() };
        let space = self.free_space.measure(&components.env, MEASURE_TIMEOUT, read).await;
        space.map_or_else(Default::default, |space| (space.free_bytes, space.blocks))
    }

    /// Reports only the state of the directories, which needs no scan.
    pub(crate) async fn without_sizes(&self, components: &NodeComponents) -> StorageStatus {
        let (free, blocks) = self.free_space(components).await;
        StorageStatus {
            block_dirs: blocks.into_iter().map(|directory| directory_status(None, directory)).collect(),
            write_admission: write_admission(&components.rows, free),
            ..UNMEASURED
        }
    }

    /// Reports the state and the size of the directories.
    pub(crate) async fn status(&self, components: &NodeComponents) -> StorageStatus {
        let (free, blocks) = self.free_space(components).await;
        let free_bytes = free.unwrap_or_default();
        let min_free_bytes = components.min_free_bytes;
        let row_directories = [components.directories.log.clone(), components.directories.index.clone()];
        let count = move || row_directories.map(|directory| directory_bytes(&directory));
        let [log_bytes, index_bytes] = self
            .sizes
            .measure_throttled(&components.env, SIZES_TIMEOUT, components.rows.durable_so_far().0, count)
            .await
            .unwrap_or_default();
        let sizes = components.blocks.used_bytes();
        let size = |directory: &Path| sizes.get(directory).copied();
        let with_size = |directory: BlockDirectoryInfo| directory_status(size(&directory.path), directory);
        let block_directories: Vec<BlockDirectoryStatus> = blocks.into_iter().map(with_size).collect();
        let admission = write_admission(&components.rows, free);
        let has_free_space = |directory: &BlockDirectoryStatus| {
            directory.how == DirectoryState::InUse && directory.free_bytes != Some(0)
        };
        let needed_bytes = match admission {
            WriteAdmission::Upkeep | WriteAdmission::Nothing => Some(min_free_bytes.saturating_sub(free_bytes)),
            WriteAdmission::Everything if block_directories.iter().any(has_free_space) => None,
            WriteAdmission::Everything => Some(0),
        };
        let now_us = components.env.clock.wall_us();
        let garbage = &components.coordinator.replica.repairs().reclaimable;
        let mut by_time = garbage.by_time();
        if admission != WriteAdmission::Everything {
            for (delay, bytes) in components.rows.reclaimable() {
                *by_time.entry(now_us + delay.as_secs() * 1_000_000).or_default() += bytes;
            }
        }
        StorageStatus {
            start_counter: components.opened.start_counter,
            commit_counter: components.opened.commit_counter,
            log_bytes,
            index_bytes,
            blocks_bytes: block_directories.iter().filter_map(|directory| directory.used_bytes).sum(),
            block_dirs: block_directories,
            free_bytes,
            min_free_bytes,
            write_admission: admission,
            reclaimable: reclaimable_space(&by_time, now_us, needed_bytes).map(|space| ReclaimableSpace {
                upload_timeout_bytes: garbage.waiting_for(WaitReason::UploadTimeout),
                grace_bytes: garbage.waiting_for(WaitReason::Grace),
                quorum_bytes: garbage.waiting_for(WaitReason::Quorum),
                ..space
            }),
        }
    }
}

/// Summarises the reclaimable bytes, which `by_time` lists by their due time in microseconds. `needed_bytes` is the
/// amount that must be reclaimed before the node accepts new data, or `None` if it accepts new data now.
fn reclaimable_space(by_time: &BTreeMap<u64, u64>, now_us: u64, needed_bytes: Option<u64>) -> Option<ReclaimableSpace> {
    let seconds_to = |due_us: u64| due_us.saturating_sub(now_us).div_ceil(1_000_000);
    let mut bytes = 0_u64;
    let mut writes_in_s = None;
    for (due_us, due_bytes) in by_time {
        bytes = bytes.saturating_add(*due_bytes);
        if writes_in_s.is_none() && needed_bytes.is_some_and(|needed_bytes| bytes >= needed_bytes) {
            writes_in_s = Some(seconds_to(*due_us));
        }
    }
    let (last_us, _) = by_time.last_key_value()?;
    (bytes > 0).then(|| ReclaimableSpace {
        bytes,
        all_in_s: seconds_to(*last_us),
        writes_in_s,
        ..ReclaimableSpace::default()
    })
}

fn directory_status(used_bytes: Option<u64>, directory: BlockDirectoryInfo) -> BlockDirectoryStatus {
    BlockDirectoryStatus {
        used_bytes: used_bytes.filter(|_| is_available(&directory)),
        path: directory.path.display().to_string(),
        capacity_bytes: directory.capacity_bytes,
        free_bytes: directory.free_bytes,
        how: directory.how,
    }
}

fn is_available(directory: &BlockDirectoryInfo) -> bool {
    !matches!(directory.how, DirectoryState::Offline(_) | DirectoryState::Emptied(_))
}

/// The space that is available to this user, or `None` if the file system does not report it.
fn free_bytes(directory: &Path) -> Option<u64> {
    let stats = rustix::fs::statvfs(directory).ok()?;
    Some(stats.f_bavail.saturating_mul(stats.f_frsize))
}

/// The disk usage of all files below a directory. Files that are unreadable or deleted concurrently are skipped.
fn directory_bytes(directory: &Path) -> u64 {
    const SECTOR_BYTES: u64 = 512;
    let mut pending = vec![directory.to_owned()];
    let mut bytes = 0;
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                pending.push(entry.path());
            } else {
                bytes += metadata.blocks() * SECTOR_BYTES;
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_resume_once_enough_space_is_reclaimed() {
        let by_time = BTreeMap::from([(4_000_000, 10), (9_000_001, 20)]);
        let writes_in_s = |needed_bytes| reclaimable_space(&by_time, 1_000_000, needed_bytes).unwrap().writes_in_s;
        assert_eq!(writes_in_s(None), None);
        assert_eq!(writes_in_s(Some(10)), Some(3));
        assert_eq!(writes_in_s(Some(11)), Some(9));
        assert_eq!(writes_in_s(Some(31)), None);
        let late = reclaimable_space(&by_time, 60_000_000, Some(1));
        let immediate =
            ReclaimableSpace { bytes: 30, all_in_s: 0, writes_in_s: Some(0), ..ReclaimableSpace::default() };
        assert_eq!(late, Some(immediate));
        assert_eq!(reclaimable_space(&BTreeMap::new(), 0, Some(1)), None);
    }

    #[test]
    fn directory_size_includes_nested_files() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(directory_bytes(root.path()), 0);
        fs::create_dir(root.path().join("inner")).unwrap();
        fs::write(root.path().join("inner/file"), vec![7; 100_000]).unwrap();
        let bytes = directory_bytes(root.path());
        assert!((100_000..200_000).contains(&bytes), "{bytes}");
        assert_eq!(directory_bytes(&root.path().join("none")), 0);
    }
}
