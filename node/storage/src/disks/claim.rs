//! Which folders are the node's, and which disks: markers in the block folders, and a record of them in the data folder.
//!
//! An empty folder may be an empty disk or a disk that is not mounted. So a block folder gets a *marker* when it is first
//! taken into use, with the node's disk id and an id of its own, and the data folder's *record* lists those ids. A folder
//! that is on record and has no marker counts as away, no matter what lies at its path; folders are known by their ids,
//! and may be mounted somewhere else the next time.
//!
//! The one exception is the folder that a node has in its data folder when it is not told of others. Where it lies on the
//! disk of the data folder, what is missing there was deleted: it gets its marker again, and its blocks from other nodes.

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
use crate::blocks::folder::BlockFolder;
use crate::blocks::packing::{BlocksConfig, Packing};
use crate::files::{Files, RealFiles, parent, read_file, replace_file};
use crate::folder::block_folders::{BlockFolderError, FolderId, MARKER_FILE};

/// What [`replace_file`](crate::files::replace_file) writes before it is the marker.
const FRESH_MARKER_FILE: &str = "block-folder.new";
const RECORD_FILE: &str = "block-folders.json";
/// The one that a node has that is not told of others, in its data folder.
pub const DEFAULT_FOLDER: &str = "blocks";
/// What a new file system has in it.
pub const LOST_AND_FOUND: &str = "lost+found";

/// A block folder as the configuration names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BlockFolderConfig {
    /// Where it is.
    pub path: PathBuf,
    /// Its share of the node's blocks is in proportion to this; with zero, what it holds is moved to the others.
    pub capacity: Capacity,
}

/// What lies in a block folder to say whose it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    node: FolderId,
    pub folder: FolderId,
}

/// The block folders of a node, in its data folder.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Those that hold its blocks, and where they were the last time.
    folders: BTreeMap<FolderId, PathBuf>,
    /// Those that were declared lost. Blocks may have been deleted since, so none of them ever comes back.
    given_up: BTreeSet<FolderId>,
    /// The one that lies in the data folder and on its disk, if there is one.
    #[serde(default)]
    beside_rows: Option<FolderId>,
}

/// A folder that may be used.
#[derive(Debug, Clone)]
pub struct Claimed {
    pub path: PathBuf,
    /// Nothing: it is the only one, and may fill its file system.
    pub(super) capacity_bytes: Option<u64>,
    pub marker: Marker,
    pub home: Home,
}

/// Where a folder is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Home {
    /// On a disk that may be away.
    Disk,
    /// In this data folder, and on its disk.
    BesideRows(PathBuf),
}

/// Refuses what [`claim`] would refuse, and changes nothing.
pub fn check(data: &Path, node: [u8; 16], configured: &[BlockFolderConfig]) -> Result<(), BlockFolderError> {
    let record = read::<Record>(&RealFiles, &data.join(RECORD_FILE))?;
    look_at_all(data, node, configured, record.as_ref()).map(|_| ())
}

/// Makes sure that each folder is the one that it should be, and takes new ones into use.
pub fn claim(
    data: &Path,
    node: [u8; 16],
    configured: &[BlockFolderConfig],
    random: &dyn Random,
) -> Result<Vec<Claimed>, BlockFolderError> {
    let mut record = read::<Record>(&RealFiles, &data.join(RECORD_FILE))?;
    let found = look_at_all(data, node, configured, record.as_ref())?;
    for emptied in found.iter().filter(|found| found.was_emptied) {
        tracing::error!(path = %emptied.path.display(), "{EMPTIED}");
    }
    let home = match configured.is_empty() && is_on_disk_of(&data.join(DEFAULT_FOLDER), data) {
        true => Home::BesideRows(data.to_owned()),
        false => Home::Disk,
    };
    let claims: Vec<Claimed> = found
        .into_iter()
        .map(|found| found.claimed(FolderId(node), home.clone(), random))
        .collect();
    let record = record.get_or_insert_default();
    record.beside_rows = None;
    for claimed in &claims {
        take(claimed)?;
        record.folders.insert(claimed.marker.folder, claimed.path.clone());
        if claimed.home != Home::Disk {
            record.beside_rows = Some(claimed.marker.folder);
        }
    }
    write(&RealFiles, &data.join(RECORD_FILE), record)?;
    Ok(claims)
}

/// What may be lost with a folder that is given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Losing {
    /// Nothing that is still there.
    Nothing,
    /// Blocks that it holds.
    Blocks,
}

/// Declares the folder lost that was at `path`, and says which one that was.
pub fn give_up(data: &Path, path: &Path, losing: Losing) -> Result<FolderId, BlockFolderError> {
    let file = data.join(RECORD_FILE);
    let (mut record, path) = (read::<Record>(&RealFiles, &file)?.unwrap_or_default(), absolute(path)?);
    let Some(id) = record.at(&path) else {
        let known: Vec<String> = record.folders.values().map(|path| path.display().to_string()).collect();
        let known = known.join(", ");
        return Err(BlockFolderError::NotOnRecord { path, known });
    };
    if losing == Losing::Nothing && may_hold_blocks(&path, id) {
        return Err(BlockFolderError::HoldsBlocks { path });
    }
    record.folders.remove(&id);
    record.given_up.insert(id);
    write(&RealFiles, &file, &record)?;
    Ok(id)
}

/// Is the folder there, and not known to be empty? It may have lost its marker alone.
fn may_hold_blocks(path: &Path, id: FolderId) -> bool {
    let Ok(files) = RootedFiles::open(path) else {
        return false;
    };
    match read_marker(&files, path) {
        Ok(Some(marker)) if marker.folder == id => {}
        Ok(None) => {
            return files
                .list(path)
                .is_ok_and(|names| names.iter().any(|name| name != LOST_AND_FOUND));
        }
        Ok(Some(_)) | Err(_) => return false,
    }
    let packing = Packing::from(&BlocksConfig::default());
    match BlockFolder::open(Arc::new(files), path, 0, packing) {
        Ok(folder) => {
            let names = folder.list(None, 1);
            !names.found.is_empty() || names.unread.is_some()
        }
        Err(_) => true,
    }
}

/// A folder of the configuration, as it was found.
struct FoundFolder {
    path: PathBuf,
    capacity_bytes: Option<u64>,
    marker: Option<Marker>,
    /// Somebody deleted what was in it, its marker too.
    was_emptied: bool,
}

impl FoundFolder {
    fn claimed(self, node: FolderId, home: Home, random: &dyn Random) -> Claimed {
        let mint = || {
            let mut folder = FolderId([0; 16]);
            random.fill(&mut folder.0);
            Marker { node, folder }
        };
        Claimed {
            path: self.path,
            capacity_bytes: self.capacity_bytes,
            marker: self.marker.unwrap_or_else(mint),
            home,
        }
    }
}

impl Claimed {
    /// Takes the folder into use again if somebody emptied or deleted it.
    pub(super) fn make_again(&self) -> Result<(), BlockFolderError> {
        let Home::BesideRows(data) = &self.home else {
            return Ok(());
        };
        // Without the record, the data folder is not there itself.
        if data.join(RECORD_FILE).exists() && is_on_disk_of(&self.path, data) {
            take(self)?;
            tracing::error!(path = %self.path.display(), "{EMPTIED}");
        }
        Ok(())
    }

    /// Puts the marker back into a folder that somebody emptied while it was in use.
    pub(super) fn mark_emptied(&self, files: &dyn Files) -> Result<(), BlockFolderError> {
        write(files, &self.path.join(MARKER_FILE), &self.marker)?;
        tracing::error!(path = %self.path.display(), "{EMPTIED}");
        Ok(())
    }
}

const EMPTIED: &str = "block directory was emptied; it is back in use, and its blocks are being copied from other \
    nodes";

/// Is this, or will it be when it is made, on the disk of the data folder that it is in, and mounted with it?
fn is_on_disk_of(path: &Path, data: &Path) -> bool {
    match (mount_of(path), mount_of(data)) {
        (Ok(path), Ok(data)) => path == data,
        (Err(Errno::NOENT), Ok(_)) => true,
        (Err(_), Ok(_)) | (_, Err(_)) => false,
    }
}

/// The file system, and which mount of it: a folder of the same disk may be mounted here as well. Kernels before 5.8 do not tell
/// the latter.
fn mount_of(path: &Path) -> Result<(u32, u32, u64), Errno> {
    let wanted = StatxFlags::BASIC_STATS | StatxFlags::MNT_ID;
    let seen = statx(CWD, path, AtFlags::empty(), wanted)?;
    Ok((seen.stx_dev_major, seen.stx_dev_minor, seen.stx_mnt_id))
}

impl Record {
    fn at(&self, path: &Path) -> Option<FolderId> {
        let mut folders = self.folders.iter();
        folders.find(|(_, known)| *known == path).map(|(id, _)| *id)
    }

    /// Which folder was emptied or deleted, rather than unmounted, if its marker is not at `path`.
    fn emptied(&self, path: &Path, data: &Path) -> Option<FolderId> {
        let id = self.beside_rows.filter(|id| self.at(path) == Some(*id))?;
        is_on_disk_of(path, data).then_some(id)
    }
}

/// Finds every reason to refuse before anything is changed.
fn look_at_all(
    data: &Path,
    node: [u8; 16],
    configured: &[BlockFolderConfig],
    record: Option<&Record>,
) -> Result<Vec<FoundFolder>, BlockFolderError> {
    let none = Record::default();
    let (own, known) = (absolute(&data.join(DEFAULT_FOLDER))?, record.unwrap_or(&none));
    let mut found = Vec::new();
    if configured.is_empty() {
        let mut in_data = look_at(own.clone(), None)?;
        if in_data.marker.is_none() {
            let (node, emptied) = (FolderId(node), known.emptied(&own, data));
            in_data.marker = emptied.map(|folder| Marker { node, folder });
            in_data.was_emptied = emptied.is_some();
        }
        found.push(in_data);
    }
    for folder in configured {
        found.push(look_at(absolute(&folder.path)?, Some(folder.capacity.0))?);
    }
    let here: BTreeSet<FolderId> = found
        .iter()
        .filter_map(|found| found.marker)
        .map(|marker| marker.folder)
        .collect();
    let data = || data.to_owned();
    for (position, seen) in found.iter().enumerate() {
        let FoundFolder { path, marker, .. } = seen;
        let is_same = |other: &&FoundFolder| other.path == *path || marker.is_some() && other.marker == *marker;
        let (path, other) = (path.clone(), found[..position].iter().find(is_same));
        if let Some(other) = other.map(|other| other.path.clone()) {
            return Err(BlockFolderError::Twice { path, other });
        }
        match *marker {
            Some(marker) if marker.node.0 != node => return Err(BlockFolderError::Foreign { path }),
            Some(marker) if known.given_up.contains(&marker.folder) => return Err(BlockFolderError::GivenUp { path }),
            Some(_) => {}
            None => match known.at(&path).filter(|id| !here.contains(id)) {
                Some(id) => return Err(BlockFolderError::NotMounted { path, id, data: data() }),
                // A node of before there were markers has its blocks where they always were.
                None if path == own && record.is_none() => {}
                None => {
                    check_new(path.clone(), &own)?;
                    let capacity = Capacity(seen.capacity_bytes.unwrap_or_default());
                    capacity
                        .check()
                        .map_err(|error| BlockFolderError::Capacity { path, error })?;
                }
            },
        }
    }
    let missing = known.folders.iter().find(|(id, _)| !here.contains(id));
    match missing.map(|(id, path)| (*id, path.clone())) {
        Some((id, path)) => Err(BlockFolderError::NotConfigured { path, id, data: data() }),
        None => Ok(found),
    }
}

fn look_at(path: PathBuf, capacity_bytes: Option<u64>) -> Result<FoundFolder, BlockFolderError> {
    let marker = match RootedFiles::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(BlockFolderError::Io { path, error }),
        Ok(files) => read_marker(&files, &path)?,
    };
    Ok(FoundFolder {
        path,
        capacity_bytes,
        marker,
        was_emptied: false,
    })
}

/// Only the node's own folder in its data folder is made here: any other says by being there that its disk is mounted.
fn check_new(path: PathBuf, own: &Path) -> Result<(), BlockFolderError> {
    match RealFiles.list(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && path == own => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(BlockFolderError::NotThere { path }),
        Err(error) => Err(BlockFolderError::Io { path, error }),
        // Of a marker that a power cut left half written there is a file.
        Ok(names)
            if names
                .iter()
                .all(|name| name == LOST_AND_FOUND || name == FRESH_MARKER_FILE) =>
        {
            Ok(())
        }
        Ok(_) => Err(BlockFolderError::NotEmpty { path }),
    }
}

/// Puts the marker where it is not yet, before the folder goes on record: should the power go in between, the marker is
/// enough.
fn take(claimed: &Claimed) -> Result<(), BlockFolderError> {
    let path = &claimed.path;
    if !path.exists() {
        let made = RealFiles
            .create_folder(path)
            .and_then(|()| RealFiles.sync_folder(parent(path)));
        made.map_err(io_error(path))?;
    }
    let file = path.join(MARKER_FILE);
    match read::<Marker>(&RealFiles, &file)? {
        Some(found) if found == claimed.marker => Ok(()),
        Some(found) if found.node != claimed.marker.node => Err(BlockFolderError::Foreign { path: path.clone() }),
        // It was made a moment ago, under another name of the same folder.
        Some(_) => Err(BlockFolderError::Twice {
            path: path.clone(),
            other: path.clone(),
        }),
        None => write(&RealFiles, &file, &claimed.marker),
    }
}

/// Whose folder it is, if it is anybody's.
pub(super) fn read_marker(files: &dyn Files, folder: &Path) -> Result<Option<Marker>, BlockFolderError> {
    read(files, &folder.join(MARKER_FILE))
}

fn read<T: for<'de> Deserialize<'de>>(files: &dyn Files, path: &Path) -> Result<Option<T>, BlockFolderError> {
    let found = read_file(files, path).map_err(io_error(path))?;
    let parsed = found.map(|text| serde_json::from_slice(&text)).transpose();
    parsed.map_err(|_| BlockFolderError::Damaged { path: path.to_owned() })
}

fn write(files: &dyn Files, path: &Path, value: &impl Serialize) -> Result<(), BlockFolderError> {
    let written = serde_json::to_string_pretty(value)
        .map_err(io::Error::from)
        .and_then(|text| replace_file(files, path, format!("{text}\n").as_bytes()));
    written.map_err(io_error(path))
}

fn absolute(path: &Path) -> Result<PathBuf, BlockFolderError> {
    std::path::absolute(path).map_err(io_error(path))
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> BlockFolderError {
    let path = path.to_owned();
    move |error| BlockFolderError::Io { path, error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::{any, proptest};

    use trellis_env::choices::Choices;
    use trellis_env::choices::is_kept_as_json;
    use trellis_strategies::made;

    fn id(choices: &mut Choices) -> FolderId {
        FolderId(choices.any())
    }

    fn marker(choices: &mut Choices) -> Marker {
        Marker {
            node: id(choices),
            folder: id(choices),
        }
    }

    fn record(choices: &mut Choices) -> Record {
        let folders = choices.some(|choices| (id(choices), choices.any()));
        Record {
            folders: folders.into_iter().collect(),
            given_up: choices.some(id).into_iter().collect(),
            beside_rows: choices.some(id).pop(),
        }
    }

    proptest! {
        #[test]
        fn marks_and_records_of_folders_come_back(
            marker in made(marker),
            record in made(record),
            cut in any::<usize>(),
        ) {
            is_kept_as_json(&marker, cut);
            is_kept_as_json(&record, cut);
        }
    }
}
