//! `simulate --seed S`: runs deterministic simulations of complete nodes, and reports their coverage and failures.
//!
//! docs/development/verification/simulation.md describes the phases of a run and the fault profiles, such as `storm`.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, ValueEnum};
use trellis_model::claim::transcript::for_nodes;
use trellis_verification::clock::Clock;
use trellis_verification::defects;
use trellis_verification::history::file;
use trellis_verification::simulation::scenario::run_scenario;
use trellis_verification::simulation::{
    Counters, FaultClass, FaultProfile, ITEM_OPERATIONS, Run, Sabotage, Scale, Setup, VERSIONED_OPERATIONS, run, shrink,
};

/// With glibc's allocator, a simulation spends 10% of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulate clusters: many clients and injected faults, followed by a fault-free phase in which the cluster must
/// recover.
///
/// The exit code is 0 if all runs pass, 1 if any fails, and 2 if nothing could be run. The same seed gives the same
/// run.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of seeds.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Run as many seeds as fit into this many minutes.
    #[arg(long)]
    minutes: Option<u64>,
    /// The fault profile. By default, every third seed uses `storm`, and some others use `plenty`, `decay` or
    /// `uplinks`. No seed selects `versions`, `k2v`, `shards`, `reads`, `dates` or `snapshots`.
    #[arg(long, alias = "weather", value_enum)]
    profile: Option<FaultProfile>,
    /// The number of nodes. 0 cycles through 3, 1 and 5, in storms through 5, 4 and 3, and with shards through 4 and 5.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(..=7))]
    nodes: u16,
    /// Inject a bug, to verify that it is detected.
    #[arg(long, value_enum, default_value_t)]
    sabotage: Sabotage,
    /// Write the histories of failed runs to this directory, which is created if necessary.
    #[arg(long)]
    histories: Option<PathBuf>,
    /// Continue after a failed run, without shrinking it.
    #[arg(long)]
    keep_going: bool,
    /// Do not search for a smaller failing run after a failure.
    #[arg(long)]
    no_shrink: bool,
    /// An upper bound on the number of clients that the seed chooses.
    #[arg(long)]
    clients_max: Option<u32>,
    /// An upper bound on the number of concurrently used keys that the seed chooses: thousands with `--profile plenty`.
    #[arg(long, value_parser = at_least_one)]
    keys_max: Option<usize>,
    /// An upper bound on the duration of fault injection that the seed chooses, in seconds.
    #[arg(long = "safety-max-s")]
    fault_time_max_s: Option<u64>,
    /// A class of faults to disable. Can be repeated.
    #[arg(long = "spare", value_enum)]
    disabled_faults: Vec<FaultClass>,
    /// Print the injected faults of every run.
    #[arg(long)]
    verbose: bool,
    /// Replay a scenario that `trellis-model` saved instead of a random run, step by step for as long as the nodes
    /// behave like the model. Nodes cannot run workbench protocols.
    #[arg(long)]
    scenario: Option<PathBuf>,
}

/// The accumulated results of all runs.
#[derive(Default)]
struct Totals {
    runs: u64,
    failed: Vec<Setup>,
    operations: u64,
    virtual_time: Duration,
    counters: Counters,
    /// Combines the digests of the runs, in order.
    digest: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(message) = excessive_bound(&arguments) {
        Arguments::command().error(ErrorKind::ValueValidation, message).exit();
    }
    if let Err(error) = defects::select_from_environment() {
        Arguments::command().error(ErrorKind::InvalidValue, error).exit();
    }
    let is_good = match &arguments.scenario {
        Some(file) => replay_scenario(file, arguments.seed),
        None => simulate(&arguments).map(|totals| totals.is_good()),
    };
    match is_good {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            // The exit code reports the failure even if the message cannot be written.
            let _ = writeln!(io::stderr(), "error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Replays a scenario on simulated nodes, and returns whether all responses to clients were valid.
fn replay_scenario(file: &Path, seed: u64) -> io::Result<bool> {
    let parsed = fs::read(file).and_then(|saved| for_nodes(&saved));
    let (title, plan) =
        parsed.map_err(|error| io::Error::other(format!("the scenario {}: {error}", file.display())))?;
    let report = run_scenario(title, plan, seed);
    writeln!(io::stdout(), "{report}")?;
    Ok(report.is_good())
}

fn simulate(arguments: &Arguments) -> io::Result<Totals> {
    let (clock, mut totals, mut out) = (Clock::start(), Totals::default(), io::stdout());
    if let Some(directory) = &arguments.histories {
        fs::create_dir_all(directory)?;
    }
    let limit = arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes));
    let seeds = if limit.is_some() { u64::MAX } else { arguments.seeds };
    for number in 0..seeds {
        if limit.is_some_and(|limit| clock.elapsed() > limit) {
            break;
        }
        totals.add_run(arguments, &run(setup(arguments, number)), &mut out)?;
        totals.runs += 1;
        if !totals.failed.is_empty() && !arguments.keep_going {
            break;
        }
    }
    totals.report(clock.elapsed(), &mut out)?;
    Ok(totals)
}

fn setup(arguments: &Arguments, number: u64) -> Setup {
    let seed = arguments.seed.wrapping_add(number);
    let default_profile = if seed.is_multiple_of(3) {
        FaultProfile::Storm
    } else if seed.is_multiple_of(10) {
        FaultProfile::Plenty
    } else if seed.is_multiple_of(7) {
        FaultProfile::Decay
    } else if seed.is_multiple_of(11) {
        FaultProfile::Uplinks
    } else {
        FaultProfile::Varied
    };
    let profile = arguments.profile.unwrap_or(default_profile);
    let node_counts: [usize; 4] = match profile {
        FaultProfile::Varied | FaultProfile::Plenty | FaultProfile::Dates => [3, 1, 3, 5],
        FaultProfile::Decay | FaultProfile::Snapshots => [3, 3, 5, 4],
        FaultProfile::Versions | FaultProfile::K2v | FaultProfile::Uplinks => [3, 4, 3, 5],
        FaultProfile::Storm => [5, 4, 5, 3],
        FaultProfile::Shards => [4, 4, 5, 4],
        FaultProfile::Reads => [3, 4, 4, 5],
    };
    let index = usize::try_from(seed % 4).unwrap_or(0);
    let nodes = if arguments.nodes == 0 {
        node_counts[index]
    } else {
        usize::from(arguments.nodes)
    };
    let full_scale = profile.scale();
    Setup {
        seed,
        nodes,
        profile,
        sabotage: arguments.sabotage,
        scale: Scale {
            clients_max: arguments
                .clients_max
                .unwrap_or(full_scale.clients_max)
                .min(full_scale.clients_max),
            keys_max: arguments
                .keys_max
                .unwrap_or(full_scale.keys_max)
                .min(full_scale.keys_max),
            fault_time_max_s: arguments
                .fault_time_max_s
                .unwrap_or(full_scale.fault_time_max_s)
                .min(full_scale.fault_time_max_s),
            disabled_faults: arguments.disabled_faults.iter().copied().collect(),
        },
    }
}

/// An error message if a requested upper bound exceeds what any seed chooses, and would therefore have no effect.
fn excessive_bound(arguments: &Arguments) -> Option<String> {
    let profiles = FaultProfile::value_variants().iter();
    let scales = profiles.filter(|profile| arguments.profile.is_none_or(|requested| requested == **profile));
    let maximum = |field: fn(&Scale) -> u64| scales.clone().map(|profile| field(&profile.scale())).max().unwrap_or(0);
    let bounds = [
        (
            "clients",
            arguments.clients_max.map(u64::from),
            maximum(|scale| scale.clients_max.into()),
        ),
        (
            "keys",
            arguments.keys_max.map(|keys| keys as u64),
            maximum(|scale| scale.keys_max as u64),
        ),
        (
            "seconds of faults",
            arguments.fault_time_max_s,
            maximum(|scale| scale.fault_time_max_s),
        ),
    ];
    let (quantity, _, maximum) = bounds
        .into_iter()
        .find(|(_, requested, maximum)| requested.is_some_and(|requested| requested > *maximum))?;
    Some(format!(
        "no seed chooses more than {maximum} {quantity} with this fault profile"
    ))
}

fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) => Err("a run needs at least one key".to_owned()),
        Ok(number) => Ok(number),
        Err(error) => Err(format!("not a number: {error}")),
    }
}

fn operations(run: &Run) -> u64 {
    run.history.len() as u64 + run.counters.get(VERSIONED_OPERATIONS) + run.counters.get(ITEM_OPERATIONS)
}

fn replay_command(setup: &Setup) -> String {
    format!("replay: cargo run --release -p trellis-verification --bin simulate -- {setup} --verbose")
}

/// Prints the failures of a run and the command that reproduces it.
fn print_failures(run: &Run, out: &mut impl Write) -> io::Result<()> {
    const VIOLATIONS_SHOWN_MAX: usize = 10;
    for violation in run.violations.iter().take(VIOLATIONS_SHOWN_MAX) {
        writeln!(out, "FAULT {violation}")?;
    }
    if run.violations.len() > VIOLATIONS_SHOWN_MAX {
        writeln!(out, "... and {} more", run.violations.len() - VIOLATIONS_SHOWN_MAX)?;
    }
    writeln!(out, "{}", replay_command(&run.setup))
}

impl Totals {
    fn add_run(&mut self, arguments: &Arguments, run: &Run, out: &mut impl Write) -> io::Result<()> {
        self.operations += operations(run);
        self.virtual_time += run.virtual_time;
        self.counters.add_all(&run.counters);
        self.digest = self.digest.rotate_left(1) ^ run.digest;
        if arguments.verbose {
            writeln!(out, "{}", run.params)?;
            run.faults.iter().try_for_each(|fault| writeln!(out, "{fault}"))?;
            writeln!(
                out,
                "{}: digest {:016x}, {} operations",
                run.setup,
                run.digest,
                operations(run)
            )?;
        }
        if run.is_good() {
            return Ok(());
        }
        self.failed.push(run.setup.clone());
        print_failures(run, out)?;
        if let Some(directory) = arguments.histories.as_ref().filter(|_| !run.history.is_empty()) {
            let path = directory.join(format!("seed-{}-nodes-{}.jsonl", run.setup.seed, run.setup.nodes));
            file::write(&path, &run.history)?;
            writeln!(out, "history: {}", path.display())?;
        }
        if arguments.no_shrink || arguments.keep_going {
            return Ok(());
        }
        writeln!(out, "searching for a smaller failing run")?;
        match shrink(run) {
            Some(smaller) => {
                writeln!(out, "SMALLER, {} operations", operations(&smaller))?;
                print_failures(&smaller, out)
            }
            None => writeln!(out, "none was found"),
        }
    }

    /// Whether at least one run took place, and all passed.
    fn is_good(&self) -> bool {
        self.runs > 0 && self.failed.is_empty()
    }

    fn report(&self, elapsed: Duration, out: &mut impl Write) -> io::Result<()> {
        let (wall_s, simulated_s) = (elapsed.as_secs_f64(), self.virtual_time.as_secs_f64());
        write!(out, "{}", self.counters)?;
        writeln!(
            out,
            "{} seeds in {wall_s:.0} s ({:.1} per minute), {} operations, {:.2} simulated hours ({:.1} per hour), \
             digest {:016x}",
            self.runs,
            60.0 * self.runs as f64 / wall_s,
            self.operations,
            simulated_s / 3600.0,
            simulated_s / wall_s,
            self.digest,
        )?;
        match self.failed.len() {
            0 if self.runs == 0 => writeln!(out, "NOTHING RAN"),
            0 => writeln!(out, "all good"),
            failed => {
                let seeds: Vec<String> = self.failed.iter().map(ToString::to_string).collect();
                writeln!(out, "{failed} BAD: {}", seeds.join("; "))
            }
        }
    }
}
