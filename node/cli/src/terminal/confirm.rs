//! Confirmation prompts.

use std::io::{self, IsTerminal, stdin};

use super::output::note;
use crate::CliResult;

/// Asks a yes-or-no question on standard error. The result is "no" if standard input is not a terminal.
pub(crate) fn confirmed(prompt: &str) -> io::Result<bool> {
    if !stdin().is_terminal() {
        return Ok(false);
    }
    note(format!("{prompt} [y/N]"));
    let mut reply = String::new();
    stdin().read_line(&mut reply)?;
    Ok(matches!(reply.trim(), "y" | "Y" | "yes"))
}

/// Fails with `refusal` unless the user confirms. Without a terminal, the error also names `--yes`.
pub(crate) fn require_confirmation(prompt: &str, refusal: &str) -> CliResult {
    if confirmed(prompt)? {
        Ok(())
    } else if stdin().is_terminal() {
        Err(refusal.into())
    } else {
        Err(format!("{refusal}; to continue anyway, confirm in a terminal, or add --yes").into())
    }
}
