//! Syncs of folders: side by side, but those of one folder one after the other.
//!
//! Side by side they share the flushes of the disk, and the commits of a journal. But a sync after one that failed may succeed
//! without writing anything, so it must not end before that failure is known.

use crate::fault::StorageFault;
use crate::files::Files;
use crate::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// See the module.
#[derive(Default)]
pub(super) struct FolderSyncs {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    running: BTreeSet<PathBuf>,
    /// The error that ended all.
    failed: Option<String>,
}

impl FolderSyncs {
    pub(super) fn sync(&self, files: &dyn Files, folder: &Path) -> io::Result<()> {
        let mut state = self.state();
        while !state.running.insert(folder.to_owned()) {
            state = self.ended.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        drop(state);
        // A person who removes a folder by hand loses what was in it, but the disk is fine.
        let is_failure = |error: &io::Error| error.kind() != io::ErrorKind::NotFound;
        let failure = files.sync_folder(folder).err().filter(is_failure);
        let mut state = self.state();
        state.running.remove(folder);
        // If the directory could not be opened, no sync was attempted, and the next one is as good as this one.
        if let Some(error) = failure
            .as_ref()
            .filter(|error| StorageFault::temporary(error).is_none())
        {
            state.failed.get_or_insert_with(|| error.to_string());
        }
        self.ended.notify_all();
        state
            .failed
            .clone()
            .map(io::Error::other)
            .or(failure)
            .map_or(Ok(()), Err)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
