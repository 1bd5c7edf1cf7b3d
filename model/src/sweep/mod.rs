//! `trellis-model sweep`: checks every short client script in the worlds of object keys, instead of hand-picked ones.
//!
//! A *case* combines a script with an initial state and up to two options of its world, such as a layout change. In the
//! world `register`, a [`Case`] has a write mode and an order of clocks instead of options.

mod case;
mod configuration;
mod feature;
mod report;
mod schedule;
mod scripts;
mod worlds;

use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::str::FromStr;
use std::thread;
use std::time::Duration;

use clap::builder::PossibleValuesParser;

pub use case::{Case, InitialState, MAX_OPERATIONS, RemovedGuard};
pub(crate) use configuration::world_named;
use configuration::{Configuration, world_names};
use report::Totals;
use schedule::{Schedule, Violation};
pub use scripts::{distinct_scripts, scripts};

use crate::program::{Outcome, print_trail};

/// Takes the place of the claim's name in a saved scenario.
pub(crate) const NAME: &str = "sweep";
/// How often the progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// What to sweep, and for how long.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The time budget in seconds.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The maximum number of operations in a script.
    #[arg(long, default_value_t = MAX_OPERATIONS as u8, value_parser = clap::value_parser!(u8).range(1..=MAX_OPERATIONS as i64))]
    operations: u8,
    /// Search only this world; can be repeated. The default is every world or, with `--without`, those of the same kind
    /// as the mutant's.
    #[arg(long = "world", value_name = "WORLD", value_parser = PossibleValuesParser::new(world_names()))]
    worlds: Vec<String>,
    /// The seed for the order of the cases and for the random walks.
    #[arg(long, default_value_t = 0)]
    seed: u16,
    /// Search only every Nth case, starting with the Kth. The slices 1/N to N/N together cover all cases.
    #[arg(long, value_name = "K/N", default_value = "1/1")]
    slice: Slice,
    /// The maximum number of states to visit in one case, counting repeats. It bounds the memory that each thread uses.
    /// In worlds that are searched only by random walks, a walk counts as ten states.
    #[arg(long, default_value = "16000000")]
    max_states: NonZeroUsize,
    /// The number of cases to search in parallel. The default is the number of CPU cores.
    #[arg(long)]
    threads: Option<NonZeroUsize>,
    /// Remove the guard of this mutant. The sweep does not know which scripts need that guard.
    #[arg(long, value_name = "MUTANT", value_parser = RemovedGuard::named)]
    without: Option<RemovedGuard>,
    /// Print the coverage of every case.
    #[arg(long)]
    verbose: bool,
    /// Save the counterexample to this JSON file, for `replay`.
    #[arg(long)]
    save: Option<PathBuf>,
}

/// One of several disjoint subsets of the cases.
#[derive(Clone, Copy, Debug)]
struct Slice {
    /// Counted from 1.
    index: usize,
    count: usize,
}

/// Runs a sweep until it finds a violation, has searched everything, or has used its budget, and prints what it
/// covered.
pub fn run(out: &mut impl Write, options: &Options) -> io::Result<Outcome> {
    let all = Configuration::all(&options.worlds(), options.operations.into());
    let total = all.len();
    let Slice { index, count } = options.slice;
    let cases = Vec::from_iter(all.iter().skip(index - 1).step_by(count).cloned());
    if cases.is_empty() {
        return Err(io::Error::other(format!(
            "slice {index}/{count} is empty, because there are only {total} cases; use fewer slices"
        )));
    }
    writeln!(out, "searching {} of {total} cases for up to {} s", cases.len(), options.seconds)?;
    let schedule = Schedule::new(options, &cases);
    let mut continues = true;
    while continues {
        continues = schedule.run_for(PROGRESS_INTERVAL);
        let seconds = schedule.elapsed().as_secs();
        let totals = Totals::of(&schedule.groups());
        let started = totals.started;
        let exhaustive = totals.exhaustive;
        writeln!(out, "{seconds:>6} s  {started} cases started, {exhaustive} cases exhausted")?;
    }
    let groups = schedule.groups();
    if options.verbose {
        report::details(out, &groups)?;
    }
    report::summary(out, &groups)?;
    report::pairs(out, &groups, all.iter().map(Configuration::features))?;
    let Some(Violation { case, trail }) = schedule.violation() else {
        writeln!(out, "\nno violation found")?;
        return Ok(Outcome::AsClaimed);
    };
    writeln!(out, "\nVIOLATION in {case}")?;
    let world = case.subject(options.without).erased();
    let title = case.title(options.without);
    print_trail(out, (NAME, &title), &*world, trail, options.save.as_deref())?;
    Ok(Outcome::Otherwise)
}

impl Options {
    fn worlds(&self) -> Vec<&str> {
        if self.worlds.is_empty() {
            self.without.map_or_else(world_names, RemovedGuard::worlds)
        } else {
            self.worlds.iter().map(String::as_str).collect()
        }
    }

    fn threads(&self) -> usize {
        let cores = || thread::available_parallelism().ok();
        self.threads.or_else(cores).map_or(1, NonZeroUsize::get)
    }
}

impl FromStr for Slice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (index, count) = text.split_once('/').unwrap_or_default();
        match (index.parse(), count.parse()) {
            (Ok(index), Ok(count)) if (1..=count).contains(&index) => Ok(Slice { index, count }),
            _ => Err("expected K/N with K between 1 and N, such as 2/8"),
        }
    }
}
