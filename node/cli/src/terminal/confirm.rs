//! Confirmation prompts.

use std::io::{self, IsTerminal, stdin};

use super::output::note;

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
