//! The audit trail: one log line for each administrative change, with its actor.
//!
//! A command that changes a stopped node has no log to write to. It [queues](Entry::queue) its entry in the data
//! directory, and the node [logs](log_queued) the entry when it next starts.

use std::fmt::Write as _;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::secret_file::{self, SecretFileError};
use crate::{blocking, logging};

/// The log target of all entries.
pub const TARGET: &str = "trellis_node::audit";
/// A log filter that selects only warnings, errors and the audit trail.
pub const QUIET_FILTER: &str = "warn,trellis_node::audit=info";

/// The queued entries, one JSON object per line.
const QUEUE_FILE: &str = "audit-queue.jsonl";
/// Longer values are truncated, because a client chooses some of them, and log collectors split long lines.
const VALUE_MAX_BYTES: usize = 2048;

/// The way in which a change reached the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Via {
    /// The admin socket, which the CLI uses.
    Socket,
    /// The admin port, which the console and API clients use.
    AdminPort,
    /// The S3 port.
    S3,
    /// The peer port.
    Peer,
    /// A command that changes the files of a stopped node.
    Offline,
    /// The node made the change without a request.
    Automatic,
}

/// The result of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The change was made.
    Done,
    /// The actor is not allowed to make the change.
    Denied,
    /// The request was invalid, or conflicted with the current state.
    Rejected,
    /// The change failed or was interrupted, and may have taken effect.
    Unknown,
}

/// An administrative change, or an attempt at one. No field may contain a secret, but all may contain user text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The user, access key, token or worker that requested the change.
    pub actor: String,
    pub via: Via,
    /// The address of the client.
    pub address: Option<IpAddr>,
    /// The route, S3 operation or command.
    pub action: String,
    pub outcome: Outcome,
    /// The HTTP status of the response.
    pub status: Option<u16>,
    /// The parameters of the change, or null.
    pub details: Value,
}

/// Logs a change that the node has made without a request. `actor` is the worker or the setting that caused it.
pub fn automatic(actor: &str, action: &str, details: Value) {
    let entry = Entry::new(actor.to_owned(), Via::Automatic, action.to_owned());
    Entry { details, ..entry }.log();
}

/// Logs the entries that commands have queued in a data directory, and then deletes them. After a crash between the two
/// steps, the entries are logged again.
pub fn log_queued(data_dir: &Path) {
    let path = data_dir.join(QUEUE_FILE);
    let result = std::fs::read(&path).and_then(|bytes| {
        for line in String::from_utf8_lossy(&bytes).lines() {
            match serde_json::from_str::<Entry>(line) {
                Ok(entry) => entry.log(),
                Err(_) => tracing::warn!(line, "a queued audit entry is corrupt"),
            }
        }
        if logging::flush() { std::fs::remove_file(&path) } else { Err(io::Error::other("standard error is blocked")) }
    });
    if let Some(error) = result.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(file = %path.display(), %error, "cannot log and delete the queued audit entries");
    }
}

/// The actor for a local user. `sudo_user` is the user who ran `sudo`, if there is one.
pub fn local_user(uid: u32, sudo_user: Option<&str>) -> String {
    let users = blocking::run(|| std::fs::read_to_string("/etc/passwd")).unwrap_or_default();
    let uid = uid.to_string();
    let record = users.lines().find(|line| line.split(':').nth(2) == Some(uid.as_str()));
    let name = record.and_then(|line| line.split(':').next()).unwrap_or(&uid);
    match sudo_user {
        Some(sudo_user) => format!("user {name} (sudo by {sudo_user})"),
        None => format!("user {name}"),
    }
}

/// The user who started this process with `sudo`, if there is one.
pub fn sudo_user() -> Option<String> {
    std::env::var("SUDO_USER").ok().filter(|name| !name.is_empty())
}

impl Entry {
    /// A successful change without details.
    pub fn new(actor: String, via: Via, action: String) -> Entry {
        Entry { actor, via, address: None, action, outcome: Outcome::Done, status: None, details: Value::Null }
    }

    /// Writes the entry to the log. Unless standard error is stalled, it waits for the write, so that a crash cannot lose
    /// the entry of a change that was acknowledged.
    pub fn log(&self) {
        let details = (!self.details.is_null()).then(|| printable(&self.details.to_string()));
        tracing::info!(
            target: TARGET,
            actor = truncated(&self.actor),
            via = self.via.name(),
            address = self.address.map(tracing::field::display),
            action = truncated(&self.action),
            outcome = self.outcome.name(),
            status = self.status,
            details = details.as_deref().map(truncated).map(tracing::field::display),
            "audit"
        );
        blocking::run(logging::flush);
    }

    /// Stores the entry in the data directory of a stopped node, for [`log_queued`].
    pub fn queue(&self, data_dir: &Path) -> Result<(), SecretFileError> {
        let path = data_dir.join(QUEUE_FILE);
        let mut queue = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            result => result.map_err(secret_file::io_error(&path))?,
        };
        serde_json::to_writer(&mut queue, self).expect("an entry has only strings as keys");
        queue.push(b'\n');
        secret_file::write(&path, &queue)
    }
}

impl Via {
    fn name(self) -> &'static str {
        match self {
            Via::Socket => "socket",
            Via::AdminPort => "admin-port",
            Via::S3 => "s3",
            Via::Peer => "peer",
            Via::Offline => "offline",
            Via::Automatic => "automatic",
        }
    }
}

impl Outcome {
    /// The outcome of a request with this HTTP status, which is `None` if the request was interrupted.
    pub fn of_status(status: Option<u16>) -> Outcome {
        match status {
            Some(200..300) => Outcome::Done,
            Some(401 | 403) => Outcome::Denied,
            Some(300..=499 | 501) => Outcome::Rejected,
            Some(_) | None => Outcome::Unknown,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Outcome::Done => "done",
            Outcome::Denied => "denied",
            Outcome::Rejected => "rejected",
            Outcome::Unknown => "unknown",
        }
    }
}

fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(VALUE_MAX_BYTES)]
}

/// Escapes the characters that JSON allows in strings, but that terminals interpret or do not show.
fn printable(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        if character.is_ascii_graphic() || character.escape_debug().len() == 1 {
            text.push(character);
            continue;
        }
        for unit in character.encode_utf16(&mut [0; 2]) {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\u{unit:04x}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use serde_json::json;

    use super::*;

    fn log_of(work: impl FnOnce()) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let logger = tracing_subscriber::fmt().with_env_filter(QUIET_FILTER).with_ansi(false);
        let logger = logger.with_writer(File::create(file.path()).unwrap());
        tracing::dispatcher::with_default(&logger.into(), work);
        fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn user_text_cannot_forge_a_line_or_control_a_terminal() {
        let text = "é\" outcome=\"denied\n\u{1b}[2J\u{7f}\u{9b}\u{202e}\u{2028}";
        let log = log_of(|| automatic(text, text, json!({ "name": text })));
        let line = log.strip_suffix('\n').unwrap();
        assert!(line.chars().all(|c| c == 'é' || (' '..='~').contains(&c)), "{line}");
        assert_eq!(line.matches(" outcome=\"").count(), 1, "{line}");
        let details: Value = serde_json::from_str(line.split_once(" details=").unwrap().1).unwrap();
        assert_eq!(details["name"], text);
    }

    #[test]
    fn long_values_are_truncated() {
        let text = "€".repeat(100_000);
        assert!(log_of(|| automatic(&text, &text, json!(text))).len() < 4 * VALUE_MAX_BYTES);
    }

    #[test]
    fn queued_entries_are_logged_once_and_in_order() {
        let directory = tempfile::tempdir().unwrap();
        for action in ["first", "second"] {
            let entry = Entry::new(local_user(0, Some("anna")), Via::Offline, action.to_owned());
            entry.queue(directory.path()).unwrap();
        }
        let log = log_of(|| log_queued(directory.path()));
        let lines: Vec<&str> = log.lines().collect();
        assert!(lines[0].ends_with(r#"(sudo by anna)" via="offline" action="first" outcome="done""#), "{log}");
        assert!(lines.len() == 2 && lines[1].contains("second"), "{log}");
        assert_eq!(log_of(|| log_queued(directory.path())), "");
    }
}
