//! Identifies a node's block directories by markers in them, and by a record in the data directory.
//!
//! An empty directory may be an empty disk or an unmounted one. A block directory therefore receives a *marker* when it
//! is first used, with the node's disk ID and its own ID, and the data directory's *record* lists these IDs. A recorded
//! directory without its marker is offline, whatever its path contains. Directories are identified by ID, so a disk may
//! be mounted at another path later.
//!
//! The exception is the default block directory inside the data directory. If it is on the same mount as the data
//! directory, missing files must have been deleted. Its marker is then rewritten, and its blocks are copied from other
//! nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use trellis_env::Random;
use trellis_env::size::Capacity;

use super::rooted::RootedFiles;
use crate::blocks::directory::BlockDir;
use crate::blocks::packing::{BlocksConfig, Packing};
use crate::data_dir::block_dirs::{BlockDirectoryError, DirectoryId, MARKER_FILE};
use crate::files::{Files, RealFiles, parent, read_file, replace_file};

/// The temporary file from which [`replace_file`] creates the marker.
const TEMP_MARKER_FILE: &str = "block-folder.new";
const RECORD_FILE: &str = "block-folders.json";
/// The block directory inside the data directory, which is used if no other is configured.
pub const DEFAULT_BLOCK_DIR: &str = "blocks";
/// The only entry of a new file system.
pub const LOST_AND_FOUND: &str = "lost+found";
/// The directories that file systems and the file services of Synology and QNAP create on their own.
const SYSTEM_DIRS: [&str; 9] = [
    LOST_AND_FOUND,
    ".snapshots",
    ".zfs",
    "@eaDir",
    "#recycle",
    "#snapshot",
    ".@__thumb",
    "@Recently-Snapshot",
    "@Recycle",
];

/// Whether a directory with this entry still counts as empty. Any other entry may be a sign of a wrong path.
pub fn is_system_dir(name: &str) -> bool {
    SYSTEM_DIRS.contains(&name)
}

/// A configured block directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BlockDirectoryConfig {
    /// A [block directory](../operate/disks.md#add-a-disk). Repeat the `[[block_dir]]` table for each disk. Without
    /// one, blocks are stored in the data directory.
    pub path: PathBuf,
    /// Determines the directory's share of the blocks. `"0"` drains it.
    ///
    /// Values: size, such as `"2TB"`
    pub capacity: Capacity,
}

/// The file that identifies a block directory and its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    node: DirectoryId,
    #[serde(rename = "folder")]
    pub directory: DirectoryId,
}

/// The list of a node's block directories, stored in its data directory.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The directories that hold the node's blocks, with their last known paths.
    #[serde(rename = "folders")]
    directories: BTreeMap<DirectoryId, PathBuf>,
    /// The directories that were declared lost. They are never accepted again, because their blocks may since have been
    /// deleted.
    #[serde(rename = "given_up")]
    declared_lost: BTreeSet<DirectoryId>,
    /// The default block directory, if it is in use and on the same mount as the data directory.
    #[serde(default, rename = "beside_rows")]
    in_data_dir: Option<DirectoryId>,
}

/// A block directory that has been verified as belonging to this node.
#[derive(Debug, Clone)]
pub struct ClaimedDir {
    pub path: PathBuf,
    /// `None` for the default directory, which may fill its file system.
    pub(super) capacity_bytes: Option<u64>,
    pub marker: Marker,
    pub location: Location,
}

/// The location of a block directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// On a separate mount, which can go offline.
    Disk,
    /// Inside this data directory, and on the same mount.
    InDataDir(PathBuf),
}

/// Runs the checks of [`claim`] without changing anything.
pub fn check(data: &Path, node: [u8; 16], configured: &[BlockDirectoryConfig]) -> Result<(), BlockDirectoryError> {
    let record = read::<Record>(&RealFiles, &data.join(RECORD_FILE))?;
    inspect_all(data, node, configured, record.as_ref()).map(|_| ())
}

/// Verifies the identity of each block directory, and initialises new ones.
pub fn claim(
    data: &Path,
    node: [u8; 16],
    configured: &[BlockDirectoryConfig],
    random: &dyn Random,
) -> Result<Vec<ClaimedDir>, BlockDirectoryError> {
    let mut record = read::<Record>(&RealFiles, &data.join(RECORD_FILE))?;
    let inspected = inspect_all(data, node, configured, record.as_ref())?;
    for emptied in inspected.iter().filter(|inspected| inspected.was_emptied) {
        tracing::error!(path = %emptied.path.display(), "{EMPTIED_MESSAGE}");
    }
    let location = if configured.is_empty() && is_on_same_mount(&data.join(DEFAULT_BLOCK_DIR), data) {
        Location::InDataDir(data.to_owned())
    } else {
        Location::Disk
    };
    let claims: Vec<ClaimedDir> = inspected
        .into_iter()
        .map(|inspected| inspected.into_claimed(DirectoryId(node), location.clone(), random))
        .collect();
    let record = record.get_or_insert_default();
    record.in_data_dir = None;
    for claimed in &claims {
        ensure_marker(claimed)?;
        record.directories.insert(claimed.marker.directory, claimed.path.clone());
        if claimed.location != Location::Disk {
            record.in_data_dir = Some(claimed.marker.directory);
        }
    }
    write(&RealFiles, &data.join(RECORD_FILE), record)?;
    Ok(claims)
}

/// What may be discarded when a block directory is declared lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AllowedLoss {
    /// Nothing: the operation fails if the directory is present and may contain blocks.
    Nothing,
    /// Any blocks that the directory contains.
    Blocks,
}

/// Declares the block directory recorded at `path` lost, and returns its ID.
pub fn declare_block_directory_lost(
    data: &Path,
    path: &Path,
    allowed_loss: AllowedLoss,
) -> Result<DirectoryId, BlockDirectoryError> {
    let file = data.join(RECORD_FILE);
    let mut record = read::<Record>(&RealFiles, &file)?.unwrap_or_default();
    let path = absolute(path)?;
    let Some(id) = record.id_at(&path) else {
        let recorded_paths: Vec<String> = record.directories.values().map(|path| path.display().to_string()).collect();
        let recorded_paths = recorded_paths.join(", ");
        return Err(BlockDirectoryError::NotOnRecord { path, known: recorded_paths });
    };
    if allowed_loss == AllowedLoss::Nothing && may_hold_blocks(&path, id) {
        return Err(BlockDirectoryError::HoldsBlocks { path });
    }
    record.directories.remove(&id);
    record.declared_lost.insert(id);
    write(&RealFiles, &file, &record)?;
    Ok(id)
}

/// Whether the directory is present and not known to be empty. It may have lost only its marker, and an error proves
/// nothing, because it may concern only this user or one file.
fn may_hold_blocks(path: &Path, id: DirectoryId) -> bool {
    let files = match RootedFiles::open(path) {
        Ok(files) => files,
        Err(error) => return !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
    };
    match read_marker(&files, path) {
        Ok(Some(marker)) if marker.directory == id => {}
        Ok(Some(_)) => return false,
        Ok(None) => {
            let is_empty = files.list(path).is_ok_and(|names| names.iter().all(|name| is_system_dir(name)));
            return !is_empty;
        }
        Err(_) => return true,
    }
    let packing = Packing::from(&BlocksConfig::default());
    match BlockDir::open(Arc::new(files), path, 0, packing) {
        Ok(dir) => {
            let names = dir.list(None, 1);
            !names.found.is_empty() || names.unread.is_some()
        }
        Err(_) => true,
    }
}

/// The result of inspecting a configured directory.
struct InspectedDir {
    path: PathBuf,
    capacity_bytes: Option<u64>,
    marker: Option<Marker>,
    /// Whether its contents, including the marker, were deleted externally.
    was_emptied: bool,
}

impl InspectedDir {
    fn into_claimed(self, node: DirectoryId, location: Location, random: &dyn Random) -> ClaimedDir {
        let new_marker = || {
            let mut id = DirectoryId([0; 16]);
            random.fill(&mut id.0);
            Marker { node, directory: id }
        };
        ClaimedDir {
            path: self.path,
            capacity_bytes: self.capacity_bytes,
            marker: self.marker.unwrap_or_else(new_marker),
            location,
        }
    }
}

impl ClaimedDir {
    /// Reinitialises the default block directory after it was emptied or deleted externally.
    pub(super) fn recreate(&self) -> Result<(), BlockDirectoryError> {
        let Location::InDataDir(data) = &self.location else {
            return Ok(());
        };
        // If the record is missing, the data directory itself is unavailable.
        if data.join(RECORD_FILE).exists() && is_on_same_mount(&self.path, data) {
            ensure_marker(self)?;
            tracing::error!(path = %self.path.display(), "{EMPTIED_MESSAGE}");
        }
        Ok(())
    }

    /// Rewrites the marker of a directory that was emptied while in use.
    pub(super) fn mark_emptied(&self, files: &dyn Files) -> Result<(), BlockDirectoryError> {
        write(files, &self.path.join(MARKER_FILE), &self.marker)?;
        tracing::error!(path = %self.path.display(), "{EMPTIED_MESSAGE}");
        Ok(())
    }
}

const EMPTIED_MESSAGE: &str = "block directory was emptied; it is back in use, and its blocks are being copied from other \
    nodes";

/// Whether `path` is on the same mount as its data directory, or will be once it is created.
fn is_on_same_mount(path: &Path, data: &Path) -> bool {
    match (mount_of(path), mount_of(data)) {
        (Ok(path), Ok(data)) => path == data,
        (Err(Errno::NOENT), Ok(_)) => true,
        (Err(_), Ok(_)) | (_, Err(_)) => false,
    }
}

/// The device and the mount ID, which distinguishes bind mounts of the same disk. Kernels before 5.8 report no mount
/// ID.
fn mount_of(path: &Path) -> Result<(u32, u32, u64), Errno> {
    let fields = StatxFlags::BASIC_STATS | StatxFlags::MNT_ID;
    let status = statx(CWD, path, AtFlags::empty(), fields)?;
    Ok((status.stx_dev_major, status.stx_dev_minor, status.stx_mnt_id))
}

impl Record {
    fn id_at(&self, path: &Path) -> Option<DirectoryId> {
        let mut dirs = self.directories.iter();
        dirs.find(|(_, recorded)| *recorded == path).map(|(id, _)| *id)
    }

    /// Given that `path` has no marker, returns the ID of the directory there if it was emptied or deleted rather than
    /// unmounted.
    fn id_if_emptied(&self, path: &Path, data: &Path) -> Option<DirectoryId> {
        let id = self.in_data_dir.filter(|id| self.id_at(path) == Some(*id))?;
        is_on_same_mount(path, data).then_some(id)
    }
}

/// Inspects and validates all directories before anything is changed.
fn inspect_all(
    data: &Path,
    node: [u8; 16],
    configured: &[BlockDirectoryConfig],
    record: Option<&Record>,
) -> Result<Vec<InspectedDir>, BlockDirectoryError> {
    let empty_record = Record::default();
    let default_dir = absolute(&data.join(DEFAULT_BLOCK_DIR))?;
    let current_record = record.unwrap_or(&empty_record);
    let mut inspected = Vec::new();
    if configured.is_empty() {
        let mut default = inspect(default_dir.clone(), None)?;
        if default.marker.is_none() {
            let node = DirectoryId(node);
            let emptied_id = current_record.id_if_emptied(&default_dir, data);
            default.marker = emptied_id.map(|id| Marker { node, directory: id });
            default.was_emptied = emptied_id.is_some();
        }
        inspected.push(default);
    }
    for dir in configured {
        inspected.push(inspect(absolute(&dir.path)?, Some(dir.capacity.0))?);
    }
    let present: BTreeSet<DirectoryId> =
        inspected.iter().filter_map(|inspected| inspected.marker).map(|marker| marker.directory).collect();
    let data = || data.to_owned();
    for (position, dir) in inspected.iter().enumerate() {
        let InspectedDir { path, marker, .. } = dir;
        let is_same = |other: &&InspectedDir| other.path == *path || marker.is_some() && other.marker == *marker;
        let path = path.clone();
        let other = inspected[..position].iter().find(is_same);
        if let Some(other) = other.map(|other| other.path.clone()) {
            return Err(BlockDirectoryError::Twice { path, other });
        }
        match *marker {
            Some(marker) if marker.node.0 != node => return Err(BlockDirectoryError::Foreign { path }),
            Some(marker) if current_record.declared_lost.contains(&marker.directory) => {
                return Err(BlockDirectoryError::GivenUp { path });
            }
            Some(_) => {}
            None => match current_record.id_at(&path).filter(|id| !present.contains(id)) {
                Some(id) => return Err(BlockDirectoryError::NotMounted { path, id, data: data() }),
                // A node from a version without markers has its blocks in the default directory.
                None if path == default_dir && record.is_none() => {}
                None => {
                    check_new(path.clone(), &default_dir)?;
                    let capacity = Capacity(dir.capacity_bytes.unwrap_or_default());
                    capacity.check().map_err(|error| BlockDirectoryError::Capacity { path, error })?;
                }
            },
        }
    }
    let missing = current_record.directories.iter().find(|(id, _)| !present.contains(id));
    match missing.map(|(id, path)| (*id, path.clone())) {
        Some((id, path)) => Err(BlockDirectoryError::NotConfigured { path, id, data: data() }),
        None => Ok(inspected),
    }
}

fn inspect(path: PathBuf, capacity_bytes: Option<u64>) -> Result<InspectedDir, BlockDirectoryError> {
    let marker = match RootedFiles::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(BlockDirectoryError::Io { path, error }),
        Ok(files) => read_marker(&files, &path)?,
    };
    Ok(InspectedDir { path, capacity_bytes, marker, was_emptied: false })
}

/// Checks that a new directory is empty. Only the default one may be missing: any other must already exist, as evidence
/// that its disk is mounted.
fn check_new(path: PathBuf, default_dir: &Path) -> Result<(), BlockDirectoryError> {
    match RealFiles.list(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && path == default_dir => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(BlockDirectoryError::NotThere { path }),
        Err(error) => Err(BlockDirectoryError::Io { path, error }),
        // A power failure may have left a partial marker.
        Ok(names) if names.iter().all(|name| is_system_dir(name) || name == TEMP_MARKER_FILE) => Ok(()),
        Ok(_) => Err(BlockDirectoryError::NotEmpty { path }),
    }
}

/// Writes the marker if it is missing. The marker is written before the record is updated. If the power fails in
/// between, the marker alone identifies the directory at the next start.
fn ensure_marker(claimed: &ClaimedDir) -> Result<(), BlockDirectoryError> {
    let path = &claimed.path;
    if !path.exists() {
        let created = RealFiles.create_dir(path).and_then(|()| RealFiles.sync_dir(parent(path)));
        created.map_err(io_error(path))?;
    }
    let file = path.join(MARKER_FILE);
    match read::<Marker>(&RealFiles, &file)? {
        Some(existing) if existing == claimed.marker => Ok(()),
        Some(existing) if existing.node != claimed.marker.node => {
            Err(BlockDirectoryError::Foreign { path: path.clone() })
        }
        // The marker was just written through another path to the same directory.
        Some(_) => Err(BlockDirectoryError::Twice { path: path.clone(), other: path.clone() }),
        None => write(&RealFiles, &file, &claimed.marker),
    }
}

/// Reads the marker of a directory, if it has one.
pub(super) fn read_marker(files: &dyn Files, dir: &Path) -> Result<Option<Marker>, BlockDirectoryError> {
    read(files, &dir.join(MARKER_FILE))
}

fn read<T: for<'de> Deserialize<'de>>(files: &dyn Files, path: &Path) -> Result<Option<T>, BlockDirectoryError> {
    let content = read_file(files, path).map_err(io_error(path))?;
    let parsed = content.map(|text| serde_json::from_slice(&text)).transpose();
    parsed.map_err(|_| BlockDirectoryError::Damaged { path: path.to_owned() })
}

fn write(files: &dyn Files, path: &Path, value: &impl Serialize) -> Result<(), BlockDirectoryError> {
    let written = serde_json::to_string_pretty(value)
        .map_err(io::Error::from)
        .and_then(|text| replace_file(files, path, format!("{text}\n").as_bytes()));
    written.map_err(io_error(path))
}

fn absolute(path: &Path) -> Result<PathBuf, BlockDirectoryError> {
    std::path::absolute(path).map_err(io_error(path))
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> BlockDirectoryError {
    let path = path.to_owned();
    move |error| BlockDirectoryError::Io { path, error }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use trellis_env::choices::{Choices, assert_json_round_trip};
    use trellis_strategies::from_choices;

    use super::*;

    fn id(choices: &mut Choices) -> DirectoryId {
        DirectoryId(choices.any())
    }

    fn marker(choices: &mut Choices) -> Marker {
        Marker { node: id(choices), directory: id(choices) }
    }

    fn record(choices: &mut Choices) -> Record {
        let dirs = choices.list_of(|choices| (id(choices), choices.any()));
        Record {
            directories: dirs.into_iter().collect(),
            declared_lost: choices.list_of(id).into_iter().collect(),
            in_data_dir: choices.list_of(id).pop(),
        }
    }

    proptest! {
        #[test]
        fn markers_and_records_round_trip(
            marker in from_choices(marker),
            record in from_choices(record),
            cut in any::<usize>(),
        ) {
            assert_json_round_trip(&marker, cut);
            assert_json_round_trip(&record, cut);
        }
    }
}
