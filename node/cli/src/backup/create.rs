//! `trellis backup create`.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;
use trellis_env::{Env, units};
use trellis_mirror::Location;
use trellis_mirror::backup::{CheckReport, Configuration, Damage, Source};

use super::record::{Run, TaskResult, destination_of};
use super::repository::RepositoryArgs;
use super::{Outcome, RecordArgs, configuration, local};
use crate::CliResult;
use crate::mirror::{Failure, TransferArgs, block_on, format_report};
use crate::terminal::output::{bytes, print};

/// Add a snapshot of all buckets, or of one, to a repository.
///
/// A snapshot has all versions with their attributes, K2V items and bucket settings. If the command runs on a node of the
/// source, a snapshot of all buckets also has the access keys, policies and permissions. Only changes are copied, and an
/// interrupted run continues at the next start.
///
/// With --record, the run first reads a thirtieth of the repository. If it finds new damage, it also reads the newest snapshot,
/// up to --check-limit, and copies the damaged objects again. Damage does not change the exit code.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis backup create cluster /mnt/usb/trellis
  trellis backup create cluster /mnt/usb/trellis --record weekly --max-age 8d
  trellis backup create cluster offsite/backups --key-file backup.key --exclude cache --rate-limit 10Mbit/s

Exit codes:
  0  the snapshot is complete, apart from accepted losses
  1  something failed, or the run was interrupted
  2  invalid command line
  3  nothing failed, but a loss was not accepted")]
pub(crate) struct Create {
    /// The profile of the source in ~/.aws/config or in the node's backup.conf, optionally followed by a slash and a bucket.
    #[arg(value_name = "SOURCE", value_parser = Location::parse)]
    source: Location,
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Omit the contents of this bucket. Can be repeated.
    #[arg(long, value_name = "BUCKET")]
    exclude: Vec<String>,
    /// Read at most this much data to check the repository, such as 2GiB. The default is 256MiB for a bucket, and no limit
    /// for a directory.
    #[arg(long, value_name = "SIZE", requires = "record", value_parser = parse_check_limit)]
    check_limit: Option<u64>,
    #[command(flatten)]
    record: RecordArgs,
    #[command(flatten)]
    transfer: TransferArgs,
}

/// A pack has up to 8 MiB of data, so a smaller limit would exclude it from every check.
fn parse_check_limit(text: &str) -> Result<u64, String> {
    match units::parse_size(text).map_err(|error| error.to_string())? {
        1..10_000_000 => {
            Err("expected at least 10MB, which fits any pack, or 0 to check only the sizes of files".to_owned())
        }
        limit => Ok(limit),
    }
}

/// The result of the check that precedes a recorded run.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum CheckOutcome {
    Report(CheckReport),
    Error { error: String },
}

impl Create {
    pub(super) fn run(self) -> CliResult {
        // An invalid command line must exit before a run is recorded.
        self.repository.key_file();
        let run = self.record.start(&self.source, destination_of(&self.repository.address));
        let earlier = run.recorded_damage();
        let report = block_on(self.create(&run, earlier)).and_then(|(mut outcome, subject)| {
            match &outcome.check {
                Some(CheckOutcome::Report(report)) => run.record_check(&TaskResult::Checked(report)),
                Some(CheckOutcome::Error { error }) => run.record_check(&TaskResult::Failed(error.clone())),
                None => {}
            }
            print(self.transfer.json, &outcome, || format_outcome(&outcome, subject, earlier))?;
            // The record requires that the run has accounted for every bucket.
            outcome.report.buckets.extend_from_slice(&self.exclude);
            Ok(outcome.report)
        });
        run.finish(report)
    }

    /// Returns the outcome, and the noun for what the run can vouch for.
    async fn create(&self, run: &Run<'_>, earlier: Damage) -> Result<(Outcome, &'static str), Failure> {
        let profile = local::load_profile(&self.source.profile)?;
        let mut source = Source {
            recording: run.recording(&profile),
            profile,
            bucket: self.source.bucket.clone(),
            excluded: self.exclude.clone(),
            known_buckets: Vec::new(),
            paused_buckets: Vec::new(),
            configuration: Configuration::new(),
            roles: BTreeMap::new(),
            started_ms: Env::real().clock.wall_us() / 1000,
        };
        let backup = self.repository.start(self.transfer.options()?).await?;
        if source.bucket.is_none()
            && let Err(error) = configuration::export(&backup, &mut source).await
        {
            backup.fail(format!("cannot export the access keys, policies and permissions: {error}"));
        }
        if source.bucket.is_none() && source.known_buckets.is_empty() {
            source.known_buckets = run.remote_buckets().await;
        }
        let work = async {
            if source.recording.is_none() {
                return (None, backup.create(&source).await);
            }
            let (sample, snapshot) = backup.check_and_create(&source, self.check_limit, earlier).await;
            (Some(sample), snapshot)
        };
        let (sample, snapshot) = self.transfer.supervise(work, &|| backup.progress(), &|| backup.interrupt()).await?;
        let check = sample.and_then(|sample| match sample {
            Ok(report) => Some(CheckOutcome::Report(report)),
            // The check has ended for the same reason as the run, such as an interruption.
            Err(_) if snapshot.is_none() => None,
            Err(error) => Some(CheckOutcome::Error { error: error.to_string() }),
        });
        let report = backup.report();
        // Only a node of the source knows the buckets that ListBuckets hides.
        let subject = if report.complete && source.bucket.is_none() && source.known_buckets.is_empty() {
            "backup of the buckets that the profile's key can list"
        } else {
            "backup"
        };
        Ok((Outcome { snapshot, check, report }, subject))
    }
}

fn format_outcome(outcome: &Outcome, subject: &str, earlier: Damage) -> String {
    let heading = match &outcome.snapshot {
        Some(snapshot) => format!(
            "Snapshot {} holds {}, and added {} to the repository.",
            snapshot.id,
            bytes(snapshot.bytes),
            bytes(snapshot.added_bytes)
        ),
        None => "No snapshot was created.".to_owned(),
    };
    let mut lines = Vec::from_iter(outcome.check.iter().flat_map(|check| format_check(check, earlier)));
    lines.push(heading);
    let counts = &outcome.report.counts;
    let has_reused = outcome.snapshot.is_some() && counts.unchanged + counts.updated > 0;
    let is_verified = matches!(&outcome.check, Some(CheckOutcome::Report(report)) if report.newest_is_whole);
    if has_reused && !is_verified {
        let limit = "It shares data with earlier runs, which `trellis backup check --read-data 100` verifies.";
        lines.push(limit.to_owned());
    }
    lines.push(format_report(&outcome.report, subject));
    lines.join("\n")
}

fn format_check(check: &CheckOutcome, earlier: Damage) -> Vec<String> {
    let report = match check {
        CheckOutcome::Report(report) => report,
        CheckOutcome::Error { error } => return vec![format!("Warning: cannot check the repository: {error}")],
    };
    let mut lines = vec![format!("Checked the repository, and read {}.", bytes(report.bytes_read))];
    lines.extend(report.notes.iter().map(|note| format!("Note: {note}")));
    let damage = report.damage();
    if report.is_newest_in_doubt(earlier) {
        let cause = damage.map_or_else(|| ", according to an earlier check".to_owned(), |damage| format!(": {damage}"));
        lines.push(format!(
            "Warning: the repository is damaged{cause}. The newest snapshot may be affected. Check the disk, and run `trellis \
             backup check --read-data 100`."
        ));
    } else if let Some(damage) = damage {
        lines.push(format!(
            "Note: older snapshots are damaged: {damage}. Check the disk; `trellis backup snapshots` shows which are affected."
        ));
        if report.newest_is_whole {
            lines.push("The newest snapshot has only data that this run has verified or copied.".to_owned());
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_limit_fits_a_pack_or_is_zero() {
        let limits = ["0", "8MiB", "10MB"].map(|text| parse_check_limit(text).ok());
        assert_eq!(limits, [Some(0), None, Some(10_000_000)]);
    }
}
