//! What the folders of a node take up.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use trellis_storage::{FolderSeen, FolderState, Inodes, Taking};

use super::disks::{inodes, taking};
use super::look::Look;
use super::observer::Seen;
use super::{BlockFolderStatus, ReturningSpace, StorageStatus};

/// Files that are counted for the size of a folder; beyond them the size is a lower bound.
const FILES_COUNTED_MAX: usize = 1_000_000;
/// A caller waits this long. Then it gets what was counted last: a store with many blocks takes a while.
const COUNT_WITHIN: Duration = Duration::from_secs(2);

/// Looks at the folders of a node.
#[derive(Default)]
pub(crate) struct Storage {
    folders: Look<Folders>,
    /// Costly: all block files are looked at.
    sizes: Look<BTreeMap<PathBuf, u64>>,
    inodes: Look<Vec<(String, Inodes)>>,
}

/// What is known without counting.
#[derive(Clone)]
struct Folders {
    free_bytes: Option<u64>,
    blocks: Vec<FolderSeen>,
}

impl Storage {
    /// The inodes of the data directory and of each mounted block directory, if its file system limits them.
    pub(crate) async fn inodes(&self, seen: &Seen) -> Vec<(String, Inodes)> {
        let (data, blocks) = (seen.data_folder.clone(), seen.blocks.clone());
        let look = move || {
            let blocks = blocks.folders().into_iter().filter(is_there).map(|folder| folder.path);
            let of = |path: PathBuf| Some((path.display().to_string(), inodes(&path)?));
            blocks.chain([data]).filter_map(of).collect()
        };
        self.inodes
            .look(&seen.env, COUNT_WITHIN, look)
            .await
            .unwrap_or_default()
    }

    /// How the folders are, and how much is in them.
    pub async fn status(&self, seen: &Seen) -> StorageStatus {
        let (data, blocks) = (seen.data_folder.clone(), seen.blocks.clone());
        let look = move || Folders {
            free_bytes: free_bytes(&data),
            blocks: blocks.folders(),
        };
        let folders = self.folders.look(&seen.env, COUNT_WITHIN, look).await;
        let (free, blocks) = folders.map_or_else(Default::default, |folders| (folders.free_bytes, folders.blocks));
        let (free_bytes, min_free_bytes) = (free.unwrap_or_default(), seen.min_free_bytes);
        let there = blocks.iter().filter(|folder| is_there(folder));
        let counted = [&seen.folders.log, &seen.folders.index].into_iter();
        let counted: Vec<PathBuf> = counted.chain(there.map(|folder| &folder.path)).cloned().collect();
        let count = move || {
            let sized = counted.into_iter().map(|folder| (folder_bytes(&folder), folder));
            sized.map(|(bytes, folder)| (folder, bytes)).collect()
        };
        let sizes = self
            .sizes
            .look_seldom(&seen.env, COUNT_WITHIN, count)
            .await
            .unwrap_or_default();
        let size = |folder: &Path| sizes.get(folder).copied();
        let block_folder = |folder: FolderSeen| BlockFolderStatus {
            used_bytes: size(&folder.path).filter(|_| is_there(&folder)),
            path: folder.path.display().to_string(),
            capacity_bytes: folder.capacity_bytes,
            free_bytes: folder.free_bytes,
            how: folder.how,
        };
        let block_folders: Vec<BlockFolderStatus> = blocks.into_iter().map(block_folder).collect();
        let taking = taking(&seen.rows, free);
        let has_room = |folder: &BlockFolderStatus| folder.how == FolderState::InUse && folder.free_bytes != Some(0);
        let needed = match taking {
            Taking::Upkeep | Taking::Nothing => Some(min_free_bytes.saturating_sub(free_bytes)),
            Taking::Everything if block_folders.iter().any(has_room) => None,
            Taking::Everything => Some(0),
        };
        let now_us = seen.env.clock.wall_us();
        let mut by_time = seen.coordinator.replica.repairs().returning.by_time();
        if taking != Taking::Everything {
            // The log is cleaned at once.
            *by_time.entry(now_us).or_default() += seen.rows.wasted_bytes();
        }
        StorageStatus {
            start_counter: seen.opened.start_counter,
            commit_counter: seen.opened.commit_counter,
            log_bytes: size(&seen.folders.log).unwrap_or_default(),
            index_bytes: size(&seen.folders.index).unwrap_or_default(),
            blocks_bytes: block_folders.iter().filter_map(|folder| folder.used_bytes).sum(),
            block_folders,
            free_bytes,
            min_free_bytes,
            taking,
            returning: returning(&by_time, now_us, needed),
        }
    }
}

/// What comes back, and when there is so much more room as is needed for new data, if any is.
fn returning(by_time: &BTreeMap<u64, u64>, now_us: u64, needed: Option<u64>) -> Option<ReturningSpace> {
    let seconds_to = |due_us: u64| due_us.saturating_sub(now_us).div_ceil(1_000_000);
    let (mut bytes, mut writes_in_s) = (0_u64, None);
    for (due_us, more) in by_time {
        bytes = bytes.saturating_add(*more);
        if writes_in_s.is_none() && needed.is_some_and(|needed| bytes >= needed) {
            writes_in_s = Some(seconds_to(*due_us));
        }
    }
    let (last_us, _) = by_time.last_key_value()?;
    (bytes > 0).then(|| ReturningSpace {
        bytes,
        all_in_s: seconds_to(*last_us),
        writes_in_s,
    })
}

fn is_there(folder: &FolderSeen) -> bool {
    !matches!(folder.how, FolderState::Away(_) | FolderState::Emptied(_))
}

/// What this user may still write on the disk; nothing if the disk does not say.
fn free_bytes(folder: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(folder).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

/// What the files below a folder take up on the disk. Files come and go meanwhile; what cannot be seen is not counted.
fn folder_bytes(folder: &Path) -> u64 {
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
    fn writes_are_taken_again_when_enough_is_back() {
        let by_time = BTreeMap::from([(4_000_000, 10), (9_000_001, 20)]);
        let writes_in_s = |needed| returning(&by_time, 1_000_000, needed).unwrap().writes_in_s;
        assert_eq!(writes_in_s(None), None);
        assert_eq!(writes_in_s(Some(10)), Some(3));
        assert_eq!(writes_in_s(Some(11)), Some(9));
        assert_eq!(writes_in_s(Some(31)), None);
        let late = returning(&by_time, 60_000_000, Some(1));
        let at_once = ReturningSpace {
            bytes: 30,
            all_in_s: 0,
            writes_in_s: Some(0),
        };
        assert_eq!(late, Some(at_once));
        assert_eq!(returning(&BTreeMap::new(), 0, Some(1)), None);
    }

    #[test]
    fn the_size_of_a_folder_is_that_of_its_files_at_any_depth() {
        let home = tempfile::tempdir().unwrap();
        assert_eq!(folder_bytes(home.path()), 0);
        fs::create_dir(home.path().join("inner")).unwrap();
        fs::write(home.path().join("inner/file"), vec![7; 100_000]).unwrap();
        let found = folder_bytes(home.path());
        assert!((100_000..200_000).contains(&found), "{found}");
        assert_eq!(folder_bytes(&home.path().join("none")), 0);
    }
}
