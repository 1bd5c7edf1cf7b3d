//! `trellis-nemesis`: runs workloads against a running store, or against processes that it starts and injects faults
//! into.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use trellis_verification::cluster::{self, CLOCK_SKEW_VARIABLE, Harness, Launch, Shape, Traces, namespace};
use trellis_verification::history::file;
use trellis_verification::interruption::until_interrupted;
use trellis_verification::workload::experiment::{Experiment, WorkloadSpec};
use trellis_verification::workload::nemesis::{Capabilities, Fault, Schedule, harness};
use trellis_verification::workload::operator::Operator;
use trellis_verification::workload::seeded::{BUG_VARIABLE, BUGS, Bug, BugSearch, TABLE_HEADER};
use trellis_verification::workload::{Outcome, buckets, chain, mixed, race};

/// Set once this process runs in a private mount namespace.
const IN_NAMESPACE: &str = "TRELLIS_NEMESIS_INSIDE";

/// Run a workload against a store, optionally inject faults, and check every response.
///
/// The exit code is 0 on success, 1 if the store violated a guarantee, and 2 if the run could not be carried out.
#[derive(Parser)]
#[command(version, term_width = 0)]
struct Arguments {
    #[command(subcommand)]
    workload: Workload,
    #[command(flatten)]
    common: CommonOptions,
}

#[derive(Clone, Subcommand)]
enum Workload {
    /// Many clients create the same object: exactly one may succeed.
    Race,
    /// Many clients update one object with conditional writes: no update may be lost or applied twice.
    Chain,
    /// A mix of all operations on a few keys. With `--fault kill` this is the crash loop.
    ///
    /// K2V clients run as well, unless `--attach` is given.
    Mixed,
    /// Buckets are deleted while other clients write to them.
    Buckets,
    /// Show which seeded bugs are detected, by enabling one at a time in the nodes of a test build.
    ///
    /// The exit code is 0 if every bug that process tests are known to detect was detected, and the run without a bug
    /// reported nothing.
    Seeded(Seeded),
}

#[derive(Args, Clone)]
struct Seeded {
    /// How long to search for each bug.
    #[arg(long, default_value_t = 2)]
    minutes_each: u64,
    /// The bug to enable. Can be repeated (default: all that process tests are known to detect).
    #[arg(long)]
    bug: Vec<String>,
    /// Also try the bugs that process tests are not known to detect. Missing them is not a failure.
    #[arg(long, conflicts_with = "bug")]
    all: bool,
}

#[derive(Args)]
struct CommonOptions {
    /// The environment file of a store that is already running (AWS_ENDPOINT_URL may list several comma-separated
    /// URLs).
    #[arg(long, global = true, conflicts_with_all = ["binary", "fault"])]
    attach: Option<PathBuf>,
    /// The `trellis` binary to start (default: a test build that supports clock skew).
    #[arg(long, global = true)]
    binary: Option<PathBuf>,
    /// Another version of the binary, for `--fault exchange`. The cluster starts with the version in `--binary`.
    #[arg(long, global = true, requires = "binary")]
    other_binary: Option<PathBuf>,
    /// How the nodes are distributed over processes.
    #[arg(long, global = true, value_enum, default_value = "dev")]
    shape: Shape,
    /// The number of nodes.
    #[arg(long, global = true, default_value_t = 3)]
    nodes: u16,
    /// The cluster's directory (default: a temporary one, removed afterwards).
    #[arg(long = "folder", global = true)]
    directory: Option<PathBuf>,
    /// A fault to inject during the run. Can be repeated.
    #[arg(long, global = true, value_enum)]
    fault: Vec<Fault>,
    /// The average time between two faults, in milliseconds.
    #[arg(long, global = true, default_value_t = 1_500)]
    fault_every_ms: u64,
    /// The maximum time that a process is down or unresponsive, in milliseconds.
    #[arg(long, global = true, default_value_t = 500)]
    outage_max_ms: u64,
    /// Change the layout during the run, at this average interval in milliseconds (with `--shape servers`).
    #[arg(long, global = true, conflicts_with = "attach")]
    layouts_every_ms: Option<u64>,
    /// The number of clients (default: 64 in a race, 16 otherwise).
    #[arg(long, global = true)]
    clients: Option<u32>,
    /// The number of keys (default: 100 in a race, 8 otherwise).
    #[arg(long, global = true)]
    keys: Option<u32>,
    /// The duration of the chain, mixed and buckets workloads, in seconds.
    #[arg(long, global = true, default_value_t = 20)]
    seconds: u64,
    /// The percentage of the mixed workload's operations that are small multipart uploads.
    #[arg(long, global = true, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=100))]
    upload_percent: u32,
    /// The random seed for clients and faults (default: a new one for each run).
    #[arg(long, global = true)]
    seed: Option<u64>,
    /// A directory in which the nodes write traces, for trellis-model replay.
    #[arg(long, global = true, conflicts_with = "attach")]
    trace: Option<PathBuf>,
    /// Where to save the history, for trellis-check-history.
    #[arg(long, global = true)]
    history: Option<PathBuf>,
}

impl CommonOptions {
    /// The `trellis` binary to start.
    fn resolve_binary(&self) -> Result<PathBuf, Error> {
        match &self.binary {
            None => seeded_binary(),
            Some(binary) if binary.is_file() => Ok(binary.clone()),
            Some(binary) => Err(format!("the binary {} does not exist", binary.display()).into()),
        }
    }
}

type Error = Box<dyn std::error::Error>;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(error) = enter_namespace(&arguments) {
        return report_outcome(Err(error));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    report_outcome(
        runtime.map_err(Error::from).and_then(|runtime| runtime.block_on(until_interrupted(run(&arguments)))),
    )
}

fn report_outcome(outcome: Result<Outcome, Error>) -> ExitCode {
    let (code, text) = match outcome {
        Ok(outcome) => (if outcome.is_good() { 0 } else { 1 }, outcome.to_string()),
        Err(error) => (2, format!("the run failed: {error}")),
    };
    // The exit code reports the result even if the output is closed.
    let _ = writeln!(io::stdout(), "{text}");
    ExitCode::from(code)
}

/// Re-executes this binary in a private mount namespace, if disks will be mounted and it is not in one yet. Returns an
/// error if that fails.
fn enter_namespace(arguments: &Arguments) -> Option<Error> {
    let faults = &arguments.common.fault;
    if std::env::var_os(IN_NAMESPACE).is_some()
        || !faults.iter().any(|fault| [Fault::FullDisk, Fault::All].contains(fault))
    {
        return None;
    }
    let flags = namespace()?;
    let binary = std::env::current_exe();
    let exec_error = binary.map(|binary| {
        let mut unshare = Command::new("unshare");
        unshare.args(flags).arg(binary).args(std::env::args_os().skip(1));
        unshare.env(IN_NAMESPACE, "yes").exec()
    });
    Some(exec_error.unwrap_or_else(|error| error).into())
}

async fn run(arguments: &Arguments) -> Result<Outcome, Error> {
    let common = &arguments.common;
    let seed = common.seed.unwrap_or_else(|| fastrand::u64(0..1_000_000));
    let work = match &arguments.workload {
        Workload::Seeded(seeded) => return search_for_bugs(seeded, common.resolve_binary()?, seed).await,
        Workload::Race | Workload::Chain | Workload::Mixed | Workload::Buckets => {
            workload_spec(&arguments.workload, common, seed)
        }
    };
    let outcome = match &common.attach {
        Some(environment) => work.run(&cluster::attach(environment)?).await?,
        None => run_with_faults(work, common, seed, common.resolve_binary()?).await?,
    };
    if let Some(path) = &common.history {
        file::write(path, &outcome.history)?;
    }
    Ok(outcome)
}

async fn run_with_faults(
    work: WorkloadSpec,
    common: &CommonOptions,
    seed: u64,
    binary: PathBuf,
) -> Result<Outcome, Error> {
    if common.layouts_every_ms.is_some() && common.shape != Shape::Servers {
        return Err("layout changes require separate server processes: add `--shape servers`".into());
    }
    let temporary = tempfile::tempdir()?;
    let directory = common.directory.clone().unwrap_or_else(|| temporary.path().to_owned());
    let trace = common.trace.as_deref().map(std::path::absolute).transpose()?;
    let (faults, omitted) = select_faults(common, &binary)?;
    let launch = Launch {
        binary,
        directory,
        nodes: common.nodes,
        shape: common.shape,
        trace: trace.map(|directory| Traces { directory, percent: 100 }),
        harness: Harness { other_binary: common.other_binary.clone(), ..harness(&faults) },
    };
    let operator = common.layouts_every_ms.map(|every_ms| Operator {
        binary: launch.binary.clone(),
        directory: launch.directory.clone(),
        nodes: common.nodes,
        every: Duration::from_millis(every_ms),
        factors: replication_factors(common.nodes, &faults),
        seed,
        applied_count: Arc::default(),
    });
    let schedule = Schedule {
        faults,
        every: Duration::from_millis(common.fault_every_ms),
        outage_max: Duration::from_millis(common.outage_max_ms),
        seed,
        operator,
    };
    let mut outcome = Experiment { work, launch, schedule }.run_with_k2v().await?;
    outcome.summary.extend(omitted);
    Ok(outcome)
}

/// The faults to inject, and a message for each that `--fault all` omits because this setup does not support it.
fn select_faults(common: &CommonOptions, binary: &Path) -> Result<(Vec<Fault>, Vec<String>), Error> {
    // After an exchange a node runs the other binary, so both must support clock skew.
    let binaries = [Some(binary), common.other_binary.as_deref()].into_iter().flatten();
    let capabilities = Capabilities {
        shape: common.shape,
        can_skew: cluster::all_binaries_contain(binaries, CLOCK_SKEW_VARIABLE)?,
        can_mount: std::env::var_os(IN_NAMESPACE).is_some(),
        has_operator: common.layouts_every_ms.is_some(),
        has_other_binary: common.other_binary.is_some(),
    };
    let requested = &common.fault;
    if !requested.contains(&Fault::All) {
        return match requested.iter().find_map(|fault| Some((fault, capabilities.unsupported_reason(*fault)?))) {
            Some((fault, reason)) => Err(format!("--fault {}: {reason}", fault.name()).into()),
            None => Ok((requested.clone(), Vec::new())),
        };
    }
    let (supported, omitted): (Vec<Fault>, Vec<Fault>) =
        Fault::INDIVIDUAL.into_iter().partition(|fault| capabilities.unsupported_reason(*fault).is_none());
    let describe = |fault: Fault| {
        format!("\nLEFT OUT {}: {}", fault.name(), capabilities.unsupported_reason(fault).unwrap_or_default())
    };
    Ok((supported, omitted.into_iter().map(describe).collect()))
}

/// The replication factors from which the operator chooses. If a node can be lost permanently, at least three are
/// needed.
fn replication_factors(nodes: u16, faults: &[Fault]) -> Vec<u8> {
    let minimum = if faults.contains(&Fault::Replace) { 3 } else { 1 };
    [1, 2, 3, 5].into_iter().filter(|factor| *factor >= minimum && u16::from(*factor) <= nodes).collect()
}

fn workload_spec(workload: &Workload, common: &CommonOptions, seed: u64) -> WorkloadSpec {
    let duration = Duration::from_secs(common.seconds);
    let clients = common.clients;
    let keys = common.keys;
    match workload {
        Workload::Race => WorkloadSpec::Race(race::Race { clients: clients.unwrap_or(64), keys: keys.unwrap_or(100) }),
        Workload::Chain => WorkloadSpec::Chain(chain::Chain { clients: clients.unwrap_or(16), duration }),
        Workload::Buckets => WorkloadSpec::Buckets(buckets::Buckets { clients: clients.unwrap_or(8), duration, seed }),
        Workload::Mixed | Workload::Seeded(_) => WorkloadSpec::Mixed(mixed::Mixed {
            clients: clients.unwrap_or(16),
            keys: keys.unwrap_or(8),
            duration,
            upload_percent: common.upload_percent,
            seed,
        }),
    }
}

/// Searches for each seeded bug, and prints its table row as soon as it is complete.
async fn search_for_bugs(seeded: &Seeded, binary: PathBuf, seed: u64) -> Result<Outcome, Error> {
    if !cluster::binary_contains(&binary, BUG_VARIABLE)? {
        return Err("this binary has no seeded bugs: omit --binary to use trellis-seeded".into());
    }
    let bugs = selected_bugs(seeded)?;
    let limit = Duration::from_secs(seeded.minutes_each * 60);
    let search = BugSearch { binary, limit, seed };
    let mut outcome = Outcome::default();
    if seeded.bug.is_empty() {
        let reported = search.run_without_bugs().await?;
        outcome.violations.extend(
            reported.into_iter().map(|(setting, violation)| format!("without a bug, {setting:?}: {violation}")),
        );
    }
    writeln!(io::stdout(), "{TABLE_HEADER}")?;
    let mut detected = 0;
    for bug in &bugs {
        let result = search.run_for(*bug).await?;
        writeln!(io::stdout(), "{result}")?;
        detected += usize::from(result.is_detected());
        if result.is_missed() {
            outcome.violations.push(format!("{} was not detected", bug.name));
        }
    }
    outcome.summary = format!("{detected} of {} bugs were reported", bugs.len());
    Ok(outcome)
}

/// The bugs that the options select.
fn selected_bugs(seeded: &Seeded) -> Result<Vec<Bug>, Error> {
    let is_selected = |bug: &Bug| {
        if seeded.bug.is_empty() {
            seeded.all || bug.is_expected()
        } else {
            seeded.bug.iter().any(|name| name == bug.name)
        }
    };
    let bugs: Vec<Bug> = BUGS.into_iter().filter(is_selected).collect();
    if bugs.len() < seeded.bug.len() { Err("unknown bug name".into()) } else { Ok(bugs) }
}

/// `trellis-seeded`, in the directory of this binary. Under `cargo run`, it is built first.
fn seeded_binary() -> Result<PathBuf, Error> {
    let binary = std::env::current_exe()?.with_file_name("trellis-seeded");
    if let Some(cargo) = std::env::var_os("CARGO") {
        let mut build = Command::new(cargo);
        let arguments = if cfg!(debug_assertions) {
            "node-for-tests"
        } else {
            "build --release --locked -p trellis-verification --bin trellis-seeded --features seeded-bugs"
        };
        build.args(arguments.split(' ')).current_dir(env!("CARGO_MANIFEST_DIR"));
        if !build.status()?.success() {
            return Err("trellis-seeded could not be built".into());
        }
    }
    if binary.is_file() {
        Ok(binary)
    } else {
        Err(format!("{} does not exist; run `cargo node-for-tests`", binary.display()).into())
    }
}
