//! `trellis backup`.

mod configuration;
mod create;
mod credentials_file;
mod destinations;
mod init;
pub(crate) mod keys;
mod local;
mod ls;
mod nightly;
mod private_file;
mod record;
mod repository;
mod restore;
mod temporary_key;
mod this_node;

use clap::Subcommand;
use serde::Serialize;
use serde_json::json;
use trellis_admin::{BackupReport, check_backup_name, routes};
use trellis_mirror::Report;
use trellis_mirror::backup::Summary;

use super::CliResult;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{format_duration, table, utc_time};
pub(super) use destinations::warn_of_stopping_backups;
pub(super) use record::RecordArgs;
pub(super) use temporary_key::is_temporary_key;

/// Create, restore and manage encrypted snapshots.
///
/// On a node, the commands fall back to the key file and the profiles that `trellis backup init --nightly` has written.
#[derive(Debug, Subcommand)]
pub(super) enum Backup {
    Init(init::Init),
    Create(create::Create),
    Snapshots(repository::Snapshots),
    Ls(ls::Ls),
    Restore(restore::Restore),
    Check(repository::Check),
    Prune(repository::Prune),
    Stop(nightly::Stop),
    /// List the backups that --record has recorded, with the start of their last run and of their last complete run.
    #[command(after_help = "Example:\n  trellis backup list")]
    List {
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Remove the record of a backup that no longer runs, which ends its alerts. No data is deleted.
    ///
    /// To end a nightly backup, run `trellis backup stop` on its node instead.
    #[command(after_help = "Example:\n  trellis backup forget offsite")]
    Forget {
        /// The name of the backup.
        #[arg(value_parser = check_backup_name)]
        name: String,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

impl Backup {
    pub(super) fn run(self) -> CliResult {
        match self {
            Backup::Init(init) => init.run(),
            Backup::Create(create) => create.run(),
            Backup::Snapshots(snapshots) => snapshots.run(),
            Backup::Ls(ls) => ls.run(),
            Backup::Restore(restore) => restore.run(),
            Backup::Check(check) => check.run(),
            Backup::Prune(prune) => prune.run(),
            Backup::Stop(stop) => stop.run(),

            Backup::List { admin } => admin.with_node(async |mut node| {
                let backups = node.send(routes::ListBackups).await?;
                admin.print(&backups, |backups| format_list(backups))
            }),
            Backup::Forget { name, admin } => admin.with_node(async |mut node| {
                node.send(routes::ForgetBackup { backup: &name }).await?;
                admin.print(&json!({ "name": name }), |_| format!("Removed the record of the backup {name}."))
            }),
        }
    }
}

fn format_list(backups: &[BackupReport]) -> String {
    if backups.is_empty() {
        return "No backup is recorded. See docs/operate/backup.md to set one up.".to_owned();
    }
    let row = |backup: &BackupReport| {
        let absence = backup.failed_task().map_or("never", |_| "failed");
        let complete = backup.complete_as_of_ms.map_or_else(|| absence.to_owned(), utc_time);
        let max_age = backup.failed_task().map_or_else(|| format_duration(backup.max_age_s), |_| String::new());
        let destination = backup.destination.clone().unwrap_or_default();
        [backup.name.clone(), utc_time(backup.last_started_ms), complete, max_age, destination]
    };
    table(["NAME", "LAST RUN", "LAST COMPLETE RUN", "MAX AGE", "DESTINATION"], backups.iter().map(row))
}

/// The JSON output of `create` and `restore`.
#[derive(Serialize)]
struct Outcome {
    /// `None` if the run stopped before it had written its snapshot.
    snapshot: Option<Summary>,
    /// Only a recorded `create` has a check.
    check: Option<create::CheckOutcome>,
    #[serde(flatten)]
    report: Report,
}
