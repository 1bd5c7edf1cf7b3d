//! The disk usage of a node's directories.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use trellis_storage::{BlockDirectoryInfo, FolderState, Inodes, WriteAdmission};

use super::context::NodeComponents;
use super::disks::{inodes, taking};
use super::sampler::Sampler;
use super::{BlockFolderStatus, ReclaimableSpace, StorageStatus};

/// The maximum number of files to count in a directory. Beyond it, the reported size is a lower bound.
const FILES_COUNTED_MAX: usize = 1_000_000;
/// How long a caller waits before it gets the previous count. Counting is slow in a store with many blocks.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);

/// Measures the directories of a node.
#[derive(Default)]
pub(crate) struct Storage {
    folders: Sampler<FreeSpace>,
    /// This measurement is expensive, because it visits every block file.
    sizes: Sampler<BTreeMap<PathBuf, u64>>,
    inodes: Sampler<Vec<(String, Inodes)>>,
}

/// The measurements that need no directory scan.
#[derive(Clone)]
struct FreeSpace {
    free_bytes: Option<u64>,
    blocks: Vec<BlockDirectoryInfo>,
}

impl Storage {
    /// The inodes of the data directory and of each mounted block directory, if its file system limits them.
    pub(crate) async fn inodes(&self, components: &NodeComponents) -> Vec<(String, Inodes)> {
        let (data, blocks) = (components.data_folder.clone(), components.blocks.clone());
        let read = move || {
            let blocks = blocks
                .folders()
                .into_iter()
                .filter(is_available)
                .map(|folder| folder.path);
            let of = |path: PathBuf| Some((path.display().to_string(), inodes(&path)?));
            blocks.chain([data]).filter_map(of).collect()
        };
        self.inodes
            .measure(&components.env, MEASURE_TIMEOUT, read)
            .await
            .unwrap_or_default()
    }

    /// Reports the state and the size of the directories.
    pub(crate) async fn status(&self, components: &NodeComponents) -> StorageStatus {
        let (data, blocks) = (components.data_folder.clone(), components.blocks.clone());
        let read = move || FreeSpace {
            free_bytes: free_bytes(&data),
            blocks: blocks.folders(),
        };
        let folders = self.folders.measure(&components.env, MEASURE_TIMEOUT, read).await;
        let (free, blocks) = folders.map_or_else(Default::default, |folders| (folders.free_bytes, folders.blocks));
        let (free_bytes, min_free_bytes) = (free.unwrap_or_default(), components.min_free_bytes);
        let available = blocks.iter().filter(|folder| is_available(folder));
        let counted = [&components.folders.log, &components.folders.index].into_iter();
        let counted: Vec<PathBuf> = counted.chain(available.map(|folder| &folder.path)).cloned().collect();
        let count = move || {
            let sized = counted.into_iter().map(|folder| (directory_bytes(&folder), folder));
            sized.map(|(bytes, folder)| (folder, bytes)).collect()
        };
        let sizes = self
            .sizes
            .measure_throttled(&components.env, MEASURE_TIMEOUT, count)
            .await
            .unwrap_or_default();
        let size = |folder: &Path| sizes.get(folder).copied();
        let block_folder = |folder: BlockDirectoryInfo| BlockFolderStatus {
            used_bytes: size(&folder.path).filter(|_| is_available(&folder)),
            path: folder.path.display().to_string(),
            capacity_bytes: folder.capacity_bytes,
            free_bytes: folder.free_bytes,
            how: folder.how,
        };
        let block_folders: Vec<BlockFolderStatus> = blocks.into_iter().map(block_folder).collect();
        let taking = taking(&components.rows, free);
        let has_room = |folder: &BlockFolderStatus| folder.how == FolderState::InUse && folder.free_bytes != Some(0);
        let needed = match taking {
            WriteAdmission::Upkeep | WriteAdmission::Nothing => Some(min_free_bytes.saturating_sub(free_bytes)),
            WriteAdmission::Everything if block_folders.iter().any(has_room) => None,
            WriteAdmission::Everything => Some(0),
        };
        let now_us = components.env.clock.wall_us();
        let mut by_time = components.coordinator.replica.repairs().reclaimable.by_time();
        if taking != WriteAdmission::Everything {
            // When space is short, the log is compacted immediately.
            *by_time.entry(now_us).or_default() += components.rows.wasted_bytes();
        }
        StorageStatus {
            start_counter: components.opened.start_counter,
            commit_counter: components.opened.commit_counter,
            log_bytes: size(&components.folders.log).unwrap_or_default(),
            index_bytes: size(&components.folders.index).unwrap_or_default(),
            blocks_bytes: block_folders.iter().filter_map(|folder| folder.used_bytes).sum(),
            block_folders,
            free_bytes,
            min_free_bytes,
            taking,
            returning: returning(&by_time, now_us, needed),
        }
    }
}

/// Summarises the reclaimable bytes, which `by_time` lists by their due time in microseconds. `needed` is the amount
/// that must be reclaimed before the node accepts new data, or `None` if it accepts new data now.
fn returning(by_time: &BTreeMap<u64, u64>, now_us: u64, needed: Option<u64>) -> Option<ReclaimableSpace> {
    let seconds_to = |due_us: u64| due_us.saturating_sub(now_us).div_ceil(1_000_000);
    let (mut bytes, mut writes_in_s) = (0_u64, None);
    for (due_us, more) in by_time {
        bytes = bytes.saturating_add(*more);
        if writes_in_s.is_none() && needed.is_some_and(|needed| bytes >= needed) {
            writes_in_s = Some(seconds_to(*due_us));
        }
    }
    let (last_us, _) = by_time.last_key_value()?;
    (bytes > 0).then(|| ReclaimableSpace {
        bytes,
        all_in_s: seconds_to(*last_us),
        writes_in_s,
    })
}

fn is_available(folder: &BlockDirectoryInfo) -> bool {
    !matches!(folder.how, FolderState::Away(_) | FolderState::Emptied(_))
}

/// The space that is available to this user, or `None` if the file system does not report it.
fn free_bytes(folder: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(folder).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

/// The disk usage of all files below a directory. Files that are unreadable or deleted concurrently are skipped.
fn directory_bytes(folder: &Path) -> u64 {
    const SECTOR_BYTES: u64 = 512;
    let mut folders = vec![folder.to_owned()];
    let (mut bytes, mut counted) = (0, 0);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                folders.push(entry.path());
            } else {
                bytes += metadata.blocks() * SECTOR_BYTES;
            }
            counted += 1;
            if counted == FILES_COUNTED_MAX {
                return bytes;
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
        let writes_in_s = |needed| returning(&by_time, 1_000_000, needed).unwrap().writes_in_s;
        assert_eq!(writes_in_s(None), None);
        assert_eq!(writes_in_s(Some(10)), Some(3));
        assert_eq!(writes_in_s(Some(11)), Some(9));
        assert_eq!(writes_in_s(Some(31)), None);
        let late = returning(&by_time, 60_000_000, Some(1));
        let at_once = ReclaimableSpace {
            bytes: 30,
            all_in_s: 0,
            writes_in_s: Some(0),
        };
        assert_eq!(late, Some(at_once));
        assert_eq!(returning(&BTreeMap::new(), 0, Some(1)), None);
    }

    #[test]
    fn directory_size_includes_nested_files() {
        let home = tempfile::tempdir().unwrap();
        assert_eq!(directory_bytes(home.path()), 0);
        fs::create_dir(home.path().join("inner")).unwrap();
        fs::write(home.path().join("inner/file"), vec![7; 100_000]).unwrap();
        let found = directory_bytes(home.path());
        assert!((100_000..200_000).contains(&found), "{found}");
        assert_eq!(directory_bytes(&home.path().join("none")), 0);
    }
}
