//! `trellis-model sweep`: checks every short client script on one key, instead of hand-picked ones.
//!
//! A *case* combines a [script](crate::operations::script) with an initial state, a write mode and an order of clocks.

mod case;
mod report;
mod schedule;
mod scripts;

use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::str::FromStr;
use std::thread;

pub(crate) use case::world_named;
pub use case::{Case, InitialState, MAX_OPERATIONS, RemovedGuard};
use report::Totals;
use schedule::{Schedule, Violation};
pub use scripts::{distinct_scripts, scripts};

use crate::claim::transcript::Scenario;
use crate::program::{Outcome, print_scenario};

/// Takes the place of the claim's name in a saved scenario.
pub(crate) const NAME: &str = "sweep";

/// What to sweep, and for how long.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The time budget in seconds.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The maximum number of operations in a script.
    #[arg(long, default_value_t = MAX_OPERATIONS as u8, value_parser = clap::value_parser!(u8).range(1..=MAX_OPERATIONS as i64))]
    operations: u8,
    /// Search only every Nth case, starting with the Kth. The slices 1/N to N/N together cover all cases.
    #[arg(long, value_name = "K/N", default_value = "1/1")]
    slice: Slice,
    /// The maximum number of states to visit in one case, counting repeats. It bounds the memory that each thread uses.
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
    let all = Case::all(options.operations.into());
    let (total, Slice { index, count }) = (all.len(), options.slice);
    let mut cases = Schedule::plan(all.into_iter().skip(index - 1).step_by(count).collect());
    if cases.is_empty() {
        return Err(io::Error::other(format!(
            "slice {index}/{count} is empty, because there are only {total} cases; use fewer slices"
        )));
    }
    writeln!(
        out,
        "searching {} of {total} cases for up to {} s",
        cases.len(),
        options.seconds
    )?;
    let schedule = Schedule::new(options);
    for limit in schedule.limits() {
        if !schedule.pass(&mut cases, limit) {
            break;
        }
        let (seconds, exhaustive) = (schedule.elapsed().as_secs(), Totals::of(&cases).exhaustive);
        writeln!(
            out,
            "{seconds:>6} s  up to {limit} states per case: {exhaustive} cases exhausted"
        )?;
    }
    if options.verbose {
        report::details(out, &cases)?;
    }
    report::summary(out, &cases)?;
    let Some(Violation { case, trace }) = schedule.into_violation() else {
        writeln!(out, "\nno violation found")?;
        return Ok(Outcome::AsClaimed);
    };
    writeln!(out, "\nVIOLATION in {case}")?;
    let world = case.world(options.without);
    let scenario = Scenario::of(NAME, &case.title(options.without), &world, trace);
    print_scenario(out, &scenario, scenario.replay_in(&world), options.save.as_deref())?;
    Ok(Outcome::Otherwise)
}

impl Options {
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
