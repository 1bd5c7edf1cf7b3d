//! Creates the subdirectories of a block directory on their first use.
//!
//! A directory that exists may not be durable yet, because the process that created it may have been killed. A flag
//! file therefore exists from before the creation until after the sync. A directory without that file is durable, and
//! is not synced again after a restart.

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

use super::{BlockDir, BlockName, BlocksError, INCOMING_DIR, LEAVES, QUARANTINE_DIR, SCRATCH_FILE};
use crate::files::{OpenFor, parent, touch_dir};

/// The flag file of a first-level directory whose subdirectories may not be durable.
const UNSYNCED_FILE: &str = "unsynced";

impl BlockDir {
    /// Ensures that the block's directory exists durably. If it was removed externally, it is recreated, so that the
    /// lost blocks can be stored again.
    pub(super) fn ensure_dirs(&self, name: BlockName) -> Result<(), BlocksError> {
        let leaf = self.leaf(name);
        let flag = leaf.with_file_name(UNSYNCED_FILE);
        let exists = |path: &Path| match self.files.size(path) {
            Ok(size) => Ok(size.is_some()),
            Err(error) => Err(self.handle_write_error(error)),
        };
        // The flag is created before the directory, so it must be checked after the directory.
        let is_ready = || -> Result<bool, BlocksError> {
            Ok(!self.may_lack_dirs.load(Ordering::Relaxed) && exists(&leaf)? && !exists(&flag)?)
        };
        if is_ready()? {
            return Ok(());
        }
        let _guard = self.creating_dirs.lock();
        if is_ready()? {
            return Ok(());
        }
        if !exists(&leaf)? && self.is_out_of_inodes() {
            return Err(self.full_error());
        }
        self.may_lack_dirs.store(false, Ordering::Relaxed);
        self.create_dirs(&flag).map_err(|error| self.handle_write_error(error))?;
        self.sync(parent(&flag))?;
        self.sync(&self.dir)?;
        // If a power failure undoes the removal, the directories are merely synced again.
        self.remove_if_exists(&flag).map_err(|error| self.handle_write_error(error))
    }

    /// Creates the directory of `flag`, the flag itself, and then the sixteen subdirectories.
    fn create_dirs(&self, flag: &Path) -> io::Result<()> {
        for name in [INCOMING_DIR, QUARANTINE_DIR] {
            self.files.create_dir(&self.dir.join(name))?;
        }
        let dir = parent(flag);
        self.files.create_dir(dir)?;
        if self.files.size(flag)?.is_none() {
            self.files.open(flag, OpenFor::Create)?;
        }
        for leaf in LEAVES {
            self.files.create_dir(&dir.join(leaf))?;
        }
        touch_dir(self.files.as_ref(), &dir.join(SCRATCH_FILE))
    }
}
