//! The `trellis-model` binary, which lists, checks and explores the claims about the protocols.
//!
//! A *claim* is a property that the checker verifies, a *size* is a bounded configuration in which it is checked, and a
//! *mutant* is the protocol without one of its guards. See `docs/development/verification/model.md`.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use trellis_model::claim::{self, Claim, Effort, Size};
use trellis_model::program::{self, Outcome};
use trellis_model::proof::{prover, refinement};
use trellis_model::protocols::compare::compare;
use trellis_model::search::check::{Engine, Search};
use trellis_model::sweep;
use trellis_model::workbench::measure::zones::Zones;
use trellis_model::workbench::trial::Verdict;

/// With glibc's allocator, a search spends a fifth of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Model checker for the Trellis protocols. It runs the node's protocol code under every interleaving of messages, message
/// losses and crashes that a configuration allows.
#[derive(Parser)]
#[command(
    term_width = 0,
    version,
    after_help = "Examples:
  trellis-model list
  trellis-model check C4                  check the small sizes of a claim (seconds)
  trellis-model check C4 --size large     check its large sizes (minutes, several GB of memory)
  trellis-model check C4 --engine own     search the same states with the built-in engine
  trellis-model check all --size 'W|INM'  check every size, small or large, whose title contains this text
  trellis-model compare                   compare Trellis with other replication protocols
  trellis-model compare --delays MY.json  compare them using the latencies between your zones
  trellis-model mutants                   remove each guard in turn and verify that a claim fails
  trellis-model mutants dirty-read        run one mutant and print its counterexample
  trellis-model prove                     check the safety proof for any cluster size (a few minutes)
  trellis-model refine                    check that the code takes only steps that the proof allows
  trellis-model sweep --seconds 60        check every script of up to three operations for a minute
  trellis-model replay DIR                verify the traces that nodes recorded
  trellis-model replay FILE.json --svg FILE.svg
                                          replay a saved counterexample and draw its messages
  trellis-model explore C1                step through the states in a browser"
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the claims, with their sizes and mutants.
    List,
    /// Check one claim or all claims. Fails if a claim is violated, if a state count differs from the recorded one, or if
    /// an exhaustive search or the random walks never reach a situation that the claim is about.
    Check {
        /// A claim name as shown by `list`, such as C1, or `all`.
        claim: String,
        /// `small`, `large`, the title of a size, or part of a title. A partial title also selects large sizes.
        #[arg(long, default_value = "small")]
        size: String,
        /// Skip the sizes with more than this number of states, and exhaustive searches that have never been completed.
        /// A random walk counts as 50 states.
        #[arg(long, value_name = "STATES")]
        skip_above: Option<usize>,
        /// The search engine. Both engines must find the same number of states.
        #[arg(long, value_enum, default_value = "stateright")]
        engine: Engine,
        /// Save the first counterexample to this JSON file, for `replay`.
        #[arg(long)]
        save: Option<PathBuf>,
    },
    /// Check every client script of up to three operations within a time budget, and report the coverage.
    ///
    /// The scripts run in all worlds of object keys, with up to two options such as a layout change or a shard move. Prints
    /// the pairs of features that were covered, and fails if a violation is found.
    Sweep(sweep::Options),
    /// Start a web server for exploring the states of a claim or a mutant in a browser.
    Explore {
        /// The name of a claim or a mutant as shown by `list`, such as C1 or no-write-back.
        claim: String,
        /// Part of the title of a size. The default is the claim's first size. A mutant has only one size.
        #[arg(long, default_value = "")]
        size: String,
        /// The address to listen on.
        #[arg(long, default_value = "127.0.0.1:3000")]
        address: String,
    },
    /// Replay a saved scenario, or verify the traces that nodes recorded.
    ///
    /// A scenario runs with the current rules; the scenario of a mutant runs without that mutant's guard. For a directory of
    /// traces, every recorded step is executed again, and the command fails at the first step whose result differs.
    Replay {
        /// A scenario file or a directory of traces.
        path: PathBuf,
        /// Write the scenario to this file as a Mermaid sequence diagram.
        #[arg(long)]
        mermaid: Option<PathBuf>,
        /// Write the scenario and its final state to this file as an SVG image.
        #[arg(long)]
        svg: Option<PathBuf>,
    },
    /// Compare the guarantees, costs and fault tolerance of the workbench protocols.
    Compare {
        /// A JSON file with your zones, the latencies between them, and the zone of each of the three nodes:
        /// `{"zones": ["X", "Y"], "delays_ms": [[0.2, 20], [20, 0.2]], "nodes": ["X", "Y", "Y"]}`.
        /// Latencies are one-way, from the zone of the row to the zone of the column. The first node acts as head, primary and
        /// orderer, and the last node as tail.
        #[arg(long)]
        delays: Option<PathBuf>,
    },
    /// Check the safety proof for any cluster size with SMT solvers.
    ///
    /// The first run installs pinned versions of Z3 and cvc5 from PyPI, which requires Python 3 with venv. The command
    /// fails if a solver finds a counterexample or returns `unknown`, if a theorem's premise is unreachable, or if the
    /// proof does not need one of its guards.
    Prove(prover::Arguments),
    /// Check that the protocol code takes only steps of the abstract system that `prove` proves safe.
    ///
    /// Without --size, it also fails if the premise of a theorem never becomes true.
    Refine(refinement::Arguments),
    /// Remove each guard in turn and verify that its claim is violated. Fails if a mutant survives.
    Mutants {
        /// Run only this mutant, and print its counterexample.
        name: Option<String>,
        /// Save the counterexample to this JSON file, for `replay`.
        #[arg(long, requires = "name")]
        save: Option<PathBuf>,
    },
}

fn main() -> ExitCode {
    match run(Arguments::parse().command) {
        Ok(Outcome::AsClaimed) => ExitCode::SUCCESS,
        Ok(Outcome::Otherwise) => ExitCode::FAILURE,
        // The reader of the output, such as `head`, may exit early.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => clap::Error::raw(clap::error::ErrorKind::Io, format!("{error}\n")).exit(),
    }
}

fn run(command: Command) -> io::Result<Outcome> {
    let out = &mut io::stdout().lock();
    match command {
        Command::List => program::list(out).map(|()| Outcome::AsClaimed),
        Command::Check { claim, size, skip_above, engine, save } => {
            let claims = find_claims(&claim)?;
            let is_title = claims.iter().flat_map(|claim| &claim.sizes).any(|candidate| candidate.title() == size);
            let is_named = |candidate: &Size| {
                if is_title { candidate.title() == size } else { matches_size(candidate, &size) }
            };
            first_selected_size(&claims, is_named)?;
            let is_selected =
                |candidate: &Size| is_named(candidate) && skip_above.is_none_or(|limit| is_within(candidate, limit));
            if !claims.iter().flat_map(|claim| &claim.sizes).any(is_selected) {
                return Err(io::Error::other("--skip-above skips every selected size; raise the limit"));
            }
            let mut outcome = Outcome::AsClaimed;
            for claim in claims.iter().filter(|claim| claim.sizes.iter().any(is_selected)) {
                outcome = outcome.and(program::check(out, claim, is_selected, engine, save.as_deref())?);
            }
            Ok(outcome)
        }
        Command::Sweep(options) => sweep::run(out, &options),
        Command::Explore { claim, size, address } => {
            let mut mutants = claim::all().into_iter().flat_map(|claim| claim.mutants);
            if let Some(mutant) = mutants.find(|mutant| mutant.name == claim) {
                return program::explore_mutant(out, &mutant, &address).map(|()| Outcome::AsClaimed);
            }
            let claims = find_claims(&claim)?;
            let size = first_selected_size(&claims, |candidate| size.is_empty() || matches_size(candidate, &size))?;
            program::explore(out, size, &address).map(|()| Outcome::AsClaimed)
        }
        Command::Replay { path, mermaid, svg } if path.is_dir() => match (mermaid, svg) {
            (None, None) => program::replay_traces(out, &path),
            (_, _) => Err(io::Error::other("--mermaid and --svg require a scenario file, not a directory of traces")),
        },
        Command::Replay { path, mermaid, svg } => program::replay(out, &path, mermaid.as_deref(), svg.as_deref()),
        Command::Compare { delays } => {
            let zones = delays.as_deref().map(Zones::read).transpose()?.unwrap_or_default();
            compare(out, &zones).map(|()| Outcome::AsClaimed)
        }
        Command::Prove(arguments) => prover::prove(out, &arguments),
        Command::Refine(arguments) => refinement::refine(out, &arguments),
        Command::Mutants { name, save } => program::mutants(out, name.as_deref(), save.as_deref()),
    }
}

fn find_claims(name: &str) -> io::Result<Vec<Claim>> {
    if name == "all" {
        return Ok(claim::all());
    }
    let names = || claim::all().iter().map(|claim| claim.name).collect::<Vec<_>>().join(", ");
    let claim = claim::find(name)
        .ok_or_else(|| io::Error::other(format!("unknown claim {name}; expected one of {}, or all", names())))?;
    Ok(vec![claim])
}

/// Returns the first selected size. Selecting none is an error, because a run that checks nothing must not succeed.
fn first_selected_size(claims: &[Claim], is_selected: impl Fn(&Size) -> bool) -> io::Result<&Size> {
    let sizes = || claims.iter().flat_map(|claim| &claim.sizes);
    sizes().find(|size| is_selected(size)).ok_or_else(|| {
        let titles: Vec<String> = sizes().map(|size| format!("\n    {}", size.title())).collect();
        let titles = titles.concat();
        io::Error::other(format!(
            "no size matches --size; expected `small`, `large`, or part of one of these titles:{titles}"
        ))
    })
}

fn matches_size(size: &Size, selector: &str) -> bool {
    match (selector, size.effort) {
        ("small", effort) => effort == Effort::Small,
        ("large", effort) => effort == Effort::Large,
        (part, _) => size.title().contains(part),
    }
}

/// Returns whether a size has at most `limit` states. A search for an expected violation ends early, so it is within
/// every limit.
fn is_within(size: &Size, limit: usize) -> bool {
    /// The typical length of a random walk.
    const STATES_PER_WALK: usize = 50;
    match size.search {
        Search::Exhaustive | Search::Strides => size.unique.is_some_and(|states| states <= limit),
        Search::Biased { walks, .. } => size.verdict() == Verdict::Broken || walks * STATES_PER_WALK <= limit,
        Search::Nearest(states) | Search::Plain(states) | Search::Walks { states, .. } => {
            size.verdict() == Verdict::Broken || states <= limit
        }
    }
}
