//! `trellis backup create`.

use std::collections::BTreeMap;

use clap::Args;
use trellis_env::Env;
use trellis_mirror::Location;
use trellis_mirror::backup::{Configuration, Source};

use super::repository::RepositoryArgs;
use super::{Outcome, RecordArgs, configuration, local};
use crate::CliResult;
use crate::mirror::{Failure, TransferArgs, block_on, format_report, require_complete};
use crate::terminal::output::{bytes, print};

/// Add a snapshot of all buckets, or of one, to a repository.
///
/// A snapshot has all versions with their attributes, K2V items and bucket settings. If the command runs on a node of the
/// source, a snapshot of all buckets also has the access keys, policies and permissions. Only changes are copied, and an
/// interrupted run continues at the next start.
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
    #[command(flatten)]
    record: RecordArgs,
    #[command(flatten)]
    transfer: TransferArgs,
}

impl Create {
    pub(super) fn run(self) -> CliResult {
        // An invalid command line must exit before a run is recorded.
        self.repository.key_file();
        let result = self.record.run(&self.source, || {
            let mut outcome = block_on(self.create())?;
            print(self.transfer.json, &outcome, || format_outcome(&outcome))?;
            // The record requires that the run has accounted for every bucket.
            outcome.report.buckets.extend_from_slice(&self.exclude);
            require_complete(outcome.report)
        });
        result.inspect_err(|_| self.record.record_failure(&self.source))
    }

    async fn create(&self) -> Result<Outcome, Failure> {
        let profile = local::load_profile(&self.source.profile)?;
        let mut source = Source {
            recording: self.record.recording(&profile),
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
        let snapshot = self
            .transfer
            .supervise(backup.create(&source), &|| backup.progress(), &|| backup.interrupt())
            .await?;
        Ok(Outcome {
            snapshot,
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
    format!("{heading}\n{}", format_report(&outcome.report, "backup"))
}
