//! `trellis bucket versioning` and `trellis bucket lock`.

use clap::{ArgGroup, Args, ValueEnum};
use trellis_admin::{
    Client, ClientError, DefaultRetention, NewVersioning, ObjectLock, RetentionMode, VersioningReport,
    VersioningStatus, routes,
};

use super::{path_segment, warn_about_policy};
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::confirm::confirmed;
use crate::terminal::output::{counted, note};

/// Show, enable or suspend the versioning of a bucket.
///
/// With versioning, overwriting or deleting an object keeps its previous version, and `trellis bucket restore` can make that
/// version current again. Old versions use space until a client or a lifecycle rule deletes them. Versioning can be suspended,
/// but not removed. In a cluster, a change takes about 2 seconds.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket versioning photos enable
  trellis bucket versioning photos suspend
  trellis bucket versioning photos           show the state")]
pub(crate) struct Versioning {
    /// The bucket.
    name: String,
    /// The change to make.
    action: Option<Action>,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Action {
    /// Keep every version from now on.
    Enable,
    /// Keep the existing versions, but let new writes overwrite each other.
    Suspend,
}

/// Show or enable Object Lock, or change the default retention of a bucket.
///
/// Object Lock protects versions from deletion until their retention expires. Enabling it also enables versioning, and neither
/// can be turned off afterwards. A default retention applies to versions that are written later; existing versions keep theirs.
/// The command asks for confirmation before it enables Object Lock or sets a default retention in compliance mode.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("period").requires("mode"), after_help = "\
Examples:
  trellis bucket lock backups --mode governance --days 30   enable Object Lock, and protect new versions for 30 days
  trellis bucket lock backups enable                        only enable Object Lock, so that clients can lock versions
  trellis bucket lock backups --no-default-retention        remove the default retention
  trellis bucket lock backups                               show the configuration")]
pub(crate) struct Lock {
    /// The bucket.
    name: String,
    /// Enable Object Lock. `--mode` implies this.
    #[arg(value_parser = ["enable"])]
    enable: Option<String>,
    /// Set a default retention in this mode, for `--days` or `--years`.
    #[arg(long, requires = "period", ignore_case = true)]
    mode: Option<RetentionMode>,
    /// The period of the default retention in days, from 1 to 36500.
    #[arg(long, group = "period")]
    days: Option<u32>,
    /// The period of the default retention in years, from 1 to 100.
    #[arg(long, group = "period")]
    years: Option<u32>,
    /// Remove the default retention. Object Lock stays enabled.
    #[arg(long, conflicts_with_all = ["mode", "period"])]
    no_default_retention: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Versioning {
    pub(super) fn run(self) -> CliResult {
        let Versioning { name, action, admin } = self;
        admin.with_node(async |mut node| {
            let name = path_segment(&name)?;
            let report = match action {
                None => read(&mut node, name).await?,
                Some(Action::Enable) => set_versioning(&mut node, name, VersioningStatus::Enabled).await?,
                Some(Action::Suspend) => set_versioning(&mut node, name, VersioningStatus::Suspended).await?,
            };
            warn_about_policy(name, &report.policy_warnings);
            admin.print(&report, |report| match report.state.versioning {
                Some(status) => format!("versioning of {name}: {status}"),
                None => format!("versioning of {name}: never enabled"),
            })
        })
    }
}

async fn read(node: &mut Client, bucket: &str) -> Result<VersioningReport, ClientError> {
    let report = node.send(routes::GetBucket { bucket }).await?;
    Ok(VersioningReport { state: report.versioning, policy_warnings: report.policy_warnings })
}

impl Lock {
    pub(super) fn run(self) -> CliResult {
        self.admin.with_node(async |mut node| {
            let name = path_segment(&self.name)?;
            let mut report = read(&mut node, name).await?;
            if let Some(requested) = self.requested_lock(report.state.object_lock) {
                requested.validate()?;
                self.confirm(report.state.object_lock, requested)?;
                report = set_lock(&mut node, name, requested).await?;
            }
            warn_about_policy(name, &report.policy_warnings);
            self.admin.print(&report, |report| match report.state.object_lock {
                Some(lock) => format!("Object Lock of {name}: enabled, {}", retention(lock)),
                None => format!("Object Lock of {name}: not enabled"),
            })
        })
    }

    /// The configuration that the options specify, if they change the current one.
    fn requested_lock(&self, current: Option<ObjectLock>) -> Option<ObjectLock> {
        let days = self.days;
        let years = self.years;
        let enables = self.enable.is_some() || self.mode.is_some();
        let mut requested = current.or(enables.then(ObjectLock::default))?;
        if self.mode.is_some() || self.no_default_retention {
            requested.default_retention = self.mode.map(|mode| DefaultRetention { mode, days, years });
        }
        Some(requested).filter(|requested| Some(*requested) != current)
    }

    fn confirm(&self, current: Option<ObjectLock>, requested: ObjectLock) -> CliResult {
        let name = &self.name;
        let mut warnings = Vec::new();
        if current.is_none() {
            warnings.push(format!(
                "Object Lock can never be disabled in {name}, and versioning can never be suspended there."
            ));
        }
        if let Some(retention) = requested.default_retention
            && retention.mode == RetentionMode::Compliance
        {
            warnings.push(format!(
                "In compliance mode, no client or operator can delete a new version, or shorten its retention, for {}.",
                period(retention)
            ));
        }
        if self.yes || warnings.is_empty() {
            return Ok(());
        }
        note(warnings.join("\n"));
        if confirmed("Continue?")? {
            Ok(())
        } else {
            Err("the change was not confirmed; to make it without a prompt, add --yes".into())
        }
    }
}

/// Enables or suspends versioning.
pub(crate) async fn set_versioning(
    node: &mut Client,
    bucket: &str,
    versioning: VersioningStatus,
) -> Result<VersioningReport, ClientError> {
    node.call(routes::SetVersioning { bucket }, &NewVersioning { versioning }).await
}

/// Enables Object Lock and versioning, and replaces the default retention.
pub(crate) async fn set_lock(
    node: &mut Client,
    bucket: &str,
    lock: ObjectLock,
) -> Result<VersioningReport, ClientError> {
    node.call(routes::SetObjectLock { bucket }, &lock).await
}

/// Describes the default retention.
pub(crate) fn retention(lock: ObjectLock) -> String {
    let Some(retention) = lock.default_retention else {
        return "no default retention".to_owned();
    };
    let mode = match retention.mode {
        RetentionMode::Governance => "governance",
        RetentionMode::Compliance => "compliance",
    };
    format!("default retention {} in {mode} mode", period(retention))
}

fn period(retention: DefaultRetention) -> String {
    match retention.years {
        Some(years) => counted(years.into(), "year", "years"),
        None => counted(retention.days.unwrap_or(0).into(), "day", "days"),
    }
}
