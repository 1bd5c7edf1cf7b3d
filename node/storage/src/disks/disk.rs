//! One disk of a node: its block folder while it is there, and the reason while it is not.
//!
//! A disk goes out of use when something else, or nothing, lies at its path, when its marker is gone, or when reads keep
//! failing. Its blocks are then missing here, and other nodes have them. It comes back by itself when its folder does.
//! After failed reads it must have been gone in between: what the kernel keeps of a file system that met errors is not to
//! be trusted, and only a new mount forgets it. The same goes for writing to a folder that closed itself after an
//! I/O error. A folder that was only mounted read-only is written again as soon as it is writable.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use super::block_files::BlockSetup;
use super::claim::{Claimed, Home, LOST_AND_FOUND, read_marker};
use super::order::Entrant;
use crate::OpenError;
use crate::blocks::folder::BlockFolder;
use crate::blocks::packing::Packing;
use crate::files::Files;
use crate::folder::block_folders::BlockFolderError;

/// Blocks that could not be read, with none between them that could, after which a disk counts as dead.
const UNREADABLE_MAX: usize = 8;

/// Looks at which a folder that was emptied must not have changed before it is used again, if anything is left in it.
const QUIET_LOOKS: u32 = 60;

const DETACHED: &str = "its disk was unmounted or replaced on the host, but this service still sees it through a \
    bind mount of systemd. Restart the node before you remove the disk, and list the disk's mount point, not a \
    directory on it, in the service's `ReadWritePaths=`";

/// Opens the files below a folder; the tests have disks of their own.
pub(super) type OpenFiles = dyn Fn(&Path) -> io::Result<Arc<dyn Files>> + Send + Sync;

/// See the module.
pub(super) struct Disk {
    claimed: Claimed,
    open: Arc<OpenFiles>,
    min_free_bytes: u64,
    packing: Packing,
    /// The machine had the folder at the same path when the node started: it is noticed when that is over. Elsewhere, as in a
    /// container, the two views never had to do with each other.
    is_the_machines: bool,
    state: Mutex<State>,
}

#[derive(Clone)]
enum State {
    InUse(Arc<BlockFolder>),
    Away(Absence),
}

/// Why a disk is not in use.
#[derive(Clone)]
struct Absence {
    why: String,
    /// Requests that were under way may still hold it.
    left: Weak<BlockFolder>,
    returns: Returns,
}

/// When a disk may be used again.
#[derive(Clone)]
enum Returns {
    /// As soon as it is seen.
    WhenSeen,
    /// As soon as it is seen, after it was not.
    AfterItWasGone,
    /// When the person who empties it is done.
    OnceEmptied(Emptied),
}

/// A folder that somebody emptied while it was in use, marker and all. They may not be done yet.
#[derive(Clone)]
struct Emptied {
    /// With them it is known whether it is still there.
    files: Arc<dyn Files>,
    /// What was in it at the last look.
    names: Vec<String>,
    /// At how many looks in a row nothing had changed.
    quiet: u32,
}

/// Why files are not those of a disk.
enum Unfit {
    /// They are somebody else's, or nobody's.
    Gone(String),
    /// The disk's marker is not there: nothing is mounted, or somebody emptied the folder.
    Unmarked,
    /// That could not be found out.
    Unknown(String),
}

/// The result of a look at a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Look {
    Unchanged,
    Changed,
}

/// The state of a block directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "state", content = "why")]
pub enum FolderState {
    /// The directory is readable and writable.
    InUse,
    /// The directory is mounted read-only, or a write failed. It is used again when the disk is remounted.
    ReadOnly(String),
    /// The directory is missing or unreadable, so its blocks are unavailable on this node.
    Away(String),
    /// The directory was emptied externally, and returns to use automatically.
    Emptied(String),
}

impl Disk {
    /// Opens the folder, which is there.
    pub fn open(claimed: Claimed, open: Arc<OpenFiles>, setup: &BlockSetup) -> Result<Self, OpenError> {
        let files = open(&claimed.path).map_err(OpenError::io(&claimed.path))?;
        // It was looked at by its path; from now on these files are held on to.
        if let Err(unfit) = check(&claimed, &files) {
            return Err(OpenError::io(&claimed.path)(io::Error::other(unfit.to_string())));
        }
        let is_the_machines = claimed.home == Home::Disk && files.is_where_the_machine_has_it() == Some(true);
        let (min_free_bytes, packing) = (setup.min_free_bytes, Packing::from(&setup.config));
        let folder = BlockFolder::open(files, &claimed.path, min_free_bytes, packing)?;
        Ok(Disk {
            claimed,
            open,
            min_free_bytes,
            packing,
            is_the_machines,
            state: Mutex::new(State::InUse(Arc::new(folder))),
        })
    }

    /// Its folder, if it is in use.
    pub fn folder(&self) -> Option<Arc<BlockFolder>> {
        match &*self.state() {
            State::InUse(folder) => Some(folder.clone()),
            State::Away(_) => None,
        }
    }

    pub fn path(&self) -> &Path {
        &self.claimed.path
    }

    pub(super) fn capacity_bytes(&self) -> Option<u64> {
        self.claimed.capacity_bytes
    }

    pub(super) fn entrant(&self) -> Entrant {
        Entrant {
            id: self.claimed.marker.folder,
            weight: self.claimed.capacity_bytes.unwrap_or(1),
        }
    }

    pub fn how(&self) -> FolderState {
        match &*self.state() {
            State::InUse(folder) => match folder.closed() {
                Some(why) => FolderState::ReadOnly(why),
                None => FolderState::InUse,
            },
            State::Away(Absence { why, returns, .. }) => match returns {
                Returns::OnceEmptied(_) => FolderState::Emptied(why.clone()),
                Returns::WhenSeen | Returns::AfterItWasGone => FolderState::Away(why.clone()),
            },
        }
    }

    /// Finds out whether the disk went away or came back. Only one thread looks; nobody waits for it.
    pub fn look(&self) -> Look {
        let before = self.state().clone();
        let after = match &before {
            State::InUse(folder) => self.absence(folder).map(State::Away),
            State::Away(absence) => self.come_back(absence),
        };
        let Some(after) = after else {
            let has_resumed = matches!(&before, State::InUse(folder) if folder.follow_mount());
            return if has_resumed { Look::Changed } else { Look::Unchanged };
        };
        let is_change = matches!(
            (&before, &after),
            (State::InUse(_), State::Away(_)) | (State::Away(_), State::InUse(_))
        );
        *self.state() = after;
        if is_change { Look::Changed } else { Look::Unchanged }
    }

    /// Why a folder that is in use cannot be any more; nothing if it can.
    fn absence(&self, folder: &Arc<BlockFolder>) -> Option<Absence> {
        let path = self.path().display();
        let is_unreadable = folder.unreadable_in_a_row() >= UNREADABLE_MAX;
        // Where that cannot be found out, reads will tell.
        let (why, returns) = match self.check(folder.files()) {
            Err(Unfit::Gone(why)) => (why, Returns::WhenSeen),
            Err(Unfit::Unmarked) if folder.closed().is_none() && !is_unreadable => {
                let emptied = Emptied {
                    files: folder.files().clone(),
                    names: Vec::new(),
                    quiet: 0,
                };
                let why = "it was emptied, and will be used again once its contents stop changing".to_owned();
                (why, Returns::OnceEmptied(emptied))
            }
            Err(unfit @ Unfit::Unmarked) => (unfit.to_string(), Returns::AfterItWasGone),
            Ok(()) | Err(Unfit::Unknown(_)) if is_unreadable => {
                let why = format!("{UNREADABLE_MAX} consecutive blocks could not be read; check the kernel log");
                (why, Returns::AfterItWasGone)
            }
            Ok(()) | Err(Unfit::Unknown(_)) => return None,
        };
        tracing::error!(%path, %why, "block directory is out of use; its blocks are unavailable on this node");
        Some(Absence {
            why,
            left: Arc::downgrade(folder),
            returns,
        })
    }

    /// What becomes of a disk that was away; nothing if that is as before.
    fn come_back(&self, absence: &Absence) -> Option<State> {
        let opened = (self.open)(self.path()).map_err(|error| {
            let is_gone = error.kind() == io::ErrorKind::NotFound;
            let unfit = if is_gone { Unfit::Gone } else { Unfit::Unknown };
            unfit(error.to_string())
        });
        let files = match opened.and_then(|files| self.check(&files).map(|()| files)) {
            Ok(files) => files,
            Err(Unfit::Unknown(_)) => return None,
            Err(unfit) => return self.still_away(absence, &unfit).map(State::Away),
        };
        if matches!(absence.returns, Returns::AfterItWasGone) || absence.left.strong_count() > 0 {
            return None;
        }
        let path = self.path().display();
        match BlockFolder::open(files, self.path(), self.min_free_bytes, self.packing) {
            Ok(folder) => {
                tracing::info!(%path, "block directory is back in use");
                Some(State::InUse(Arc::new(folder)))
            }
            Err(error) => {
                tracing::debug!(%path, %error, "block directory cannot be used yet");
                None
            }
        }
    }

    /// What is known of a disk now that is not there yet; nothing if that cannot be found out.
    fn still_away(&self, absence: &Absence, unfit: &Unfit) -> Option<Absence> {
        // The data folder's own disk cannot be away while the node runs: it is as bad as it was.
        if matches!(absence.returns, Returns::AfterItWasGone) && self.claimed.home != Home::Disk {
            return None;
        }
        let (why, returns) = match (&absence.returns, unfit) {
            (Returns::OnceEmptied(emptied), Unfit::Unmarked) if emptied.files.is_at_its_path().ok()? => {
                self.after_emptying(absence, emptied)?
            }
            // The next look finds it there.
            (returns, _) => match (self.claimed.make_again(), returns) {
                (Err(error), _) => (unusable(&error), Returns::WhenSeen),
                (Ok(()), Returns::OnceEmptied(_)) => (unfit.to_string(), Returns::WhenSeen),
                (Ok(()), Returns::WhenSeen | Returns::AfterItWasGone) => (absence.why.clone(), Returns::WhenSeen),
            },
        };
        if why != absence.why {
            tracing::error!(path = %self.path().display(), %why, "block directory remains out of use");
        }
        let left = absence.left.clone();
        Some(Absence { why, left, returns })
    }

    /// A folder that was emptied gets its marker back, and is used at the next look, when the person who empties it
    /// seems to be done. A folder within it may take them long.
    fn after_emptying(&self, absence: &Absence, emptied: &Emptied) -> Option<(String, Returns)> {
        let files = emptied.files.clone();
        let mut names = files.list(self.path()).ok()?;
        names.retain(|name| name != LOST_AND_FOUND);
        let quiet = if names == emptied.names { emptied.quiet + 1 } else { 0 };
        let enough = if names.is_empty() { 1 } else { QUIET_LOOKS };
        let is_done = quiet >= enough && absence.left.strong_count() == 0;
        let why = match is_done.then(|| self.claimed.mark_emptied(files.as_ref())) {
            Some(Err(error)) => unusable(&error),
            Some(Ok(())) | None => absence.why.clone(),
        };
        Some((why, Returns::OnceEmptied(Emptied { files, names, quiet })))
    }

    /// Are these the files of the disk, and does the machine have it where this process sees it?
    fn check(&self, files: &Arc<dyn Files>) -> Result<(), Unfit> {
        check(&self.claimed, files)?;
        match self.is_the_machines && files.is_where_the_machine_has_it() == Some(false) {
            true => Err(Unfit::Gone(DETACHED.to_owned())),
            false => Ok(()),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unusable(error: &BlockFolderError) -> String {
    format!("it cannot be used again: {error}")
}

/// Are these the files of the folder that was claimed, and at its path?
fn check(claimed: &Claimed, files: &Arc<dyn Files>) -> Result<(), Unfit> {
    let is_at_its_path = files.is_at_its_path();
    if !is_at_its_path.map_err(|error| Unfit::Unknown(error.to_string()))? {
        return Err(Unfit::Gone(
            "its file system is no longer mounted at its path".to_owned(),
        ));
    }
    match read_marker(files.as_ref(), &claimed.path) {
        Ok(Some(marker)) if marker == claimed.marker => Ok(()),
        Ok(Some(_)) => Err(Unfit::Gone("a different block directory is at its path".to_owned())),
        Ok(None) => Err(Unfit::Unmarked),
        Err(error) => Err(Unfit::Unknown(error.to_string())),
    }
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unfit::Gone(why) | Unfit::Unknown(why) => f.write_str(why),
            Unfit::Unmarked => f.write_str("its marker file is missing; it is not mounted, or was emptied"),
        }
    }
}

impl fmt::Display for FolderState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FolderState::InUse => f.write_str("in use"),
            FolderState::ReadOnly(why) => write!(f, "READ-ONLY: {why}"),
            FolderState::Away(why) | FolderState::Emptied(why) => write!(f, "MISSING: {why}"),
        }
    }
}

/// A block folder as operators see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderSeen {
    /// Where it is.
    pub path: PathBuf,
    /// What the configuration says that it is for, if it says so.
    pub capacity_bytes: Option<u64>,
    /// What may still be written to its file system, but for the reserve; nothing if it is away.
    pub free_bytes: Option<u64>,
    /// How it is.
    pub how: FolderState,
}
