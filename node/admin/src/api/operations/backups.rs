//! `/v1/backups`: the records of scheduled runs of `trellis mirror`, from which the age of each backup follows.
//!
//! The records are stored in the cluster, so every node reports them, wherever the command runs. A `trellis backup`
//! command that has failed is recorded as a backup that has never completed, with a name such as `NAME.prune`, which the
//! metrics and nodes of earlier releases then report too.

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;

use crate::api::to_json;
use crate::error::{AdminError, admin_error};
use crate::status::context::AdminContext;

/// The kind of the entries that store the records.
const ENTRY_KIND: &str = "backup";
const NAME_MAX_BYTES: usize = 64;
/// Each backup is a label of a metric.
const BACKUPS_MAX: usize = 256;

/// The runs of one backup. All times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Backup {
    /// The name of the backup.
    pub name: String,
    /// The start of the first run.
    pub first_started_ms: u64,
    /// The start of the latest run, which may be in progress or have failed.
    pub last_started_ms: u64,
    /// The start of the latest complete run, which copied everything written before it. Null if no run has completed.
    pub complete_as_of_ms: Option<u64>,
}

/// A report that a run has copied everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CompleteRun {
    /// The start of the run, as `last_started_ms` in the response to its start.
    pub started_ms: u64,
}

/// A command that maintains the repository of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MaintenanceTask {
    /// `trellis backup prune`.
    Prune,
    /// `trellis backup check`.
    Check,
    /// `trellis backup create`. A complete run also counts as its success.
    Create,
}

/// The result of a command that maintains a repository.
#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct MaintenanceResult {
    /// The command.
    task: MaintenanceTask,
    /// Whether it has succeeded. A failure is reported until the same command succeeds.
    succeeded: bool,
}

impl MaintenanceTask {
    fn record_name(self, backup: &str) -> String {
        match self {
            MaintenanceTask::Prune => format!("{backup}.prune"),
            MaintenanceTask::Check => format!("{backup}.check"),
            MaintenanceTask::Create => format!("{backup}.create"),
        }
    }
}

impl Backup {
    /// The name of the backup and of the command, if this records a failed command.
    pub fn failed_task(&self) -> Option<(&str, &str)> {
        self.name.split_once('.')
    }

    /// The time since the start of the latest complete run or, if there is none, of the first run.
    pub fn age_s(&self, now_ms: u64) -> u64 {
        // A time in the future comes from a wrong clock, and must not silence the alert until then.
        now_ms.abs_diff(self.complete_as_of_ms.unwrap_or(self.first_started_ms)) / 1000
    }
}

/// Validates the name of a backup.
pub fn check_backup_name(name: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    match (1..=NAME_MAX_BYTES).contains(&name.len()) && name.chars().all(is_allowed) {
        true => Ok(name.to_owned()),
        false => Err(format!(
            "the name of a backup must have 1 to {NAME_MAX_BYTES} letters, digits, `-` and `_`"
        )),
    }
}

pub(crate) async fn list(context: &AdminContext) -> Result<Vec<Backup>, StoreError> {
    let entries = context.store().entries(ENTRY_KIND).await?;
    let backups = entries.iter().filter_map(|(_, text)| serde_json::from_slice(text).ok());
    Ok(backups.collect())
}

pub(crate) async fn start(context: &AdminContext, name: &str) -> Result<Backup, AdminError> {
    check_backup_name(name).map_err(|message| admin_error(StatusCode::BAD_REQUEST, message))?;
    let backups = list(context).await?;
    if backups.len() >= BACKUPS_MAX && backups.iter().all(|backup| backup.name != name) {
        let message = format!("{BACKUPS_MAX} backups are recorded; remove one with `trellis backup forget`");
        return Err(admin_error(StatusCode::CONFLICT, message));
    }
    record_start(context, name).await
}

async fn record_start(context: &AdminContext, name: &str) -> Result<Backup, AdminError> {
    let now_ms = context.now_ms();
    let record_start = |previous: Option<Backup>| {
        Ok(Backup {
            name: name.to_owned(),
            first_started_ms: previous.as_ref().map_or(now_ms, |backup| backup.first_started_ms),
            last_started_ms: now_ms,
            complete_as_of_ms: previous.and_then(|backup| backup.complete_as_of_ms),
        })
    };
    update(context, name, record_start).await
}

pub(crate) async fn complete(context: &AdminContext, name: &str, run: CompleteRun) -> Result<Backup, AdminError> {
    let record_completion = |previous: Option<Backup>| {
        Ok(Backup {
            complete_as_of_ms: Some(run.started_ms),
            ..previous.ok_or_else(|| not_found_error(name))?
        })
    };
    let backup = update(context, name, record_completion).await?;
    remove(context, &MaintenanceTask::Create.record_name(name)).await?;
    Ok(backup)
}

pub(crate) async fn maintain(context: &AdminContext, name: &str, result: MaintenanceResult) -> Result<(), AdminError> {
    check_backup_name(name).map_err(|message| admin_error(StatusCode::BAD_REQUEST, message))?;
    let entry = context.store().entry(ENTRY_KIND, name).await?;
    entry.ok_or_else(|| not_found_error(name))?;
    let record_name = result.task.record_name(name);
    match result.succeeded {
        true => remove(context, &record_name).await.map(drop),
        false => record_start(context, &record_name).await.map(drop),
    }
}

pub(crate) async fn forget(context: &AdminContext, name: &str) -> Result<(), AdminError> {
    let mut has_existed = false;
    for task in [MaintenanceTask::Prune, MaintenanceTask::Check, MaintenanceTask::Create] {
        has_existed |= remove(context, &task.record_name(name)).await?;
    }
    has_existed |= remove(context, name).await?;
    has_existed.then_some(()).ok_or_else(|| not_found_error(name))
}

/// Removes a record, and returns whether it existed.
async fn remove(context: &AdminContext, name: &str) -> Result<bool, AdminError> {
    let store = context.store();
    let Some(entry) = store.entry(ENTRY_KIND, name).await? else {
        return Ok(false);
    };
    let is_removed = store.change_entry(ENTRY_KIND, name, Some(entry.made_by), None).await?;
    is_removed.then_some(true).ok_or_else(conflict_error)
}

async fn update(
    context: &AdminContext,
    name: &str,
    change: impl FnOnce(Option<Backup>) -> Result<Backup, AdminError>,
) -> Result<Backup, AdminError> {
    let store = context.store();
    let entry = store.entry(ENTRY_KIND, name).await?;
    let backup = change(
        entry
            .as_ref()
            .and_then(|entry| serde_json::from_slice(&entry.text).ok()),
    )?;
    let (last_write, text) = (entry.map(|entry| entry.made_by), Blob::from(&to_json(&backup)[..]));
    let is_written = store.change_entry(ENTRY_KIND, name, last_write, Some(text)).await?;
    is_written.then_some(backup).ok_or_else(conflict_error)
}

fn not_found_error(name: &str) -> AdminError {
    let message = format!("there is no backup {name}; run `trellis backup list` to see the recorded backups");
    admin_error(StatusCode::NOT_FOUND, message)
}

fn conflict_error() -> AdminError {
    let message = "another run changed the record of this backup; give each schedule a different name";
    admin_error(StatusCode::CONFLICT, message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_is_reset_only_by_a_complete_run() {
        let age_s = |complete_as_of_ms| {
            let backup = Backup {
                name: "offsite".to_owned(),
                first_started_ms: 10_000,
                last_started_ms: 99_000,
                complete_as_of_ms,
            };
            backup.age_s(100_000)
        };
        assert_eq!([None, Some(70_000), Some(900_000)].map(age_s), [90, 30, 800]);
    }
}
