//! `trellis-model refine`: checks that the code in `spec` takes only steps of the systems that are proved.
//!
//! Each transition of a [world of rows](crate::worlds::rows) is mapped to a sequence of abstract steps, whose guards
//! are evaluated as they are written in `trellis.sys` and `once.sys`. The check fails at the first unjustified step,
//! which is usually long before a client would see a wrong result. It is bounded, like every search of a world.
//!
//! Each state is checked under one history. Worlds with several layouts always run with purging enabled, because they
//! otherwise skip the wait for watermarks. Unless only some sizes are selected, the check also fails if it never makes
//! the premise of a theorem true.

mod execution;
mod instance;
mod mapping;
pub mod mutants;
mod once;
mod premises;
mod search;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub use execution::Violation;
pub use premises::Premises;
pub use search::{Counterexample, Limits, Report, check, is_in_scope};

use super::logic::{Kind, System};
use crate::claim::{self, Mutant, Size, WorldConfig};
use crate::program::Outcome;
use crate::search::check::Search;
use crate::story::svg::Picture;
use crate::worlds::rows::World;

/// The systems that are checked by default.
const SYSTEMS: [&str; 2] = ["trellis.sys", "once.sys"];

/// The arguments of `refine`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Check only the sizes whose claim and title contain this text, such as `C9` or `W|INM`.
    #[arg(long, default_value = "", hide_default_value = true)]
    size: String,
    /// For each size, the number of nearest states whose transitions are all checked.
    #[arg(long, default_value_t = 2_000)]
    states: usize,
    /// For each size, the number of random walks.
    #[arg(long, default_value_t = 200)]
    walks: usize,
    /// Check that each mutant within the scope of the proof violates a guard.
    #[arg(long, conflicts_with_all = ["size", "states", "walks", "mutant", "mermaid", "svg"])]
    mutants: bool,
    /// Check only this mutant, and print its counterexample.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["size", "states", "walks"])]
    mutant: Option<String>,
    /// The abstract system. The default is trellis.sys and once.sys in verification/proof.
    #[arg(long, value_name = "FILE")]
    system: Option<PathBuf>,
    /// Write the counterexample to this file as a Mermaid sequence diagram.
    #[arg(long, value_name = "FILE")]
    mermaid: Option<PathBuf>,
    /// Write the counterexample to this file as an SVG image.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

/// Runs the check and prints the results.
pub fn refine(out: &mut impl Write, arguments: &Arguments) -> io::Result<Outcome> {
    let files = match &arguments.system {
        Some(file) => vec![file.clone()],
        None => SYSTEMS.map(super::file).into(),
    };
    let systems: Vec<System> = files.iter().map(|file| read(file)).collect::<io::Result<_>>()?;
    if let Some(name) = &arguments.mutant {
        return check_one_mutant(out, &systems, name, arguments);
    }
    if arguments.mutants {
        return check_all_mutants(out, &systems);
    }
    let mut outcome = None;
    for (file, system) in files.iter().zip(&systems) {
        let mut worlds = worlds(system);
        worlds.retain(|(title, _)| title.contains(&arguments.size));
        if !worlds.is_empty() && outcome != Some(Outcome::Otherwise) {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            outcome = Some(check_sizes(out, (&name, system), &worlds, arguments)?);
        }
    }
    outcome.ok_or_else(|| {
        io::Error::other(format!(
            "no size within the scope of the proof matches `{}`; run `refine` without --size to see the titles",
            arguments.size
        ))
    })
}

/// Reads a system, and rejects it if it has a fixed symbol that worlds do not interpret.
pub fn read(file: &Path) -> io::Result<System> {
    let system = System::read(file)?;
    for symbol in system.symbols.iter().filter(|symbol| symbol.kind == Kind::Fixed) {
        let is_interpreted = |(name, arguments, result): &instance::Signature| {
            (*name, *arguments, *result) == (&*symbol.name, &*symbol.arguments, symbol.result)
        };
        if !instance::FIXED.iter().any(is_interpreted) {
            return Err(io::Error::other(format!(
                "{}: the model does not interpret the fixed symbol `{}` with these sorts; use the fixed symbols of \
                 trellis.sys, or add it in model/src/proof/refinement/instance.rs",
                file.display(),
                symbol.name
            )));
        }
    }
    Ok(system)
}

/// The sizes of all claims that are within the scope of a system, with their titles.
pub fn worlds(system: &System) -> Vec<(String, World)> {
    let mut worlds = Vec::new();
    for claim in claim::all() {
        let is_of_rows = |size: &&Size| matches!(size.particulars, WorldConfig::Rows(_));
        for size in claim.sizes.iter().filter(is_of_rows) {
            let world = size.world().filter(|world| is_in_scope(system, world));
            worlds.extend(world.map(|world| (format!("{} {}", claim.name, size.title()), world)));
        }
    }
    worlds
}

/// Searches the world of a mutant for a violation. Returns `None` if that world is outside the scope of the proof.
pub fn check_mutant(system: &System, mutant: &Mutant) -> Option<Report> {
    // A breadth-first search gives the shortest counterexample, but only walks reach the deep ones.
    let states = if matches!(mutant.size.search, Search::Nearest(_)) { 20_000 } else { 200 };
    let limits = Limits { states, walks: 20_000, audits: 0 };
    let world = mutant.world().filter(|world| is_in_scope(system, world))?;
    Some(check(system, mutant.name, &world, limits, &mut Premises::default()))
}

fn check_sizes(
    out: &mut impl Write,
    (name, system): (&str, &System),
    worlds: &[(String, World)],
    arguments: &Arguments,
) -> io::Result<Outcome> {
    let limits = Limits { states: arguments.states, walks: arguments.walks, audits: 0 };
    if limits.states + limits.walks == 0 {
        return Err(io::Error::other("nothing would be checked; raise --states or --walks"));
    }
    let mut transitions = 0;
    let mut used = BTreeSet::new();
    let mut premises = Premises::of(system);
    writeln!(out, "{name}:")?;
    for (title, world) in worlds {
        let report = check(system, title, world, limits, &mut premises);
        if let Some(counterexample) = &report.counterexample {
            writeln!(out, "FAILS    {title}")?;
            return print(out, counterexample, arguments).map(|()| Outcome::Otherwise);
        }
        let extent = if report.complete { "all" } else { "nearest" };
        let states = report.states;
        let walks = limits.walks;
        writeln!(out, "refines  {title:<66} {extent} {states} states, {walks} walks")?;
        transitions += report.transitions;
        used.extend(report.actions);
    }
    let names = system.actions.iter().map(|action| &*action.name);
    let missing: Vec<&str> = names.filter(|name| !used.contains(*name)).collect();
    let sizes = worlds.len();
    let actions = system.actions.len();
    writeln!(out, "{transitions} transitions in {sizes} sizes used {} of {actions} actions", used.len())?;
    if !missing.is_empty() {
        writeln!(out, "not used: {}", missing.join(", "))?;
    }
    let unreached = premises.unreached().join(", ");
    if unreached.is_empty() {
        writeln!(out, "the premise of every theorem became true")?;
    } else if arguments.size.is_empty() {
        writeln!(
            out,
            "FAILED: the premise of {unreached} never became true; the theorem may be vacuous, or need more --walks"
        )?;
        return Ok(Outcome::Otherwise);
    } else {
        writeln!(out, "not reached in these sizes: the premise of {unreached}")?;
    }
    Ok(Outcome::AsClaimed)
}

/// Whether a system has the guard with this name, which is written `ACTION.GUARD`.
pub fn has_guard(system: &System, rule: &str) -> bool {
    let mut actions = system.actions.iter();
    actions.any(|action| (action.guards.iter()).any(|guard| rule.split_once('.') == Some((&action.name, &guard.name))))
}

/// The system in which a mutant is expected to violate a guard, or else the first.
fn system_for<'a>(systems: &'a [System], mutant: &str) -> &'a System {
    let covered = mutants::COVERED.iter().find(|(name, _)| *name == mutant);
    let expected = covered.and_then(|(_, rule)| systems.iter().find(|system| has_guard(system, rule)));
    expected.unwrap_or(&systems[0])
}

fn check_all_mutants(out: &mut impl Write, systems: &[System]) -> io::Result<Outcome> {
    let mut caught = 0;
    for (name, guard) in mutants::COVERED {
        let report = check_mutant(system_for(systems, name), &find_mutant(name)?);
        let counterexample = report.and_then(|report| report.counterexample);
        match counterexample.map(|counterexample| counterexample.violation.rule) {
            Some(rule) if rule == *guard => {
                caught += 1;
                writeln!(out, "{name:<28} violates {guard}")?;
            }
            Some(rule) => writeln!(out, "{name:<28} FAILED: violates {rule} instead of {guard}")?,
            None => writeln!(out, "{name:<28} FAILED: does not violate {guard}")?,
        }
    }
    for (name, property) in mutants::NOT_COVERED {
        writeln!(out, "{name:<28} outside the proof: {property}")?;
    }
    let covered = mutants::COVERED.len();
    writeln!(out, "{caught} of {covered} mutants within the scope of the proof violate their guard")?;
    Ok(if caught == covered { Outcome::AsClaimed } else { Outcome::Otherwise })
}

fn check_one_mutant(
    out: &mut impl Write,
    systems: &[System],
    name: &str,
    arguments: &Arguments,
) -> io::Result<Outcome> {
    let report = check_mutant(system_for(systems, name), &find_mutant(name)?).ok_or_else(|| {
        io::Error::other(format!(
            "the mutant {name} is outside the scope of the proof; run `mutants {name}` to check it against its claim"
        ))
    })?;
    match &report.counterexample {
        Some(counterexample) => print(out, counterexample, arguments).map(|()| Outcome::AsClaimed),
        None => writeln!(out, "no violation in {} transitions", report.transitions).map(|()| Outcome::Otherwise),
    }
}

fn find_mutant(name: &str) -> io::Result<Mutant> {
    let mut all = claim::all().into_iter().flat_map(|claim| claim.mutants);
    let unknown = || io::Error::other(format!("unknown mutant {name}; run `refine --mutants` to see the names"));
    all.find(|mutant| mutant.name == name).ok_or_else(unknown)
}

fn print(out: &mut impl Write, counterexample: &Counterexample, arguments: &Arguments) -> io::Result<()> {
    let Counterexample { violation, walk } = counterexample;
    writeln!(out, "{}\nthe last step violates {violation}", walk.text)?;
    let pictures = [
        arguments.mermaid.as_ref().map(|file| (file, walk.diagram.to_string())),
        arguments.svg.as_ref().map(|file| (file, Picture::of(walk).to_string())),
    ];
    for (file, picture) in pictures.into_iter().flatten() {
        fs::write(file, picture).map_err(|error| io::Error::other(format!("{}: {error}", file.display())))?;
        writeln!(out, "drawn as {}", file.display())?;
    }
    Ok(())
}
