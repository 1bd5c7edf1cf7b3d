//! The persistent record of the commit positions of this node's peers, which detects a peer with an older copy of its
//! disk.
//!
//! It also records whether a copy of this node's own data directory is known to be running elsewhere.
//!
//! A *commit position* is the number of the last durable commit in a node's log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::Env;
use trellis_env::secret_file::{self, SecretFileError};
use trellis_link::PeerId;
use trellis_locks::Mutex;
use trellis_spec::incarnation::{Position, updated_position};

use super::history::{self, StoredHistory};
use super::reports::{self, StoredReports};

/// The maximum number of recorded peers, not counting members of active layouts.
pub const PEERS_MAX: usize = 4_096;

/// The periodic message in which a node reports its incarnation and commit position to a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    /// The incarnation, which is different for every start.
    pub life: u64,
    /// The last commit in the log when this incarnation started.
    pub opened_at: u64,
    /// The last durable commit.
    pub commits: u64,
}

/// The latest commit positions that this node's peers have reported. They are persisted in a file.
#[derive(Debug, Clone, Default)]
pub struct PeerLogs {
    pub peers: BTreeMap<PeerId, Position>,
    /// The members of active layouts, which are never evicted.
    pub needed: BTreeSet<PeerId>,
    pub file: Option<PathBuf>,
    pub changed: bool,
    /// The commit that another process with this node's key reported, and that this node's log had not reached.
    pub duplicate_commit: Option<u64>,
    pub is_duplicate_unsaved: bool,
    /// The history of this node's process starts, against which it checks the positions that its peers have recorded.
    pub history: StoredHistory,
    /// The last positions that this node reported to the peers that it cannot reach.
    pub reports: StoredReports,
}

/// The file that records the commit which a copy of the data directory reported. It is next to the file of positions.
const COPY_FILE: &str = "copy-elsewhere";

impl PeerLogs {
    /// Sets the members of the active layouts.
    pub fn set_needed(&mut self, needed: BTreeSet<PeerId>) {
        self.reports.unseal(|peer| !needed.contains(peer));
        self.needed = needed;
    }

    /// Evicts peers to make space for a new one. Only the promises of members of active layouts still matter.
    fn evict(&mut self) {
        let peers = self.peers.keys().copied();
        let evictable: Vec<PeerId> = peers.filter(|peer| !self.needed.contains(peer)).collect();
        for peer in evictable.iter().take(evictable.len().saturating_sub(PEERS_MAX - 1)) {
            self.peers.remove(peer);
        }
    }

    pub fn is_persistent(&self) -> bool {
        self.file.is_some()
    }

    /// Loads the positions from a file. They are empty if it does not exist yet.
    pub fn load(file: PathBuf) -> Result<Self, SecretFileError> {
        let text = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            result => result.map_err(secret_file::io_error(&file))?,
        };
        let copy_file = file.with_file_name(COPY_FILE);
        let duplicate_commit = match std::fs::read_to_string(&copy_file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            // The existence of the file proves the duplicate, whatever its content.
            result => Some(result.map_err(secret_file::io_error(&copy_file))?.trim().parse().unwrap_or(0)),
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
            reports: StoredReports::load(&file),
            file: Some(file),
            changed: false,
            duplicate_commit,
            is_duplicate_unsaved: false,
        })
    }

    /// Records that another process runs with a copy of this node's data directory, and has reported this commit.
    pub fn record_duplicate(&mut self, commit: u64) {
        if self.duplicate_commit < Some(commit) {
            (self.duplicate_commit, self.is_duplicate_unsaved) = (Some(commit), true);
        }
    }

    /// The commit that a duplicate of this node has reported, if any. Earlier copies of the directory do not contain
    /// the record, so replacing the entire directory removes it.
    pub fn duplicate_commit(&self) -> Option<u64> {
        self.duplicate_commit
    }

    /// The path and content of the record of a duplicate, if it has changed.
    pub fn take_unsaved_duplicate(&mut self) -> Option<(PathBuf, String)> {
        let file = self.file.as_ref()?;
        let commit = self.duplicate_commit.filter(|_| self.is_duplicate_unsaved)?;
        self.is_duplicate_unsaved = false;
        Some((file.with_file_name(COPY_FILE), format!("{commit}\n")))
    }

    /// The path and content of the file of positions, if it has changed.
    pub fn take_unsaved(&mut self) -> Option<(PathBuf, String)> {
        let file = self.file.clone().filter(|_| self.changed)?;
        self.changed = false;
        let line = |(peer, position): (&PeerId, &Position)| {
            format!("{peer} {:016x} {}\n", position.incarnation, position.commits)
        };
        Some((file, self.peers.iter().map(line).collect()))
    }

    /// The latest position that a peer has reported.
    pub(super) fn position_of(&self, peer: PeerId) -> Option<Position> {
        self.peers.get(&peer).copied()
    }

    /// Checks a greeting. Returns the commit that the sender is missing, or else records its position.
    pub fn check_greeting(&mut self, from: PeerId, greeting: &Greeting) -> Option<u64> {
        let reported = Position { incarnation: greeting.life, commits: greeting.commits };
        let recorded = self.position_of(from);
        let position = match updated_position(recorded, reported, greeting.opened_at) {
            Ok(position) => position,
            Err(missing) => return Some(missing),
        };
        if recorded.is_none() {
            self.evict();
        }
        if recorded != Some(position) {
            self.peers.insert(from, position);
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
    words.next().is_none().then_some((peer, Position { incarnation, commits }))
}

/// Periodically persists changes, until the record is dropped.
pub(crate) async fn persist_periodically(logs: Weak<Mutex<PeerLogs>>, env: Env, interval: Duration) {
    while let Some(logs) = logs.upgrade() {
        let to_save = logs.lock().take_unsaved();
        if let Some((file, text)) = to_save {
            let write = move || secret_file::write_public(&file, &text);
            let written = tokio::task::spawn_blocking(write).await;
            if !matches!(written, Ok(Ok(()))) {
                tracing::warn!(?written, "cannot persist the commit positions of peers; retrying");
                logs.lock().changed = true;
            }
        }
        history::save_in_background(&logs).await;
        reports::save(&logs).await;
        drop(logs);
        env.clock.sleep(interval).await;
    }
}

/// Persists the record of a duplicate immediately, because this process will soon be stopped.
pub(super) async fn persist_duplicate(logs: Arc<Mutex<PeerLogs>>) {
    let to_save = logs.lock().take_unsaved_duplicate();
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
