//! `trellis dev`.

mod command;

use std::error::Error;
use std::ffi::{OsStr, OsString};
use std::fs::Permissions;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::ExitStatus;

use clap::Args;
use tempfile::TempDir;
use trellis_cluster::events::WebhookConfig;
use trellis_cluster::trace::{TRACE_MAX_BYTES, TraceSettings};
use trellis_config::variables::{REGION, Variables};
use trellis_config::{AdminListen, parse_admin_listen, parse_listen, partitions};
use trellis_env::audit::QUIET_FILTER;
use trellis_env::logging::LogFormat;
use trellis_env::{Env, boxed};
use trellis_s3api::front::ANY_REGION;

use super::{LogOptions, Signals, runtime};
use crate::CliResult;
use crate::terminal::admin::{DATA_VARIABLE, default_data, exit_with_usage_error, path_variable};
use crate::terminal::durations::{SECONDS, count_or_duration};
use crate::terminal::output::{Exit, note, print_line, quoted};
use command::Supervisor;
use trellis_server::dev::{DevCluster, DevOptions, NODES_MAX, S3_PORT};
use trellis_server::dev_space;
use trellis_server::node::Settings;

type Failure = Box<dyn Error + Send + Sync>;

/// Run a complete cluster in this process, for evaluation and testing.
///
/// The first start creates an access key. DIR/credentials.env, DIR/endpoints.txt and DIR/k2v-endpoints.txt contain the
/// connection details. All acknowledged writes survive a restart, even after a crash.
///
/// TRELLIS_ACCESS_KEY_ID and TRELLIS_SECRET_ACCESS_KEY choose the access key, and TRELLIS_BUCKETS lists buckets to create
/// for it, separated by commas.
///
/// With a COMMAND, the cluster uses a temporary directory and free ports, unless options name others. The command runs with
/// the variables of credentials.env instead of your AWS variables and profiles. Trellis then deletes the temporary
/// directory, and exits with the command's status.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis dev                          one node at http://127.0.0.1:3900
  trellis dev -- pytest                run a command against a fresh store
  trellis dev --nodes 3                three nodes on ports 3900 to 3902
  trellis dev --data /tmp/try --s3 127.0.0.1:9000
  trellis dev --tls --website          enable HTTPS and serve buckets as websites
  TRELLIS_BUCKETS=photos trellis dev   also create a bucket
  trellis dev --lifecycle-day 10       run a month of lifecycle rules in five minutes

  set -a; . DIR/credentials.env; set +a; aws s3 mb s3://first")]
pub(crate) struct Dev {
    /// The number of nodes. The default is the number already in DIR, or 1.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: Option<u16>,
    /// The number of partitions of a new cluster, a power of two. The default is 256, or 512 for more than 25 nodes.
    #[arg(long, value_name = "N", value_parser = partitions::parse)]
    partitions: Option<u32>,
    /// The directory for all data. The default is TRELLIS_DATA or, if that is unset, trellis-dev in the user's data
    /// directory. With a COMMAND, the default is a temporary directory, and DIR is never deleted.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The S3 address of the first node. The other nodes use the following ports. The default is 127.0.0.1:3900, or any
    /// free ports with a COMMAND.
    #[arg(long, value_name = "ADDR", value_parser = parse_listen)]
    s3: Option<SocketAddr>,
    /// The K2V address of the first node. The other nodes use the following ports. The default is port 3940 on the S3
    /// address, or any free ports if S3 is not on its default port.
    #[arg(long, value_name = "ADDR", value_parser = parse_listen)]
    k2v: Option<SocketAddr>,
    /// Also serve buckets as websites, at http://BUCKET.localhost:3980 unless ADDR specifies another port.
    #[arg(long, value_name = "ADDR", num_args = 0..=1, default_missing_value = "127.0.0.1:3980", value_parser = parse_listen)]
    website: Option<SocketAddr>,
    /// The address of the first node's console and admin API, or `off`. The default is 127.0.0.1:3904, or any free port
    /// if S3 is not on its default port.
    #[arg(long, value_name = "ADDR", value_parser = parse_admin_listen)]
    admin: Option<AdminListen>,
    /// Enable TLS, with a certificate that is generated in DIR.
    #[arg(long)]
    tls: bool,
    /// The length of a day for lifecycle rules, in seconds. Use this to test rules quickly.
    #[arg(long, value_name = "SECONDS", value_parser = |text: &str| count_or_duration(text, SECONDS, 86_400))]
    lifecycle_day: Option<u64>,
    /// Write a protocol trace to this directory, for `trellis-model replay DIR`.
    #[arg(long, value_name = "DIR")]
    trace: Option<PathBuf>,
    /// The percentage of rows, listing pages, blocks and partition syncs to trace.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..=100))]
    trace_percent: u8,
    /// A webhook that can receive event notifications; see docs/use/event-notifications.md. Can be repeated.
    #[arg(long, value_name = "NAME=URL", value_parser = WebhookConfig::parse)]
    webhook: Vec<WebhookConfig>,
    #[command(flatten)]
    log: LogOptions,
    /// A command to run once the cluster is ready, with its arguments; see docs/use/tests.md.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Dev {
    pub(crate) fn run(self) -> CliResult {
        match self.command.split_first() {
            Some((program, arguments)) => self.run_command(program, arguments),
            // An empty variable in a script must not start a server that never exits.
            None if std::env::args_os().any(|argument| argument == "--") => {
                exit_with_usage_error("specify a command after `--`, as in `trellis dev -- pytest`")
            }
            None => self.run_until_stopped(),
        }
    }

    fn run_until_stopped(&self) -> CliResult {
        self.log.start(QUIET_FILTER, LogFormat::Human)?;
        let data_dir = self.data.clone().or_else(|| path_variable(DATA_VARIABLE));
        let (options, settings) = self.configure(data_dir.map_or_else(default_data, Ok)?, S3_PORT)?;
        runtime()?.block_on(serve(options, settings))
    }

    fn run_command(&self, program: &OsStr, arguments: &[OsString]) -> CliResult {
        // The log mixes with the command's output, and nodes warn about each other when they stop.
        self.log.start("error", LogFormat::Human)?;
        // The handlers come first, so that no signal leaves the directory behind.
        let mut supervisor = Supervisor::listen()?;
        let mut run_in = |data_dir: PathBuf| -> Result<ExitStatus, Failure> {
            let (options, settings) = self.configure(data_dir, 0)?;
            let runtime = runtime()?;
            let cluster =
                runtime.block_on(async { Box::pin(DevCluster::start(&Env::real(), &options, &settings)).await })?;
            // The runtime's own threads serve requests while this one waits for the command.
            let result = match &cluster.space {
                Ok(()) => supervisor.run(program, arguments, &options.data, &cluster.credentials),
                Err(full) => Err(full.clone().into()),
            };
            runtime.block_on(cluster.stop());
            result
        };
        let status = match &self.data {
            Some(data_dir) => run_in(data_dir.clone())?,
            None => {
                let directory = temporary_directory()?;
                let status = run_in(directory.path().to_owned())?;
                if let Err(error) = directory.close() {
                    note(format!("warning: cannot delete the temporary directory: {error}"));
                }
                status
            }
        };
        Err(Exit(command::exit_like(status)?).into())
    }

    fn configure(&self, data_dir: PathBuf, default_s3_port: u16) -> Result<(DevOptions, Settings), Failure> {
        let options = DevOptions {
            nodes: self.nodes,
            partitions: self.partitions,
            data: std::path::absolute(data_dir)?,
            s3: self.s3.unwrap_or((Ipv4Addr::LOCALHOST, default_s3_port).into()),
            k2v: self.k2v,
            website: self.website,
            admin: self.admin,
            tls: self.tls,
        };
        let mut settings = Settings::default();
        let region = Variables::from_environment().value(REGION)?;
        settings.front.region = region.unwrap_or_else(|| ANY_REGION.to_owned());
        settings.rows = dev_space::rows_config(&options.data);
        settings.lifecycle_day_ms = self.lifecycle_day.map(|seconds| seconds * 1000);
        settings.webhooks = self.webhook.clone();
        settings.trace = self.trace.clone().map(|directory| TraceSettings {
            directory,
            max_bytes: TRACE_MAX_BYTES,
            percent: self.trace_percent,
        });
        Ok((options, settings))
    }
}

/// Creates a directory that only this user can read, and that is deleted when it is dropped.
fn temporary_directory() -> Result<TempDir, String> {
    let created = tempfile::Builder::new().prefix("trellis-dev-").permissions(Permissions::from_mode(0o700)).tempdir();
    created.map_err(|error| {
        format!("cannot create a temporary directory: {error}; set TMPDIR to a writable directory, or use --data")
    })
}

#[boxed(?Send)]
async fn serve(options: DevOptions, settings: Settings) -> CliResult {
    let mut signals = Signals::listen()?;
    let env = Env::real();
    let start = DevCluster::start(&env, &options, &settings);
    let Some(started) = signals.run_until_signal(start).await else {
        return Ok(());
    };
    let cluster = started?;
    print_line(introduction(&cluster, &options, settings.front.reported_region()));
    signals.wait_then_stop(cluster.failure(), cluster.stop()).await
}

fn introduction(cluster: &DevCluster, options: &DevOptions, region: &str) -> String {
    let nodes = match cluster.len() {
        1 => "1 node".to_owned(),
        nodes => format!("{nodes} nodes"),
    };
    let credentials = quoted(&cluster.credentials);
    let websites = cluster.websites.as_ref().map(|url| format!("\n  websites     {url}"));
    let console = cluster.console.as_ref().map(|url| format!("\n  console      {url}"));
    let headline = match &cluster.space {
        Ok(()) => format!("Trellis is ready: {nodes}, data in {}", quoted(&options.data)),
        Err(full) => format!("Trellis serves reads and deletes, but cannot store objects: {full}"),
    };
    format!(
        "{headline}

  S3           {endpoints}  (region {region})
  K2V          {k2v}{websites}{console}
  credentials  {credentials}

Try it with the AWS CLI:

  set -a; . {credentials}; set +a
  aws s3 mb s3://first
  aws s3 cp FILE s3://first/
  aws s3 ls s3://first/

Press Ctrl-C to stop. All data is kept for the next start.",
        websites = websites.unwrap_or_default(),
        console = console.unwrap_or_default(),
        k2v = cluster.k2v_endpoints.join(" "),
        endpoints = cluster.endpoints.join(" "),
    )
}
