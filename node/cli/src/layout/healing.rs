//! `trellis layout config --heal-after` and `trellis layout hold`, which control automatic re-replication.

use clap::Args;
use trellis_admin::{HealingChange, HealingReport, NewHealingPeriod, NewHold, PendingHealing, routes};

use crate::CliResult;
use crate::names::Names;
use crate::terminal::admin::{AdminArgs, seconds};
use crate::terminal::output::format_duration;

/// With a shorter period, a reboot or an update may be enough to start a migration.
const PERIOD_ADVISED_MIN_S: u64 = 3600;

/// A duration in seconds, or `None` for `off`.
#[derive(Debug, Clone, Copy)]
pub(super) struct DurationOrOff(Option<u64>);

pub(super) fn parse_duration_or_off(text: &str) -> Result<DurationOrOff, String> {
    match text {
        "off" => Ok(DurationOrOff(None)),
        _ => seconds(text).map(|seconds| DurationOrOff(Some(seconds))).map_err(|error| format!("{error}, or off")),
    }
}

/// Suspend automatic re-replication, for example before maintenance.
///
/// The hold applies to the whole cluster at once, replaces any earlier hold, and expires automatically. Offline time
/// still counts during a hold, so a node that is still offline afterwards can be left out immediately. Layouts that you
/// apply yourself are not affected.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis layout hold 3d
  trellis layout hold off       end the hold now")]
pub(crate) struct Hold {
    /// The duration, such as 12h or 3d, or `off`.
    #[arg(value_name = "DURATION|off", value_parser = parse_duration_or_off)]
    duration: DurationOrOff,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Hold {
    pub(super) fn run(self) -> CliResult {
        let admin = self.admin;
        let duration_s = self.duration.0.unwrap_or(0);
        admin.with_node(async |mut node| {
            let healing = node.call(routes::HoldHealing, &NewHold { duration_s }).await?;
            admin.print(&healing, confirmation)
        })
    }
}

pub(super) fn set_period(admin: &AdminArgs, DurationOrOff(after_s): DurationOrOff) -> CliResult {
    admin.with_node(async |mut node| {
        let healing = node.call(routes::SetHealing, &NewHealingPeriod { after_s }).await?;
        admin.print(&healing, |healing| match after_s {
            Some(..PERIOD_ADVISED_MIN_S) => format!(
                "{}\nwarning: with so short a period, a reboot can start a migration; 24h is recommended",
                confirmation(healing)
            ),
            Some(_) | None => confirmation(healing),
        })
    })
}

fn confirmation(healing: &HealingReport) -> String {
    let warning = healing.warning.iter().map(|warning| format!("\nwarning: {warning}"));
    format!("Automatic re-replication is {}.{}", settings(healing), warning.collect::<String>())
}

fn settings(healing: &HealingReport) -> String {
    let period = healing.after_s.map_or_else(
        || "off".to_owned(),
        |after_s| format!("on for nodes that are offline for {}", format_duration(after_s)),
    );
    match healing.hold_left_s {
        Some(left_s) => format!("{period}, with a hold for another {}", format_duration(left_s)),
        None => period,
    }
}

/// The lines of `trellis status`. There are none while automatic re-replication is off.
pub(crate) fn status_lines(healing: &HealingReport, names: &Names<'_>) -> String {
    if healing.after_s.is_none() {
        return String::new();
    }
    let pending = healing.pending.iter().map(|pending| describe(pending, names));
    let details = healing.warning.iter().cloned().chain(pending);
    let details: String = details.map(|line| format!("\n         - {line}")).collect();
    format!("\nhealing  {}{details}", settings(healing))
}

fn describe(pending: &PendingHealing, names: &Names<'_>) -> String {
    let node = names.with_id(&pending.id);
    let change = match pending.change {
        HealingChange::LeaveOut => "left out",
        HealingChange::Readmit => "readmitted",
    };
    match (&pending.blocked, pending.seconds_left) {
        (Some(blocked), _) => format!("{node} cannot be {change} ({} guard): {}", blocked.guard, blocked.reason),
        (None, 0) => format!("{node} is about to be {change}"),
        (None, left_s) => format!("{node} will be {change} in {}", format_duration(left_s)),
    }
}
