//! The file `start-history`, which holds the [`History`] of a data directory.
//!
//! It has a line `NONCE NUMBER OPENED_AT` for each start of the node, and a line `rejected COMMIT` if the directory is
//! an older copy. The rejection has no file of its own, so that it disappears if the current directory is copied over
//! the stale one.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use trellis_env::secret_file::{self, SecretFileError};
use trellis_locks::Mutex;
use trellis_spec::incarnation::{History, Start};

use super::logs::PeerLogs;

pub const FILE: &str = "start-history";
const EXPECTED: &str = "a list of this node's starts; delete the file, unless the node was rejected as an older copy, in \
                        which case you must replace the node";

/// A history and its file. The default has no file.
#[derive(Debug, Clone, Default)]
pub struct StoredHistory {
    history: History,
    /// Locked while the file is written, so that an older content never replaces a newer one.
    file: Option<Arc<Mutex<PathBuf>>>,
    pub is_unsaved: bool,
}

impl StoredHistory {
    /// Reads the history in the directory of the file `sibling`. It is empty if there is none.
    pub(super) fn load(sibling: &Path) -> Result<Self, SecretFileError> {
        let file = sibling.with_file_name(FILE);
        let bytes = match std::fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            result => result.map_err(secret_file::io_error(&file))?,
        };
        let history = parse(&String::from_utf8_lossy(&bytes));
        Ok(StoredHistory {
            history: history.ok_or_else(|| secret_file::malformed(&file, EXPECTED))?,
            file: Some(Arc::new(Mutex::new(file))),
            is_unsaved: false,
        })
    }

    pub fn get(&self) -> &History {
        &self.history
    }

    /// Applies a change, which returns whether it has changed anything.
    pub fn update(&mut self, change: impl FnOnce(&mut History) -> bool) {
        self.is_unsaved |= change(&mut self.history) && self.file.is_some();
    }
}

/// Persists the history, and returns whether it is durable. Blocks the thread.
pub fn save(logs: &Mutex<PeerLogs>) -> bool {
    let Some(file) = logs.lock().history.file.clone() else {
        return true;
    };
    let file = file.lock();
    let history = logs.lock().history.history.clone();
    match secret_file::write_public(&file, &format(&history)) {
        Ok(()) => {
            let stored = &mut logs.lock().history;
            stored.is_unsaved = stored.history != history;
            true
        }
        Err(error) => {
            tracing::warn!(%error, "cannot persist the history of this node's starts; retrying");
            false
        }
    }
}

/// Persists the history on another thread, if it has changed.
pub(super) async fn save_in_background(logs: &Arc<Mutex<PeerLogs>>) {
    let is_unsaved = logs.lock().history.is_unsaved;
    if is_unsaved {
        let logs = logs.clone();
        // After a failure, the history stays unsaved, and is saved with the positions of the peers.
        let _ = tokio::task::spawn_blocking(move || save(&logs)).await;
    }
}

fn format(history: &History) -> String {
    let line = |start: &Start| format!("{:08x} {} {}\n", start.nonce, start.number, start.opened_at);
    let rejection = history.rejection().map(|commit| format!("rejected {commit}\n"));
    history.starts().iter().map(line).chain(rejection).collect()
}

fn parse(text: &str) -> Option<History> {
    let mut starts = Vec::new();
    let mut rejection = None;
    // A truncated number must not be read as a smaller one.
    for line in text.split_inclusive('\n') {
        let words: Vec<&str> = line.strip_suffix('\n')?.split(' ').collect();
        match words[..] {
            ["rejected", commit] => rejection = Some(commit.parse().ok()?),
            [nonce, number, opened_at] => starts.push(Start {
                nonce: u32::from_str_radix(nonce, 16).ok()?,
                number: number.parse().ok()?,
                opened_at: opened_at.parse().ok()?,
            }),
            _ => return None,
        }
    }
    Some(History::new(starts, rejection))
}
