//! `trellis backup init`.

use std::path::Path;

use clap::Args;
use trellis_mirror::backup::{Address, InitReport, Repository};

use super::nightly;
use super::repository::RepositoryArgs;
use crate::CliResult;
use crate::mirror::block_on;
use crate::terminal::output::{print, print_verbatim, quoted};

/// Create a repository for snapshots, and its key unless the key file exists.
///
/// No other command creates a repository, so a disk that is not mounted causes an error.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis backup init /mnt/usb/trellis --nightly
  trellis backup init offsite/backups --key-file backup.key")]
pub(crate) struct Init {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Also set up a nightly backup of this node's cluster to the repository.
    ///
    /// The command creates a read-only access key, writes backup.conf and backup.key next to the node's configuration file,
    /// gives them and the repository to the node's user, and enables trellis-snapshot.timer. Without systemd, it prints a line
    /// for cron. It replaces no key file, profile, policy or drop-in, so you can run it again. Run it with another repository to
    /// add a destination, which gets its own timer and its own line in the status.
    #[arg(long)]
    nightly: bool,
    /// Do not ask for confirmation before scheduling prunes of existing snapshots.
    #[arg(long, requires = "nightly")]
    yes: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Init {
    pub(super) fn run(self) -> CliResult {
        let address = &self.repository.address;
        if self.nightly {
            let report = block_on(nightly::set_up(address, self.repository.key_file.as_deref(), self.yes))?;
            if self.json || report.cron.is_none() {
                return print(self.json, &report, || report.to_string());
            }
            // The line for the crontab must not be wrapped.
            print_verbatim(report);
            return Ok(());
        }
        let key_file = self.repository.key_file();
        let report = block_on(async { Ok(Repository::init(self.repository.destination()?, &key_file).await?) })?;
        print(self.json, &report, || {
            let notes: String = report.notes.iter().map(|note| format!("\nNote: {note}")).collect();
            format!(
                "{}\nKeep a copy of the key away from this machine: nothing can be restored without it.{notes}",
                summary(address, &report, &key_file)
            )
        })
    }
}

/// Describes a repository and its key.
pub(super) fn summary(address: &Address, report: &InitReport, key_file: &Path) -> String {
    let state = if report.created { "was created" } else { "already exists" };
    let key = if report.key_created { "new key" } else { "key" };
    format!("The repository {address} {state}. Its {key} is in {}.", quoted(key_file))
}
