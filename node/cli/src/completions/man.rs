//! `trellis man`.

use std::path::PathBuf;

use clap::{Args, CommandFactory};

use crate::{Cli, CliResult};

/// Write a man page for each command to a directory. The pages have the same content as `--help`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis man /usr/local/share/man/man1 && man trellis-status")]
pub(crate) struct Man {
    /// The output directory, which is created if it does not exist.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Man {
    pub(crate) fn run(self) -> CliResult {
        std::fs::create_dir_all(&self.directory)?;
        clap_mangen::generate_to(Cli::command(), &self.directory)?;
        Ok(())
    }
}
