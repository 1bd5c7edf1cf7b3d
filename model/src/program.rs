//! The commands of the `trellis-model` binary, without the argument parsing.
//!
//! A *claim* is a property that the checker verifies, a *size* is a bounded configuration in which it is checked, and a
//! *mutant* is the protocol without one of its guards. See [`crate::parts`].

use std::fs;
use std::io::{self, Write};
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::claim::transcript::Scenario;
use crate::claim::{self, Claim, Effort, Mutant, Report, Size, Subject};
use crate::parts::AnyWorld;
use crate::search::check::{self, Engine, Search};
use crate::search::trail::Trail;
use crate::story::svg::Picture;
use crate::trace;
use crate::workbench::trial::Verdict;

/// Whether the results of a command were the expected ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All results were as expected.
    AsClaimed,
    /// A claim failed, or a mutant survived.
    Otherwise,
}

impl Outcome {
    /// Combines two outcomes. The result is a success only if both are.
    pub fn and(self, other: Outcome) -> Outcome {
        if other == Outcome::AsClaimed { self } else { other }
    }
}

/// Prints the claims and their sizes.
pub fn list(out: &mut impl Write) -> io::Result<()> {
    for claim in claim::all() {
        writeln!(out, "{}: {}\n    ({})", claim.name, claim.sentence, claim.source)?;
        for size in &claim.sizes {
            writeln!(out, "    {:<6} {:<62} {}", effort_label(size.effort), size.title(), describe_size(size))?;
        }
        let mutants: Vec<&str> = claim.mutants.iter().map(|mutant| mutant.name).collect();
        writeln!(out, "    detects {}", mutants.join(", "))?;
    }
    Ok(())
}

/// Checks the sizes of `claim` that `is_selected` selects, and prints the results. Writes the first counterexample to
/// `save`.
pub fn check(
    out: &mut impl Write,
    claim: &Claim,
    is_selected: impl Fn(&Size) -> bool,
    engine: Engine,
    mut save: Option<&Path>,
) -> io::Result<Outcome> {
    let mut outcome = Outcome::AsClaimed;
    writeln!(out, "{}: {}", claim.name, claim.sentence)?;
    for size in claim.sizes.iter().filter(|size| is_selected(size)) {
        let world = size.subject(None).erased();
        let strategy = engine.equivalent(size.search);
        let (report, duration) = timed(|| world.search(strategy));
        let as_recorded = matches_record(size, &report);
        let status = match (as_recorded, size.verdict()) {
            (true, Verdict::Kept) if report.complete => "holds",
            (true, Verdict::Kept) => "no violation found",
            (true, Verdict::Broken) => "violated, as expected:",
            (false, _) => "FAILS",
        };
        writeln!(out, "    {status}  {:<62} {}", size.title(), describe_search(&report, duration))?;
        if let Some(explanation) = explain_difference(size, &report) {
            writeln!(out, "    {explanation}")?;
        }
        if let Some(failure) = report.failure {
            let trail = shortest_trail(&*world, strategy).unwrap_or(failure.counterexample);
            // Only the first counterexample is saved, because a later one would overwrite it.
            print_trail(out, (claim.name, &size.title()), &*world, &trail, save.take())?;
        } else if !report.never.is_empty() {
            writeln!(out, "    never reached: {}", report.never.join(", "))?;
        }
        outcome = outcome.and(if as_recorded { Outcome::AsClaimed } else { Outcome::Otherwise });
    }
    Ok(outcome)
}

/// Searches breadth first for a short counterexample, because those of a depth-first search are long.
///
/// Returns `None` if the size is not searched depth first, or if no violation is found within the state limit.
fn shortest_trail(world: &dyn AnyWorld, strategy: Search) -> Option<Trail<Value>> {
    const MAX_STATES: usize = 1_000_000;
    match strategy {
        Search::Exhaustive => Some(world.search(Search::Nearest(MAX_STATES)).failure?.counterexample),
        Search::Nearest(_) | Search::Plain(_) | Search::Strides | Search::Walks { .. } | Search::Biased { .. } => None,
    }
}

/// Returns whether a report has the verdict and the state count that are recorded for the size, and has reached the
/// situations in which the claim is meaningful.
pub fn is_as_recorded(size: &Size, report: &Report) -> bool {
    matches_record(size, report)
}

fn matches_record<W>(size: &Size, report: &check::Report<W>) -> bool {
    let count_matches = size.unique.is_none_or(|unique| unique == report.unique);
    // A search must satisfy every `sometimes` property. The exception is a breadth-first search that stops at its state
    // limit, because it may never get as far as the end of the clients' script.
    let must_reach_all = report.complete || matches!(size.search, Search::Walks { .. } | Search::Biased { .. });
    match size.verdict() {
        Verdict::Kept => report.failure.is_none() && count_matches && (report.never.is_empty() || !must_reach_all),
        Verdict::Broken => report.failure.is_some(),
    }
}

/// Explains how a report without a violation differs from the recorded result, if it does.
fn explain_difference<W>(size: &Size, report: &check::Report<W>) -> Option<String> {
    let unique = size.unique.filter(|unique| *unique != report.unique);
    match size.verdict() {
        _ if report.failure.is_some() => None,
        Verdict::Broken => Some("a violation was expected, but none was found".to_owned()),
        Verdict::Kept => Some(format!("no violation was found, but the recorded number of states is {}", unique?)),
    }
}

/// Checks that each mutant, or only the one named `only_name`, violates its claim.
pub fn mutants(out: &mut impl Write, only_name: Option<&str>, save: Option<&Path>) -> io::Result<Outcome> {
    let mut caught = 0;
    let mut total = 0;
    let claims = claim::all();
    let names = || claims.iter().flat_map(|claim| &claim.mutants).map(|mutant| mutant.name);
    if let Some(only_name) = only_name.filter(|only_name| !names().any(|name| name == *only_name)) {
        let names = names().collect::<Vec<_>>().join(", ");
        return Err(io::Error::other(format!("unknown mutant {only_name}; expected one of {names}")));
    }
    for claim in &claims {
        let is_selected = |mutant: &&Mutant| only_name.is_none_or(|only_name| mutant.name == only_name);
        for mutant in claim.mutants.iter().filter(is_selected) {
            let world = mutant.size.subject(mutant.flaw).erased();
            let (report, duration) = timed(|| world.search(mutant.size.search));
            let status = if report.failure.is_some() { "caught" } else { "SURVIVED" };
            let heading = format!("{} | {} | {}", mutant.name, mutant.guard, claim.name);
            writeln!(out, "{heading} | {} | {} | {status}", mutant.size.title(), describe_search(&report, duration))?;
            total += 1;
            caught += usize::from(report.failure.is_some());
            if let (Some(_), Some(failure)) = (only_name, report.failure) {
                print_trail(out, (claim.name, mutant.name), &*world, &failure.counterexample, save)?;
            }
        }
    }
    writeln!(out, "{caught} of {total} caught")?;
    Ok(if caught == total { Outcome::AsClaimed } else { Outcome::Otherwise })
}

/// Replays a saved scenario, and optionally writes it as a Mermaid diagram and as an SVG image.
pub fn replay(out: &mut impl Write, file: &Path, mermaid: Option<&Path>, svg: Option<&Path>) -> io::Result<Outcome> {
    let json = fs::read(file).map_err(|error| with_path(file, &error))?;
    let scenario: Scenario<Value> = serde_json::from_slice(&json).map_err(|error| {
        let error = format!("not a scenario written by `--save` ({error}); to replay traces, specify their directory");
        with_path(file, &io::Error::other(error))
    })?;
    let replay = |scenario: &Scenario<Value>| scenario.subject()?.replay(scenario);
    let start = Scenario { steps: Vec::new(), ..scenario.clone() };
    let (initial, walk) = match (replay(&start), replay(&scenario)) {
        (Ok(initial), Ok(walk)) => (initial.state, walk),
        (Err(error), _) | (_, Err(error)) => {
            writeln!(out, "{}: {error}", file.display())?;
            return Ok(Outcome::Otherwise);
        }
    };
    writeln!(out, "{} | {}", scenario.claim, scenario.world)?;
    // Some worlds start after operations that are not steps of the scenario.
    writeln!(out, "\ninitial state\n{initial}\n{}", walk.text)?;
    let pictures =
        [mermaid.map(|file| (file, walk.diagram.to_string())), svg.map(|file| (file, Picture::of(&walk).to_string()))];
    for (file, picture) in pictures.into_iter().flatten() {
        write_file(file, picture.as_bytes())?;
        writeln!(out, "drawn as {}", file.display())?;
    }
    Ok(Outcome::AsClaimed)
}

/// Adds the path to an I/O error, which does not include it.
fn with_path(file: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", file.display()))
}

fn write_file(file: &Path, bytes: &[u8]) -> io::Result<()> {
    fs::write(file, bytes).map_err(|error| with_path(file, &error))
}

/// Replays the traces in a directory, and prints the result.
pub fn replay_traces(out: &mut impl Write, directory: &Path) -> io::Result<Outcome> {
    let mut failure = None;
    let parts = trace::read_directory(directory)?.map_while(|part| part.map_err(|error| failure = Some(error)).ok());
    let report = trace::replay(parts);
    if let Some(error) = failure {
        return Err(error);
    }
    writeln!(out, "{report}")?;
    Ok(if report.is_good() { Outcome::AsClaimed } else { Outcome::Otherwise })
}

/// Serves stateright's explorer until it is interrupted.
pub fn explore(out: &mut impl Write, size: &Size, address: &str) -> io::Result<()> {
    serve_explorer(out, &size.title(), size.subject(None), address)
}

/// As [`explore`], for the world of a mutant, in which its counterexamples can be reached.
pub fn explore_mutant(out: &mut impl Write, mutant: &Mutant, address: &str) -> io::Result<()> {
    serve_explorer(out, mutant.name, mutant.size.subject(mutant.flaw), address)
}

fn serve_explorer(out: &mut impl Write, title: &str, world: Subject, address: &str) -> io::Result<()> {
    // Test the address first, because the explorer panics if it cannot listen.
    TcpListener::bind(address).map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))?;
    writeln!(out, "{title} at http://{address}")?;
    world.unsorted().erased().serve(address);
    Ok(())
}

/// Prints a counterexample for the given claim and the given size or mutant, and optionally saves it.
pub(crate) fn print_trail(
    out: &mut impl Write,
    (claim, name): (&str, &str),
    world: &dyn AnyWorld,
    trail: &Trail<Value>,
    save: Option<&Path>,
) -> io::Result<()> {
    writeln!(out, "{}", trail.transcript(world))?;
    if let Some(file) = save {
        write_file(file, &serde_json::to_vec_pretty(&trail.scenario(claim, name))?)?;
        writeln!(out, "saved as {}", file.display())?;
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "the duration of a search is only reported; no state depends on it")]
fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let start = Instant::now();
    let result = work();
    (result, start.elapsed())
}

fn describe_search<W>(report: &check::Report<W>, duration: Duration) -> String {
    let extent = if report.complete { "all" } else { "up to" };
    format!("{extent} {} states, depth {}, {:.1} s", report.unique, report.depth, duration.as_secs_f64())
}

fn effort_label(effort: Effort) -> &'static str {
    match effort {
        Effort::Small => "small",
        Effort::Large => "large",
    }
}

fn describe_size(size: &Size) -> String {
    if size.verdict() == Verdict::Broken {
        return "known to be violated".to_owned();
    }
    let duration = match size.took_s {
        Some(0) => ", less than 1 s".to_owned(),
        Some(seconds) => format!(", {seconds} s"),
        None => String::new(),
    };
    describe_strategy(size) + &duration
}

fn describe_strategy(size: &Size) -> String {
    match (size.search, size.unique) {
        (Search::Exhaustive, Some(unique)) => format!("exhaustive, {unique} states"),
        (Search::Exhaustive, None) => "exhaustive, not yet completed".to_owned(),
        (Search::Strides, Some(unique)) => format!("exhaustive in strides, {unique} states"),
        (Search::Strides, None) => "exhaustive in strides, not yet completed".to_owned(),
        (Search::Nearest(max_states) | Search::Plain(max_states), _) => format!("nearest {max_states} states"),
        (Search::Walks { states, .. }, _) => format!("random walks over {states} states"),
        (Search::Biased { walks, .. }, _) => format!("{walks} biased random walks"),
    }
}
