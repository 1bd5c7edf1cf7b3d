//! A real file system with faults that tests can switch on and off.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::disks::rooted::RootedFiles;
use crate::files::{FileHandle, Files, Inodes, OpenFor};

/// The active faults of a disk.
#[derive(Default)]
pub(super) struct Faults {
    pub(super) reads_fail: AtomicBool,
    pub(super) writes_fail: AtomicBool,
    /// The disk is mounted read-only.
    pub(super) read_only: AtomicBool,
    pub(crate) full: AtomicBool,
    /// New files are rejected, although the file system reports free space.
    pub(super) over_quota: AtomicBool,
    /// Only the reserve of inodes is left.
    pub(super) no_inodes: AtomicBool,
    /// The host has unmounted or replaced the disk, but this process still sees it.
    pub(super) detached: AtomicBool,
    /// Syncs of directories wait while the test holds this lock.
    pub(super) hang: tokio::sync::RwLock<()>,
    /// The disk is not treated like ext4.
    pub(super) syncs_early: AtomicBool,
}

pub(super) struct FaultyFiles {
    pub(crate) inner: RootedFiles,
    pub(super) faults: Arc<Faults>,
}

impl FaultyFiles {
    fn check_writable(&self) -> io::Result<()> {
        if self.faults.read_only.load(Ordering::Relaxed) {
            Err(io::ErrorKind::ReadOnlyFilesystem.into())
        } else {
            Ok(())
        }
    }
}

impl Files for FaultyFiles {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        match self.inner.size(path)? {
            Some(_) => Ok(()),
            None => self.check_writable().and_then(|()| self.inner.create_dir(path)),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.inner.list(path)
    }

    fn open(&self, path: &Path, mode: OpenFor) -> io::Result<Arc<dyn FileHandle>> {
        let is_block = path.extension().is_none();
        if mode != OpenFor::Read {
            self.check_writable()?;
        }
        match mode {
            OpenFor::Create if self.faults.over_quota.load(Ordering::Relaxed) => {
                Err(io::ErrorKind::QuotaExceeded.into())
            }
            OpenFor::Read if is_block && self.faults.reads_fail.load(Ordering::Relaxed) => Err(fault()),
            OpenFor::Write | OpenFor::Create if self.faults.writes_fail.load(Ordering::Relaxed) => Err(fault()),
            OpenFor::Read | OpenFor::Write | OpenFor::Create => self.inner.open(path, mode),
        }
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        self.inner.size(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_writable()?;
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.check_writable()?;
        self.inner.remove(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        drop(self.faults.hang.try_read().unwrap_or_else(|_| self.faults.hang.blocking_read()));
        self.inner.sync_dir(path)
    }

    fn flushes_before_renames(&self) -> bool {
        !self.faults.syncs_early.load(Ordering::Relaxed)
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        if self.faults.full.load(Ordering::Relaxed) { Ok(0) } else { self.inner.free_bytes(path) }
    }

    fn inodes(&self) -> Option<Inodes> {
        let total = 1000;
        let free = Inodes::RESERVE - 1;
        self.faults.no_inodes.load(Ordering::Relaxed).then_some(Inodes { total, free })
    }

    fn is_read_only(&self) -> bool {
        self.faults.read_only.load(Ordering::Relaxed)
    }

    fn is_at_its_path(&self) -> io::Result<bool> {
        self.inner.is_at_its_path()
    }

    fn matches_host_mount(&self) -> Option<bool> {
        Some(!self.faults.detached.load(Ordering::Relaxed))
    }
}

fn fault() -> io::Error {
    io::Error::other("an injected fault")
}
