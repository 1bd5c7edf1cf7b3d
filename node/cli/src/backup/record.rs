//! The options with which `trellis backup create` and `trellis mirror` record their runs in the source cluster.

use clap::Args;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use trellis_admin::{BackupReport, BucketSummary, Client, CompleteRun, MaintenanceTask, NewRun, check_backup_name};
use trellis_env::Env;
use trellis_mirror::backup::Recording;
use trellis_mirror::{Location, Profile, Report, send_signed};

use super::{configuration, local};
use crate::CliResult;
use crate::mirror::{Failure, block_on};
use crate::terminal::admin::{AdminArgs, seconds};
use crate::terminal::output::note;

/// The options that record a run.
#[derive(Debug, Args)]
pub(crate) struct RecordArgs {
    /// Record the run under this name in the source cluster, which then reports the age of the last complete run.
    ///
    /// The command uses the node on this machine, as `trellis status` does without options. A copy of all buckets does not count as
    /// complete if the source's key cannot see one of them.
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

/// Records the result of a prune or a check where the backup's runs are recorded, if this machine can reach that cluster.
pub(super) async fn record_maintenance(recording: Recording, task: MaintenanceTask, succeeded: bool) -> CliResult {
    let route = format!("/v1/backups/{}/maintenance", check_backup_name(&recording.name)?);
    let is_same_cluster = match recording.admin_url {
        Some(_) => {
            local::load_profile(&recording.profile).is_ok_and(|profile| profile.access_key == recording.access_key)
        }
        None => configuration::connect(&recording.access_key).await?.is_ok(),
    };
    if !is_same_cluster {
        return Err("no node of the source cluster is accessible from this machine".into());
    }
    let source = Location {
        profile: recording.profile,
        bucket: None,
    };
    let arguments = RecordArgs {
        record: Some(recording.name),
        max_age: None,
        admin_url: recording.admin_url,
    };
    let body = json!({ "task": task, "succeeded": succeeded });
    arguments.call(&source, &route, Some(body)).await
}

/// Warns if the recording of a failure has failed too.
pub(super) fn warn_if_unrecorded(recording: CliResult) {
    if let Err(error) = recording {
        note(format!(
            "warning: `trellis status` will not report this failure: {error}"
        ));
    }
}

impl RecordArgs {
    /// Where the run with this source is recorded, if it is.
    pub(super) fn recording(&self, source: &Profile) -> Option<Recording> {
        Some(Recording {
            name: self.record.clone()?,
            profile: source.name.clone(),
            access_key: source.access_key.clone(),
            admin_url: self.admin_url.clone(),
        })
    }

    /// Runs `copy`, and records its start and its success. The copy runs even if it cannot be recorded.
    pub(crate) fn run(&self, source: &Location, copy: impl FnOnce() -> Result<Report, Failure>) -> CliResult {
        let Some(name) = &self.record else {
            return copy().map(drop);
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let record = runtime.block_on(self.record_start(source, name));
        if let Err(error) = &record {
            note(format!("warning: cannot record the start of the run: {error}"));
        }
        let report = copy()?;
        let error = |cause: Failure| format!("the run is not recorded as complete: {cause}");
        let started_ms = record.map_err(error)?.last_started_ms;
        if source.bucket.is_none() {
            runtime
                .block_on(self.check_coverage(source, &report, started_ms))
                .map_err(error)?;
        }
        let (route, run) = (
            format!("/v1/backups/{name}/complete"),
            json!(CompleteRun { started_ms }),
        );
        let _: BackupReport = runtime.block_on(self.call(source, &route, Some(run))).map_err(error)?;
        Ok(())
    }

    async fn record_start(&self, source: &Location, name: &str) -> Result<BackupReport, Failure> {
        let route = format!("/v1/backups/{name}/start");
        let run = json!(NewRun {
            max_age_s: self.max_age
        });
        self.call(source, &route, Some(run)).await
    }

    /// Records that `trellis backup create` has failed. The cause can be the loss of the whole repository, which must not
    /// wait until the last complete run is old.
    pub(super) fn record_failure(&self, source: &Location) {
        let Some(name) = &self.record else { return };
        let route = format!("/v1/backups/{name}/maintenance");
        let body = json!({ "task": MaintenanceTask::Create, "succeeded": false });
        warn_if_unrecorded(block_on(self.call(source, &route, Some(body))));
    }

    /// Fails if the run missed a bucket that existed at its start, because ListBuckets hides it from the source's key.
    async fn check_coverage(&self, source: &Location, report: &Report, started_ms: u64) -> CliResult {
        let buckets: Vec<BucketSummary> = self.call(source, "/v1/buckets", None).await?;
        let is_missing =
            |bucket: &BucketSummary| bucket.created_ms < started_ms && !report.buckets.contains(&bucket.name);
        let missing: Vec<String> = buckets
            .into_iter()
            .filter(is_missing)
            .map(|bucket| bucket.name)
            .collect();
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

    /// Sends a POST with this body to the admin API, or a GET if there is none. Each call has its own connection, because a
    /// copy can take days.
    async fn call<T: DeserializeOwned>(
        &self,
        source: &Location,
        route: &str,
        body: Option<Value>,
    ) -> Result<T, Failure> {
        let Some(url) = &self.admin_url else {
            let mut node = Client::connect(&AdminArgs::default().data_dir()?).await?;
            return Ok(match &body {
                Some(body) => node.post(route, body).await?,
                None => node.get(route).await?,
            });
        };
        let (profile, url) = (
            local::load_profile(&source.profile)?,
            format!("{}{route}", url.trim_end_matches('/')),
        );
        let (method, body) = body.map_or(("GET", Vec::new()), |body| ("POST", body.to_string().into_bytes()));
        let (status, response) = send_signed(&Env::real(), &profile, method, &url, body).await?;
        if status != 200 {
            let error: Value = serde_json::from_slice(&response).unwrap_or_default();
            let message = error["message"]
                .as_str()
                .unwrap_or("check that --admin-url names the admin port");
            return Err(format!("{method} {url} returned {status}: {message}").into());
        }
        Ok(serde_json::from_slice(&response)?)
    }
}
