//! Directory syncs that run concurrently for different directories, and serially for the same one.
//!
//! Concurrent syncs share disk flushes and journal commits. However, a sync that follows a failed one may succeed
//! without writing anything, so it must not return before that failure has been recorded.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use crate::fault::StorageFault;
use crate::files::Files;
use crate::sync::{Condvar, Mutex};

/// Serialises the syncs of each directory. After one sync has failed, all later ones fail.
#[derive(Default)]
pub(super) struct DirSyncs {
    state: Mutex<State>,
    sync_finished: Condvar,
}

#[derive(Default)]
struct State {
    running: BTreeSet<PathBuf>,
    /// The first permanent error.
    failure: Option<String>,
}

impl DirSyncs {
    pub(super) fn sync(&self, files: &dyn Files, dir: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        while !state.running.insert(dir.to_owned()) {
            state = self.sync_finished.wait(state);
        }
        drop(state);
        // A directory that was removed externally does not indicate a disk failure.
        let is_failure = |error: &io::Error| error.kind() != io::ErrorKind::NotFound;
        let failure = files.sync_dir(dir).err().filter(is_failure);
        let mut state = self.state.lock();
        state.running.remove(dir);
        // If the directory could not be opened, no sync was attempted, so a retry is safe.
        if let Some(error) = failure.as_ref().filter(|error| StorageFault::temporary(error).is_none()) {
            state.failure.get_or_insert_with(|| error.to_string());
        }
        self.sync_finished.notify_all();
        state.failure.clone().map(io::Error::other).or(failure).map_or(Ok(()), Err)
    }
}
