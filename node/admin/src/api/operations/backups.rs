//! `/v1/backups`: the records of scheduled runs of `trellis backup` and `trellis mirror`, which give each backup's age.
//!
//! The records are stored in the cluster, so every node reports them, wherever the command runs. A `trellis backup`
//! command that has failed is recorded as a backup that has never completed, with a name such as `NAME.prune`, which the
//! metrics then report too.

use futures_util::future::{BoxFuture, ready};
use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;

use crate::api::arguments::{Input, Parameter, Verbatim};
use crate::api::to_json;
use crate::context::AdminContext;
use crate::error::AdminError;

/// The kind of the entries that store the records.
const ENTRY_KIND: &str = "backup";
const NAME_MAX_BYTES: usize = 64;
/// The length to which a destination or a cause is shortened.
const TEXT_MAX_CHARS: usize = 1000;
/// Each backup is a label of a metric.
const BACKUPS_MAX: usize = 256;
/// The age that a daily backup reaches only after two failed runs. `deploy/monitoring/alerts.yaml` has the same default.
const DEFAULT_MAX_AGE_S: u64 = 60 * 3600;

/// The runs of one backup, and the limit on its age. All times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Backup"))]
pub struct BackupReport {
    /// The name of the backup.
    pub name: String,
    /// The start of the first run. The setup of a nightly backup counts as the start of a run.
    pub first_started_ms: u64,
    /// The start of the latest run, which may be in progress or have failed.
    pub last_started_ms: u64,
    /// The start of the latest complete run, which copied what its buckets had by then, apart from accepted losses.
    /// Null if no run has completed.
    pub complete_as_of_ms: Option<u64>,
    /// The age in seconds at which the backup is reported as old. The latest run has set it.
    // The records that 0.4.0 and earlier versions stored lack this field.
    #[serde(default = "default_max_age_s")]
    pub max_age_s: u64,
    /// The directory or the bucket that the backup writes to. Null if no run has reported it.
    pub destination: Option<String>,
    /// The ID of the node whose machine runs the backup. Null if it is unknown, or if the backup runs elsewhere.
    pub node: Option<String>,
    /// The end of the latest check. Null if there has been none.
    pub checked_ms: Option<u64>,
    /// For a failed command, the cause. For a backup, any damage that affects only older snapshots.
    pub detail: Option<String>,
}

fn default_max_age_s() -> u64 {
    DEFAULT_MAX_AGE_S
}

/// A report that a run has started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NewRun {
    /// The age in seconds at which the backup is reported as old, from one hour to ten years. The default is 60 hours.
    pub max_age_s: Option<u64>,
    /// The directory or the bucket that the run writes to. The runs of another destination or node are then discarded.
    pub destination: Option<String>,
    /// The ID of the node whose machine runs the backup. It is ignored without a destination.
    pub node: Option<String>,
}

impl NewRun {
    /// Validates a value of `max_age_s`.
    pub fn check_max_age(max_age_s: u64) -> Result<u64, String> {
        if (3600..=3650 * 86_400).contains(&max_age_s) {
            Ok(max_age_s)
        } else {
            Err("the maximum age of a backup must be between one hour and ten years".to_owned())
        }
    }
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
pub enum MaintenanceTask {
    /// `trellis backup prune`.
    Prune,
    /// `trellis backup check`.
    Check,
    /// `trellis backup create`. A complete run also counts as its success.
    Create,
}

/// The result of a command that maintains a repository.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MaintenanceResult {
    /// The command.
    pub task: MaintenanceTask,
    /// Whether it has succeeded. A failure is reported until the same command succeeds.
    pub succeeded: bool,
    /// The cause of a failure. For a check that has succeeded, any damage that affects only older snapshots.
    pub detail: Option<String>,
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

impl BackupReport {
    /// The start of the cause of a check that has failed because of damage, and not because of an error.
    pub const DAMAGE: &str = "the repository is damaged";

    /// Whether this records damage, after which no check has found the newest snapshot intact.
    pub fn reports_damage(&self) -> bool {
        let is_check = matches!(self.failed_task(), Some((_, "check")));
        is_check && self.detail.as_ref().is_some_and(|cause| cause.starts_with(Self::DAMAGE))
    }

    /// The name of the backup and of the command, if this records a failed command.
    pub fn failed_task(&self) -> Option<(&str, &str)> {
        self.name.split_once('.')
    }

    /// Whether the runs of this backup have reported this destination.
    pub fn writes_to(&self, destination: &str) -> bool {
        self.destination == Some(one_line(destination))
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
    if (1..=NAME_MAX_BYTES).contains(&name.len()) && name.chars().all(is_allowed) {
        Ok(name.to_owned())
    } else {
        Err(format!("the name of a backup must have 1 to {NAME_MAX_BYTES} letters, digits, `-` and `_`"))
    }
}

/// A valid name of a backup in a path.
pub(crate) struct BackupName<'a>(&'a str);

impl<'a> Parameter<'a> for BackupName<'a> {
    fn resolve(input: &'a Input<'a>, parameter: &'static str) -> BoxFuture<'a, Result<Self, AdminError>> {
        let name = input.verbatim(parameter);
        Box::pin(ready(check_backup_name(name).map(|_| BackupName(name)).map_err(AdminError::invalid)))
    }
}

/// Makes a client's text safe to print in a line of the status.
fn one_line(text: &str) -> String {
    let characters = text.chars().take(TEXT_MAX_CHARS);
    characters.map(|c| if c.is_control() { ' ' } else { c }).collect()
}

pub(crate) async fn list(context: &AdminContext) -> Result<Vec<BackupReport>, StoreError> {
    let entries = context.store().entries(ENTRY_KIND).await?;
    let backups = entries.iter().filter_map(|(_, text)| serde_json::from_slice(text).ok());
    Ok(backups.collect())
}

pub(crate) async fn start(
    context: &AdminContext,
    BackupName(name): BackupName<'_>,
    run: NewRun,
) -> Result<BackupReport, AdminError> {
    run.max_age_s.map(NewRun::check_max_age).transpose().map_err(AdminError::invalid)?;
    if run.node.as_ref().is_some_and(|id| id.parse::<NodeName>().is_err()) {
        return Err(AdminError::invalid("`node` must be a complete ID, as `trellis node id` prints it"));
    }
    let backups = list(context).await?;
    if backups.len() >= BACKUPS_MAX && backups.iter().all(|backup| backup.name != name) {
        let message = format!("{BACKUPS_MAX} backups are recorded; remove one with `trellis backup forget`");
        return Err(AdminError::conflict(message));
    }
    update(context, name, |previous| Ok(started(name, previous, run, context.now_ms()))).await
}

/// The record after the start of a run.
fn started(name: &str, previous: Option<BackupReport>, run: NewRun, now_ms: u64) -> BackupReport {
    // A snapshot at one destination is no evidence of a backup at another.
    let is_same_backup = |backup: &BackupReport| match (&backup.destination, &run.destination) {
        (Some(_), Some(destination)) => backup.writes_to(destination) && backup.node == run.node,
        (None, _) | (_, None) => true,
    };
    let mut backup = previous.filter(is_same_backup).unwrap_or_else(|| BackupReport {
        name: name.to_owned(),
        first_started_ms: now_ms,
        ..BackupReport::default()
    });
    backup.last_started_ms = now_ms;
    backup.max_age_s = run.max_age_s.unwrap_or(DEFAULT_MAX_AGE_S);
    if let Some(destination) = run.destination {
        backup.destination = Some(one_line(&destination));
        backup.node = run.node;
    }
    backup
}

pub(crate) async fn complete(
    context: &AdminContext,
    Verbatim(name): Verbatim<'_>,
    run: CompleteRun,
) -> Result<BackupReport, AdminError> {
    let record_completion = |previous: Option<BackupReport>| {
        let mut backup = previous.ok_or_else(|| not_found_error(name))?;
        backup.complete_as_of_ms = Some(run.started_ms);
        Ok(backup)
    };
    let backup = update(context, name, record_completion).await?;
    remove(context, &MaintenanceTask::Create.record_name(name)).await?;
    Ok(backup)
}

pub(crate) async fn maintain(
    context: &AdminContext,
    Verbatim(name): Verbatim<'_>,
    result: MaintenanceResult,
) -> Result<(), AdminError> {
    check_backup_name(name).map_err(AdminError::invalid)?;
    let entry = context.store().entry(ENTRY_KIND, name).await?;
    entry.ok_or_else(|| not_found_error(name))?;
    let record_name = result.task.record_name(name);
    let detail = result.detail.as_deref().map(one_line);
    let now_ms = context.now_ms();
    if result.succeeded {
        remove(context, &record_name).await?;
    } else {
        let record_failure = |previous| {
            Ok(BackupReport { detail: detail.clone(), ..started(&record_name, previous, NewRun::default(), now_ms) })
        };
        update(context, &record_name, record_failure).await?;
    }
    if result.task == MaintenanceTask::Check {
        let record_check = |previous: Option<BackupReport>| {
            let mut backup = previous.ok_or_else(|| not_found_error(name))?;
            backup.checked_ms = Some(now_ms);
            // A check that has failed is no evidence that earlier damage is gone.
            if result.succeeded {
                backup.detail = detail;
            }
            Ok(backup)
        };
        update(context, name, record_check).await?;
    }
    Ok(())
}

pub(crate) async fn forget(context: &AdminContext, Verbatim(name): Verbatim<'_>) -> Result<(), AdminError> {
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
    let is_removed = store.change_entry(ENTRY_KIND, name, Some(entry.written_by), None).await?;
    is_removed.then_some(true).ok_or_else(conflict_error)
}

async fn update(
    context: &AdminContext,
    name: &str,
    change: impl FnOnce(Option<BackupReport>) -> Result<BackupReport, AdminError>,
) -> Result<BackupReport, AdminError> {
    let store = context.store();
    let entry = store.entry(ENTRY_KIND, name).await?;
    let backup = change(entry.as_ref().and_then(|entry| serde_json::from_slice(&entry.text).ok()))?;
    let last_write = entry.map(|entry| entry.written_by);
    let text = Blob::from(&to_json(&backup)[..]);
    let is_written = store.change_entry(ENTRY_KIND, name, last_write, Some(text)).await?;
    is_written.then_some(backup).ok_or_else(conflict_error)
}

fn not_found_error(name: &str) -> AdminError {
    AdminError::not_found(format!("there is no backup {name}; run `trellis backup list` to see the recorded backups"))
}

fn conflict_error() -> AdminError {
    AdminError::conflict("another run changed the record of this backup; give each schedule a different name")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::arguments::parse_body;
    use crate::api::dispatch::Flag;

    #[test]
    fn records_and_requests_of_earlier_releases_have_the_default_limit() {
        let stored = r#"{"name":"a","first_started_ms":1,"last_started_ms":2,"complete_as_of_ms":null}"#;
        let backup: BackupReport = serde_json::from_str(stored).unwrap();
        assert_eq!(backup.max_age_s, 60 * 3600);
        let limit = |body: &str| parse_body::<NewRun>(body.as_bytes(), &[Flag::OptionalBody]).unwrap().max_age_s;
        assert_eq!(["", "null", "{}"].map(limit), [None; 3]);
        assert_eq!(limit(r#"{"max_age_s": 7200}"#), Some(7200));
    }

    #[test]
    fn age_is_reset_only_by_a_complete_run() {
        let age_s = |complete_as_of_ms| {
            let backup = BackupReport {
                name: "offsite".to_owned(),
                first_started_ms: 10_000,
                last_started_ms: 99_000,
                complete_as_of_ms,
                ..BackupReport::default()
            };
            backup.age_s(100_000)
        };
        assert_eq!([None, Some(70_000), Some(900_000)].map(age_s), [90, 30, 800]);
    }

    #[test]
    fn complete_run_counts_only_for_its_destination_and_node() {
        let run = |destination: Option<&str>, node: Option<&str>| NewRun {
            max_age_s: None,
            destination: destination.map(str::to_owned),
            node: node.map(str::to_owned),
        };
        let completed = |run| BackupReport { complete_as_of_ms: Some(1), ..started("a", None, run, 1) };
        let next = |first, second| started("a", Some(completed(first)), second, 2);
        let usb = || run(Some("/mnt/usb"), Some("home"));
        for (first, second) in [(usb(), usb()), (run(None, None), usb()), (usb(), run(None, None))] {
            let backup = next(first, second);
            assert!(backup.writes_to("/mnt/usb"));
            assert_eq!((backup.first_started_ms, backup.complete_as_of_ms), (1, Some(1)));
        }
        for other in [run(Some("/mnt/other"), Some("home")), run(Some("/mnt/usb"), Some("office"))] {
            let backup = next(usb(), other);
            assert_eq!((backup.first_started_ms, backup.complete_as_of_ms), (2, None));
        }
    }

    #[test]
    fn text_of_a_client_cannot_control_a_terminal() {
        assert_eq!(one_line("é\n\u{1b}[2J"), "é  [2J");
        assert_eq!(one_line(&"é".repeat(5000)).chars().count(), TEXT_MAX_CHARS);
    }
}
