//! `simulate --seed S`: runs deterministic simulations of complete nodes, and reports their coverage and failures.
//!
//! docs/development/verification/simulation.md explains how to choose a profile and investigate a failure.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use trellis_env::logging;
use trellis_env::logging::LogFormat;
use trellis_model::claim::transcript::for_nodes;
use trellis_verification::clock::Clock;
use trellis_verification::defects;
use trellis_verification::history::file;
use trellis_verification::simulation::scenario::run_scenario;
use trellis_verification::simulation::{
    Counters, ITEM_OPERATIONS, Pairs, Run, Setup, SetupOptions, VERSIONED_OPERATIONS, run, shrink,
};

/// With glibc's allocator, a simulation spends 10% of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of consecutive seeds from which `--cover-pairs` selects.
const COVER_CANDIDATES: u64 = 1_000;
/// The most runs of `--cover-pairs`.
const COVER_RUNS_MAX: u64 = 30;

/// Simulate clusters: many clients and injected faults, followed by a fault-free phase in which the cluster must
/// recover.
///
/// The exit code is 0 if all runs pass, 1 if any fails, and 2 if nothing could be run. The same seed gives the same
/// run.
#[derive(Parser)]
#[command(version, term_width = 0)]
struct Arguments {
    #[command(flatten)]
    setup: SetupOptions,
    /// The number of seeds.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Run as many seeds as fit into this many minutes.
    #[arg(long)]
    minutes: Option<u64>,
    /// Run seeds until all pairs of features are covered, and fail if they are not. Each run uses the seed that adds
    /// the most pairs, among the thousand that start with --seed.
    #[arg(long, conflicts_with_all = ["seeds", "minutes"])]
    cover_pairs: bool,
    /// Write the histories of failed runs to this directory, which is created if necessary.
    #[arg(long)]
    histories: Option<PathBuf>,
    /// Continue after a failed run, without shrinking it.
    #[arg(long)]
    keep_going: bool,
    /// Do not search for a smaller failing run after a failure.
    #[arg(long)]
    no_shrink: bool,
    /// Print the injected faults of every run.
    #[arg(long)]
    verbose: bool,
    /// Print the log messages of the nodes that match this filter, such as `debug`, to standard error.
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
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
    pairs: Pairs,
    /// Whether the runs must cover all pairs of features.
    needs_all_pairs: bool,
    /// Combines the digests of the runs, in order.
    digest: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let first = match arguments.setup.setup(0) {
        Ok(first) => first,
        Err(message) => Arguments::command().error(ErrorKind::ValueValidation, message).exit(),
    };
    if let Err(error) = defects::select_from_environment() {
        Arguments::command().error(ErrorKind::InvalidValue, error).exit();
    }
    if let Some(Err(error)) = (arguments.log.as_ref()).map(|filter| logging::start(filter, LogFormat::Human)) {
        Arguments::command().error(ErrorKind::InvalidValue, error).exit();
    }
    let is_good = match &arguments.scenario {
        Some(file) => replay_scenario(file, first.seed),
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
    let clock = Clock::start();
    let mut totals = Totals::default();
    let mut out = io::stdout();
    if let Some(directory) = &arguments.histories {
        fs::create_dir_all(directory)?;
    }
    let setup = |number| arguments.setup.setup(number).expect("the options were validated");
    let limit = arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes));
    let candidates = if arguments.cover_pairs { COVER_CANDIDATES } else { 0 };
    let mut candidates: Vec<Setup> = (0..candidates).map(setup).collect();
    totals.needs_all_pairs = arguments.cover_pairs;
    loop {
        let next = match limit {
            _ if arguments.cover_pairs => {
                take_best(&mut candidates, &totals.pairs).filter(|_| totals.runs < COVER_RUNS_MAX)
            }
            Some(limit) => (clock.elapsed() <= limit).then(|| setup(totals.runs)),
            None => (totals.runs < arguments.seeds).then(|| setup(totals.runs)),
        };
        let Some(next) = next else { break };
        totals.add_run(arguments, &run(next), &mut out)?;
        totals.runs += 1;
        if !totals.failed.is_empty() && !arguments.keep_going {
            break;
        }
    }
    totals.report(clock.elapsed(), &mut out)?;
    Ok(totals)
}

/// Removes the first setup whose features have the most pairs that are not covered yet, if any has one.
fn take_best(candidates: &mut Vec<Setup>, covered: &Pairs) -> Option<Setup> {
    let gains = candidates.iter().map(|setup| Pairs::of(&setup.features()).count_beyond(covered));
    let (index, gain) = gains.enumerate().rev().max_by_key(|(_, gain)| *gain)?;
    (gain > 0).then(|| candidates.remove(index))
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
        self.pairs.add_all(&run.pairs);
        self.digest = self.digest.rotate_left(1) ^ run.digest;
        if arguments.verbose {
            writeln!(out, "{}", run.params)?;
            run.faults.iter().try_for_each(|fault| writeln!(out, "{fault}"))?;
            writeln!(out, "{}: digest {:016x}, {} operations", run.setup, run.digest, operations(run))?;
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

    fn lacks_pairs(&self) -> bool {
        self.needs_all_pairs && !self.pairs.is_complete()
    }

    /// Whether at least one run took place, all passed, and they covered the required pairs.
    fn is_good(&self) -> bool {
        self.runs > 0 && self.failed.is_empty() && !self.lacks_pairs()
    }

    fn report(&self, elapsed: Duration, out: &mut impl Write) -> io::Result<()> {
        let wall_s = elapsed.as_secs_f64();
        let simulated_s = self.virtual_time.as_secs_f64();
        write!(out, "{}", self.counters)?;
        for allowance in self.counters.unreached_allowances() {
            writeln!(out, "never reached: {allowance:?}: {}", allowance.sentence())?;
        }
        write!(out, "{}", self.pairs)?;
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
            0 if self.lacks_pairs() => writeln!(out, "SOME PAIRS ARE NOT COVERED"),
            0 => writeln!(out, "all good"),
            failed => {
                let seeds: Vec<String> = self.failed.iter().map(ToString::to_string).collect();
                writeln!(out, "{failed} BAD: {}", seeds.join("; "))
            }
        }
    }
}
