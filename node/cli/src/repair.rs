//! `trellis repair`.

mod free_retained;
mod import_blocks;
mod lost;
mod wait;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;
use trellis_admin::{DiscardVersion, Request, routes};
use trellis_cluster::Job;
use trellis_cluster::folder::NodeDirectory;
use trellis_storage::{AllowedLoss, declare_block_directory_lost};

use super::terminal::admin::AdminArgs;
use super::terminal::output::quoted;
use super::{CliResult, audit};

/// Check and repair this node's data now. These checks also run automatically on a schedule.
#[derive(Debug, Subcommand)]
pub(super) enum Repair {
    Compare(Compare),
    Scrub(Scrub),
    Lost(lost::LostList),
    Reconcile(Reconcile),
    FreeRetained(free_retained::FreeRetained),
    Discard(Discard),
    ImportBlocks(import_blocks::ImportBlocks),
    ReplaceFolder(ReplaceFolder),
}

/// Compare this node's data with the other replicas, and copy any missing data (anti-entropy repair).
///
/// It checks that block files exist, but only `trellis repair scrub` reads them.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  trellis repair compare --wait --data /var/lib/trellis\n  trellis status --data /var/lib/trellis"
)]
pub(super) struct Compare {
    #[command(flatten)]
    options: RunOptions,
}

/// Verify every block of this node against its hash, at full speed, and replace corrupt blocks from other replicas.
///
/// The scrub then rewrites the node's commit log and index, which erases deleted objects from them. With `--wait`, the command
/// also fails if that cannot finish, for example on a full disk.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  trellis repair scrub --wait --data /var/lib/trellis\n  trellis status --data /var/lib/trellis"
)]
pub(super) struct Scrub {
    #[command(flatten)]
    options: RunOptions,
}

/// Reconcile the buckets with the data that survived a forced layout, and check this node's objects for lost data.
///
/// Every node does this automatically after a forced layout, or at its first start if the layout was forced with an earlier
/// version. Automatic deletion on this node is paused until the buckets are reconciled.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  trellis repair reconcile --data /var/lib/trellis\n  trellis status --data /var/lib/trellis"
)]
pub(super) struct Reconcile {
    #[command(flatten)]
    admin: AdminArgs,
}

impl Reconcile {
    fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            node.send(routes::StartReconcile).await?;
            admin.print(&StartedOutput { begun: "reconcile" }, |_| {
                format!("started; `trellis status{}` shows the progress", admin.options())
            })
        })
    }
}

/// Permanently remove a version whose metadata is lost on its only replica, whatever its lock was.
///
/// Such a version cannot be read, and listings that cover it fail. `trellis status` names it. In a bucket with Object Lock, no S3
/// request can delete it, because its lock is unknown. The command rejects every version whose metadata is intact.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis repair discard photos cat.jpg --version-id 00065b1f3c2a9d4e7c1d20f5a3b8e691")]
pub(super) struct Discard {
    /// The name of the bucket.
    bucket: String,
    /// The object key.
    key: String,
    /// The version ID, or `null` for the null version.
    #[arg(long, value_name = "ID")]
    version_id: String,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Discard {
    fn run(self) -> CliResult {
        let admin = self.admin;
        let bucket = self.bucket;
        let key = self.key;
        let version_id = self.version_id;
        let request = DiscardVersion { bucket, key, version_id };
        admin.with_node(async |mut node| {
            node.call(routes::DiscardLostVersion, &request).await?;
            admin.print(&request, |request| {
                format!("discarded version {} of s3://{}/{}", request.version_id, request.bucket, request.key)
            })
        })
    }
}

#[derive(Debug, Args)]
struct RunOptions {
    /// Wait until the repair has finished, and show its progress. Interrupting the command does not stop the repair.
    ///
    /// The command fails if any data of this node stays unread, missing or corrupt.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Declare a block directory and all its blocks lost, so that the node can start without it. The node must be stopped.
///
/// After the next start, the blocks are copied again from the other nodes; with a replication factor of 1, they are
/// lost permanently. An empty directory at the same path is used as a new block directory. If you do not provide one,
/// remove the path from the configuration.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis repair replace-folder /mnt/a/blocks --data /var/lib/trellis")]
pub(super) struct ReplaceFolder {
    /// The block directory, as it appears in the configuration.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Proceed even if the directory contains blocks or cannot be read. This node loses the blocks.
    #[arg(long)]
    lost: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl ReplaceFolder {
    fn run(&self) -> CliResult {
        let data_dir = self.admin.data_dir()?;
        // Holding the lock ensures that the node is not running.
        let _lock = NodeDirectory::open(&data_dir)?;
        let allowed_loss = if self.lost { AllowedLoss::Blocks } else { AllowedLoss::Nothing };
        let result = declare_block_directory_lost(&data_dir, &self.path, allowed_loss);
        let details = json!({ "path": self.path.to_string_lossy(), "lost": self.lost });
        let id = audit::record_result(&data_dir, "repair replace-folder", details, result)?;
        self.admin.print(&id, |id| {
            format!(
                "{} (directory {id}) was declared lost. Start the node with a new directory at that path, or \
                 remove the path from the configuration; `trellis status` shows when all blocks have been copied again",
                quoted(&self.path)
            )
        })
    }
}

/// The JSON output without `--wait`.
#[derive(Serialize)]
struct StartedOutput {
    /// The name of the repair that was started.
    begun: &'static str,
}

impl Repair {
    pub(super) fn run(self) -> CliResult {
        let (options, action, worker, start) = match self {
            Repair::ReplaceFolder(replace) => return replace.run(),
            Repair::Discard(discard) => return discard.run(),
            Repair::FreeRetained(free) => return free.run(),
            Repair::ImportBlocks(import) => return import.run(),
            Repair::Lost(lost) => return lost.run(),
            Repair::Reconcile(reconcile) => return reconcile.run(),
            Repair::Compare(Compare { options }) => {
                (options, "compare", Job::Comparison, Request::new(routes::StartCompare, &()))
            }
            Repair::Scrub(Scrub { options }) => (options, "scrub", Job::Scrub, Request::new(routes::StartScrub, &())),
        };
        let RunOptions { wait, admin } = options;
        if wait {
            // Behind a load balancer, the reports of different nodes could look like a finished run.
            admin.require_local("--wait")?;
        }
        admin.with_node(async |mut node| {
            if wait {
                return wait::run(&admin, &mut node, &start, worker).await;
            }
            node.execute(&start).await?;
            admin.print(&StartedOutput { begun: action }, |_| {
                format!("started; `trellis status{}` shows the result", admin.options())
            })
        })
    }
}
