//! One disk of a node: its block directory while it is online, and the reason while it is offline.
//!
//! A disk goes offline when its path no longer leads to it, when its marker disappears, or when reads keep failing. Its
//! blocks are then read from other nodes. It returns automatically when its directory does.
//!
//! After read failures, or an I/O error that closed the directory for writing, the disk must be remounted first,
//! because the kernel's cache of a failed file system is unreliable until then. A directory that was merely mounted
//! read-only accepts writes as soon as it is writable.
//!
//! A directory's *marker* is the file that identifies it, and a directory is *claimed* once its marker has shown that
//! it belongs to this node; see [`super::claim`].

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::{fmt, io};

use serde::{Deserialize, Serialize};
use trellis_locks::Mutex;

use super::block_files::BlockSetup;
use super::claim::{ClaimedDir, Location, is_system_dir, read_marker};
use super::order::WeightedDisk;
use crate::OpenError;
use crate::blocks::directory::BlockDir;
use crate::blocks::packing::Packing;
use crate::data_dir::block_dirs::BlockDirectoryError;
use crate::files::Files;

/// The number of consecutive unreadable blocks after which a disk is considered failed.
const UNREADABLE_MAX: usize = 8;

/// The number of polls for which a partly emptied directory must stay unchanged before it is used again.
const UNCHANGED_POLLS_MIN: u32 = 60;

const DETACHED_REASON: &str = "its disk was unmounted or replaced on the host, but this service still sees it through a \
    bind mount of systemd. Restart the node before you remove the disk, and list the disk's mount point, not a \
    directory on it, in the service's `ReadWritePaths=`";

/// Opens the file system below a directory. Tests substitute one that injects faults.
pub(super) type OpenFiles = dyn Fn(&Path) -> io::Result<Arc<dyn Files>> + Send + Sync;

/// A block directory and its availability.
pub(super) struct Disk {
    claimed: ClaimedDir,
    open: Arc<OpenFiles>,
    min_free_bytes: u64,
    packing: Packing,
    /// Whether, at startup, the host (PID 1) saw the same directory at this path as this process. Only then does a
    /// later difference indicate an unmount: in a container, for example, the two mount namespaces never agree.
    is_host_mount: bool,
    state: Mutex<State>,
}

#[derive(Clone)]
enum State {
    InUse(Arc<BlockDir>),
    Offline(Outage),
}

/// Why a disk is not in use.
#[derive(Clone)]
struct Outage {
    reason: String,
    /// The old directory, which requests in flight may still be using.
    old_dir: Weak<BlockDir>,
    return_condition: ReturnCondition,
}

/// When a disk may be used again.
#[derive(Clone)]
enum ReturnCondition {
    /// As soon as it is present.
    WhenPresent,
    /// Once it has been absent and is present again.
    AfterRemount,
    /// Once the external deletion of its contents has finished.
    AfterDeletion(Emptied),
}

/// A directory whose marker was deleted while it was in use. The deletion of its contents may still be in progress.
#[derive(Clone)]
struct Emptied {
    /// The open directory, which shows whether it is still mounted.
    files: Arc<dyn Files>,
    /// Its entries at the last poll.
    names: Vec<String>,
    /// The number of consecutive polls that found no change.
    unchanged_polls: u32,
}

/// Why a directory cannot be confirmed as the claimed one.
enum MountError {
    /// The path leads to another directory, or to none.
    Missing(String),
    /// The marker is missing: the disk is not mounted, or the directory was emptied.
    Unmarked,
    /// The check itself failed.
    Unknown(String),
}

/// The result of polling a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PollOutcome {
    Unchanged,
    Changed,
}

/// The state of a block directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "state", content = "why")]
pub enum DirectoryState {
    /// The directory is readable and writable.
    InUse,
    /// The directory is mounted read-only, or a write failed. It is used again when the disk is remounted.
    ReadOnly(String),
    /// The directory is missing or unreadable, so its blocks are unavailable on this node.
    #[serde(rename = "away")]
    Offline(String),
    /// The directory was emptied externally, and returns to use automatically.
    Emptied(String),
}

impl Disk {
    /// Opens a claimed directory.
    pub(super) fn open(claimed: ClaimedDir, open: Arc<OpenFiles>, setup: &BlockSetup) -> Result<Self, OpenError> {
        let files = open(&claimed.path).map_err(OpenError::io(&claimed.path))?;
        // The marker was read through the path. Check it again through the directory handle, which is used from now on.
        if let Err(mount_error) = check(&claimed, &files) {
            return Err(OpenError::io(&claimed.path)(io::Error::other(mount_error.to_string())));
        }
        let is_host_mount = claimed.location == Location::Disk && files.matches_host_mount() == Some(true);
        let min_free_bytes = setup.min_free_bytes;
        let packing = Packing::from(&setup.config);
        let dir = BlockDir::open(files, &claimed.path, min_free_bytes, packing)?;
        Ok(Disk {
            claimed,
            open,
            min_free_bytes,
            packing,
            is_host_mount,
            state: Mutex::new(State::InUse(Arc::new(dir))),
        })
    }

    /// The block directory, unless the disk is offline.
    pub(super) fn dir(&self) -> Option<Arc<BlockDir>> {
        match &*self.state.lock() {
            State::InUse(dir) => Some(dir.clone()),
            State::Offline(_) => None,
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.claimed.path
    }

    pub(super) fn capacity_bytes(&self) -> Option<u64> {
        self.claimed.capacity_bytes
    }

    pub(super) fn weighted(&self) -> WeightedDisk {
        WeightedDisk { id: self.claimed.marker.directory, weight: self.claimed.capacity_bytes.unwrap_or(1) }
    }

    pub(super) fn dir_state(&self) -> DirectoryState {
        match &*self.state.lock() {
            State::InUse(dir) => match dir.closed_reason() {
                Some(reason) => DirectoryState::ReadOnly(reason),
                None => DirectoryState::InUse,
            },
            State::Offline(Outage { reason, return_condition, .. }) => match return_condition {
                ReturnCondition::AfterDeletion(_) => DirectoryState::Emptied(reason.clone()),
                ReturnCondition::WhenPresent | ReturnCondition::AfterRemount => DirectoryState::Offline(reason.clone()),
            },
        }
    }

    /// Checks whether the disk went offline or returned. Only one thread calls this, and no lock is held during I/O.
    pub(super) fn poll(&self) -> PollOutcome {
        let before = self.state.lock().clone();
        let after = match &before {
            State::InUse(dir) => self.detect_outage(dir).map(State::Offline),
            State::Offline(outage) => self.try_reopen(outage),
        };
        let Some(after) = after else {
            let has_resumed = matches!(&before, State::InUse(dir) if dir.refresh_mount_state());
            return if has_resumed { PollOutcome::Changed } else { PollOutcome::Unchanged };
        };
        let is_change =
            matches!((&before, &after), (State::InUse(_), State::Offline(_)) | (State::Offline(_), State::InUse(_)));
        *self.state.lock() = after;
        if is_change { PollOutcome::Changed } else { PollOutcome::Unchanged }
    }

    /// Why a directory in use must go offline, if it must.
    fn detect_outage(&self, dir: &Arc<BlockDir>) -> Option<Outage> {
        let path = self.path().display();
        let is_unreadable = dir.consecutive_read_failures() >= UNREADABLE_MAX;
        // If the check itself fails, only failing reads take the disk offline.
        let (reason, return_condition) = match self.check(dir.files()) {
            Err(MountError::Missing(reason)) => (reason, ReturnCondition::WhenPresent),
            Err(MountError::Unmarked) if dir.closed_reason().is_none() && !is_unreadable => {
                let emptied = Emptied { files: dir.files().clone(), names: Vec::new(), unchanged_polls: 0 };
                let reason = "it was emptied, and will be used again once its contents stop changing".to_owned();
                (reason, ReturnCondition::AfterDeletion(emptied))
            }
            Err(mount_error @ MountError::Unmarked) => (mount_error.to_string(), ReturnCondition::AfterRemount),
            Ok(()) | Err(MountError::Unknown(_)) if is_unreadable => {
                let reason = format!("{UNREADABLE_MAX} consecutive blocks could not be read; check the kernel log");
                (reason, ReturnCondition::AfterRemount)
            }
            Ok(()) | Err(MountError::Unknown(_)) => return None,
        };
        tracing::error!(%path, why = %reason, "block directory is out of use; its blocks are unavailable on this node");
        Some(Outage { reason, old_dir: Arc::downgrade(dir), return_condition })
    }

    /// The new state of an offline disk, or `None` if it is unchanged.
    fn try_reopen(&self, outage: &Outage) -> Option<State> {
        let opened = (self.open)(self.path()).map_err(|error| {
            let is_missing = error.kind() == io::ErrorKind::NotFound;
            let mount_error = if is_missing { MountError::Missing } else { MountError::Unknown };
            mount_error(error.to_string())
        });
        let files = match opened.and_then(|files| self.check(&files).map(|()| files)) {
            Ok(files) => files,
            Err(MountError::Unknown(_)) => return None,
            Err(mount_error) => return self.update_outage(outage, &mount_error).map(State::Offline),
        };
        if matches!(outage.return_condition, ReturnCondition::AfterRemount) || outage.old_dir.strong_count() > 0 {
            return None;
        }
        let path = self.path().display();
        match BlockDir::open(files, self.path(), self.min_free_bytes, self.packing) {
            Ok(dir) => {
                tracing::info!(%path, "block directory is back in use");
                Some(State::InUse(Arc::new(dir)))
            }
            Err(error) => {
                tracing::debug!(%path, %error, "block directory cannot be used yet");
                None
            }
        }
    }

    /// Updates the reason for a disk that is still offline. Returns `None` if there is no new information.
    fn update_outage(&self, outage: &Outage, mount_error: &MountError) -> Option<Outage> {
        // The disk of the data directory cannot be remounted while the node runs, so it remains failed.
        if matches!(outage.return_condition, ReturnCondition::AfterRemount) && self.claimed.location != Location::Disk {
            return None;
        }
        let (reason, return_condition) = match (&outage.return_condition, mount_error) {
            (ReturnCondition::AfterDeletion(emptied), MountError::Unmarked)
                if emptied.files.is_at_its_path().ok()? =>
            {
                self.poll_emptied(outage, emptied)?
            }
            // If the directory is recreated, the next poll finds it.
            (return_condition, _) => match (self.claimed.recreate(), return_condition) {
                (Err(error), _) => (unusable_reason(&error), ReturnCondition::WhenPresent),
                (Ok(()), ReturnCondition::AfterDeletion(_)) => (mount_error.to_string(), ReturnCondition::WhenPresent),
                (Ok(()), ReturnCondition::WhenPresent | ReturnCondition::AfterRemount) => {
                    (outage.reason.clone(), ReturnCondition::WhenPresent)
                }
            },
        };
        if reason != outage.reason {
            tracing::error!(path = %self.path().display(), why = %reason, "block directory remains out of use");
        }
        let old_dir = outage.old_dir.clone();
        Some(Outage { reason, old_dir, return_condition })
    }

    /// Rewrites the marker of an emptied directory once the deletion appears to have finished, so that the next poll
    /// accepts it. A directory with entries waits longer, because deleting one subdirectory can take a long time.
    fn poll_emptied(&self, outage: &Outage, emptied: &Emptied) -> Option<(String, ReturnCondition)> {
        let files = emptied.files.clone();
        let mut names = files.list(self.path()).ok()?;
        names.retain(|name| !is_system_dir(name));
        let unchanged_polls = if names == emptied.names { emptied.unchanged_polls + 1 } else { 0 };
        let required_polls = if names.is_empty() { 1 } else { UNCHANGED_POLLS_MIN };
        let is_done = unchanged_polls >= required_polls && outage.old_dir.strong_count() == 0;
        let reason = match is_done.then(|| self.claimed.mark_emptied(files.as_ref())) {
            Some(Err(error)) => unusable_reason(&error),
            Some(Ok(())) | None => outage.reason.clone(),
        };
        Some((reason, ReturnCondition::AfterDeletion(Emptied { files, names, unchanged_polls })))
    }

    /// Checks that `files` is the claimed directory, and that the host still has it mounted at the same path.
    fn check(&self, files: &Arc<dyn Files>) -> Result<(), MountError> {
        check(&self.claimed, files)?;
        if self.is_host_mount && files.matches_host_mount() == Some(false) {
            Err(MountError::Missing(DETACHED_REASON.to_owned()))
        } else {
            Ok(())
        }
    }
}

fn unusable_reason(error: &BlockDirectoryError) -> String {
    format!("it cannot be used again: {error}")
}

/// Checks that `files` is the claimed directory, and is still at its path.
fn check(claimed: &ClaimedDir, files: &Arc<dyn Files>) -> Result<(), MountError> {
    let is_at_its_path = files.is_at_its_path();
    if !is_at_its_path.map_err(|error| MountError::Unknown(error.to_string()))? {
        return Err(MountError::Missing("its file system is no longer mounted at its path".to_owned()));
    }
    match read_marker(files.as_ref(), &claimed.path) {
        Ok(Some(marker)) if marker == claimed.marker => Ok(()),
        Ok(Some(_)) => Err(MountError::Missing("a different block directory is at its path".to_owned())),
        Ok(None) => Err(MountError::Unmarked),
        Err(error) => Err(MountError::Unknown(error.to_string())),
    }
}

impl fmt::Display for MountError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MountError::Missing(reason) | MountError::Unknown(reason) => f.write_str(reason),
            MountError::Unmarked => f.write_str("its marker file is missing; it is not mounted, or was emptied"),
        }
    }
}

impl fmt::Display for DirectoryState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DirectoryState::InUse => f.write_str("in use"),
            DirectoryState::ReadOnly(reason) => write!(f, "READ-ONLY: {reason}"),
            DirectoryState::Offline(reason) | DirectoryState::Emptied(reason) => write!(f, "MISSING: {reason}"),
        }
    }
}

/// The status of a block directory, as reported to operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockDirectoryInfo {
    /// The path of the directory.
    pub path: PathBuf,
    /// The configured capacity, if any.
    pub capacity_bytes: Option<u64>,
    /// The free space of its file system above the reserve, or `None` if it is offline. It is 0 while the file system
    /// rejects writes for lack of space.
    pub free_bytes: Option<u64>,
    /// The state of the directory.
    pub how: DirectoryState,
}
