//! Blocks as files: `ab/c/abc…`, 256 folders of 16.
//!
//! A file is the block's data and nothing else: its name says what must be in it, its length is the file system's to
//! know, and `b2sum -l 256` checks it on any machine. Where compression pays ([`super::packing`]), it is one frame of zstd
//! instead, with `.zst` behind the name. What is read is verified after it was unpacked, so both are the same to all others.
//!
//! Checksums of its stretches are an attribute of the file ([`stretches`]).
//!
//! A new block is written to `incoming/`, synced, renamed, and its folder synced. So a name is never there without all
//! of its data, and what a crash leaves behind is in `incoming/` alone, where the next start removes it. A block is here once
//! its name is on disk, too: a reader that finds it counts on it. Everything here blocks; [`crate::BlockFiles`] calls it
//! from a pool.

pub(super) mod cached;
mod faults;
mod recent;
mod stretches;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;

use super::folder_syncs::FolderSyncs;
use super::naming::name_of;
use super::packing::{Form, Packing};
use super::{BLOCK_MAX_BYTES, Block, BlockName, BlockNames, BlocksError};
use crate::direct::DirectWriter;
use crate::fault::StorageFault;
use crate::files::{Files, OpenFor, change_folder, is_temporary, parent, renew_folder};
use crate::folder::OpenError;
use cached::Buffers;
use faults::unreadable;
use recent::RecentBlocks;
pub(crate) use stretches::STRETCH_BYTES;

const INCOMING_FOLDER: &str = "incoming";
const DAMAGED_FOLDER: &str = "damaged";
/// Comes and goes when a folder is renewed.
const SCRATCH_FILE: &str = "folder.new";
/// The second level has one hexadecimal digit.
const LEAVES: [&str; 16] = [
    "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "a", "b", "c", "d", "e", "f",
];

/// See the module.
pub(crate) struct BlockFolder {
    files: Arc<dyn Files>,
    folder: PathBuf,
    min_free_bytes: u64,
    packing: Packing,
    /// First-level folders that are known to be on disk, with all folders in them.
    ready: Mutex<BTreeSet<u8>>,
    /// Whether a missing file has shown that `ready` may be out of date.
    is_ready_outdated: AtomicBool,
    syncs: FolderSyncs,
    /// For what is read of blocks in the page cache.
    buffers: Arc<Buffers>,
    recent: RecentBlocks,
    direct: DirectWriter,
    /// For names that were never used in this process.
    counter: AtomicU64,
    /// Blocks that could not be read since the last one that could. One bad block that is asked for again and again says
    /// little of the others.
    unreadable: Mutex<BTreeSet<BlockName>>,
    /// See [`BlockFolder::unread`].
    unread: Mutex<BTreeSet<BlockName>>,
    /// See [`BlockFolder::unsynced`].
    unsynced: Mutex<BTreeSet<BlockName>>,
    /// The I/O error after which nothing is written any more.
    closed: OnceLock<String>,
    /// Whether writes are rejected until the file system is writable again.
    is_read_only: AtomicBool,
}

impl BlockFolder {
    /// Opens the blocks in `folder`, which exists, and removes what a crash left half written. A read-only file system is
    /// opened for reading.
    pub fn open(
        files: Arc<dyn Files>,
        folder: &Path,
        min_free_bytes: u64,
        packing: Packing,
    ) -> Result<Self, OpenError> {
        let opened = Self {
            files,
            folder: folder.to_owned(),
            min_free_bytes,
            packing,
            ready: Mutex::default(),
            is_ready_outdated: AtomicBool::new(false),
            syncs: FolderSyncs::default(),
            buffers: Arc::default(),
            recent: RecentBlocks::default(),
            direct: DirectWriter::default(),
            counter: AtomicU64::new(0),
            unreadable: Mutex::default(),
            unread: Mutex::default(),
            unsynced: Mutex::default(),
            closed: OnceLock::new(),
            is_read_only: AtomicBool::new(false),
        };
        match opened.prepare() {
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => opened.enter_read_only(),
            prepared => prepared.map_err(OpenError::io(folder))?,
        }
        Ok(opened)
    }

    fn prepare(&self) -> io::Result<()> {
        let incoming = self.folder.join(INCOMING_FOLDER);
        self.files.create_folder(&incoming)?;
        self.files.create_folder(&self.folder.join(DAMAGED_FOLDER))?;
        renew_folder(self.files.as_ref(), &self.folder.join(SCRATCH_FILE))?;
        for name in self.files.list(&incoming)? {
            self.files.remove(&incoming.join(name))?;
        }
        // An earlier process may have been killed before it synced the folder to which it moved a block. A move is one change of
        // both folders, so that this brings it to the disk.
        self.files.sync_folder(&incoming)
    }

    /// The files that it lies in.
    pub fn files(&self) -> &Arc<dyn Files> {
        &self.files
    }

    /// How many blocks could not be read since the last one that could.
    pub(crate) fn unreadable_in_a_row(&self) -> usize {
        self.unreadable().len()
    }

    fn unreadable(&self) -> MutexGuard<'_, BTreeSet<BlockName>> {
        self.unreadable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks whose files are there and could not be read, or not be put aside, since they were last read or written: they
    /// count as missing, or nobody would copy them again.
    fn unread(&self) -> MutexGuard<'_, BTreeSet<BlockName>> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks whose files may be there, and their names not on disk. When that cannot be, they never are here.
    fn unsynced(&self) -> MutexGuard<'_, BTreeSet<BlockName>> {
        self.unsynced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores a block that was checked.
    pub fn put(&self, block: &Block) -> Result<(), BlocksError> {
        self.check_open()?;
        self.ready_folder(block.name())?;
        for form in Form::ALL {
            if self.is_whole(block, form)? {
                // Another put may have renamed it a moment ago and not be done yet.
                self.sync_block(block.name())?;
                self.unsynced().remove(&block.name());
                return Ok(());
            }
        }
        if self.files.free_bytes(&self.folder).map_err(unreadable)? < self.min_free_bytes || self.lacks_inodes() {
            return Err(self.full());
        }
        self.write(block)?;
        self.sync_new(block.name())?;
        self.unsynced().remove(&block.name());
        self.unread().remove(&block.name());
        Ok(())
    }

    /// Whether the very data of the block are on disk. What has its name and is something else is put aside, so that the
    /// next one who stores a block heals what rotted; what cannot be read is written again.
    fn is_whole(&self, block: &Block, form: Form) -> Result<bool, BlocksError> {
        let path = self.path(block.name(), form);
        if self.files.size(&path).map_err(unreadable)?.is_none() {
            return Ok(false);
        }
        let found = match self.read(&path) {
            Ok(found) => found.and_then(|found| form.unpack(found)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            // The file may be intact, and a rewrite that fails would remove it.
            Err(error) if StorageFault::temporary(&error).is_some() => return Err(self.failed(error)),
            Err(error) => {
                tracing::error!(name = %block.name(), %error, "cannot read an existing block; rewriting it");
                return Ok(false);
            }
        };
        if found.as_deref() == Some(block.data()) {
            return Ok(true);
        }
        match self.put_aside(block.name(), form) {
            Ok(_) | Err(BlocksError::Damaged { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// What is in a file; nothing if no block is as long.
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        let file = self.files.open(path, OpenFor::Read)?;
        let bytes = usize::try_from(file.size()?).unwrap_or(usize::MAX);
        let is_short = bytes <= BLOCK_MAX_BYTES;
        is_short.then(|| file.read_at(0, bytes)).transpose()
    }

    fn write(&self, block: &Block) -> Result<(), BlocksError> {
        let (form, data) = self.packing.pack(block.data());
        let incoming = self.fresh_path(INCOMING_FOLDER, block.name(), form);
        let written = self.files.open(&incoming, OpenFor::Create).and_then(|file| {
            match self.recent.bypasses(block.name(), data.len()) {
                true => file.write_uncached(&data, &self.direct)?,
                false => file.write_at(0, &data)?,
            }
            // They save readers time, and that is all.
            let _ = file.keep_sums(&stretches::sums(block.data()));
            file.sync_data()?;
            self.unsynced().insert(block.name());
            self.files.rename(&incoming, &self.path(block.name(), form))?;
            // There is one in the other form if it cannot be read.
            self.remove_if_there(&self.path(block.name(), form.other()))
        });
        match written {
            Ok(()) => Ok(()),
            // The next attempt writes a new file, so nothing is in doubt.
            Err(error) if is_temporary(&error) => {
                Err(self.failed(self.remove_if_there(&incoming).err().unwrap_or(error)))
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    fn remove_if_there(&self, path: &Path) -> io::Result<()> {
        match self.files.remove(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub fn get(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        let found = self.load(name);
        match &found {
            Ok(Some(_)) => self.was_read(name),
            Err(error @ BlocksError::Unreadable(_)) if error.fault() == Some(StorageFault::NoDescriptors) => {}
            Err(BlocksError::Unreadable(_)) => {
                self.unreadable().insert(name);
                self.unread().insert(name);
            }
            Err(BlocksError::Closed(_)) => _ = self.unread().insert(name),
            Ok(None) | Err(_) => _ = self.unread().remove(&name),
        }
        found
    }

    fn was_read(&self, name: BlockName) {
        self.recent.read(name);
        self.unreadable().clear();
        self.unread().remove(&name);
    }

    fn load(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        if self.unsynced().contains(&name) {
            return Ok(None);
        }
        let mut failed = None;
        for form in Form::ALL {
            match self.read(&self.path(name, form)) {
                Ok(found) => match found.and_then(|found| form.unpack(found)) {
                    Some(data) if name_of(&data) == name => return Ok(Some(Bytes::from(data))),
                    Some(_) | None => return self.put_aside(name, form),
                },
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => failed = failed.or(Some(unreadable(error))),
            }
        }
        failed.map_or(Ok(None), Err)
    }

    /// Moves a damaged file to where nobody serves from.
    fn put_aside(&self, name: BlockName, form: Form) -> Result<Option<Bytes>, BlocksError> {
        self.check_open()?;
        let (path, kept) = (self.path(name, form), self.fresh_path(DAMAGED_FOLDER, name, form));
        // Somebody may have removed it by hand, with what was in it.
        let ready = self.files.create_folder(parent(&kept));
        match ready.and_then(|()| self.files.rename(&path, &kept)) {
            // Another reader was faster.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.failed(error)),
            Ok(()) => {}
        }
        self.sync(parent(&kept))?;
        self.sync(parent(&path))?;
        tracing::error!(%name, kept = %kept.display(), "corrupt block found on disk");
        Err(BlocksError::Damaged { name, kept })
    }

    pub fn has(&self, name: BlockName) -> Result<bool, BlocksError> {
        Ok(self.size(name)?.is_some())
    }

    pub fn size(&self, name: BlockName) -> Result<Option<u64>, BlocksError> {
        if self.unread().contains(&name) {
            return Err(BlocksError::Unreadable(
                "an earlier read of the block failed".to_owned(),
            ));
        }
        if self.unsynced().contains(&name) {
            return Ok(None);
        }
        for form in Form::ALL {
            match self.files.size(&self.path(name, form)) {
                Ok(None) => {}
                Ok(found) => return Ok(found),
                Err(error) => {
                    self.unreadable().insert(name);
                    return Err(unreadable(error));
                }
            }
        }
        Ok(None)
    }

    pub fn remove(&self, name: BlockName) -> Result<(), BlocksError> {
        self.check_open()?;
        // Creating directories for a block that was never stored would use up the reserve of inodes.
        if self.lacks_inodes() && self.files.size(&self.leaf(name)).map_err(unreadable)?.is_none() {
            return Ok(());
        }
        // An earlier process may have removed the file and died before that was on disk, so it is synced anyway.
        self.ready_folder(name)?;
        for form in Form::ALL {
            let removed = self.remove_if_there(&self.path(name, form));
            removed.map_err(|error| self.failed(error))?;
        }
        self.sync(&self.leaf(name))
    }

    pub fn list(&self, after: Option<BlockName>, limit: usize) -> BlockNames {
        let (mut found, mut unread) = (Vec::new(), None);
        let first = after.map_or(0, |name| name.0[0]);
        for (byte, leaf) in (first..=u8::MAX).flat_map(|byte| LEAVES.iter().map(move |leaf| (byte, leaf))) {
            if found.len() >= limit {
                break;
            }
            let names = match self.files.list(&self.folder.join(format!("{byte:02x}")).join(leaf)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => {
                    unread = Some(unreadable(error));
                    continue;
                }
                Ok(names) => names,
            };
            let names = names.iter().filter_map(|name| Form::parse(name));
            found.extend(names.filter(|name| after.is_none_or(|after| *name > after)));
            found.dedup();
        }
        found.truncate(limit);
        BlockNames { found, unread }
    }

    /// The space for new blocks, which is 0 without inodes for them.
    pub fn free_bytes(&self) -> Result<u64, BlocksError> {
        if self.lacks_inodes() {
            return Ok(0);
        }
        Ok(self
            .files
            .free_bytes(&self.folder)
            .map_err(unreadable)?
            .saturating_sub(self.min_free_bytes))
    }

    /// The folder that the block's file is in.
    fn leaf(&self, name: BlockName) -> PathBuf {
        let text = name.to_string();
        self.folder.join(&text[..2]).join(&text[2..3])
    }

    fn path(&self, name: BlockName, form: Form) -> PathBuf {
        let file = format!("{name}{}", form.suffix());
        self.folder.join(&file[..2]).join(&file[2..3]).join(file)
    }

    fn fresh_path(&self, folder: &str, name: BlockName, form: Form) -> PathBuf {
        let kind = self.folder.join(folder);
        loop {
            let path = kind.join(format!(
                "{name}{}-{}",
                form.suffix(),
                self.counter.fetch_add(1, Ordering::Relaxed)
            ));
            // Those put aside by earlier processes are still there.
            if !matches!(self.files.size(&path), Ok(Some(_))) {
                return path;
            }
        }
    }

    /// First bytes of names whose folders are on disk.
    fn ready(&self) -> MutexGuard<'_, BTreeSet<u8>> {
        self.ready.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes sure that the block's folder and its fifteen sisters are on disk. Who removes them by hand loses what was in
    /// them, and must not keep the node from writing it again.
    fn ready_folder(&self, name: BlockName) -> Result<(), BlocksError> {
        let mut ready = self.ready();
        if self.is_ready_outdated.swap(false, Ordering::Relaxed) {
            ready.clear();
        }
        let exists = self
            .files
            .size(&self.leaf(name))
            .map_err(|error| self.failed(error))?
            .is_some();
        if exists && ready.contains(&name.0[0]) {
            return Ok(());
        }
        if !exists && self.lacks_inodes() {
            return Err(self.full());
        }
        let folder = self.folder.join(format!("{:02x}", name.0[0]));
        self.create_folders(&folder).map_err(|error| self.failed(error))?;
        self.sync(&folder)?;
        self.sync(&self.folder)?;
        ready.insert(name.0[0]);
        Ok(())
    }

    fn create_folders(&self, folder: &Path) -> io::Result<()> {
        for kind in [INCOMING_FOLDER, DAMAGED_FOLDER] {
            self.files.create_folder(&self.folder.join(kind))?;
        }
        self.files.create_folder(folder)?;
        for leaf in LEAVES {
            self.files.create_folder(&folder.join(leaf))?;
        }
        change_folder(self.files.as_ref(), &folder.join(SCRATCH_FILE))
    }

    /// Makes sure that a block that was written is on disk, and that nobody removed it meanwhile by hand.
    fn sync_block(&self, name: BlockName) -> Result<(), BlocksError> {
        self.sync(&self.leaf(name))?;
        for form in Form::ALL {
            if self.files.size(&self.path(name, form)).map_err(unreadable)?.is_some() {
                return Ok(());
            }
        }
        Err(self.failed(io::ErrorKind::NotFound.into()))
    }

    /// The same for a block that was not there before. If it fails, the file goes again: the next process could not tell that its
    /// name is in the page cache alone.
    fn sync_new(&self, name: BlockName) -> Result<(), BlocksError> {
        self.sync_block(name).inspect_err(|_| {
            for form in Form::ALL {
                if let Err(error) = self.remove_if_there(&self.path(name, form)) {
                    tracing::warn!(%name, %error, "cannot remove a block that failed to sync");
                }
            }
        })
    }

    fn sync(&self, folder: &Path) -> Result<(), BlocksError> {
        self.syncs
            .sync(self.files.as_ref(), folder)
            .map_err(|error| self.failed(error))
    }
}
