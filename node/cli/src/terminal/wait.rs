//! `trellis wait`.

use std::time::Duration;

use clap::Args;
use hyper::StatusCode;
use serde::Serialize;
use trellis_admin::{Client, ClientError, Status, routes};
use trellis_cluster::Amount;
use trellis_env::Env;

use super::admin::{AdminArgs, Target, seconds};
use super::output::{Exit, format_duration, note, print, short_id};
use super::progress::{POLL_INTERVAL, Progress, Step};
use crate::CliResult;

/// Wait until all replicas are in sync. Use this in scripts that restart or change one node at a time.
///
/// The command succeeds once no data migration is in progress and `trellis status` shows the replicas as `in sync`.
/// It also waits for a node that is not running yet or cannot vote, and for a confirmed join. Warnings do not delay it.
/// It reads no block, so it does not find corrupt ones, and it does not wait for removed nodes to hand over their data.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sudo systemctl restart trellis && sudo trellis wait --timeout 15m && echo 'continue with the next node'
  trellis wait --timeout 12h --json | jq .partitions_below

Exit codes:
  0  all replicas are in sync
  1  no response: the node cannot be queried, or did not start in time
  2  invalid command line
  3  the timeout expired before all replicas were in sync; see `trellis status`")]
pub(crate) struct Wait {
    /// The maximum time to wait, in seconds, minutes, hours or days, such as `90s`, `15m` or `12h`.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = seconds)]
    timeout: u64,
    #[command(flatten)]
    admin: AdminArgs,
}

/// The exit code if the timeout expires before all replicas are in sync.
const EXIT_TIMEOUT: u8 = 3;

/// The output of `--json`.
#[derive(Debug, Serialize)]
struct WaitOutput {
    /// Whether all replicas are in sync.
    full: bool,
    /// The time since the command started.
    seconds: u64,
    /// The number of partitions that have too few replicas which are known to be in sync.
    partitions_below: u64,
    /// An estimate of the data that replicas are missing, without the writes since the last count.
    missing_bytes: u64,
}

impl Wait {
    pub(crate) fn run(self) -> CliResult {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut target = self.admin.target()?;
            let clock = Env::real().clock;
            let timeout = Duration::from_secs(self.timeout);
            let started = clock.monotonic();
            let mut progress = Progress::new();
            loop {
                let response = read_status(&mut target).await;
                let elapsed = clock.monotonic().saturating_sub(started);
                let is_expired = elapsed >= timeout;
                match response {
                    Ok(status) => {
                        let joining = status.joining.first().map(String::as_str);
                        let in_sync = status.is_settled() && joining.is_none();
                        if in_sync || is_expired {
                            drop(progress);
                            if let Some(shares) = &status.shares
                                && shares.code.is_some()
                                && (shares.waiting_blocks > 0 || !shares.is_counted)
                            {
                                note("the conversion between copies and fragments may continue; see `trellis status`");
                            }
                            return self.finish(&status, joining, in_sync, elapsed);
                        }
                        progress.show(&step(&status));
                    }
                    // The node may still be starting.
                    Err(ClientError::NotRunning { .. } | ClientError::NoResponse { .. }) if !is_expired => {}
                    // A node can verify a token only once it has a quorum.
                    Err(ClientError::Refused(error))
                        if error.status == StatusCode::SERVICE_UNAVAILABLE && !is_expired => {}
                    Err(error) => return Err(self.admin.redirect(error.to_string()).into()),
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// `joining` is the ID of a node whose join has not finished.
    fn finish(&self, status: &Status, joining: Option<&str>, full: bool, elapsed: Duration) -> CliResult {
        let copies = &status.copies;
        let output = WaitOutput {
            full,
            seconds: elapsed.as_secs(),
            partitions_below: copies.partitions_below,
            missing_bytes: copies.missing.at_most.bytes,
        };
        print(self.admin.is_json(), &output, || match full {
            true => format!("all replicas are in sync after {}", format_duration(output.seconds)),
            false if let Some(id) = joining => format!(
                "timed out after {}: node {} has not finished joining, and its log has the reason",
                format_duration(output.seconds),
                short_id(id)
            ),
            false if copies.partitions_below == 0 => {
                format!("timed out after {}: data is migrating, or a node cannot vote", format_duration(output.seconds))
            }
            false => format!(
                "timed out after {}: {} of {} partitions are not in sync",
                format_duration(output.seconds),
                copies.count_partitions(|_| true),
                copies.layout_partitions()
            ),
        })?;
        if full {
            return Ok(());
        }
        note(format!("`trellis status{}` shows what is missing, and why", self.admin.options()));
        Err(Exit(EXIT_TIMEOUT).into())
    }
}

async fn read_status(target: &mut Target) -> Result<Status, ClientError> {
    match target {
        Target::Local(data_dir) => Client::connect(data_dir).await?.send(routes::GetStatus).await,
        Target::Remote(client) => client.send(routes::GetStatus).await,
    }
}

fn step(status: &Status) -> Step<'static> {
    let copies = &status.copies;
    Step {
        done: copies.layout_partitions().saturating_sub(copies.count_partitions(|_| true)),
        total: copies.layout_partitions(),
        unit: "partitions",
        copied: Amount::default(),
        bytes_per_s: 0,
        seconds_left: copies.seconds_left,
    }
}
