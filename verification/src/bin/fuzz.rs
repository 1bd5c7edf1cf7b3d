//! `trellis-fuzz`: runs the parsers on any number of mutated inputs.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use fastrand::Rng;
use trellis_verification::fuzz::mutate::mutated;
use trellis_verification::fuzz::{TARGETS, Target};

/// Run parsers on mutated inputs, and save the first input that causes a panic.
#[derive(Parser)]
#[command(
    term_width = 0,
    after_help = "Examples:
  trellis-fuzz --rounds 1000000              all targets, one after the other
  trellis-fuzz layouts --seed 7              one target, with another seed
  trellis-fuzz layouts --file INPUT          rerun one input
  ulimit -v 2000000; trellis-fuzz frames     an allocation of 2 GB aborts the process"
)]
struct Arguments {
    /// The target to run. The default is all targets.
    target: Option<String>,
    /// Print the names of the targets.
    #[arg(long)]
    list: bool,
    /// The random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of inputs per target.
    #[arg(long, default_value_t = 100_000)]
    rounds: u64,
    /// Run only the input in this file.
    #[arg(long, requires = "target")]
    file: Option<PathBuf>,
    /// Where to save a failing input.
    #[arg(long, default_value = "fuzz-input")]
    keep: PathBuf,
}

fn main() -> io::Result<ExitCode> {
    let arguments = Arguments::parse();
    if arguments.list {
        TARGETS.iter().for_each(|target| print_line(target.name));
        return Ok(ExitCode::SUCCESS);
    }
    let targets = match &arguments.target {
        None => TARGETS.to_vec(),
        Some(name) => match Target::find(name) {
            Some(target) => vec![target],
            None => {
                let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
                let message = format!("unknown target {name}; expected one of {}", names.join(", "));
                Arguments::command().error(ErrorKind::InvalidValue, message).exit()
            }
        },
    };
    if let (Some(file), [target]) = (&arguments.file, targets.as_slice()) {
        let input = std::fs::read(file).unwrap_or_else(|error| {
            let message = format!("{} cannot be read: {error}", file.display());
            Arguments::command().error(ErrorKind::Io, message).exit()
        });
        (target.feed)(&input);
        return Ok(ExitCode::SUCCESS);
    }
    for target in targets {
        if let Some(input) = find_failing_input(target, &arguments)? {
            std::fs::write(&arguments.keep, input)?;
            print_line(&format!("{} fails on {}", target.name, arguments.keep.display()));
            return Ok(ExitCode::FAILURE);
        }
        print_line(&format!("{}: {} inputs", target.name, arguments.rounds));
    }
    Ok(ExitCode::SUCCESS)
}

fn find_failing_input(target: Target, arguments: &Arguments) -> io::Result<Option<Vec<u8>>> {
    let seeds = target.seeds()?;
    let mut rng = Rng::with_seed(arguments.seed);
    for _ in 0..arguments.rounds {
        let input = mutated(&seeds, &mut rng);
        if catch_unwind(AssertUnwindSafe(|| (target.feed)(&input))).is_err() {
            return Ok(Some(input));
        }
    }
    Ok(None)
}

#[expect(clippy::print_stdout, reason = "this is the command's output")]
fn print_line(line: &str) {
    println!("{line}");
}
