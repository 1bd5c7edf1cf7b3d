//! `trellis completions` and `trellis man`.

use std::path::PathBuf;

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::terminal::output::print_verbatim;
use super::{Cli, CliResult};

/// Print a shell completion script for `trellis`.
///
/// The Debian package already includes these scripts.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis completions bash | sudo tee /usr/share/bash-completion/completions/trellis >/dev/null
  trellis completions zsh >~/.zfunc/_trellis
  trellis completions fish >~/.config/fish/completions/trellis.fish")]
pub(super) struct Completions {
    #[arg(value_enum)]
    shell: Shell,
}

impl Completions {
    pub(super) fn run(self) -> CliResult {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), "trellis", &mut script);
        print_verbatim(String::from_utf8(script)?.trim_end());
        Ok(())
    }
}

/// Write a man page for each command to a directory. The pages have the same content as `--help`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis man /usr/local/share/man/man1 && man trellis-status")]
pub(super) struct Man {
    /// The output directory, which is created if it does not exist.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Man {
    pub(super) fn run(self) -> CliResult {
        std::fs::create_dir_all(&self.directory)?;
        clap_mangen::generate_to(Cli::command(), &self.directory)?;
        Ok(())
    }
}
