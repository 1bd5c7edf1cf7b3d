//! A block directory, with one file per block at `ab/c/abc…`: 256 directories of 16 subdirectories each.
//!
//! A file contains only the block's data and is named after its hash (its [`BlockName`]), so `b2sum -l 256` can verify
//! it on any machine. If [compression](super::packing) saves enough space, the file is a single zstd frame instead,
//! with the suffix `.zst`. Data is verified after decompression, so callers see no difference. Per-chunk checksums are
//! stored in an extended attribute ([`chunks`]). A [fragment](super::fragment) is verified by its trailer instead.
//!
//! A new block is [written](writes) to `incoming/`, and then renamed. A crash therefore leaves partial files only in
//! `incoming/`, which the next start empties. A process reports a block that it writes as present only once its file and
//! its directory entry are durable, because readers rely on it.
//!
//! All methods block. [`crate::BlockFiles`] calls them from a thread pool.

pub(super) mod cached;
mod checksum_cache;
mod chunks;
mod faults;
pub(crate) mod inode_order;
pub(crate) mod present;
mod quarantine;
mod recent;
mod subdirectories;
mod usage;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use trellis_locks::{Mutex, MutexGuard};

use super::dir_syncs::DirSyncs;
use super::fragment::is_intact;
use super::packing::{Form, Packing};
use super::{BLOCK_MAX_BYTES, Block, BlockName, BlockNames, BlocksError};
use crate::data_dir::OpenError;
use crate::direct::DirectWriter;
use crate::fault::StorageFault;
use crate::files::{Files, OpenFor, force_dir_sync, remove_leftover};
use crate::write_progress::{WriteCounter, WriteProgress};
use cached::Buffers;
use checksum_cache::ChecksumCache;
pub(crate) use chunks::CHUNK_BYTES;
use faults::read_error;
use recent::RecentBlocks;
use usage::Usage;
pub(crate) use writes::NewBlock;

const INCOMING_DIR: &str = "incoming";
/// The subdirectory to which corrupt and misplaced files are moved.
pub const QUARANTINE_DIR: &str = "damaged";
/// Created and removed again to force the next sync of a directory to write it.
const SCRATCH_FILE: &str = "folder.new";
/// The second-level directories, each named by one hexadecimal digit.
const LEAVES: [&str; 16] = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "a", "b", "c", "d", "e", "f"];
const LEAF_COUNT: usize = 256 * LEAVES.len();

/// The number of the block's subdirectory: the first three hexadecimal digits of its hash.
fn leaf_number(name: BlockName) -> usize {
    usize::from(u16::from_be_bytes([name.0[0], name.0[1]]) >> 4)
}

/// Why a file that exists needs a repair.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Defect {
    /// A read failed. Other ranges may be readable.
    Unreadable,
    /// It does not match its name, and could not be quarantined.
    Corrupt,
}

/// The blocks on one disk.
pub(crate) struct BlockDir {
    files: Arc<dyn Files>,
    dir: PathBuf,
    min_free_bytes: u64,
    packing: Packing,
    /// See [`Files::flushes_before_renames`].
    flushes_before_renames: bool,
    /// Held while subdirectories are created.
    creating_dirs: Mutex<()>,
    /// Held while a corrupt file is checked again and moved.
    quarantining: Mutex<()>,
    /// Whether a write has found that a file or a directory was removed externally.
    may_lack_dirs: AtomicBool,
    writes: WriteCounter,
    usage: Mutex<Usage>,
    syncs: DirSyncs,
    /// Buffers for reads from the page cache.
    buffers: Arc<Buffers>,
    checksums: ChecksumCache,
    recent: RecentBlocks,
    direct: DirectWriter,
    /// Makes temporary file names unique within this process.
    counter: AtomicU64,
    /// The blocks that failed to read since the last successful read. This is a set because repeated failures of one
    /// block do not indicate a failed disk.
    failed_reads: Mutex<BTreeSet<BlockName>>,
    /// The blocks whose files exist but could not be read or quarantined at the last attempt. They are not reported as
    /// present, or repair would never replace them.
    pending_repair: Mutex<BTreeMap<BlockName, Defect>>,
    /// See [`BlockDir::unsynced`].
    unsynced: Mutex<BTreeSet<BlockName>>,
    /// The I/O error that permanently closed the directory for writing.
    closed: OnceLock<String>,
    /// Whether writes are rejected until the file system is writable again.
    is_read_only: AtomicBool,
    /// See [`BlockDir::reported_free_bytes`].
    is_unexpectedly_full: AtomicBool,
}

impl BlockDir {
    /// Opens the existing directory `dir`, and removes partial files left by a crash. A read-only file system is
    /// opened for reading.
    pub(crate) fn open(
        files: Arc<dyn Files>,
        dir: &Path,
        min_free_bytes: u64,
        packing: Packing,
    ) -> Result<Self, OpenError> {
        let block_dir = Self {
            usage: Mutex::new(Usage::load(files.as_ref(), dir)),
            flushes_before_renames: files.flushes_before_renames(),
            files,
            dir: dir.to_owned(),
            min_free_bytes,
            packing,
            creating_dirs: Mutex::default(),
            quarantining: Mutex::default(),
            may_lack_dirs: AtomicBool::new(false),
            writes: WriteCounter::default(),
            syncs: DirSyncs::default(),
            buffers: Arc::default(),
            checksums: ChecksumCache::default(),
            recent: RecentBlocks::default(),
            direct: DirectWriter::default(),
            counter: AtomicU64::new(0),
            failed_reads: Mutex::default(),
            pending_repair: Mutex::default(),
            unsynced: Mutex::default(),
            closed: OnceLock::new(),
            is_read_only: AtomicBool::new(false),
            is_unexpectedly_full: AtomicBool::new(false),
        };
        match block_dir.prepare() {
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => block_dir.enter_read_only(),
            prepared => prepared.map_err(OpenError::io(dir))?,
        }
        Ok(block_dir)
    }

    fn prepare(&self) -> io::Result<()> {
        let incoming = self.dir.join(INCOMING_DIR);
        self.files.create_dir(&incoming)?;
        self.files.create_dir(&self.dir.join(QUARANTINE_DIR))?;
        force_dir_sync(self.files.as_ref(), &self.dir.join(SCRATCH_FILE))?;
        for name in self.files.list(&incoming)? {
            remove_leftover(self.files.as_ref(), &incoming.join(name))?;
        }
        // An earlier process may have been killed before it synced the directory to which it moved a block. A rename
        // changes both directories atomically, so this sync makes it durable, and with it any data that was only written
        // back.
        self.files.sync_dir(&incoming)
    }

    /// The path of the directory.
    pub(crate) fn root(&self) -> &Path {
        &self.dir
    }

    /// The file system of the directory.
    pub(crate) fn files(&self) -> &Arc<dyn Files> {
        &self.files
    }

    pub(crate) fn write_progress(&self) -> WriteProgress {
        self.writes.progress()
    }

    /// The number of distinct blocks that failed to read since the last successful read.
    pub(crate) fn consecutive_read_failures(&self) -> usize {
        self.failed_reads.lock().len()
    }

    /// The blocks whose files may be visible although they are not durable. They are reported as absent until a sync
    /// succeeds.
    fn unsynced(&self) -> MutexGuard<'_, BTreeSet<BlockName>> {
        self.unsynced.lock()
    }

    /// Reads and decodes a file. Returns `None` if it is not valid in this form, or exceeds the maximum block size.
    fn read(&self, name: BlockName, form: Form) -> io::Result<Option<Vec<u8>>> {
        let file = self.files.open(&self.path(name, form), OpenFor::Read)?;
        let bytes = usize::try_from(file.size()?).unwrap_or(usize::MAX);
        if bytes > BLOCK_MAX_BYTES {
            return Ok(None);
        }
        Ok(form.unpack(file.read_at(0, bytes)?))
    }

    /// Removes a block's file if it exists, and subtracts it from the usage.
    fn remove_counted(&self, name: BlockName, form: Form) -> io::Result<()> {
        let path = self.path(name, form);
        let length = self.files.size(&path);
        self.remove_if_exists(&path)?;
        if let Ok(Some(length)) = length {
            self.usage.lock().subtract(name, length);
        }
        Ok(())
    }

    fn remove_if_exists(&self, path: &Path) -> io::Result<()> {
        match self.files.remove(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(crate) fn get(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        let result = self.load(name);
        match &result {
            Ok(Some(_)) => self.record_read(name),
            Err(BlocksError::Unreadable { fault: StorageFault::NoDescriptors, .. }) => {}
            Err(BlocksError::Unreadable { .. }) => {
                self.failed_reads.lock().insert(name);
                self.pending_repair.lock().entry(name).or_insert(Defect::Unreadable);
            }
            Err(BlocksError::Closed { .. } | BlocksError::Full { .. }) => {
                self.pending_repair.lock().insert(name, Defect::Corrupt);
            }
            Ok(None) | Err(_) => _ = self.pending_repair.lock().remove(&name),
        }
        result
    }

    fn record_read(&self, name: BlockName) {
        self.recent.record_read(name);
        self.failed_reads.lock().clear();
        self.pending_repair.lock().remove(&name);
    }

    fn load(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        if self.unsynced().contains(&name) {
            return Ok(None);
        }
        let mut first_error = None;
        for form in Form::ALL {
            match self.read(name, form) {
                Ok(Some(data)) if is_intact(name, &data) => return Ok(Some(Bytes::from(data))),
                Ok(_) => return self.quarantine(name, form, |data| is_intact(name, data)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => first_error = first_error.or(Some(read_error(error))),
            }
        }
        first_error.map_or(Ok(None), Err)
    }

    pub(crate) fn has(&self, name: BlockName) -> Result<bool, BlocksError> {
        Ok(self.size(name)?.is_some())
    }

    pub(crate) fn size(&self, name: BlockName) -> Result<Option<u64>, BlocksError> {
        if self.pending_repair.lock().contains_key(&name) {
            return Err(BlocksError::Unreadable {
                fault: StorageFault::DiskFailed,
                reason: "an earlier read of the block failed".to_owned(),
            });
        }
        if self.unsynced().contains(&name) {
            return Ok(None);
        }
        for form in Form::ALL {
            match self.files.size(&self.path(name, form)) {
                Ok(None) => {}
                Ok(size) => return Ok(size),
                Err(error) => {
                    self.failed_reads.lock().insert(name);
                    return Err(read_error(error));
                }
            }
        }
        Ok(None)
    }

    pub(crate) fn remove(&self, name: BlockName) -> Result<(), BlocksError> {
        self.check_open()?;
        let _write = self.writes.begin();
        // Creating directories for a block that was never stored would use up the reserve of inodes.
        if self.is_out_of_inodes() && self.files.size(&self.leaf(name)).map_err(read_error)?.is_none() {
            return Ok(());
        }
        // Sync even if the file is absent: an earlier process may have removed it and crashed before syncing.
        self.ensure_dirs(name)?;
        for form in Form::ALL {
            let removed = self.remove_counted(name, form);
            removed.map_err(|error| self.handle_write_error(error))?;
        }
        self.sync(&self.leaf(name))
    }

    pub(crate) fn list(&self, after: Option<BlockName>, limit: usize) -> BlockNames {
        let mut listed = Vec::new();
        let mut list_error = None;
        let first = after.map_or(0, |name| name.0[0]);
        for (byte, leaf) in (first..=u8::MAX).flat_map(|byte| LEAVES.iter().map(move |leaf| (byte, leaf))) {
            if listed.len() >= limit {
                break;
            }
            let names = match self.files.list(&self.dir.join(format!("{byte:02x}")).join(leaf)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => {
                    list_error = Some(read_error(error));
                    continue;
                }
                Ok(names) => names,
            };
            let names = names.iter().filter_map(|name| Form::parse(name));
            listed.extend(names.filter(|name| after.is_none_or(|after| *name > after)));
            listed.dedup();
        }
        listed.truncate(limit);
        BlockNames { found: listed, unread: list_error }
    }

    /// The free space for new blocks. It is 0 if no inodes are left for their files.
    pub(crate) fn free_bytes(&self) -> Result<u64, BlocksError> {
        if self.is_out_of_inodes() {
            return Ok(0);
        }
        Ok(self.files.free_bytes(&self.dir).map_err(read_error)?.saturating_sub(self.min_free_bytes))
    }

    /// The directory that contains the block's file.
    fn leaf(&self, name: BlockName) -> PathBuf {
        let text = name.to_string();
        self.dir.join(&text[..2]).join(&text[2..3])
    }

    /// The second-level directory with this number, in the order of hashes.
    fn leaf_at(&self, number: usize) -> PathBuf {
        let byte = number / LEAVES.len();
        let leaf = number % LEAVES.len();
        self.dir.join(format!("{byte:02x}")).join(LEAVES[leaf])
    }

    fn path(&self, name: BlockName, form: Form) -> PathBuf {
        let file = format!("{name}{}", form.suffix());
        self.dir.join(&file[..2]).join(&file[2..3]).join(file)
    }

    fn unique_path(&self, dir: &str, name: BlockName, form: Form) -> PathBuf {
        let parent_dir = self.dir.join(dir);
        loop {
            let path =
                parent_dir.join(format!("{name}{}-{}", form.suffix(), self.counter.fetch_add(1, Ordering::Relaxed)));
            // Skip names that are taken, because an earlier process may have quarantined a file under the same name.
            if !matches!(self.files.size(&path), Ok(Some(_))) {
                return path;
            }
        }
    }

    fn sync(&self, dir: &Path) -> Result<(), BlocksError> {
        self.syncs.sync(self.files.as_ref(), dir).map_err(|error| self.handle_write_error(error))
    }
}
