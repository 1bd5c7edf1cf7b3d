//! The options with which `trellis backup create` and `trellis mirror` record their runs in the source cluster.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trellis_admin::{
    BackupReport, BucketSummary, Client, CompleteRun, MaintenanceResult, MaintenanceTask, NewRun, Request, Route,
    check_backup_name, routes,
};
use trellis_env::Env;
use trellis_mirror::backup::{Address, CheckReport, Damage, Recording};
use trellis_mirror::{Location, Profile, Report, send_signed};

use super::destinations::Records;
use super::{configuration, local};
use crate::CliResult;
use crate::joining::service::resolve;
use crate::mirror::{Failure, block_on, require_complete};
use crate::terminal::admin::{AdminArgs, seconds};
use crate::terminal::output::note;

/// The start of the note for damage after which a check has found the newest snapshot intact.
const OLD_DAMAGE: &str = "older snapshots are damaged";

/// The options that record a run.
#[derive(Debug, Args)]
pub(crate) struct RecordArgs {
    /// Record the run under this name in the source cluster, which then reports the age of the last complete run.
    ///
    /// The command uses the node on this machine, as `trellis status` does without options. A copy of all buckets does not count as
    /// complete if the source's key cannot see one of them. If the name belongs to another destination or node, it gets a number,
    /// as in NAME-2.
    #[arg(long, value_name = "NAME", value_parser = check_backup_name)]
    record: Option<String>,
    /// Report the backup as old once its last complete run has this age, such as `8d` for a weekly one. The default is 60h.
    ///
    /// Each run sets the limit again, so pass the option every time.
    #[arg(long, value_name = "DURATION", requires = "record", value_parser = parse_max_age)]
    max_age: Option<u64>,
    /// Record the run through this admin port instead. The source's key must be an operator.
    #[arg(long, value_name = "URL", requires = "record")]
    admin_url: Option<String>,
}

fn parse_max_age(text: &str) -> Result<u64, String> {
    NewRun::check_max_age(seconds(text)?)
}

/// The result of a command on a repository.
pub(super) enum TaskResult<'a> {
    Succeeded,
    /// The command has failed for this reason.
    Failed(String),
    /// A check has run to its end.
    Checked(&'a CheckReport),
}

impl TaskResult<'_> {
    pub(super) fn has_problem(&self) -> bool {
        match self {
            TaskResult::Succeeded => false,
            TaskResult::Failed(_) => true,
            TaskResult::Checked(report) => !report.problems.is_empty(),
        }
    }

    /// The request that records the result. A warning of `earlier` damage stays until the newest snapshot is found intact.
    fn request(&self, task: MaintenanceTask, earlier: Damage) -> MaintenanceResult {
        let warning = BackupReport::DAMAGE;
        let (succeeded, detail) = match self {
            TaskResult::Succeeded => (true, None),
            TaskResult::Failed(cause) if task == MaintenanceTask::Check && earlier == Damage::Recent => {
                (false, Some(format!("{warning}, and cannot be checked: {cause}")))
            }
            TaskResult::Failed(cause) => (false, Some(cause.clone())),
            TaskResult::Checked(report) if report.is_newest_in_doubt(earlier) => {
                let cause = match report.damage() {
                    // The first run may still be in progress.
                    Some(problem) if report.snapshots == 0 && earlier != Damage::Recent => problem,
                    Some(damage) => format!("{warning}: {damage}"),
                    None => format!("{warning}, according to an earlier check"),
                };
                (false, Some(cause))
            }
            TaskResult::Checked(report) => (true, report.damage().map(|damage| format!("{OLD_DAMAGE}: {damage}"))),
        };
        MaintenanceResult { task, succeeded, detail }
    }
}

/// The damage that the checks of the backup with this name have recorded.
fn recorded_damage(records: &[BackupReport], name: &str) -> Damage {
    let damage = |record: &BackupReport| {
        // 0.6.0 wrote another note, and did so without reading the newest snapshot.
        let has_note = record.detail.as_ref().is_some_and(|note| note.starts_with(OLD_DAMAGE));
        if record.reports_damage() && record.failed_task().is_some_and(|(backup, _)| backup == name) {
            Damage::Recent
        } else if has_note && record.name == name {
            Damage::Old
        } else {
            Damage::None
        }
    };
    records.iter().map(damage).max().unwrap_or_default()
}

/// The destination that the record of a repository has. A directory need not exist.
pub(super) fn destination_of(address: &Address) -> String {
    match address {
        Address::Directory(path) => {
            let absolute = std::path::absolute(path).unwrap_or_else(|_| path.clone());
            resolve(&absolute).components().collect::<PathBuf>().display().to_string()
        }
        Address::Bucket { .. } => address.to_string(),
    }
}

/// Records the result of a prune or a check where the backup's runs are recorded, if this machine can reach that cluster.
pub(super) async fn record_maintenance(
    recording: Recording,
    address: &Address,
    task: MaintenanceTask,
    result: &TaskResult<'_>,
) -> CliResult {
    let name = check_backup_name(&recording.name)?;
    let is_same_cluster = match recording.admin_url {
        Some(_) => {
            local::load_profile(&recording.profile).is_ok_and(|profile| profile.access_key == recording.access_key)
        }
        None => configuration::connect(&recording.access_key).await?.is_ok(),
    };
    if !is_same_cluster {
        return Err("no node of the source cluster is accessible from this machine".into());
    }
    let source = Location { profile: recording.profile, bucket: None };
    let arguments = RecordArgs { record: None, max_age: None, admin_url: recording.admin_url };
    // After a schedule has ended, its name can be given to another destination.
    let records = arguments.call(&source, routes::ListBackups, &()).await?;
    let mut named = records.iter().filter(|record| record.name == name);
    if let Some(record) = named.find(|record| !record.writes_to(&destination_of(address)))
        && let Some(other) = &record.destination
    {
        return Err(format!("the backup {name} has another destination, {other}").into());
    }
    arguments.send_result(&source, &name, task, result).await
}

/// Records a failure for this node's backups to a repository that has no snapshot left to name its record.
pub(super) async fn record_by_destination(
    address: &Address,
    task: MaintenanceTask,
    result: &TaskResult<'_>,
) -> CliResult {
    // A repository need not belong to a node.
    let Ok(mut node) = local::connect().await else {
        return Ok(());
    };
    let records = Records::read(&mut node).await?;
    let destination = destination_of(address);
    for record in records.own().filter(|record| record.writes_to(&destination)) {
        let body = result.request(task, recorded_damage(&records.backups, &record.name));
        node.call(routes::RecordMaintenance { backup: &record.name }, &body).await?;
    }
    Ok(())
}

/// Warns if the recording of a failure has failed too.
pub(super) fn warn_if_unrecorded(recording: CliResult) {
    if let Err(error) = recording {
        note(format!("warning: `trellis status` will not report this failure: {error}"));
    }
}

/// A run of a backup, which continues even if it cannot be recorded.
pub(crate) struct Run<'a> {
    arguments: &'a RecordArgs,
    source: &'a Location,
    destination: String,
    /// The record after the start of the run; `None` without `--record`.
    record: Option<Result<BackupReport, Failure>>,
}

impl Run<'_> {
    /// The damage that earlier checks have recorded. If that is unknown, the check reads less, which ends no warning.
    pub(super) fn recorded_damage(&self) -> Damage {
        let Some(Ok(record)) = &self.record else {
            return Damage::None;
        };
        let records = block_on(self.arguments.call(self.source, routes::ListBackups, &()));
        recorded_damage(&records.unwrap_or_default(), &record.name)
    }

    /// The buckets that the port of `--admin-url` reports. Without a response, the run is not recorded as complete either.
    pub(super) async fn remote_buckets(&self) -> Vec<String> {
        if self.arguments.admin_url.is_none() {
            return Vec::new();
        }
        let buckets = self.arguments.call(self.source, routes::ListBuckets, &()).await.unwrap_or_default();
        buckets.into_iter().map(|bucket| bucket.summary.name).collect()
    }

    /// Records the result of the check that is part of the run.
    pub(super) fn record_check(&self, result: &TaskResult<'_>) {
        if let Err(error) = self.record_result(MaintenanceTask::Check, result) {
            note(format!("warning: `trellis status` will not report the result of the check: {error}"));
        }
    }

    /// Where the run is recorded, if it is.
    pub(super) fn recording(&self, source: &Profile) -> Option<Recording> {
        let name = match self.record.as_ref()? {
            Ok(record) => record.name.clone(),
            Err(_) => self.arguments.record.clone()?,
        };
        Some(Recording {
            name,
            profile: source.name.clone(),
            access_key: source.access_key.clone(),
            admin_url: self.arguments.admin_url.clone(),
        })
    }

    /// Records the outcome of `trellis backup create`, and converts it to the result of the command.
    ///
    /// The cause of a failure can be the loss of the whole repository, which must not wait until the last complete run is old.
    pub(super) fn finish(&self, outcome: Result<Report, Failure>) -> CliResult {
        let gap = outcome.as_ref().ok().and_then(first_gap);
        let result = outcome.and_then(require_complete).and_then(|report| self.complete(&report));
        if let Err(error) = &result {
            let cause = gap.unwrap_or_else(|| error.to_string());
            warn_if_unrecorded(self.record_result(MaintenanceTask::Create, &TaskResult::Failed(cause)));
        }
        result
    }

    /// Records that the run has copied everything.
    pub(crate) fn complete(&self, report: &Report) -> CliResult {
        let Some(record) = &self.record else { return Ok(()) };
        let error = |cause: &Failure| format!("the run is not recorded as complete: {cause}");
        let record = record.as_ref().map_err(error)?;
        let started_ms = record.last_started_ms;
        let recorded: Result<BackupReport, Failure> = block_on(async {
            if self.source.bucket.is_none() {
                self.arguments.check_coverage(self.source, report, started_ms).await?;
            }
            let route = routes::CompleteBackup { backup: &record.name };
            self.arguments.call(self.source, route, &CompleteRun { started_ms }).await
        });
        recorded.as_ref().map_err(error)?;
        Ok(())
    }

    fn record_result(&self, task: MaintenanceTask, result: &TaskResult<'_>) -> CliResult {
        let (Some(stem), Some(record)) = (&self.arguments.record, &self.record) else {
            return Ok(());
        };
        block_on(async {
            let name = match record {
                Ok(record) => record.name.clone(),
                // The node may be running by now.
                Err(_) => self.arguments.send_start(self.source, stem, &self.destination).await?.name,
            };
            self.arguments.send_result(self.source, &name, task, result).await
        })
    }
}

/// The first reason why a run is incomplete, if it is.
fn first_gap(report: &Report) -> Option<String> {
    // A failure of the entire run or of a bucket explains more than that of an object.
    let Some(failure) = report.failures.iter().min_by_key(|failure| failure.key.is_some()) else {
        let loss = report.losses.iter().find(|loss| !loss.accepted)?;
        return Some(format!("the loss {} is not accepted: {}", loss.name, loss.description));
    };
    Some(match &failure.key {
        Some(key) => format!("{}/{key}: {}", failure.bucket, failure.detail),
        None if failure.bucket.is_empty() => failure.detail.clone(),
        None => format!("{}: {}", failure.bucket, failure.detail),
    })
}

impl RecordArgs {
    /// Records the start of a run, if `--record` was given.
    pub(crate) fn start<'a>(&'a self, source: &'a Location, destination: String) -> Run<'a> {
        let start = |stem: &String| block_on(self.send_start(source, stem, &destination));
        let record = self.record.as_ref().map(start);
        if let Some(Err(error)) = &record {
            note(format!("warning: cannot record the start of the run: {error}"));
        }
        Run { arguments: self, source, destination, record }
    }

    async fn send_start(&self, source: &Location, stem: &str, destination: &str) -> Result<BackupReport, Failure> {
        let records = Records {
            backups: self.call(source, routes::ListBackups, &()).await?,
            nodes: match self.admin_url {
                Some(_) => Vec::new(),
                None => self.call(source, routes::ListNodes, &()).await?,
            },
        };
        let name = check_backup_name(&records.name_for(stem, destination))?;
        let run = records.new_run(destination, self.max_age);
        self.call(source, routes::StartBackup { backup: &name }, &run).await
    }

    async fn send_result(
        &self,
        source: &Location,
        name: &str,
        task: MaintenanceTask,
        result: &TaskResult<'_>,
    ) -> CliResult {
        // Another check can have found damage since this command started.
        let records = self.call(source, routes::ListBackups, &()).await?;
        let body = result.request(task, recorded_damage(&records, name));
        self.call(source, routes::RecordMaintenance { backup: name }, &body).await
    }

    /// Fails if the run missed a bucket that existed at its start, because ListBuckets hides it from the source's key.
    async fn check_coverage(&self, source: &Location, report: &Report, started_ms: u64) -> CliResult {
        let buckets = self.call(source, routes::ListBuckets, &()).await?.into_iter().map(|bucket| bucket.summary);
        let is_missing =
            |bucket: &BucketSummary| bucket.created_ms < started_ms && !report.buckets.contains(&bucket.name);
        let missing: Vec<String> = buckets.filter(is_missing).map(|bucket| bucket.name).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the key of the profile {} cannot see these buckets, so they were not copied: {}; attach a policy that lets it \
             read all buckets (docs/operate/backup-schedule.md)",
            source.profile,
            missing.join(", ")
        )
        .into())
    }

    /// Sends a request to the admin API. Each call has its own connection, because a copy can take days.
    async fn call<R>(&self, source: &Location, route: R, body: &R::Body) -> Result<R::Response, Failure>
    where
        R: Route<Body: Serialize, Response: DeserializeOwned>,
    {
        let Some(url) = &self.admin_url else {
            let mut node = Client::connect(&AdminArgs::default().data_dir()?).await?;
            return Ok(node.call(route, body).await?);
        };
        let profile = local::load_profile(&source.profile)?;
        let Request { method, path, body, .. } = Request::new(route, body);
        let url = format!("{}{path}", url.trim_end_matches('/'));
        let (status, response) = send_signed(&Env::real(), &profile, method.as_str(), &url, body.to_vec()).await?;
        if status != 200 {
            let error: Value = serde_json::from_slice(&response).unwrap_or_default();
            let message = error["message"].as_str().unwrap_or("check that --admin-url names the admin port");
            return Err(format!("{method} {url} returned {status}: {message}").into());
        }
        Ok(serde_json::from_slice(&response)?)
    }
}
