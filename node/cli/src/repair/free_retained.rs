//! `trellis repair free-retained`.

use clap::Args;
use trellis_admin::routes;

use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::bytes;

/// Delete the blocks that this node has retained since a forced layout. They may be the last copies of lost objects.
///
/// A node deletes no block in a partition that it had left, but not yet handed over, when a layout was forced. `trellis status`
/// shows which nodes retain blocks. This command ends the retention in all partitions of this node, and garbage collection then
/// deletes the blocks that no object uses. Run it when no node is recovering from the forced layout, and you have restored or
/// given up the objects that `trellis repair lost` lists.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis repair lost --data /var/lib/trellis
  trellis repair free-retained --yes-lose-data --data /var/lib/trellis")]
pub(crate) struct FreeRetained {
    /// Confirm that the retained blocks may be deleted permanently.
    #[arg(long)]
    yes_lose_data: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "retained blocks may be the last copies of objects that a forced layout has lost, so nothing was changed. Check `trellis \
     repair lost`, and then repeat this command with --yes-lose-data"
)]
struct Unconfirmed;

impl FreeRetained {
    pub(super) fn run(self) -> CliResult {
        if !self.yes_lose_data {
            return Err(Unconfirmed.into());
        }
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let freed = node.send(routes::FreeRetained).await?;
            admin.print(&freed, |freed| match freed.bytes {
                0 => format!(
                    "this node has no retained blocks; `trellis status{}` names any node that has",
                    admin.options()
                ),
                size => format!(
                    "released about {} of retained blocks; garbage collection deletes those that no object uses",
                    bytes(size)
                ),
            })
        })
    }
}
