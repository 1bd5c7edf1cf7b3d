//! What a node remembers of how far its peers' logs were, so that it can tell an older copy of a disk; and that a copy of its
//! own runs elsewhere, if it was told.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::Env;
use trellis_env::secret_file::{self, SecretFileError};
use trellis_link::PeerId;
use trellis_spec::incarnation::{Position, remember};

use super::history::{self, StoredHistory};

/// Peers that are remembered, but for those that layouts need.
pub const PEERS_MAX: usize = 4_096;

/// A node says in which life it is, and how far.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    /// Drawn at every start.
    pub life: u64,
    /// Where the log ended when this life began.
    pub opened_at: u64,
    /// How far it is on disk now.
    pub commits: u64,
}

/// What this node remembers of its peers, in a file so that it is not forgotten.
#[derive(Debug, Clone, Default)]
pub struct PeerLogs {
    pub peers: BTreeMap<PeerId, Position>,
    /// Those that active layouts name: they are never forgotten.
    needed: BTreeSet<PeerId>,
    file: Option<PathBuf>,
    changed: bool,
    /// Another process with this node's key told of this commit, which this node's own log had not reached.
    copy: Option<u64>,
    copy_changed: bool,
    /// The starts of this node, against which it checks the positions that its peers remember.
    pub history: StoredHistory,
}

/// Beside the file: of which commit a copy of the data folder told.
const COPY_FILE: &str = "copy-elsewhere";

impl PeerLogs {
    /// From now on active layouts name these.
    pub fn need(&mut self, needed: BTreeSet<PeerId>) {
        self.needed = needed;
    }

    /// Who is in no active layout has promised nothing that is still counted on: it may be forgotten for another.
    fn make_room(&mut self) {
        let peers = self.peers.keys().copied();
        let others: Vec<PeerId> = peers.filter(|peer| !self.needed.contains(peer)).collect();
        for peer in others.iter().take(others.len().saturating_sub(PEERS_MAX - 1)) {
            self.peers.remove(peer);
        }
    }

    pub fn is_kept(&self) -> bool {
        self.file.is_some()
    }

    /// What the file says; nothing if there is none yet.
    pub fn load(file: PathBuf) -> Result<Self, SecretFileError> {
        let text = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            read => read.map_err(secret_file::failed(&file))?,
        };
        let copy_file = file.with_file_name(COPY_FILE);
        let copy = match std::fs::read_to_string(&copy_file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            // No matter what is in it, somebody was told.
            read => Some(
                read.map_err(secret_file::failed(&copy_file))?
                    .trim()
                    .parse()
                    .unwrap_or(0),
            ),
        };
        let peers: Option<BTreeMap<PeerId, Position>> = text.lines().map(parse_line).collect();
        let malformed = || {
            secret_file::malformed(
                &file,
                "a line `KEY LIFE COMMITS` for each peer; delete the file and it will be rebuilt",
            )
        };
        Ok(PeerLogs {
            peers: peers.ok_or_else(malformed)?,
            needed: BTreeSet::new(),
            history: StoredHistory::load(&file)?,
            file: Some(file),
            changed: false,
            copy,
            copy_changed: false,
        })
    }

    /// Another process runs with a copy of this node's folder, and was at this commit.
    pub fn note_copy(&mut self, commit: u64) {
        if self.copy < Some(commit) {
            (self.copy, self.copy_changed) = (Some(commit), true);
        }
    }

    /// Of which commit that one told, if there is one. The file is in the folder that was copied, and in no copy of before: a
    /// folder that is put back whole does not have it.
    pub fn copy(&self) -> Option<u64> {
        self.copy
    }

    /// The same of a copy elsewhere.
    pub fn take_unsaved_copy(&mut self) -> Option<(PathBuf, String)> {
        let (file, commit) = (self.file.as_ref()?, self.copy.filter(|_| self.copy_changed)?);
        self.copy_changed = false;
        Some((file.with_file_name(COPY_FILE), format!("{commit}\n")))
    }

    /// What is to be written and where, if anything changed.
    pub fn take_unsaved(&mut self) -> Option<(PathBuf, String)> {
        let file = self.file.clone().filter(|_| self.changed)?;
        self.changed = false;
        let line = |(peer, held): (&PeerId, &Position)| format!("{peer} {:016x} {}\n", held.incarnation, held.commits);
        Some((file, self.peers.iter().map(line).collect()))
    }

    /// The latest position that a peer has reported.
    pub(super) fn position_of(&self, peer: PeerId) -> Option<Position> {
        self.peers.get(&peer).copied()
    }

    /// Judges a greeting; returns what the sender is missing, or remembers how far it is.
    pub fn judge(&mut self, from: PeerId, greeting: &Greeting) -> Option<u64> {
        let reported = Position {
            incarnation: greeting.life,
            commits: greeting.commits,
        };
        let held = self.position_of(from);
        let heard = match remember(held, reported, greeting.opened_at) {
            Ok(heard) => heard,
            Err(missing) => return Some(missing),
        };
        if held.is_none() {
            self.make_room();
        }
        if held != Some(heard) {
            self.peers.insert(from, heard);
            self.changed = true;
        }
        None
    }
}

pub fn parse_line(line: &str) -> Option<(PeerId, Position)> {
    let mut words = line.split(' ');
    let peer = words.next()?.parse().ok()?;
    let incarnation = u64::from_str_radix(words.next()?, 16).ok()?;
    let commits = words.next()?.parse().ok()?;
    words
        .next()
        .is_none()
        .then_some((peer, Position { incarnation, commits }))
}

/// Writes down what changed, as long as somebody remembers.
pub(crate) async fn keep(logs: Weak<Mutex<PeerLogs>>, env: Env, every: Duration) {
    while let Some(logs) = logs.upgrade() {
        let to_save = locked(&logs).take_unsaved();
        if let Some((file, text)) = to_save {
            let write = move || secret_file::write_public(&file, &text);
            let written = tokio::task::spawn_blocking(write).await;
            if !matches!(written, Ok(Ok(()))) {
                tracing::warn!(?written, "cannot persist the commit positions of peers; retrying");
                locked(&logs).changed = true;
            }
        }
        history::save_in_background(&logs).await;
        drop(logs);
        env.clock.sleep(every).await;
    }
}

/// Writes down at once that a copy runs elsewhere: this process will be stopped soon.
pub(super) async fn keep_copy(logs: Arc<Mutex<PeerLogs>>) {
    let to_save = locked(&logs).take_unsaved_copy();
    if let Some((file, text)) = to_save {
        let write = move || secret_file::write_public(&file, &text);
        let written = tokio::task::spawn_blocking(write).await;
        if !matches!(written, Ok(Ok(()))) {
            tracing::warn!(
                ?written,
                "cannot record that a copy of the data directory is running elsewhere: never start this node again"
            );
        }
    }
}

pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
