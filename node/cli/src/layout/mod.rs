//! `trellis layout`.

mod adopt;
mod disks;
mod force;
mod format;
pub(super) mod healing;
mod offline;
pub(super) mod show;
mod steps;

use clap::{Args, Subcommand};
use trellis_admin::routes;

use super::CliResult;
use super::terminal::admin::AdminArgs;
use adopt::Adopt;
use force::Force;
use healing::Hold;
use steps::{Apply, Assign, Config, Preview, Remove, Revert};

pub(super) use format::share_changes;
pub(super) use steps::{print_effects, stage};

/// Show and change the layout, which assigns partitions to nodes.
///
/// Changes are first staged on the queried node only, so stage and apply them on the same node. `preview` shows
/// their effects. `apply` commits the new layout, and data is then migrated while clients keep working.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Example: add a node that runs with the cluster's secret and [initial_layout]
  trellis node list                                 check that the node is listed
  trellis layout assign 0123abcd --zone attic --capacity 2TB
  trellis layout preview
  trellis layout apply
  trellis layout history                            follow the migration")]
pub(super) enum Layout {
    Show(Show),
    Assign(Assign),
    Remove(Remove),
    Config(Config),
    Preview(Preview),
    Apply(Apply),
    Revert(Revert),
    History(History),
    Hold(Hold),
    Force(Force),
    Adopt(Adopt),
}

/// Show the current layout, the staged changes, and the nodes without a role.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis layout show --data /var/lib/trellis")]
pub(super) struct Show {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Show all layouts and the progress of the data migration.
///
/// A layout stays active for a partition until enough of that partition's replicas in a newer layout are synced.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis layout history --json | jq '.versions[0]'")]
pub(super) struct History {
    #[command(flatten)]
    admin: AdminArgs,
}

impl Layout {
    pub(super) fn run(self) -> CliResult {
        match self {
            Layout::Show(Show { admin }) => admin.with_node(async |mut node| {
                let layout = node.send(routes::GetLayout).await?;
                admin.print(&layout, |layout| show::layout(layout, &admin.options()))
            }),
            Layout::History(History { admin }) => admin.with_node(async |mut node| {
                let history = node.send(routes::GetLayoutHistory).await?;
                let layout = node.send(routes::GetLayout).await?;
                admin.print(&history, |history| show::history(history, &layout, &admin.options()))
            }),
            Layout::Assign(command) => command.run(),
            Layout::Remove(command) => command.run(),
            Layout::Config(command) => command.run(),
            Layout::Preview(command) => command.run(),
            Layout::Apply(command) => command.run(),
            Layout::Revert(command) => command.run(),
            Layout::Hold(command) => command.run(),
            Layout::Force(command) => command.run(),
            Layout::Adopt(command) => command.run(),
        }
    }
}
