//! `trellis layout force`.

use std::cmp::Reverse;

use clap::Args;

use super::show;
use crate::admin::layout::{self, BucketLoss, Fate, ForceReport, ForcedReport};
use crate::cli::CliResult;
use crate::cli::terminal::asking::Asking;
use crate::cli::terminal::output::{counted, short, table};

/// Buckets that are named for people.
const BUCKETS_SHOWN: usize = 20;

/// The way out when most replicas of some partition, or most storage nodes, are lost for good, or when a change of the
/// layout waits for data that only lost nodes may have. Data may be lost.
///
/// Shows the effects, and changes nothing unless --yes-lose-data is given. The next layout is then what is staged,
/// without the nodes that are named as lost; where most storage nodes are lost, this node decides on it alone. The lost
/// are refused forever, and can only come back as new nodes with empty folders. Whatever is left of each partition is
/// kept; what was acknowledged last may have been on lost nodes alone, and older versions may be back in its place.
///
/// Run it on one node only, and once: two nodes that both do it make two clusters. The nodes that are named must be gone, or
/// stopped for good; as long as one runs, its clients write what nobody else will ever read.
#[derive(Debug, Args)]
#[command(after_help = "\
Example: of three nodes two are lost; the third goes on alone until there are new ones
  trellis layout config --replication-factor 1
  trellis layout force --lost 0123abcd --lost 4567cdef --epoch 202611221530
  trellis layout force --lost 0123abcd --lost 4567cdef --epoch 202611221530 --version 5 --yes-lose-data
  trellis layout history                            how far is it, and what was forced?")]
pub(in crate::cli) struct Force {
    /// A node that is lost for good: its id, or any beginning of it that no other node has. May be given again.
    #[arg(long, value_name = "ID", required = true)]
    lost: Vec<String>,
    /// A number above that of every force before (`trellis layout show` says the last one), which nobody else may choose at
    /// the same time: the date and the time will do.
    #[arg(long, value_name = "N")]
    epoch: u64,
    /// The number that the layout was to get when it was shown; only then it is done.
    #[arg(long, value_name = "N")]
    version: Option<u64>,
    /// Also if a node that is named was heard of within the last minute.
    #[arg(long)]
    although_heard: bool,
    /// Does it. Without this, it is only shown.
    #[arg(long, requires = "version")]
    yes_lose_data: bool,
    #[command(flatten)]
    asking: Asking,
}

impl Force {
    pub(super) fn run(self) -> CliResult {
        let (path, again) = match self.yes_lose_data {
            true => ("/v1/layout/force", String::new()),
            false => ("/v1/layout/force/preview", self.command()),
        };
        let order = layout::Force {
            lost: self.lost,
            epoch: self.epoch,
            version: self.version,
            although_heard: self.although_heard,
        };
        let asking = self.asking;
        asking.ask(async |mut node| {
            let report: ForceReport = node.post(path, &order).await?;
            asking.print(&report, |report| match again.is_empty() {
                true => done(report, &asking.options()),
                false => shown(report, &again, &asking.options()),
            })
        })
    }

    /// The options of the command that does it, but for the layout's number.
    fn command(&self) -> String {
        let lost: String = self.lost.iter().map(|node| format!(" --lost {node}")).collect();
        let heard = if self.although_heard { " --although-heard" } else { "" };
        format!("trellis layout force{lost} --epoch {}{heard}", self.epoch)
    }
}

fn shown(report: &ForceReport, again: &str, options: &str) -> String {
    let version = report.preview.version;
    let preview = show::preview_table(&report.preview);
    format!(
        "{preview}

{}

Nothing has changed yet. Be sure that the lost nodes never start again, and that nobody forces a layout elsewhere. Then:
  {again} --version {version} --yes-lose-data{options}",
        cost(report)
    )
}

fn done(report: &ForceReport, options: &str) -> String {
    format!(
        "layout {} is forced, epoch {}. {}{}\n\nNext: trellis layout history{options}",
        report.preview.version,
        report.forced.epoch,
        forced(&report.forced, report.partitions),
        losses(report),
    )
}

fn cost(report: &ForceReport) -> String {
    let electors = format!(
        "{} of {} storage nodes are left to decide on layouts.",
        report.electors_left, report.electors
    );
    format!(
        "{electors}\n{}{}",
        forced(&report.forced, report.partitions),
        losses(report)
    )
}

/// What that means for buckets: the worst first.
fn losses(report: &ForceReport) -> String {
    let Some(losses) = &report.losses else {
        return String::new();
    };
    let mut buckets: Vec<&BucketLoss> = losses.buckets.iter().collect();
    buckets.sort_by_key(|bucket| Reverse((bucket.objects, bucket.lost_percent)));
    let row = |bucket: &&BucketLoss| [bucket.name.clone(), bucket_loses(bucket)];
    let mut lines = vec![format!("\n\n{}", names_and_keys(losses.names_and_keys))];
    if !buckets.is_empty() {
        lines.push(table(
            ["BUCKET", "OBJECTS"],
            buckets.iter().take(BUCKETS_SHOWN).map(row),
        ));
    }
    if let more @ 1.. = buckets.len().saturating_sub(BUCKETS_SHOWN) {
        lines.push(format!(
            "and {}, which lose no more than these: --json lists all",
            counted(more as u64, "bucket", "buckets")
        ));
    }
    match losses.nameless_buckets {
        0 => {}
        1 => lines.push("1 bucket whose name is lost too: nobody can read what is left of it.".to_owned()),
        count => lines.push(format!(
            "{count} buckets whose names are lost too: nobody can read what is left of them."
        )),
    }
    lines.join("\n")
}

fn names_and_keys(fate: Fate) -> &'static str {
    match fate {
        Fate::Kept => "Buckets, their names and access keys are kept.",
        Fate::NewestInDoubt => {
            "Buckets, their names and access keys are kept, but for what was changed last: look at `trellis bucket list` \
             and `trellis key list` afterwards."
        }
        Fate::Unknown => {
            "What becomes of buckets, their names and access keys is not known: no node that may have them answered in \
             time. Try again, before you go on."
        }
        Fate::SomeLost => {
            "Of buckets, their names and access keys SOME ARE LOST, and nothing in those buckets can be read any more. \
             Afterwards, create what is missing again, and restore the objects from a copy."
        }
        Fate::Lost => {
            "Buckets, their names and access keys ARE ALL LOST, and so no object can be read any more, whatever is left of \
             it. Afterwards, create them again (`trellis key create`, `trellis bucket create`), and restore the objects \
             from a copy."
        }
    }
}

fn bucket_loses(bucket: &BucketLoss) -> String {
    match (bucket.objects, bucket.lost_percent) {
        (Fate::Kept, _) => "loses nothing".to_owned(),
        (Fate::NewestInDoubt, _) => {
            "stays readable; what was written last may be lost, or be an older version".to_owned()
        }
        (Fate::Unknown, _) => "not known: nobody answered in time".to_owned(),
        (Fate::SomeLost, Some(percent)) => format!("loses about {percent} % of its objects; the others stay readable"),
        (Fate::SomeLost, None) => "loses all objects that new owners had not copied yet".to_owned(),
        (Fate::Lost, _) => "loses EVERYTHING".to_owned(),
    }
}

/// What may be lost.
pub(super) fn forced(forced: &ForcedReport, partitions: usize) -> String {
    let lost: Vec<&str> = forced.lost.iter().map(|id| short(id)).collect();
    let of = |count: usize| counted(count as u64, "partition", "partitions");
    let mut lines = vec![format!("Declared lost, for good: {}.", lost.join(", "))];
    match forced.doubtful {
        0 => {}
        count => lines.push(format!(
            "{} of {partitions} had less than a majority left: objects that were acknowledged last MAY BE LOST there, and \
             older versions or deleted objects may be back. What the nodes that are left hold of the layouts in use is kept.",
            of(count)
        )),
    }
    match forced.blocks_doubtful {
        0 => {}
        count => lines.push(format!(
            "{} of {partitions} had a majority left, but new owners still copied from lost nodes as well: objects of which \
             only those had some block ARE LOST there. They are still listed, and reading them ends with an error. What \
             former owners have is kept on their disks.",
            of(count)
        )),
    }
    match forced.gone {
        0 => {}
        count => lines.push(format!(
            "{} of {partitions} had nobody left in the oldest layout in use: EVERYTHING IS LOST there that newer ones had not \
             copied.",
            of(count)
        )),
    }
    if (forced.doubtful, forced.blocks_doubtful, forced.gone) == (0, 0, 0) {
        lines.push("Every partition had a majority left: nothing that was acknowledged is lost.".to_owned());
    }
    lines.join("\n")
}
