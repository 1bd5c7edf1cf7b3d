//! The audit entries of commands that change the files of a stopped node. The running node logs all other commands.

use std::path::Path;

use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trellis_cluster::folder::read_name;
use trellis_env::audit::{Entry, Outcome, Via, local_user, sudo_user};

use super::terminal::output::note;

/// Records that `trellis COMMAND` has changed the node in `data_dir`. `details` is a JSON object without secrets.
pub(super) fn record(data_dir: &Path, command: &str, details: Value) {
    queue(data_dir, command, details, Outcome::Done);
}

/// Like [`record`], for a command that may have failed after it changed some files. Returns `result`.
pub(super) fn record_result<T, E>(
    data_dir: &Path,
    command: &str,
    details: Value,
    result: Result<T, E>,
) -> Result<T, E> {
    let outcome = if result.is_ok() { Outcome::Done } else { Outcome::Unknown };
    queue(data_dir, command, details, outcome);
    result
}

fn queue(data_dir: &Path, command: &str, details: Value, outcome: Outcome) {
    // A directory without a node must stay empty, or no node could be created in it.
    if read_name(data_dir).is_err() {
        return;
    }
    let actor = local_user(rustix::process::geteuid().as_raw(), sudo_user().as_deref());
    let mut entry = Entry::new(actor, Via::Offline, format!("trellis {command}"));
    (entry.outcome, entry.details) = (outcome, details);
    entry.details["time"] = json!(OffsetDateTime::now_utc().truncate_to_second().format(&Rfc3339).ok());
    // The command does not fail, because it may be needed to recover from a full disk.
    if let Err(error) = entry.queue(data_dir) {
        note(format!("warning: this command is missing from the audit trail: {error}"));
    }
}
