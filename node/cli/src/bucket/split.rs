//! `trellis bucket split` and `trellis bucket merge`.
//!
//! A shard is a contiguous range of a bucket's keys. Both commands start a *move*, which transfers a key range to
//! another shard (`docs/operate/shards.md`).

use std::time::Duration;

use clap::Args;
use trellis_admin::{Client, ClientError, MergeShards, Request, SplitShard, routes};
use trellis_store::{MoveStage, ShardMove, ShardReport};

use super::path_segment;
use crate::names::Names;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::note;
use crate::terminal::progress::{POLL_INTERVAL, Progress, Step};
use crate::{CliResult, shards};

/// The timeout for starting a move. To find the middle of a shard, a replica reads all of the shard's metadata.
const START_TIMEOUT: Duration = Duration::from_secs(3600);
/// Each poll queries every shard, so the polling interval grows by one step for this many shards.
const SHARDS_PER_POLL: usize = 64;

/// Split a shard of a bucket, and move its upper part to the nodes that store the least of the bucket.
///
/// Large buckets are split automatically. Use this command to spread a bucket before it fills. The bucket stays available,
/// and interrupting the command does not stop the move.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket split photos              split the largest shard in the middle
  trellis bucket split photos --at 2025/   start a new shard at the key 2025/")]
pub(crate) struct Split {
    /// The bucket.
    name: String,
    /// The first key of the new shard; no object needs to have it. The default is the middle of the largest shard.
    #[arg(long, value_name = "KEY")]
    at: Option<String>,
    #[command(flatten)]
    options: MoveOptions,
}

/// Merge the shard that starts at a key with the shard before it.
///
/// The bucket stays available, and interrupting the command does not stop the move. A large bucket may be split again
/// automatically.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis bucket merge photos --at 2025/")]
pub(crate) struct Merge {
    /// The bucket.
    name: String,
    /// The first key of the second shard, as listed by `trellis bucket show`.
    #[arg(long, value_name = "KEY")]
    at: String,
    #[command(flatten)]
    options: MoveOptions,
}

#[derive(Debug, Args)]
struct MoveOptions {
    /// Return as soon as the move has started.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// The state of a move that this command started.
#[derive(Debug, PartialEq, Eq)]
enum Outcome<'a> {
    InProgress(&'a ShardMove),
    Finished,
    Abandoned,
}

impl Split {
    pub(super) fn run(self) -> CliResult {
        let route = routes::StartSplit { bucket: path_segment(&self.name)? };
        self.options.run(&self.name, "split", Request::new(route, &SplitShard { at: self.at }))
    }
}

impl Merge {
    pub(super) fn run(self) -> CliResult {
        let route = routes::StartMerge { bucket: path_segment(&self.name)? };
        self.options.run(&self.name, "merge", Request::new(route, &MergeShards { at: self.at }))
    }
}

impl MoveOptions {
    fn run(&self, bucket: &str, action: &str, request: Request<ShardReport>) -> CliResult {
        let admin = &self.admin;
        let show_command = format!("`trellis bucket show {bucket}{}`", admin.options());
        admin.with_node(async |mut node| {
            let nodes = node.send(routes::ListNodes).await?;
            let names = Names::of(&nodes);
            let report = match node.execute(&request.within(START_TIMEOUT)).await {
                Err(error @ ClientError::NoResponse { .. }) => {
                    return Err(format!("{error}\nThe {action} may have started; check with {show_command} on any running node").into());
                }
                result => result?,
            };
            let started = report.moving.as_ref().ok_or("the node did not report the move that it started")?;
            let description = format!("moving {}", shards::describe_move(started, &names));
            if self.no_wait {
                return admin.print(&report, |_| format!("{description}; {show_command} shows the progress"));
            }
            note(description);
            let finished = wait(&mut node, bucket, started).await.map_err(|error| {
                format!(
                    "cannot follow the {action}: {error}\nThe move does not depend on this command or this node. Do not \
                     repeat the command; run {show_command} on any running node to see the progress"
                )
            })?;
            let finished = finished.ok_or(
                "the split was abandoned, because the new shard's nodes are full or unreachable. The keys stay in their \
                 shard; run `trellis status` to find the cause, then retry",
            )?;
            admin.print(&finished, |report| {
                format!("finished the {action} in bucket {bucket}\n\n{}", shards::report(report, &names))
            })
        })
    }
}

/// Returns the shards after the move, or `None` if the move was abandoned.
async fn wait(node: &mut Client, bucket: &str, started: &ShardMove) -> Result<Option<ShardReport>, ClientError> {
    let mut progress = Progress::new();
    loop {
        let report = node.send(routes::GetShards { bucket }).await?;
        match outcome(started, &report) {
            Outcome::InProgress(shard_move) => show_progress(&mut progress, shard_move),
            Outcome::Finished => return Ok(Some(report)),
            Outcome::Abandoned => return Ok(None),
        }
        tokio::time::sleep(POLL_INTERVAL * (1 + report.shards.len() / SHARDS_PER_POLL) as u32).await;
    }
}

/// Infers the state of the move that this command started. The shard map keeps no record of past moves, and further
/// ones may have been started automatically since the last poll.
fn outcome<'a>(started: &ShardMove, report: &'a ShardReport) -> Outcome<'a> {
    let is_same = |shard_move: &&ShardMove| {
        shard_move.started_ms == started.started_ms && shard_move.destination == started.destination
    };
    let mut shards = report.shards.iter();
    let has_arrived = shards.any(|shard| shard.id == started.destination || shard.first_key == started.first_key);
    match report.moving.as_ref().filter(is_same) {
        Some(shard_move) if shard_move.stage == MoveStage::Abandoned => Outcome::Abandoned,
        Some(shard_move) => Outcome::InProgress(shard_move),
        // A merge is never abandoned.
        None if has_arrived || started.is_merge => Outcome::Finished,
        None => Outcome::Abandoned,
    }
}

fn show_progress(progress: &mut Progress, shard_move: &ShardMove) {
    let estimated_mib = shard_move.estimated_bytes >> 20;
    match shard_move.copied_bytes {
        Some(copied) if shard_move.stage == MoveStage::Copying && estimated_mib > 0 => progress.show(&Step {
            done: copied >> 20,
            total: estimated_mib,
            unit: "MiB (estimated)",
            ..Step::default()
        }),
        Some(_) | None => progress.show_text(&shards::progress(shard_move)),
    }
}

#[cfg(test)]
mod tests {
    use trellis_store::ShardSummary;

    use super::*;
    use crate::shards::tests::splitting;

    #[test]
    fn split_has_finished_only_if_its_shard_exists() {
        let mut report = splitting();
        let started = report.moving.clone().unwrap();
        assert_eq!(outcome(&started, &report), Outcome::InProgress(&started));
        report.moving.as_mut().unwrap().stage = MoveStage::Abandoned;
        assert_eq!(outcome(&started, &report), Outcome::Abandoned);
        report.moving = None;
        assert_eq!(outcome(&started, &report), Outcome::Abandoned);
        report.shards.push(ShardSummary {
            id: started.destination.clone(),
            first_key: started.first_key.clone(),
            ..report.shards[0].clone()
        });
        assert_eq!(outcome(&started, &report), Outcome::Finished);
        report.moving = Some(ShardMove { started_ms: 1, ..started.clone() });
        assert_eq!(outcome(&started, &report), Outcome::Finished, "a later move is ignored");
    }
}
