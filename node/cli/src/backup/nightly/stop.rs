//! `trellis backup stop`.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use trellis_admin::routes;
use trellis_mirror::backup::Address;

use super::unit::{self, Unit};
use super::{RECORD, nightly_records};
use crate::CliResult;
use crate::backup::destinations::Records;
use crate::backup::local;
use crate::backup::record::destination_of;
use crate::mirror::{Failure, block_on};
use crate::terminal::output::{note, print};

/// End this node's nightly backup to a repository, and remove it from the status.
///
/// The command disables the timer, and interrupts any run. The snapshots, the key file and the profiles stay, and the
/// repository need not be accessible. Without systemd, also remove the line from the crontab.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis backup stop /mnt/usb/trellis")]
pub(crate) struct Stop {
    /// The repository, as it was given to `trellis backup init --nightly`.
    #[arg(value_name = "REPOSITORY", value_parser = Address::parse)]
    address: Address,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Report {
    /// The timer that was disabled; `None` if the repository had none.
    timer: Option<String>,
    /// The names of the removed records.
    records: Vec<String>,
}

impl Stop {
    pub(in crate::backup) fn run(self) -> CliResult {
        let destination = destination_of(&self.address);
        let address = match &self.address {
            Address::Directory(_) => Address::Directory(PathBuf::from(&destination)),
            Address::Bucket { .. } => self.address.clone(),
        };
        let report = block_on(stop(&address, &destination))?;
        print(self.json, &report, || {
            let schedule = match &report.timer {
                Some(timer) => format!("Disabled {timer}."),
                None => "No timer runs this backup. If cron does, remove its line from the crontab.".to_owned(),
            };
            let removed = |name| format!("\nRemoved the backup {name} from the status.");
            let records: String = report.records.iter().map(removed).collect();
            format!("{schedule}{records}\nThe snapshots in {destination} are kept, and need the key file.")
        })
    }
}

async fn stop(address: &Address, destination: &str) -> Result<Report, Failure> {
    let unit = if unit::is_managed()? { Unit::find(address)? } else { None };
    // The run must end first, because it would record its interruption.
    if let Some(unit) = &unit {
        unit.stop()?;
    }
    let timer = unit.as_ref().map(Unit::timer);
    let records = remove_records(destination, timer.is_some()).await;
    let records = records.map_err(|error| match &timer {
        Some(timer) => format!("{timer} is disabled, but the status still lists the backup: {error}").into(),
        None => error,
    })?;
    Ok(Report { timer, records })
}

async fn remove_records(destination: &str, had_timer: bool) -> Result<Vec<String>, Failure> {
    let mut node = local::connect().await?;
    let records = Records::read(&mut node).await?;
    let matching = nightly_records(&records).filter(|record| record.writes_to(destination));
    let names: Vec<String> = matching.map(|record| record.name.clone()).collect();
    for name in &names {
        node.send(routes::ForgetBackup { backup: name }).await?;
    }
    if names.is_empty() && records.get(RECORD).is_some_and(|record| record.destination.is_none()) {
        // It can be the record of another node, whose failures must stay visible.
        note(format!(
            "The backup {RECORD} has not recorded its destination. If it is this one, run `trellis backup forget {RECORD}`."
        ));
    }
    if names.is_empty() && !had_timer {
        return Err(format!(
            "this node has no nightly backup to {destination}; `trellis status` shows the destination and the node of each backup"
        )
        .into());
    }
    Ok(names)
}
