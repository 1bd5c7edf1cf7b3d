//! `trellis-model prove`: checks with SMT solvers that the invariants are inductive and imply the theorems, that
//! the premise of each theorem is reachable, and that the proof needs every guard.

mod fragment;
mod obligations;
mod smt;
mod solver;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use self::smt::Bounds;
use self::solver::{Session, Solver, SolverResult};
use super::logic::System;
use crate::program::Outcome;

/// The systems that are proved by default.
const SYSTEMS: [&str; 3] = ["register.sys", "once.sys", "trellis.sys"];

/// The sizes of the finite structures that are searched for a state that satisfies a premise, or for a counterexample
/// after a guard is removed. Each entry has the numbers of nodes, sets, rounds, stamps and layouts.
const BOUNDS: [Bounds; 4] = [[1, 1, 2, 2, 2], [1, 1, 2, 3, 3], [2, 2, 2, 3, 3], [2, 2, 3, 4, 3]];

/// The arguments of `prove`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The systems to prove. The default is register.sys, once.sys and trellis.sys in verification/proof.
    files: Vec<PathBuf>,
    /// The solvers that must each accept the proof.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "cvc5,z3")]
    solver: Vec<Solver>,
    /// Do not check that removing each guard breaks the proof.
    #[arg(long)]
    skip_guards: bool,
    /// The number of steps within which the premise of each theorem must become true.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=64))]
    premise_steps: u8,
    /// The time limit for one query, in milliseconds. A query that reaches it fails.
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u32).range(1..))]
    timeout_ms: u32,
    /// The random seed of the solvers.
    #[arg(long, default_value_t = 0)]
    seed: u32,
    /// Write each failed obligation to this directory, in SMT-LIB.
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
    /// A Python interpreter that has the solvers. By default, they are installed in target/proof-solvers.
    #[arg(long, value_name = "PATH")]
    python: Option<PathBuf>,
}

/// Checks the proofs and prints the results.
pub fn prove(out: &mut impl Write, arguments: &Arguments) -> io::Result<Outcome> {
    let mut files = arguments.files.clone();
    if files.is_empty() {
        files.extend(SYSTEMS.map(super::file));
    }
    let systems: Vec<System> = files.iter().map(|file| read(file)).collect::<io::Result<_>>()?;
    let python = arguments.python.clone().map_or_else(|| solver::install(out), Ok)?;
    let start = |solver| Session::start(&python, solver, arguments.timeout_ms, arguments.seed);
    let mut outcome = Outcome::AsClaimed;
    for (file, system) in files.iter().zip(&systems) {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let theorems: Vec<&str> = system.theorems.iter().map(|theorem| &*theorem.name).collect();
        let invariants = system.invariants.len();
        writeln!(out, "{name}: {invariants} invariants for {}", theorems.join(", "))?;
        let mut file_outcome = Outcome::AsClaimed;
        for solver in &arguments.solver {
            let save = arguments.save.as_deref().map(|directory| (directory, &*name));
            file_outcome = file_outcome.and(check_obligations(out, system, *solver, start(*solver)?, save)?);
        }
        // The other checks show nothing about a proof that is already broken.
        if file_outcome == Outcome::AsClaimed {
            let mut session = start(Solver::Z3)?;
            file_outcome = check_premises(out, system, arguments.premise_steps.into(), &mut session)?;
            if !arguments.skip_guards {
                file_outcome = file_outcome.and(check_guards(out, system, session)?);
            }
        }
        outcome = outcome.and(file_outcome);
    }
    Ok(outcome)
}

/// Reads a system, and rejects it unless all its queries are decidable.
fn read(file: &Path) -> io::Result<System> {
    let system = System::read(file)?;
    let edges = fragment::cycles(&system).into_iter();
    let edges: Vec<String> = edges.map(|(a, b)| format!("{} to {}", a.name(), b.name())).collect();
    if edges.is_empty() {
        return Ok(system);
    }
    Err(io::Error::other(format!(
        "{}: the queries may be undecidable, because functions or forall-exists alternations form a cycle ({}); \
         replace one of them with a relation or a ghost witness",
        file.display(),
        edges.join(", ")
    )))
}

fn check_obligations(
    out: &mut impl Write,
    system: &System,
    solver: Solver,
    mut session: Session,
    save: Option<(&Path, &str)>,
) -> io::Result<Outcome> {
    let obligations = obligations::all(system);
    let solver = solver.name();
    let mut proved = 0;
    for obligation in &obligations {
        let query = obligation.query.to_string();
        let reason = match session.solve(&query)? {
            SolverResult::Unsatisfiable => {
                proved += 1;
                continue;
            }
            SolverResult::Satisfiable => "found a counterexample",
            SolverResult::Unknown => "returned unknown; add a `using` line or raise --timeout-ms",
        };
        writeln!(out, "    FAILED {}: {solver} {reason}", obligation.name)?;
        if let Some((directory, system)) = save {
            let file = directory.join(format!("{system}-{}.smt2", obligation.name.replace(' ', "-")));
            fs::create_dir_all(directory)
                .and_then(|()| fs::write(&file, query + "(check-sat)\n"))
                .map_err(|error| io::Error::other(format!("{}: {error}", file.display())))?;
        }
    }
    writeln!(out, "    {solver} proved {proved} of {} obligations", obligations.len())?;
    Ok(to_outcome(proved == obligations.len()))
}

/// Checks that some execution makes the premise of each theorem true. The invariants would also imply a theorem whose
/// premise is never true.
fn check_premises(out: &mut impl Write, system: &System, steps: usize, session: &mut Session) -> io::Result<Outcome> {
    let mut reachable = 0;
    let mut total = 0;
    for theorem in &system.theorems {
        'premises: for premise in theorem.formula.premises() {
            total += 1;
            let executions = system.unrolled(steps, &premise);
            for bounds in BOUNDS {
                let query = obligations::satisfiable(&executions, bounds);
                if session.solve(&query.to_string())? == SolverResult::Satisfiable {
                    reachable += 1;
                    continue 'premises;
                }
            }
            writeln!(
                out,
                "    FAILED {}: z3 found no execution of up to {steps} steps in which its premise is true; the theorem \
                 may be vacuous, or need a higher --premise-steps",
                theorem.name
            )?;
        }
    }
    writeln!(out, "    {reachable} of {total} premises of the theorems are reachable")?;
    Ok(to_outcome(reachable == total))
}

fn check_guards(out: &mut impl Write, system: &System, mut session: Session) -> io::Result<Outcome> {
    let mut needed = 0;
    let mut total = 0;
    for action in &system.actions {
        'guards: for guard in &action.guards {
            total += 1;
            for bounds in BOUNDS {
                let query = obligations::without_guard(system, action, &guard.name, bounds);
                if session.solve(&query.to_string())? == SolverResult::Satisfiable {
                    needed += 1;
                    continue 'guards;
                }
            }
            let name = format!("{}.{}", action.name, guard.name);
            writeln!(out, "    FAILED without {name}: z3 found no counterexample; the guard may be redundant")?;
        }
    }
    writeln!(out, "    the proof needs {needed} of {total} guards")?;
    Ok(to_outcome(needed == total))
}

fn to_outcome(succeeded: bool) -> Outcome {
    if succeeded { Outcome::AsClaimed } else { Outcome::Otherwise }
}
