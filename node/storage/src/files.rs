//! The file operations that storage is built on, as traits.
//!
//! The commit log and the block files determine when and in which order data must be durable. [`RealFiles`] performs
//! the operations on Linux. The simulated disk (`memory/files.rs`) records them, so that tests can cut the power after
//! any step and run the same code on the result.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use rustix::buffer::spare_capacity;
use rustix::fs::{
    FallocateFlags, FsWord, OFlags, StatVfs, XattrFlags, fallocate, fcntl_setfl, fgetxattr, fsetxattr, fstat, fstatfs,
    stat, statfs, statvfs,
};
use rustix::io::{Errno, pread};

use trellis_env::ownership::{inherit_dir_owner, inherit_owner};

use crate::direct::DirectWriter;
use crate::fault::{StorageFault, sync_failed};
use crate::residency::MappedFile;

/// What a file is opened for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpenFor {
    /// Reading only.
    Read,
    /// Reading and writing an existing file.
    Write,
    /// Reading and writing a file that does not exist yet.
    Create,
}

/// The inodes of a file system that has a limited number of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inodes {
    pub total: u64,
    pub free: u64,
}

impl Inodes {
    /// New blocks are rejected when fewer inodes than this are free, so that the row store can still record deletions
    /// and the node can restart.
    pub const RESERVE: u64 = 128;

    /// Reads the counts from `status`. Returns `None` for a file system that allocates inodes on demand, such as Btrfs.
    pub fn of(status: &StatVfs) -> Option<Self> {
        (status.f_files > 0).then_some(Inodes { total: status.f_files, free: status.f_favail })
    }

    /// Whether only the reserve is left.
    pub fn are_exhausted(self) -> bool {
        self.free < Self::RESERVE
    }
}

/// A file system. A file is durable only after its `sync_data` and its directory's `sync_dir` have returned.
///
/// After a failed sync, the data may remain readable from the page cache, and the next sync may succeed without writing
/// it. Nothing may therefore rely on a file whose sync failed, even in a later process: data that is still needed must
/// be written to a new file.
pub(crate) trait Files: Send + Sync {
    /// Creates a directory unless it exists. Its parent must exist.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// The sorted names in a directory.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// The names in a directory with their inode numbers, in any order. Without inodes, all numbers are 0.
    fn list_inodes(&self, path: &Path) -> io::Result<Vec<(String, u64)>> {
        Ok(self.list(path)?.into_iter().map(|name| (name, 0)).collect())
    }
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenFor) -> io::Result<Arc<dyn FileHandle>>;
    /// Opens a file for reading if that needs no disk I/O.
    fn open_cached(&self, _: &Path) -> Option<Arc<dyn FileHandle>> {
        None
    }
    /// The length of a file, an arbitrary number for a directory, or `None` if the path does not exist.
    fn size(&self, path: &Path) -> io::Result<Option<u64>>;
    /// Renames a file, replacing any file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the directory's created, renamed and removed entries durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Whether data that has been [written back](FileHandle::write_back) becomes durable no later than a rename that
    /// follows.
    fn flushes_before_renames(&self) -> bool {
        false
    }
    /// Bytes that may still be written to the disk of this path.
    fn free_bytes(&self, path: &Path) -> io::Result<u64>;
    /// The inodes of the file system, if it limits and reports them.
    fn inodes(&self) -> Option<Inodes> {
        None
    }
    /// Whether the file system is known to be mounted read-only.
    fn is_read_only(&self) -> bool {
        false
    }
    /// Whether this path is on a file system without a disk, such as tmpfs.
    fn is_in_memory(&self, _: &Path) -> bool {
        false
    }
    /// Whether the path of the root directory still leads to the directory that was opened.
    fn is_at_its_path(&self) -> io::Result<bool> {
        Ok(true)
    }
    /// Whether the host sees the root directory at the same path as this process, or `None` if that is unknown.
    fn matches_host_mount(&self) -> Option<bool> {
        None
    }
}

/// Large writes are split into chunks of this size. For a 1 MiB write, the kernel searches for large page cache folios,
/// which cost 2.5 ms of CPU time on a virtual machine, far more than smaller writes.
const WRITE_CHUNK_BYTES: usize = 256 << 10;

/// The extended attribute for checksums. Its name is short so that it fits into the inode.
const CHECKSUMS_ATTRIBUTE: &str = "user.sums";
const CHECKSUMS_MAX_BYTES: usize = 1 << 10;

/// The type that statfs(2) reports for ZFS.
const ZFS_MAGIC: u32 = 0x2FC1_2FC1;
/// The types of Btrfs, ZFS, bcachefs and F2FS.
const COPY_ON_WRITE_MAGICS: [u32; 4] = [0x9123_683E, ZFS_MAGIC, 0xCA45_1A4E, 0xF2F5_2010];

/// An open file. All methods may be called from several threads.
pub(crate) trait FileHandle: Send + Sync {
    /// Reads `bytes` bytes at `offset`, or fewer at the end of the file.
    fn read_at(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>>;
    /// Fills `data` from the page cache at `offset`. Returns `false` if that might need disk I/O.
    fn read_cached(&self, _offset: u64, _data: &mut [u8]) -> bool {
        false
    }
    /// Whether the file has been unlinked, or its state is unknown. This does not wait for the disk.
    fn is_removed(&self) -> bool {
        true
    }
    /// Writes all of `data` at `offset`.
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Writes the content of a new file, bypassing the page cache if possible. The file must still be synced.
    fn write_uncached(&self, data: &[u8], _: &DirectWriter) -> io::Result<()> {
        self.write_at(0, data)
    }
    /// Extends the file with zeros to at least `bytes` and allocates the space, so that a later `sync_data` need not
    /// wait for allocation. On some file systems this does nothing, so a write to that range can still find the disk full.
    fn reserve(&self, bytes: u64) -> io::Result<()>;
    /// Whether overwriting a part of the file reuses its space. A copy-on-write file system allocates new space.
    fn overwrites_in_place(&self) -> bool {
        true
    }
    /// Truncates the file to `bytes`.
    fn truncate(&self, bytes: u64) -> io::Result<()>;
    /// The file's length.
    fn size(&self) -> io::Result<u64>;
    /// Makes the content and the length durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Starts to send the content to the drive, without waiting.
    fn start_write_back(&self) -> io::Result<()> {
        Ok(())
    }
    /// Waits until the drive has the content, possibly only in its cache. The file must still be synced.
    fn write_back(&self) -> io::Result<()> {
        self.sync_data()
    }
    /// The checksums in the file's extended attribute, or `None` if there are none or attributes are unsupported.
    fn checksums(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }
    /// Stores checksums in the file's extended attribute.
    fn set_checksums(&self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

/// Replaces a small file atomically and durably. `path` must have a file name and a parent.
pub(crate) fn replace_file(files: &dyn Files, path: &Path, data: &[u8]) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    if files.size(&temp_path)?.is_some() {
        files.remove(&temp_path)?;
    }
    let file = files.open(&temp_path, OpenFor::Create)?;
    file.write_at(0, data)?;
    file.sync_data()?;
    files.rename(&temp_path, path)?;
    files.sync_dir(parent(path))
}

/// Makes all visible entries of a directory durable, including those whose sync failed in an earlier process. A sync
/// writes only a modified directory, so this first creates and removes the file `scratch`.
pub(crate) fn force_dir_sync(files: &dyn Files, scratch: &Path) -> io::Result<()> {
    touch_dir(files, scratch)?;
    files.sync_dir(parent(scratch))
}

/// Creates and removes a file at `scratch`, so that the next sync of its directory has something to write.
pub(crate) fn touch_dir(files: &dyn Files, scratch: &Path) -> io::Result<()> {
    if files.size(scratch)?.is_none() {
        files.open(scratch, OpenFor::Create)?;
    }
    files.remove(scratch)
}

/// Removes a leftover file, unless it is gone or is a directory. Storage creates no directories among its temporary and
/// index files, so those belong to other software.
pub(crate) fn remove_leftover(files: &dyn Files, path: &Path) -> io::Result<()> {
    match files.remove(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::IsADirectory) => Ok(()),
        removed => removed,
    }
}

/// Reads a small file. Returns `None` if it does not exist.
pub(crate) fn read_file(files: &dyn Files, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some(bytes) = files.size(path)? else {
        return Ok(None);
    };
    let bytes = usize::try_from(bytes).map_err(io::Error::other)?;
    files.open(path, OpenFor::Read)?.read_at(0, bytes).map(Some)
}

/// Whether the error means that the disk or the quota is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the cause of a failure can end while the process runs: no space, no file descriptors or a read-only mount.
pub(crate) fn is_temporary(error: &io::Error) -> bool {
    is_full(error) || StorageFault::temporary(error).is_some()
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().expect("storage paths always have a parent directory")
}

/// The real file system.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RealFiles;

impl Files for RealFiles {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        match fs::create_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            created => created.map(|()| inherit_dir_owner(path)),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn open(&self, path: &Path, mode: OpenFor) -> io::Result<Arc<dyn FileHandle>> {
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenFor::Read => &mut options,
            OpenFor::Write => options.write(true),
            OpenFor::Create => options.write(true).create_new(true),
        };
        let file = options.open(path)?;
        // A read that updates the access time can wait for the file system's journal. Only the owner may prevent that.
        let _ = fcntl_setfl(&file, OFlags::NOATIME);
        if mode == OpenFor::Create {
            inherit_owner(&file, || stat(parent(path)));
        }
        Ok(Arc::new(RealFile::new(file)))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        match fs::metadata(path) {
            Ok(status) => Ok(Some(status.len())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all().map_err(sync_failed)
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        let status = statvfs(path)?;
        Ok(status.f_bavail.saturating_mul(status.f_frsize))
    }

    fn is_in_memory(&self, path: &Path) -> bool {
        /// The type of tmpfs in statfs(2).
        const TMPFS_MAGIC: FsWord = 0x0102_1994;
        statfs(path).is_ok_and(|status| status.f_type == TMPFS_MAGIC)
    }
}

/// A view of the real file system that never modifies it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReadOnlyFiles;

impl Files for ReadOnlyFiles {
    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Err(Errno::ROFS.into())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealFiles.list(path)
    }

    fn open(&self, path: &Path, _: OpenFor) -> io::Result<Arc<dyn FileHandle>> {
        RealFiles.open(path, OpenFor::Read)
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        RealFiles.size(path)
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(Errno::ROFS.into())
    }

    /// Succeeds without removing anything. Recovery calls this for unfinished files, which a read-only check must leave
    /// in place.
    fn remove(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        RealFiles.free_bytes(path)
    }
}

pub(crate) struct RealFile {
    file: MappedFile,
}

impl RealFile {
    pub(crate) fn new(file: File) -> Self {
        RealFile { file: MappedFile::new(file) }
    }

    /// The type of the file system, as statfs(2) reports it.
    fn file_system_magic(&self) -> Option<u32> {
        fstatfs(&*self.file).ok().map(|status| status.f_type as u32)
    }
}

impl FileHandle for RealFile {
    fn read_at(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let mut data = Vec::with_capacity(bytes);
        while data.len() < bytes {
            let at = offset + data.len() as u64;
            match pread(&*self.file, spare_capacity(&mut data), at) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // The vector may have more capacity than was requested.
        data.truncate(bytes);
        Ok(data)
    }

    fn read_cached(&self, offset: u64, data: &mut [u8]) -> bool {
        self.file.read_cached(offset, data)
    }

    fn is_removed(&self) -> bool {
        !fstat(&*self.file).is_ok_and(|status| status.st_nlink > 0)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let chunks = data.chunks(WRITE_CHUNK_BYTES);
        (offset..).step_by(WRITE_CHUNK_BYTES).zip(chunks).try_for_each(|(at, chunk)| self.file.write_all_at(chunk, at))
    }

    fn write_uncached(&self, data: &[u8], direct: &DirectWriter) -> io::Result<()> {
        let written = direct.write(&self.file, data)?;
        self.write_at(written as u64, &data[written..])
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        // ZFS extends the file without allocating anything, and omits that from its intent log. No sync would make the
        // new length durable, and a start after a power failure would take the shorter file for a loss.
        if self.file_system_magic() == Some(ZFS_MAGIC) {
            return Ok(());
        }
        match fallocate(&*self.file, FallocateFlags::empty(), 0, bytes) {
            // Some file systems cannot preallocate. The file then grows with every write.
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn overwrites_in_place(&self) -> bool {
        let magic = self.file_system_magic();
        !magic.is_some_and(|magic| COPY_ON_WRITE_MAGICS.contains(&magic))
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data().map_err(sync_failed)
    }

    fn start_write_back(&self) -> io::Result<()> {
        trellis_mincore::start_write_back(self.file.as_fd()).map_err(sync_failed)
    }

    fn write_back(&self) -> io::Result<()> {
        trellis_mincore::write_back(self.file.as_fd()).map_err(sync_failed)
    }

    fn checksums(&self) -> io::Result<Option<Vec<u8>>> {
        let mut checksums = Vec::with_capacity(CHECKSUMS_MAX_BYTES);
        match fgetxattr(&*self.file, CHECKSUMS_ATTRIBUTE, spare_capacity(&mut checksums)) {
            Ok(_) => Ok(Some(checksums)),
            Err(Errno::NODATA | Errno::OPNOTSUPP | Errno::RANGE) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn set_checksums(&self, checksums: &[u8]) -> io::Result<()> {
        Ok(fsetxattr(&*self.file, CHECKSUMS_ATTRIBUTE, checksums, XattrFlags::empty())?)
    }
}
