//! Installs and runs the SMT solvers. Their makers publish them as Python packages, which `solve.py` calls.

use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::{env, fs};

use crate::proof::{file, repository};

/// An SMT solver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Solver {
    /// Z3.
    Z3,
    /// cvc5.
    Cvc5,
}

/// The result of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SolverResult {
    Satisfiable,
    Unsatisfiable,
    /// The solver could not decide the query, or reached its time limit.
    Unknown,
}

/// A running solver.
pub(super) struct Session {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Solver {
    pub(super) fn name(self) -> &'static str {
        match self {
            Solver::Z3 => "z3",
            Solver::Cvc5 => "cvc5",
        }
    }
}

impl Session {
    pub(super) fn start(python: &Path, solver: Solver, timeout_ms: u32, seed: u32) -> io::Result<Session> {
        let mut child = Command::new(python)
            .arg(file("solve.py"))
            .args([solver.name(), &timeout_ms.to_string(), &seed.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| not_installed(&format!("cannot run {}: {error}", python.display())))?;
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        Ok(Session { child, output })
    }

    pub(super) fn solve(&mut self, query: &str) -> io::Result<SolverResult> {
        let input = self.child.stdin.as_mut().expect("the input is piped");
        let request = serde_json::to_string(query)? + "\n";
        let mut line = String::new();
        // Do not propagate a broken pipe, because the caller would treat it as the closing of its own output.
        if input.write_all(request.as_bytes()).is_ok() {
            self.output.read_line(&mut line)?;
        }
        match line.trim() {
            "sat" => Ok(SolverResult::Satisfiable),
            "unsat" => Ok(SolverResult::Unsatisfiable),
            "unknown" => Ok(SolverResult::Unknown),
            _ => Err(not_installed("the solver exited without a result")),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Waiting closes the input first, which ends the script.
        let _ = self.child.wait();
    }
}

/// Returns an interpreter that has the pinned solvers. The first call installs them in the target directory.
pub(super) fn install(out: &mut impl Write) -> io::Result<PathBuf> {
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| repository().join("target"), PathBuf::from);
    let environment = target.join("proof-solvers");
    let requirements = file("requirements.txt");
    let python = environment.join("bin/python");
    let installed = environment.join("requirements.txt");
    let pinned = fs::read(&requirements).map_err(|error| io::Error::other(format!("{requirements:?}: {error}")))?;
    if python.exists() && fs::read(&installed).is_ok_and(|installed| installed == pinned) {
        return Ok(python);
    }
    writeln!(out, "installing Z3 and cvc5 from PyPI into {}", environment.display())?;
    let mut create = Command::new("python3");
    create.args(["-m", "venv", "--clear"]).arg(&environment);
    run("python3 -m venv", &mut create)?;
    let mut pip = Command::new(&python);
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
    pip.args(["--only-binary", ":all:", "--requirement"]).arg(&requirements);
    run("pip install", &mut pip)?;
    fs::write(installed, pinned)?;
    Ok(python)
}

fn run(name: &str, command: &mut Command) -> io::Result<()> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(not_installed(&format!("`{name}` failed ({status})"))),
        Err(error) => Err(not_installed(&format!("cannot run `{name}`: {error}"))),
    }
}

fn not_installed(cause: &str) -> io::Error {
    io::Error::other(format!(
        "{cause}\nInstalling the solvers requires Python 3 with venv (on Debian: apt-get install python3-venv) and \
         access to PyPI. To use another environment, run `pip install -r {}` in it, and pass its interpreter with \
         --python.",
        file("requirements.txt").display()
    ))
}
