//! `trellis backup create`.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;
use trellis_env::{Env, units};
use trellis_mirror::Location;
use trellis_mirror::backup::{CheckReport, Configuration, Source};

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
/// With --record, the run first reads a thirtieth of the repository, and copies damaged objects again. Damage does not change
/// the exit code.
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
        let run = self
            .record
            .start(&self.source, destination_of(&self.repository.address));
        let report = block_on(self.create(&run)).and_then(|mut outcome| {
            match &outcome.check {
                Some(CheckOutcome::Report(report)) => run.record_check(&TaskResult::of_check(report)),
                Some(CheckOutcome::Error { error }) => run.record_check(&TaskResult::Failed(error.clone())),
                None => {}
            }
            print(self.transfer.json, &outcome, || format_outcome(&outcome))?;
            // The record requires that the run has accounted for every bucket.
            outcome.report.buckets.extend_from_slice(&self.exclude);
            Ok(outcome.report)
        });
        run.finish(report)
    }

    async fn create(&self, run: &Run<'_>) -> Result<Outcome, Failure> {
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
            backup.fail(format!(
                "cannot export the access keys, policies and permissions: {error}"
            ));
        }
        let work = async {
            let sample = match source.recording {
                Some(_) => Some(backup.check_sample(self.check_limit).await),
                None => None,
            };
            (sample, backup.create(&source).await)
        };
        let (sample, snapshot) = self
            .transfer
            .supervise(work, &|| backup.progress(), &|| backup.interrupt())
            .await?;
        // A snapshot uses no file that the check has reported, but an incomplete one may lack the damaged objects.
        let is_complete = snapshot.as_ref().is_some_and(|snapshot| snapshot.failures == 0);
        let check = sample.and_then(|sample| match sample {
            Ok(mut report) => {
                report.newest_is_whole |= is_complete;
                Some(CheckOutcome::Report(report))
            }
            // The check has ended for the same reason as the run, such as an interruption.
            Err(_) if snapshot.is_none() => None,
            Err(error) => Some(CheckOutcome::Error {
                error: error.to_string(),
            }),
        });
        Ok(Outcome {
            snapshot,
            check,
            report: backup.report(),
        })
    }
}

fn format_outcome(outcome: &Outcome) -> String {
    let heading = match &outcome.snapshot {
        Some(snapshot) => format!(
            "Snapshot {} holds {}, and added {} to the repository.",
            snapshot.id,
            bytes(snapshot.bytes),
            bytes(snapshot.added_bytes)
        ),
        None => "No snapshot was created.".to_owned(),
    };
    let mut lines = outcome.check.as_ref().map(format_check).unwrap_or_default();
    lines.extend([heading, format_report(&outcome.report, "backup")]);
    lines.join("\n")
}

fn format_check(check: &CheckOutcome) -> Vec<String> {
    let report = match check {
        CheckOutcome::Report(report) => report,
        CheckOutcome::Error { error } => return vec![format!("Warning: cannot check the repository: {error}")],
    };
    let mut lines = vec![format!(
        "Checked the repository, and read {}.",
        bytes(report.bytes_read)
    )];
    lines.extend(report.notes.iter().map(|note| format!("Note: {note}")));
    if let Some(damage) = report.damage() {
        let state = match report.newest_is_whole {
            true => "Note: the newest snapshot is intact, but earlier ones are damaged",
            false => "Warning: the repository is damaged",
        };
        lines.push(format!(
            "{state}: {damage}. Check its disk; `trellis backup check` lists the affected snapshots."
        ));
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
