//! How a block directory responds to errors.
//!
//! A full disk or a shortage of file descriptors fails only the operation. A read-only file system suspends writes
//! until it is writable again. Any other failed write, and every failed sync of a directory, closes the directory for
//! writing permanently, because the page cache may then show data that is not on the disk.

use std::io;
use std::sync::atomic::Ordering;

use super::{BlockDir, BlocksError, INCOMING_DIR, SCRATCH_FILE};
use crate::fault::StorageFault;
use crate::files::{Inodes, is_full, remove_leftover, touch_dir};

impl BlockDir {
    /// Why writes are rejected, if they are.
    pub(crate) fn closed_reason(&self) -> Option<String> {
        let is_read_only = self.is_read_only.load(Ordering::Relaxed);
        let read_only = || is_read_only.then(|| self.describe(&StorageFault::ReadOnly));
        self.closed.get().cloned().or_else(read_only)
    }

    /// Suspends or resumes writes if the file system was remounted. Returns whether writes have resumed.
    pub(crate) fn refresh_mount_state(&self) -> bool {
        if self.closed.get().is_some() {
            return false;
        }
        if self.files.is_read_only() {
            self.enter_read_only();
            return false;
        }
        if !self.is_read_only.load(Ordering::Relaxed) || self.finish_opening().is_err() {
            return false;
        }
        self.is_read_only.store(false, Ordering::Relaxed);
        tracing::info!(directory = %self.dir.display(), "block directory is writable again");
        true
    }

    /// Does the work that opening a read-only directory had to skip. The first step is a test write, because a file
    /// system can reject writes without being marked as read-only.
    fn finish_opening(&self) -> Result<(), BlocksError> {
        let incoming = self.dir.join(INCOMING_DIR);
        let clean = || -> io::Result<()> {
            match touch_dir(self.files.as_ref(), &self.dir.join(SCRATCH_FILE)) {
                // A full disk still counts as writable, so that blocks can be deleted from it.
                Err(error) if is_full(&error) => {}
                changed => changed?,
            }
            self.files.create_dir(&incoming)?;
            let names = self.files.list(&incoming)?;
            names.iter().try_for_each(|name| remove_leftover(self.files.as_ref(), &incoming.join(name)))
        };
        clean().map_err(|error| self.handle_write_error(error))?;
        self.sync(&self.dir)?;
        self.sync(&incoming)
    }

    pub(super) fn enter_read_only(&self) {
        if !self.is_read_only.swap(true, Ordering::Relaxed) {
            tracing::error!(directory = %self.dir.display(), "block directory is read-only; mount it for writing");
        }
    }

    /// Fails if writes are rejected.
    pub(crate) fn check_open(&self) -> Result<(), BlocksError> {
        match self.closed.get() {
            Some(reason) => Err(BlocksError::failed_write(reason.clone())),
            None if self.is_read_only.load(Ordering::Relaxed) => Err(self.temporary_error(StorageFault::ReadOnly)),
            None => Ok(()),
        }
    }

    /// Whether the directory is open, and has space for a new block. If the free space is unknown, a put reports the error.
    pub(crate) fn accepts_blocks(&self) -> bool {
        let is_full = (self.files.free_bytes(&self.dir)).is_ok_and(|free_bytes| free_bytes < self.min_free_bytes);
        self.check_open().is_ok() && !is_full && !self.is_out_of_inodes()
    }

    /// The free space for the status. A quota or a pool of disks can reject a write although the file system reports free
    /// space. The result is then 0 until a block has been written, so this must not decide whether to attempt a write.
    pub(crate) fn reported_free_bytes(&self) -> Option<u64> {
        if self.is_unexpectedly_full.load(Ordering::Relaxed) { Some(0) } else { self.free_bytes().ok() }
    }

    pub(super) fn is_out_of_inodes(&self) -> bool {
        self.files.inodes().is_some_and(Inodes::are_exhausted)
    }

    /// Applies the consequences of a failed write, and returns the error for the caller.
    pub(super) fn handle_write_error(&self, error: io::Error) -> BlocksError {
        if let Some(fault) = StorageFault::temporary(&error) {
            if fault == StorageFault::ReadOnly {
                self.enter_read_only();
            }
            return self.temporary_error(fault);
        }
        if is_full(&error) {
            // A file system that reports the shortage also reports its end, without another write.
            if self.free_bytes().is_ok_and(|free_bytes| free_bytes > 0) {
                self.is_unexpectedly_full.store(true, Ordering::Relaxed);
            }
            return self.full_error();
        }
        // A file was removed externally, which is no fault of the disk.
        if error.kind() == io::ErrorKind::NotFound {
            self.may_lack_dirs.store(true, Ordering::Relaxed);
            return read_error(error);
        }
        let reason = self.closed.get_or_init(|| {
            let reason = self.describe(&error);
            tracing::error!(why = %reason, "the block store is closed for writing");
            reason
        });
        BlocksError::failed_write(reason.clone())
    }

    fn temporary_error(&self, fault: StorageFault) -> BlocksError {
        let reason = self.describe(&fault);
        BlocksError::Closed { fault, reason }
    }

    pub(super) fn full_error(&self) -> BlocksError {
        BlocksError::Full { directory: self.dir.clone(), min_free_bytes: self.min_free_bytes }
    }

    fn describe(&self, cause: &dyn std::error::Error) -> String {
        format!("{}: {cause}", self.dir.display())
    }
}

/// The error for a failed read.
pub(super) fn read_error(error: io::Error) -> BlocksError {
    let temporary = StorageFault::temporary(&error);
    BlocksError::Unreadable {
        fault: temporary.unwrap_or(StorageFault::DiskFailed),
        reason: temporary.map_or_else(|| error.to_string(), |fault| fault.to_string()),
    }
}
