//! The commands that need only a repository: `trellis backup snapshots`, `check` and `prune`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::pin::pin;

use clap::{Args, value_parser};
use trellis_admin::MaintenanceTask;
use trellis_env::Env;
use trellis_mirror::backup::{
    Address, Backup, CheckReport, Destination, Key, PruneReport, Repository, Retention, RunId, Summary,
};
use trellis_mirror::{Options, Profile};

use super::local;
use super::record::{TaskResult, record_by_destination, record_maintenance, warn_if_unrecorded};
use crate::CliResult;
use crate::mirror::{Failure, block_on};
use crate::terminal::output::{Exit, bytes, counted, note, print, table, utc_time};
use crate::terminal::progress::{POLL_INTERVAL, Progress, Step};

/// The retries of the reads that precede the recording of a result, which may itself be an outage.
const RECORD_RETRIES: u32 = 4;

/// Selects a repository and its key.
#[derive(Debug, Args)]
pub(super) struct RepositoryArgs {
    /// A directory that starts with `/` or `./`, or `PROFILE/BUCKET[/PREFIX]` with a profile from ~/.aws/config.
    #[arg(value_name = "REPOSITORY", value_parser = Address::parse)]
    pub(super) address: Address,
    /// The file with the key that encrypts the repository. The default is backup.key next to the node's configuration file.
    #[arg(long, value_name = "FILE", env = "TRELLIS_BACKUP_KEY_FILE")]
    pub(super) key_file: Option<PathBuf>,
}

impl RepositoryArgs {
    /// The path of the key file. Exits if there is none.
    pub(super) fn key_file(&self) -> PathBuf {
        self.key_file.clone().unwrap_or_else(local::require_key_file)
    }

    fn profile(&self) -> Result<Option<Profile>, Failure> {
        Ok(self.address.profile().map(local::load_profile).transpose()?)
    }

    pub(super) fn destination(&self) -> Result<Destination, Failure> {
        Ok(Destination::new(&Env::real(), &self.address, self.profile()?.as_ref(), Options::default())?)
    }

    /// Opens the repository for a transfer.
    pub(super) async fn start(&self, options: Options) -> Result<Backup, Failure> {
        let profile = self.profile()?;
        let key = Key::read(&self.key_file())?;
        Ok(Backup::open(Env::real(), &self.address, profile.as_ref(), key, options).await?)
    }

    /// Records the result of a prune or a check, if the backups are recorded.
    fn record(&self, task: MaintenanceTask, result: &TaskResult<'_>) {
        let recorded = block_on(async {
            let options = Options { retries: RECORD_RETRIES, ..Options::default() };
            let destination = Destination::new(&Env::real(), &self.address, self.profile()?.as_ref(), options)?;
            // The next backup records a failure if the repository cannot be opened.
            let Ok(repository) = Repository::open(destination, Key::read(&self.key_file())?).await else {
                return Ok(());
            };
            match repository.recording().await? {
                Some(recording) => record_maintenance(recording, &self.address, task, result).await,
                None if result.has_problem() => record_by_destination(&self.address, task, result).await,
                None => Ok(()),
            }
        });
        if result.has_problem() {
            warn_if_unrecorded(recorded);
        }
    }

    pub(super) async fn open(&self) -> Result<Repository, Failure> {
        Ok(Repository::open(self.destination()?, Key::read(&self.key_file())?).await?)
    }

    /// Opens the repository, and runs `work` while showing its progress.
    fn run<T>(&self, work: impl AsyncFnOnce(&Repository) -> Result<T, trellis_mirror::Error>) -> Result<T, Failure> {
        block_on(async {
            let repository = self.open().await?;
            let mut work = pin!(work(&repository));
            let mut display = Progress::new();
            loop {
                if let Ok(result) = tokio::time::timeout(POLL_INTERVAL, &mut work).await {
                    return Ok(result?);
                }
                let progress = repository.progress();
                display.show(&Step { done: progress.done, total: progress.total, unit: "files", ..Step::default() });
            }
        })
    }
}

/// List the snapshots in a repository, oldest first.
///
/// A snapshot is incomplete if its run failed to copy something. It is damaged if one of its files is missing or truncated, or
/// if a check has found one corrupt. This command reads no data; `trellis backup check --read-data 100` does.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis backup snapshots /mnt/usb/trellis --key-file backup.key")]
pub(crate) struct Snapshots {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Snapshots {
    pub(super) fn run(self) -> CliResult {
        let list = self.repository.run(async |repository| repository.snapshots_with_damage().await)?;
        print(self.json, &list, || {
            if list.snapshots.is_empty() {
                "The repository has no snapshot to restore.".to_owned()
            } else {
                format_snapshots(&list.snapshots, &list.damaged)
            }
        })?;
        if list.unfinished > 0 {
            note(format!("{} in progress or interrupted.", counted(list.unfinished, "run is", "runs are")));
        }
        for (id, cause) in &list.unreadable {
            note(format!("error: snapshot {id} is unreadable: {cause}"));
        }
        if list.unreadable.is_empty() { Ok(()) } else { Err(Exit(1).into()) }
    }
}

fn format_snapshots(snapshots: &[Summary], damaged: &BTreeSet<RunId>) -> String {
    let row = |snapshot: &Summary| {
        let state = match (snapshot.failures, damaged.contains(&snapshot.id)) {
            (0, false) => "complete",
            (0, true) => "damaged",
            (_, false) => "incomplete",
            (_, true) => "incomplete, damaged",
        };
        [
            snapshot.id.to_string(),
            utc_time(snapshot.time_ms),
            snapshot.buckets.to_string(),
            snapshot.objects.to_string(),
            bytes(snapshot.bytes),
            bytes(snapshot.added_bytes),
            state.to_owned(),
        ]
    };
    table(["ID", "TIME", "BUCKETS", "ENTRIES", "SIZE", "ADDED", "STATE"], snapshots.iter().map(row))
}

/// Check the catalogues of all snapshots, and the sizes of their data files.
///
/// Only --read-data 100 shows that the objects can be restored. The exit code is 1 if a file is found missing or corrupt, or if
/// there is no snapshot.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis backup check /mnt/usb/trellis --key-file backup.key --read-data 10")]
pub(crate) struct Check {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Also read and verify this share of the objects' data, from 0 to 100.
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = parse_percent)]
    read_data: u8,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Check {
    pub(super) fn run(self) -> CliResult {
        let report = self.repository.run(async |repository| repository.check(self.read_data).await);
        let succeeded = report.as_ref().is_ok_and(|report| report.problems.is_empty());
        let result = match &report {
            Ok(report) => TaskResult::Checked(report),
            Err(error) => TaskResult::Failed(error.to_string()),
        };
        self.repository.record(MaintenanceTask::Check, &result);
        let report = report?;
        print(self.json, &report, || self.format(&report))?;
        succeeded.then_some(()).ok_or_else(|| Exit(1).into())
    }

    fn format(&self, report: &CheckReport) -> String {
        let snapshots = counted(report.snapshots, "snapshot", "snapshots");
        let files = counted(report.files, "file", "files");
        let mut lines = vec![format!("Checked {snapshots} with {files}, and read {}.", bytes(report.bytes_read))];
        lines.extend(report.notes.iter().map(|note| format!("Note: {note}")));
        for problem in &report.problems {
            let snapshots = problem.snapshots.iter().map(|id| format!("snapshot {id}"));
            let affected: Vec<String> =
                snapshots.chain(problem.buckets.iter().map(|name| format!("bucket {name}"))).collect();
            lines.push(format!("Problem: {}", problem.detail));
            lines.extend((!affected.is_empty()).then(|| format!("  affects {}", affected.join(", "))));
        }
        let verdict = match (report.problems.is_empty(), self.read_data) {
            (true, 100) => "All files of these snapshots were read, and are intact.",
            (true, _) => "No damage was found, but only --read-data 100 verifies all of the objects' data.",
            (false, _) if report.snapshots == 0 => "Nothing can be restored.",
            (false, _) => "The repository is damaged. Check its disk, and follow the steps above.",
        };
        format!("{}\n{verdict}", lines.join("\n"))
    }
}

fn parse_percent(text: &str) -> Result<u8, &'static str> {
    let percent = text.strip_suffix('%').unwrap_or(text).parse::<u8>().ok();
    percent.filter(|percent| *percent <= 100).ok_or("expected a whole number from 0 to 100")
}

/// Delete old snapshots, and the files that no other snapshot uses.
///
/// Without --keep-daily, all snapshots are kept, and only unused files are deleted, such as those of runs that filled the destination.
/// The newest snapshot is always kept. An incomplete snapshot never displaces a complete one, and neither does a damaged one
/// displace an undamaged complete one. The oldest snapshot is kept until each rule has its number of days or months, which are
/// in UTC.
/// The exit code is 1 if a file is missing or cannot be deleted.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis backup prune /mnt/usb/trellis --key-file backup.key --keep-daily 14 --keep-monthly 12")]
pub(crate) struct Prune {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Keep the last snapshot of each of the last N days that have one.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    keep_daily: Option<u32>,
    /// Also keep the last snapshot of each of the last N months that have one.
    #[arg(long, value_name = "N", default_value_t = 0, requires = "keep_daily")]
    keep_monthly: u32,
    /// Report what would be deleted, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Prune {
    pub(super) fn run(self) -> CliResult {
        let retention = self.keep_daily.map(|daily| Retention { daily, monthly: self.keep_monthly });
        let report = self.repository.run(async |repository| Box::pin(repository.prune(retention, self.dry_run)).await);
        let succeeded = report.as_ref().is_ok_and(|report| report.problems.is_empty());
        if !self.dry_run {
            let result = match report.as_ref().map(|report| report.problems.first()) {
                Ok(None) => TaskResult::Succeeded,
                Ok(Some(problem)) => TaskResult::Failed(problem.to_string()),
                Err(error) => TaskResult::Failed(error.to_string()),
            };
            self.repository.record(MaintenanceTask::Prune, &result);
        }
        let report = report?;
        print(self.json, &report, || self.format(&report))?;
        succeeded.then_some(()).ok_or_else(|| Exit(1).into())
    }

    fn format(&self, report: &PruneReport) -> String {
        let [deleted, kept] = if self.dry_run { ["Would delete", "keep"] } else { ["Deleted", "kept"] };
        let [removed, remaining] =
            [&report.removed, &report.kept].map(|list| counted(list.len() as u64, "snapshot", "snapshots"));
        let files = counted(report.files, "file", "files");
        let size = bytes(report.bytes);
        let mut lines =
            Vec::from_iter((!report.removed.is_empty()).then(|| format_snapshots(&report.removed, &report.damaged)));
        lines.push(format!("{deleted} {removed} and {files} ({size}), and {kept} {remaining}."));
        lines.extend(report.notes.iter().map(|note| format!("Note: {note}")));
        lines.extend(report.problems.iter().map(|problem| format!("Problem: {problem}")));
        lines.join("\n")
    }
}
