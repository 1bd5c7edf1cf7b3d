//! `trellis layout adopt`.

use clap::Args;
use trellis_admin::layout::adopt::{self, AdoptionReport};
use trellis_admin::routes;

use super::format::tolerance;
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::short_id;

const EFFECTS: &str = "\
Each object, bucket and access key gets the newest metadata that any node has.
  - Changes since the backups ARE LOST, unless a node that was not restored has them.
  - An object is unreadable if the data of its newest version is missing. It does not return to an older version.
  - Objects, keys and permissions that were deleted since the backups may reappear.
  - Retention periods and legal holds may return to their state in the backups.
  - Lifecycle rules are paused until you confirm them, because they may be outdated.
  - Requests need all replicas until the nodes have exchanged their data.";

/// Return a cluster to service after most nodes were restored from backups. Data may be lost.
///
/// Restored nodes are rejected as older copies. If too few others remain to replace them, start all nodes, and run this
/// command on any one. It keeps every data directory, and merges their contents. Without --yes-lose-data, the command
/// only shows the effects.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis layout adopt\n  trellis layout adopt --yes-lose-data\n  trellis wait")]
pub(crate) struct Adopt {
    /// Proceed although storage nodes have failed permanently. Then declare them lost with `trellis layout force`.
    #[arg(long)]
    allow_offline: bool,
    /// Adopt the directories. Without this option, the command only shows the effects.
    #[arg(long)]
    yes_lose_data: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Adopt {
    pub(super) fn run(self) -> CliResult {
        let request = adopt::Adopt { confirm: self.yes_lose_data, allow_offline: self.allow_offline };
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let report = node.call(routes::AdoptLayout, &request).await?;
            admin.print(&report, |report| format_report(report, &request, &admin.options()))
        })
    }
}

fn format_report(report: &AdoptionReport, request: &adopt::Adopt, options: &str) -> String {
    let list = |ids: &[String]| ids.iter().map(|id| short_id(id)).collect::<Vec<_>>().join(", ");
    let offline = if report.offline.is_empty() {
        String::new()
    } else {
        format!("\n  - Requests fail until these nodes return or are declared lost: {}.", list(&report.offline))
    };
    let mut effects = format!("{EFFECTS}{offline}");
    for warning in &report.warnings {
        effects.push_str("\n\n");
        effects.push_str(warning);
    }
    let version = report.version;
    let rejected = list(&report.rejected);
    if request.confirm {
        let next = if report.offline.is_empty() {
            format!("trellis wait{options}")
        } else {
            "trellis layout force --help".to_owned()
        };
        return format!("Layout {version} adopts the nodes {rejected}.\n\n{effects}\n\nNext: {next}");
    }
    let tolerance = tolerance(&report.tolerance);
    let flag = if request.allow_offline { " --allow-offline" } else { "" };
    format!(
        "Rejected as older copies: {rejected}.\n\n{effects}\n{tolerance}\nNothing has changed yet. If the current directory of \
         one of these nodes still exists, start that instead. Otherwise run:\n  trellis layout adopt{flag} --yes-lose-data{options}"
    )
}
