//! The commands of the `trellis-model` binary, without the argument parsing.
//!
//! [`crate::parts`] describes claims, sizes and mutants.

use std::fs;
use std::io::{self, Write};
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use stateright::Model;

use crate::claim::transcript::{ReplayError, Scenario, Walk};
use crate::claim::{self, Claim, Counterexample, Effort, Mutant, Report, Size, Subject};
use crate::search::check::{Engine, Failure, Search};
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
            writeln!(
                out,
                "    {:<6} {:<62} {}",
                effort_label(size.effort),
                size.title(),
                describe_size(size)
            )?;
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
        let (report, duration) = timed(|| size.search_as(engine.equivalent(size.search)));
        let as_recorded = is_as_recorded(size, &report);
        let status = match (as_recorded, size.verdict()) {
            (true, Verdict::Kept) if report.complete => "holds",
            (true, Verdict::Kept) => "no violation found",
            (true, Verdict::Broken) => "violated, as expected:",
            (false, _) => "FAILS",
        };
        writeln!(
            out,
            "    {status}  {:<62} {}",
            size.title(),
            describe_search(&report, duration)
        )?;
        if let Some(explanation) = explain_difference(size, &report) {
            writeln!(out, "    {explanation}")?;
        }
        if let Some(failure) = report.failure {
            let failure = shortest_failure(size, engine).unwrap_or(failure);
            // Only the first counterexample is saved, because a later one would overwrite it.
            print_failure(out, (claim.name, &size.title()), failure, save.take())?;
        } else if !report.never.is_empty() {
            writeln!(out, "    never reached: {}", report.never.join(", "))?;
        }
        outcome = outcome.and(if as_recorded {
            Outcome::AsClaimed
        } else {
            Outcome::Otherwise
        });
    }
    Ok(outcome)
}

/// Searches breadth first for a short counterexample, because those of a depth-first search are long.
///
/// Returns `None` if the size is not searched depth first, or if no violation is found within the state limit.
fn shortest_failure(size: &Size, engine: Engine) -> Option<Failure<Counterexample>> {
    const MAX_STATES: usize = 1_000_000;
    match engine.equivalent(size.search) {
        Search::Exhaustive => size.search_as(Search::Nearest(MAX_STATES)).failure,
        Search::Nearest(_) | Search::Plain(_) | Search::Strides | Search::Walks { .. } | Search::Biased { .. } => None,
    }
}

/// Returns whether a report has the verdict and the state count that are recorded for the size.
pub fn is_as_recorded(size: &Size, report: &Report) -> bool {
    let count_matches = size.unique.is_none_or(|unique| unique == report.unique);
    match size.verdict() {
        Verdict::Kept => report.failure.is_none() && count_matches && (report.never.is_empty() || !report.complete),
        Verdict::Broken => report.failure.is_some(),
    }
}

/// Explains how a report without a violation differs from the recorded result, if it does.
fn explain_difference(size: &Size, report: &Report) -> Option<String> {
    let unique = size.unique.filter(|unique| *unique != report.unique);
    match size.verdict() {
        _ if report.failure.is_some() => None,
        Verdict::Broken => Some("a violation was expected, but none was found".to_owned()),
        Verdict::Kept => Some(format!(
            "no violation was found, but the recorded number of states is {}",
            unique?
        )),
    }
}

/// Checks that each mutant, or only the one named `only_name`, violates its claim.
pub fn mutants(out: &mut impl Write, only_name: Option<&str>, save: Option<&Path>) -> io::Result<Outcome> {
    let (mut caught, mut total) = (0, 0);
    let claims = claim::all();
    let names = || claims.iter().flat_map(|claim| &claim.mutants).map(|mutant| mutant.name);
    if let Some(only_name) = only_name.filter(|only_name| !names().any(|name| name == *only_name)) {
        let names = names().collect::<Vec<_>>().join(", ");
        return Err(io::Error::other(format!(
            "unknown mutant {only_name}; expected one of {names}"
        )));
    }
    for claim in &claims {
        let is_selected = |mutant: &&Mutant| only_name.is_none_or(|only_name| mutant.name == only_name);
        for mutant in claim.mutants.iter().filter(is_selected) {
            let (report, duration) = timed(|| mutant.search());
            let status = if report.failure.is_some() { "caught" } else { "SURVIVED" };
            let heading = format!("{} | {} | {}", mutant.name, mutant.guard, claim.name);
            writeln!(
                out,
                "{heading} | {} | {} | {status}",
                mutant.size.title(),
                describe_search(&report, duration)
            )?;
            total += 1;
            caught += usize::from(report.failure.is_some());
            if let (Some(_), Some(failure)) = (only_name, report.failure) {
                print_failure(out, (claim.name, mutant.name), failure, save)?;
            }
        }
    }
    writeln!(out, "{caught} of {total} caught")?;
    Ok(if caught == total {
        Outcome::AsClaimed
    } else {
        Outcome::Otherwise
    })
}

/// Replays a saved scenario, and optionally writes it as a Mermaid diagram and as an SVG image.
pub fn replay(out: &mut impl Write, file: &Path, mermaid: Option<&Path>, svg: Option<&Path>) -> io::Result<Outcome> {
    let json = fs::read(file).map_err(|error| with_path(file, &error))?;
    let header: Scenario<IgnoredAny> = serde_json::from_slice(&json).map_err(|error| {
        let error = format!("not a scenario written by `--save` ({error}); to replay traces, specify their directory");
        with_path(file, &io::Error::other(error))
    })?;
    let diagram_paths = DiagramPaths { mermaid, svg };
    match header.subject() {
        Ok(Subject::Rows(world)) => replay_with(out, &json, diagram_paths, |scenario| scenario.replay_in(&*world)),
        Ok(Subject::Blocks(world)) => replay_with(out, &json, diagram_paths, |scenario| scenario.replay_in(&world)),
        Ok(
            Subject::Events(_)
            | Subject::Usage(_)
            | Subject::Date(_)
            | Subject::Keys(_)
            | Subject::OlderPeer(_)
            | Subject::SoleReplica(_)
            | Subject::StaleCopy(_)
            | Subject::Annotations(_)
            | Subject::DerivedRow(_)
            | Subject::Lifecycle(_)
            | Subject::Versions(_)
            | Subject::Attempts(_)
            | Subject::Causal(_)
            | Subject::ItemIndex(_)
            | Subject::Recovery(_)
            | Subject::Shards(_),
        ) => Err(io::Error::other("this claim does not support saved scenarios")),
        Ok(Subject::Bench(case)) => replay_with(out, &json, diagram_paths, |scenario| case.replay(scenario)),
        Err(error) => {
            writeln!(out, "{error}")?;
            Ok(Outcome::Otherwise)
        }
    }
}

/// Adds the path to an I/O error, which does not include it.
fn with_path(file: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", file.display()))
}

fn write_file(file: &Path, bytes: &[u8]) -> io::Result<()> {
    fs::write(file, bytes).map_err(|error| with_path(file, &error))
}

/// The files to which the diagrams of a scenario are written.
struct DiagramPaths<'a> {
    mermaid: Option<&'a Path>,
    svg: Option<&'a Path>,
}

fn replay_with<A: DeserializeOwned, V>(
    out: &mut impl Write,
    json: &[u8],
    DiagramPaths { mermaid, svg }: DiagramPaths<'_>,
    replay: impl FnOnce(&Scenario<A>) -> Result<Walk<V>, ReplayError>,
) -> io::Result<Outcome> {
    let scenario: Scenario<A> = serde_json::from_slice(json)?;
    match replay(&scenario) {
        Ok(walk) => {
            writeln!(out, "{} | {}\n{}", scenario.claim, scenario.world, walk.text)?;
            let pictures = [
                mermaid.map(|file| (file, walk.diagram.to_string())),
                svg.map(|file| (file, Picture::of(&walk).to_string())),
            ];
            for (file, picture) in pictures.into_iter().flatten() {
                write_file(file, picture.as_bytes())?;
                writeln!(out, "drawn as {}", file.display())?;
            }
            Ok(Outcome::AsClaimed)
        }
        Err(error) => {
            writeln!(out, "{error}")?;
            Ok(Outcome::Otherwise)
        }
    }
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
    Ok(if report.is_good() {
        Outcome::AsClaimed
    } else {
        Outcome::Otherwise
    })
}

/// Serves stateright's explorer until it is interrupted.
pub fn explore(out: &mut impl Write, size: &Size, address: &str) -> io::Result<()> {
    // Test the address first, because the explorer panics if it cannot listen.
    TcpListener::bind(address).map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))?;
    writeln!(out, "{} at http://{address}", size.title())?;
    // Replicas are not sorted, so that each keeps its name from step to step.
    match size.subject(None) {
        Subject::Rows(world) => _ = world.unsorted().checker().serve(address),
        Subject::Blocks(world) => _ = world.unsorted().checker().serve(address),
        Subject::Events(world) => _ = world.checker().serve(address),
        Subject::Date(world) => _ = world.checker().serve(address),
        Subject::Keys(world) => _ = world.checker().serve(address),
        Subject::OlderPeer(world) => _ = world.checker().serve(address),
        Subject::SoleReplica(world) => _ = world.checker().serve(address),
        Subject::StaleCopy(world) => _ = world.checker().serve(address),
        Subject::Annotations(world) => _ = world.checker().serve(address),
        Subject::DerivedRow(world) => _ = world.checker().serve(address),
        Subject::Lifecycle(world) => _ = world.checker().serve(address),
        Subject::Attempts(world) => _ = world.checker().serve(address),
        Subject::Versions(world) => _ = world.checker().serve(address),
        Subject::Causal(world) => _ = world.checker().serve(address),
        Subject::ItemIndex(world) => _ = world.checker().serve(address),
        Subject::Shards(world) => _ = world.checker().serve(address),
        Subject::Recovery(world) => _ = world.checker().serve(address),
        Subject::Usage(world) => _ = world.checker().serve(address),
        Subject::Bench(case) => case.serve(address),
    }
    Ok(())
}

/// Prints a counterexample for the given claim and the given size or mutant, and optionally saves it.
fn print_failure(
    out: &mut impl Write,
    (claim, name): (&str, &str),
    failure: Failure<Counterexample>,
    save: Option<&Path>,
) -> io::Result<()> {
    let subject = claim::find(claim).and_then(|claim| claim.subject(name));
    match (failure.way, subject) {
        (Counterexample::Walked(trace), Some(Subject::Rows(world))) => {
            let scenario = Scenario::of(claim, name, &*world, trace);
            print_scenario(out, &scenario, scenario.replay_in(&*world), save)
        }
        (Counterexample::Blocks(trace), Some(Subject::Blocks(world))) => {
            let scenario = Scenario::of(claim, name, &world, trace);
            print_scenario(out, &scenario, scenario.replay_in(&world), save)
        }
        (Counterexample::Bench(steps), Some(Subject::Bench(case))) => {
            let scenario = Scenario {
                claim: claim.to_owned(),
                world: name.to_owned(),
                start: 0,
                steps,
            };
            print_scenario(out, &scenario, case.replay(&scenario), save)
        }
        (Counterexample::Told(text), _) => {
            writeln!(out, "{text}\nviolated: {}", failure.property)?;
            match save {
                Some(_) => Err(io::Error::other(
                    "this counterexample cannot be replayed, so it was not saved",
                )),
                None => Ok(()),
            }
        }
        (Counterexample::Walked(_) | Counterexample::Blocks(_) | Counterexample::Bench(_), _) => Err(io::Error::other(
            format!("claim {claim} has no matching size or mutant named {name}"),
        )),
    }
}

pub(crate) fn print_scenario<A: Serialize, V>(
    out: &mut impl Write,
    scenario: &Scenario<A>,
    replay_result: Result<Walk<V>, ReplayError>,
    save: Option<&Path>,
) -> io::Result<()> {
    match replay_result {
        Ok(walk) => writeln!(out, "{}", walk.text)?,
        Err(error) => writeln!(out, "failed to replay the counterexample: {error}")?,
    }
    if let Some(file) = save {
        write_file(file, &serde_json::to_vec_pretty(scenario)?)?;
        writeln!(out, "saved as {}", file.display())?;
    }
    Ok(())
}

#[expect(
    clippy::disallowed_methods,
    reason = "the duration of a search is only reported; no state depends on it"
)]
fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let start = Instant::now();
    let result = work();
    (result, start.elapsed())
}

fn describe_search(report: &Report, duration: Duration) -> String {
    let extent = if report.complete { "all" } else { "up to" };
    format!(
        "{extent} {} states, depth {}, {:.1} s",
        report.unique,
        report.depth,
        duration.as_secs_f64()
    )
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
        (Search::Biased { walks, .. }, Some(visits)) => format!("{walks} biased random walks, {visits} states"),
        (Search::Biased { walks, .. }, None) => format!("{walks} biased random walks"),
    }
}

// Released names.
#[doc(hidden)]
pub use self::is_as_recorded as is_right;
