//! `trellis-check-history FILE...`: checks recorded histories and reports their violations.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use trellis_verification::history::report::Report;
use trellis_verification::history::{self, file};

/// Check histories of S3 operations, recorded as JSON lines.
///
/// The exit code is 0 if all are valid and 1 if any has a violation. Otherwise it is 3 if any is unreadable, and 2 if
/// any is undecided.
#[derive(Parser)]
#[command(version, term_width = 0)]
struct Arguments {
    /// The history files.
    #[arg(required = true)]
    files: Vec<PathBuf>,
}

/// The result for one file. The variants are ordered from best to worst, so that a file which could not be checked does
/// not hide a violation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CheckResult {
    Valid,
    Undecided,
    Unreadable,
    Violated,
}

impl CheckResult {
    fn code(self) -> u8 {
        match self {
            CheckResult::Valid => 0,
            CheckResult::Violated => 1,
            CheckResult::Undecided => 2,
            CheckResult::Unreadable => 3,
        }
    }
}

fn main() -> ExitCode {
    let mut worst = CheckResult::Valid;
    for path in Arguments::parse().files {
        let (result, text) = check_file(&path);
        worst = worst.max(result);
        if writeln!(io::stdout(), "{}: {text}", path.display()).is_err() {
            break;
        }
    }
    ExitCode::from(worst.code())
}

fn check_file(path: &Path) -> (CheckResult, String) {
    let history = match file::read(path) {
        Ok(history) => history,
        Err(error) => return (CheckResult::Unreadable, error.to_string()),
    };
    let verdict = history::check(&history);
    let text = Report { verdict: &verdict, history: &history }.to_string();
    let result = match (verdict.findings.is_empty(), verdict.undecided.is_empty()) {
        (false, _) => CheckResult::Violated,
        (true, false) => CheckResult::Undecided,
        (true, true) => CheckResult::Valid,
    };
    (result, text)
}
