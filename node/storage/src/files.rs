//! The few file operations that storage is built on, as a trait.
//!
//! The commit log and the block files say when data must reach the disk and in which order. [`RealFiles`] does it on
//! Linux; the simulated disk (`memory/files.rs`) writes it down, so that the power can be cut after every single step
//! and the very same code run on what is left.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSliceMut};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use rustix::buffer::spare_capacity;
use rustix::fs::{FallocateFlags, StatVfs, XattrFlags, fallocate, fgetxattr, fsetxattr, fstat, stat, statvfs};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv2};
use trellis_env::ownership::{follow, follow_folder};

use crate::direct::DirectWriter;
use crate::fault::{StorageFault, sync_failed};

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
    /// Blocks leave this many free, so that the row store can still record deletions and the node can restart.
    pub const RESERVE: u64 = 128;

    /// `None` for a file system that allocates inodes on demand, such as Btrfs.
    pub fn of(found: &StatVfs) -> Option<Self> {
        (found.f_files > 0).then_some(Inodes {
            total: found.f_files,
            free: found.f_favail,
        })
    }

    /// Whether only the reserve is left.
    pub fn are_exhausted(self) -> bool {
        self.free < Self::RESERVE
    }
}

/// A file system. Nothing is durable before the file's `sync_data` and its folder's `sync_folder` returned.
///
/// Where one of them failed, what it was to bring to the disk may still be read, as long as the kernel keeps it in memory, and
/// the next one may succeed without writing it. So nothing is built upon a file whose sync failed, not even by a later
/// process: what is needed of it is written to another file.
pub(crate) trait Files: Send + Sync {
    /// Makes a folder; its parent exists. Nothing happens when it is there.
    fn create_folder(&self, path: &Path) -> io::Result<()>;
    /// Names in a folder, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenFor) -> io::Result<Arc<dyn FileHandle>>;
    /// Opens a file to read it, if the kernel knows of it already; nothing where it would have to ask the disk.
    fn open_cached(&self, _: &Path) -> Option<Arc<dyn FileHandle>> {
        None
    }
    /// The length of a file, some number for a folder, or nothing when there is neither.
    fn size(&self, path: &Path) -> io::Result<Option<u64>>;
    /// Gives a file another name, replacing what had it.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Returns when the folder's entries (created, renamed, removed) are on disk.
    fn sync_folder(&self, path: &Path) -> io::Result<()>;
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
    /// Whether what lies at the path of the folder that these files are below is still that folder.
    fn is_at_its_path(&self) -> io::Result<bool> {
        Ok(true)
    }
    /// Whether the machine finds that folder at the same path as this process; nothing where that is not known.
    fn is_where_the_machine_has_it(&self) -> Option<bool> {
        None
    }
}

/// Large files are written in pieces of this size. For a megabyte in one call the kernel looks for large folios of
/// its page cache; on the virtual machine where this was measured that cost 2.5 ms of processor time, in pieces far less.
const WRITE_PIECE_BYTES: usize = 256 << 10;

/// The attribute that holds checksums: with a short name it fits into the inode.
const SUMS: &str = "user.sums";
const SUMS_MAX_BYTES: usize = 1 << 10;

/// An open file. All methods may be called from several threads.
pub(crate) trait FileHandle: Send + Sync {
    /// At most `bytes` bytes from `offset`; fewer only at the end of the file.
    fn read_at(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>>;
    /// Fills `data` from `offset` with what the kernel has in memory; false if that is not all of it.
    fn read_cached(&self, _offset: u64, _data: &mut [u8]) -> bool {
        false
    }
    /// Whether the file has no name any more, or that is not known. Does not wait for the disk.
    fn is_removed(&self) -> bool {
        true
    }
    /// Writes all of `data` at `offset`.
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Writes all of a new file, past the page cache where the file system can. It has to be synced all the same.
    fn write_uncached(&self, data: &[u8], _: &DirectWriter) -> io::Result<()> {
        self.write_at(0, data)
    }
    /// Makes the file `bytes` long, at least; what is new reads as zeros and has room on the disk, so that a later
    /// `sync_data` need not wait for the file system to find some.
    fn reserve(&self, bytes: u64) -> io::Result<()>;
    /// Cuts the file to `bytes`.
    fn truncate(&self, bytes: u64) -> io::Result<()>;
    /// The file's length.
    fn size(&self) -> io::Result<u64>;
    /// Returns when content and length are on disk.
    fn sync_data(&self) -> io::Result<()>;
    /// The checksums that were kept beside the file; nothing where the file system cannot, or none were.
    fn sums(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }
    /// Keeps checksums beside the file.
    fn keep_sums(&self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a small file so that after a power cut there is either the old content, or the new, or no file if there was
/// none. `path` has a name and a parent.
pub(crate) fn replace_file(files: &dyn Files, path: &Path, data: &[u8]) -> io::Result<()> {
    let fresh = path.with_extension("new");
    if files.size(&fresh)?.is_some() {
        files.remove(&fresh)?;
    }
    let file = files.open(&fresh, OpenFor::Create)?;
    file.write_at(0, data)?;
    file.sync_data()?;
    files.rename(&fresh, path)?;
    files.sync_folder(parent(path))
}

/// Returns when all names that can be seen in a folder are on disk, also those whose sync failed in an earlier process. A sync
/// alone would not do: only a folder that changes is written. The change is a file at `scratch` that comes and goes.
pub(crate) fn renew_folder(files: &dyn Files, scratch: &Path) -> io::Result<()> {
    change_folder(files, scratch)?;
    files.sync_folder(parent(scratch))
}

/// Creates and removes a file at `scratch`, so that the next sync of its directory has something to write.
pub(crate) fn change_folder(files: &dyn Files, scratch: &Path) -> io::Result<()> {
    if files.size(scratch)?.is_none() {
        files.open(scratch, OpenFor::Create)?;
    }
    files.remove(scratch)
}

/// The content of a small file, or nothing when there is none.
pub(crate) fn read_file(files: &dyn Files, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some(bytes) = files.size(path)? else {
        return Ok(None);
    };
    let bytes = usize::try_from(bytes).map_err(io::Error::other)?;
    files.open(path, OpenFor::Read)?.read_at(0, bytes).map(Some)
}

/// Whether something failed for want of room.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the cause of a failure can end while the process runs: no space, no file descriptors or a read-only mount.
pub(crate) fn is_temporary(error: &io::Error) -> bool {
    is_full(error) || StorageFault::temporary(error).is_some()
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().expect("storage only names files inside folders")
}

/// The file system of the machine.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RealFiles;

impl Files for RealFiles {
    fn create_folder(&self, path: &Path) -> io::Result<()> {
        match fs::create_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            made => made.map(|()| follow_folder(path)),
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
        if mode == OpenFor::Create {
            follow(&file, || stat(parent(path)));
        }
        Ok(Arc::new(RealFile(file)))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        match fs::metadata(path) {
            Ok(found) => Ok(Some(found.len())),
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

    fn sync_folder(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all().map_err(sync_failed)
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        let found = statvfs(path)?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }
}

/// The same for who only looks: nothing is written or removed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FilesToLookAt;

impl Files for FilesToLookAt {
    fn create_folder(&self, _: &Path) -> io::Result<()> {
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

    /// A start removes what was never finished; a look passes over it.
    fn remove(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_folder(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        RealFiles.free_bytes(path)
    }
}

pub(crate) struct RealFile(pub(crate) File);

impl FileHandle for RealFile {
    fn read_at(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let mut data = Vec::with_capacity(bytes);
        while data.len() < bytes {
            let at = offset + data.len() as u64;
            match pread(&self.0, spare_capacity(&mut data), at) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // The vector may have got more room than it was asked for.
        data.truncate(bytes);
        Ok(data)
    }

    fn read_cached(&self, offset: u64, data: &mut [u8]) -> bool {
        let mut filled = 0;
        while filled < data.len() {
            let rest = &mut [IoSliceMut::new(&mut data[filled..])];
            match preadv2(&self.0, rest, offset + filled as u64, ReadWriteFlags::NOWAIT) {
                Ok(0) | Err(_) => return false,
                Ok(bytes) => filled += bytes,
            }
        }
        true
    }

    fn is_removed(&self) -> bool {
        !fstat(&self.0).is_ok_and(|found| found.st_nlink > 0)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let pieces = data.chunks(WRITE_PIECE_BYTES);
        (offset..)
            .step_by(WRITE_PIECE_BYTES)
            .zip(pieces)
            .try_for_each(|(at, piece)| self.0.write_all_at(piece, at))
    }

    fn write_uncached(&self, data: &[u8], direct: &DirectWriter) -> io::Result<()> {
        let written = direct.write(&self.0, data)?;
        self.write_at(written as u64, &data[written..])
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        match fallocate(&self.0, FallocateFlags::empty(), 0, bytes) {
            // Some file systems cannot; the file then grows with every write.
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data().map_err(sync_failed)
    }

    fn sums(&self) -> io::Result<Option<Vec<u8>>> {
        let mut sums = Vec::with_capacity(SUMS_MAX_BYTES);
        match fgetxattr(&self.0, SUMS, spare_capacity(&mut sums)) {
            Ok(_) => Ok(Some(sums)),
            Err(Errno::NODATA | Errno::OPNOTSUPP | Errno::RANGE) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn keep_sums(&self, sums: &[u8]) -> io::Result<()> {
        Ok(fsetxattr(&self.0, SUMS, sums, XattrFlags::empty())?)
    }
}
