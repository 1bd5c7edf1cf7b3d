//! `trellis completions`.

pub(crate) mod man;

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
