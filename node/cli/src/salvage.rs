//! `trellis salvage`.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use trellis_cluster::folder::read_name;
use trellis_env::Env;

use super::terminal::admin::AdminArgs;
use super::terminal::output::{counted, quoted};
use super::{CliResult, audit};
use trellis_server::salvage::{self, Options, Report};

/// Recover the readable data of a stopped single node whose commit log is damaged.
///
/// Without --yes, the command only reports what is lost. With --yes, it writes a new row store and keeps the damaged one beside
/// it, which needs free space for a copy of the `rows` directory. Objects whose content is lost then return an error until they
/// are overwritten or deleted. The command does not read block files, which hold the content of objects above 64 KiB.
///
/// In a cluster, replace the node instead.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis salvage --data /var/lib/trellis          report what is lost
  trellis salvage --data /var/lib/trellis --yes    recover the rest, so that the node can start")]
pub(crate) struct Salvage {
    /// Replace the damaged row store, and accept the loss.
    #[arg(long)]
    yes: bool,
    /// Salvage a node of a cluster in which no other node has intact replicas of its data.
    ///
    /// If another node has them, this can undo acknowledged writes on all nodes.
    #[arg(long)]
    no_intact_replica: bool,
    #[command(flatten)]
    node: AdminArgs,
}

impl Salvage {
    pub(crate) fn run(self) -> CliResult {
        let options = Options { replace: self.yes, no_intact_replica: self.no_intact_replica };
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        let env = runtime.block_on(async { Env::real() });
        let data_dir = node_directory(&self.node.data_dir()?);
        let mut result = salvage::run(&env, &data_dir, options);
        if self.yes {
            let lost = result.as_ref().ok().map(|report| report.lost.len());
            let details = json!({ "no_intact_replica": self.no_intact_replica, "lost": lost });
            result = audit::record_result(&data_dir, "salvage", details, result);
        }
        self.node.print(&result?, |report| self.describe(report))
    }

    fn describe(&self, report: &Report) -> String {
        let intact = format!(
            "The records of {} are intact. Block files were not read; to verify them, start the node and run `trellis \
             repair scrub --wait`.",
            counted(report.intact_objects, "object", "objects")
        );
        if report.is_intact() {
            return format!("The commit log is complete, and nothing was changed.\n{intact}");
        }
        let list = |title: String, items: &[String]| match items {
            [] => String::new(),
            items => format!("{title}:\n  {}\n\n", items.join("\n  ")),
        };
        let mut text = list("Damage to the commit log".to_owned(), &report.damage);
        text += &list(format!("Lost ({})", report.lost.len()), &report.lost);
        if report.has_unknown_changes {
            text += "The damaged part may hold other changes, which cannot be listed. Objects created by them are missing, and \
                     objects overwritten or deleted by them return to an earlier state.\n\n";
        }
        text += &format!("{intact}\n");
        if report.unreachable_objects > 0 {
            let unreachable = report.unreachable_objects;
            text += &format!("Of these objects, {unreachable} cannot be reached, because their bucket is lost.\n");
        }
        text + &match (self.yes, &report.damaged_store) {
            (false, _) => {
                "Nothing was changed. To accept the loss and recover the rest, run the command again with --yes."
                    .to_owned()
            }
            (true, None) => "The node can start again.".to_owned(),
            (true, Some(path)) => format!(
                "The node can start again. The damaged row store is kept in {}; delete it when you no longer need it.",
                quoted(path)
            ),
        }
    }
}

/// The data directory itself, or that of the only node if `trellis dev` created the directory.
fn node_directory(directory: &Path) -> PathBuf {
    let first_node = directory.join("node-1");
    if read_name(directory).is_err() && first_node.exists() && !directory.join("node-2").exists() {
        first_node
    } else {
        directory.to_owned()
    }
}
