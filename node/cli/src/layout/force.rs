//! `trellis layout force`.
//!
//! In a report, `doubtful` counts the partitions that lost their quorum, and `gone` those that lost all replicas. Where
//! a function takes `options`, they are the command-line options that select the queried node, and are appended to the
//! commands that it suggests.

use std::cmp::Reverse;

use clap::Args;
use trellis_admin::layout::{self, BucketLoss, ForceReport, ForcedReport, LossOutcome, Losses};
use trellis_admin::routes;

use super::show;
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{counted, short_id, table, utc_time};

/// The maximum number of buckets in the human-readable output.
const BUCKETS_SHOWN: usize = 20;

/// Force a layout after a quorum has been lost permanently. Data may be lost.
///
/// Use this if most replicas of a partition or most storage nodes have failed permanently, or if a migration waits
/// for data that only failed nodes may have. Without --yes-lose-data, the command only shows the effects. The next
/// layout consists of the staged changes, without the lost nodes; if most storage nodes are lost, this node commits
/// it alone. Lost nodes are rejected permanently, and can rejoin only as new nodes with empty directories. All
/// surviving data is kept, but the latest acknowledged writes may have been only on lost nodes, and older versions
/// may reappear.
///
/// Run it once, on one node only: forcing on two nodes creates two clusters. The lost nodes must be stopped
/// permanently, because writes to them are never visible to the rest of the cluster.
#[derive(Debug, Args)]
#[command(after_help = "\
Example: two of three nodes are lost, and the third continues alone until they are replaced
  trellis layout config --replication-factor 1
  trellis layout force --lost 0123abcd --lost 4567cdef --epoch 202611221530
  trellis layout force --lost 0123abcd --lost 4567cdef --epoch 202611221530 --version 5 --yes-lose-data
  trellis layout history                            show the progress and the forced layout")]
pub(crate) struct Force {
    /// A permanently lost node: its ID, or a unique prefix of its ID. Can be repeated.
    #[arg(long, value_name = "ID", required = true)]
    lost: Vec<String>,
    /// A unique number greater than every earlier epoch (`trellis layout show` prints the last one), such as the
    /// date and time.
    #[arg(long, value_name = "N")]
    epoch: u64,
    /// Force the layout only if it gets this version, as shown by the preview.
    #[arg(long, value_name = "N")]
    version: Option<u64>,
    /// Allow a lost node that was seen within the last minute.
    #[arg(long)]
    allow_recently_seen: bool,
    /// Force the layout. Without this option, the command only shows the effects.
    #[arg(long, requires = "version")]
    yes_lose_data: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Force {
    pub(super) fn run(self) -> CliResult {
        let command = if self.yes_lose_data { String::new() } else { self.command() };
        let request = layout::Force {
            lost: self.lost,
            epoch: self.epoch,
            version: self.version,
            allow_recently_seen: self.allow_recently_seen,
        };
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let report = if self.yes_lose_data {
                node.call(routes::ForceLayout, &request).await?
            } else {
                node.call(routes::PreviewForcedLayout, &request).await?
            };
            admin.print(&report, |report| {
                if command.is_empty() {
                    format_result(report, &admin.options())
                } else {
                    format_preview(report, &command, &admin.options())
                }
            })
        })
    }

    /// The command line that forces this layout, without `--version` and `--yes-lose-data`.
    fn command(&self) -> String {
        let lost: String = self.lost.iter().map(|node| format!(" --lost {node}")).collect();
        let recent = if self.allow_recently_seen { " --allow-recently-seen" } else { "" };
        format!("trellis layout force{lost} --epoch {}{recent}", self.epoch)
    }
}

fn format_preview(report: &ForceReport, command: &str, options: &str) -> String {
    let version = report.preview.version;
    let preview = show::preview_table(&report.preview);
    format!(
        "{preview}

{}

Nothing has changed yet. Make sure that the lost nodes never start again, and that no layout is forced on another \
node. Then run:
  {command} --version {version} --yes-lose-data{options}",
        format_effects(report)
    )
}

fn format_result(report: &ForceReport, options: &str) -> String {
    format!(
        "layout {} was forced, epoch {}. {}{}\n\nNext: trellis layout history{options}",
        report.preview.version,
        report.forced.epoch,
        format_forced(&report.forced, report.partitions),
        format_losses(&report.losses),
    )
}

fn format_effects(report: &ForceReport) -> String {
    let electors = format!("{} of {} storage nodes remain to vote on layouts.", report.electors_left, report.electors);
    format!("{electors}\n{}{}", format_forced(&report.forced, report.partitions), format_losses(&report.losses))
}

/// Describes the losses of each bucket, worst first.
fn format_losses(losses: &Losses) -> String {
    let mut buckets: Vec<&BucketLoss> = losses.buckets.iter().collect();
    buckets.sort_by_key(|bucket| Reverse((bucket.items.max(Some(bucket.objects)), bucket.lost_percent)));
    let row = |bucket: &&BucketLoss| [bucket.name.clone(), format_bucket_loss(bucket, losses.complete_until_ms)];
    let mut lines = vec![format!("\n\n{}", names_and_keys(losses.names_and_keys))];
    if !buckets.is_empty() {
        lines.push(table(["BUCKET", "OBJECTS"], buckets.iter().take(BUCKETS_SHOWN).map(row)));
    }
    if let more @ 1.. = buckets.len().saturating_sub(BUCKETS_SHOWN) {
        lines.push(format!(
            "and {}, with no greater losses: --json lists all",
            counted(more as u64, "bucket", "buckets")
        ));
    }
    match losses.nameless_buckets {
        0 => {}
        1 => lines.push("1 bucket has also lost its name, so its remaining data cannot be read.".to_owned()),
        count => {
            lines.push(format!("{count} buckets have also lost their names, so their remaining data cannot be read."))
        }
    }
    lines.join("\n")
}

fn names_and_keys(outcome: LossOutcome) -> &'static str {
    match outcome {
        LossOutcome::Kept => "Buckets, their names and access keys are kept.",
        LossOutcome::NewestInDoubt => {
            "Buckets, their names and access keys are kept, except possibly for the latest changes: check `trellis bucket list` \
             and `trellis key list` afterwards."
        }
        LossOutcome::Unknown => {
            "The effect on buckets, their names and access keys is unknown: ANY OF THEM MAY BE LOST, because the \
             surviving nodes are not known to have them all, or did not respond in time."
        }
        LossOutcome::SomeLost => {
            "SOME buckets, bucket names and access keys ARE LOST, and objects in those buckets can no longer be \
             read. Afterwards, recreate the missing ones, and restore the objects from a backup."
        }
        LossOutcome::Lost => {
            "Buckets, their names and access keys ARE ALL LOST, so no object can be read, even if its data survives. \
             Afterwards, recreate them (`trellis key create`, `trellis bucket create`), and restore the objects from \
             a backup."
        }
    }
}

fn format_bucket_loss(bucket: &BucketLoss, complete_until_ms: Option<u64>) -> String {
    let objects = objects_lost(bucket, complete_until_ms);
    let items = match bucket.items {
        None | Some(LossOutcome::Kept) => return objects,
        Some(LossOutcome::NewestInDoubt) => "the latest writes of its K2V items may be lost",
        Some(LossOutcome::Unknown) => "MAY LOSE ANY of its K2V items",
        Some(LossOutcome::SomeLost) => "loses the K2V items of some partition keys",
        Some(LossOutcome::Lost) => "loses ALL of its K2V items",
    };
    match bucket.objects {
        LossOutcome::Kept => format!("loses no objects; {items}"),
        LossOutcome::Lost => format!("loses ALL of its objects; {items}"),
        LossOutcome::NewestInDoubt | LossOutcome::Unknown | LossOutcome::SomeLost => format!("{objects}; {items}"),
    }
}

fn objects_lost(bucket: &BucketLoss, complete_until_ms: Option<u64>) -> String {
    let time = complete_until_ms.map(utc_time);
    match (bucket.objects, bucket.lost_percent) {
        (LossOutcome::Kept, _) => "loses nothing".to_owned(),
        (LossOutcome::NewestInDoubt, _) => match time {
            Some(time) => format!("stays readable as of {time}; later writes may be lost or reverted"),
            None => "may lose or revert every write that the survivors have missed".to_owned(),
        },
        (LossOutcome::Unknown, _) => "unknown: MAY LOSE ANY of its objects".to_owned(),
        (LossOutcome::SomeLost, Some(percent)) => match time {
            Some(time) => format!("loses about {percent} % of its objects, and possibly the writes after {time}"),
            None => format!("loses about {percent} % of its objects"),
        },
        (LossOutcome::SomeLost, None) => "loses objects, POSSIBLY ALL: the survivors are incomplete".to_owned(),
        (LossOutcome::Lost, _) => "loses EVERYTHING".to_owned(),
    }
}

/// Describes the data that a forced layout may lose.
pub(super) fn format_forced(forced: &ForcedReport, partitions: usize) -> String {
    if forced.lost.is_empty() {
        return "Restored data directories were adopted: changes that none of the nodes had are lost.".to_owned();
    }
    let lost: Vec<&str> = forced.lost.iter().map(|id| short_id(id)).collect();
    let partition_count = |count: usize| counted(count as u64, "partition", "partitions");
    let mut lines = vec![format!("Declared permanently lost: {}.", lost.join(", "))];
    match forced.doubtful {
        0 => {}
        count => lines.push(format!(
            "{} of {partitions} lost their quorum: the latest acknowledged objects in them MAY BE LOST, and older \
             versions or deleted objects may reappear. The data that the remaining nodes hold for the active layouts \
             is kept.",
            partition_count(count)
        )),
    }
    match forced.blocks_doubtful {
        0 => {}
        count => lines.push(format!(
            "{} of {partitions} kept a quorum, but were still being copied from lost nodes: objects with a block on \
             only those nodes ARE LOST. They are still listed, but reading them fails. The data of former owners is \
             kept on their disks.",
            partition_count(count)
        )),
    }
    match forced.gone {
        0 => {}
        count => lines.push(format!(
            "{} of {partitions} lost every replica of the oldest active layout: EVERYTHING IS LOST in them that had \
             not been copied to a newer layout.",
            partition_count(count)
        )),
    }
    if (forced.doubtful, forced.blocks_doubtful, forced.gone) == (0, 0, 0) {
        let outcome = "Every partition kept a quorum: no acknowledged write is lost, unless a survivor has lost data.";
        lines.push(outcome.to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_stays_readable_only_as_of_a_verified_time() {
        let describe = |objects: &str, complete_until_ms: Option<u64>| {
            let losses = serde_json::json!({
                "names_and_keys": objects,
                "buckets": [{"name": "photos", "objects": objects, "lost_percent": null, "items": null}],
                "nameless_buckets": 0,
                "complete_until_ms": complete_until_ms,
            });
            format_losses(&serde_json::from_value(losses).unwrap())
        };
        let verified = describe("newest-in-doubt", Some(86_400_000));
        assert!(verified.contains("stays readable as of 1970-01-02 00:00:00Z"), "{verified}");
        for (objects, until_ms) in [("newest-in-doubt", None), ("unknown", Some(0)), ("some-lost", Some(0))] {
            let text = describe(objects, until_ms);
            assert!(!text.contains("readable"), "{text}");
        }
    }
}
