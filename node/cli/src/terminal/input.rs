//! Reads a secret or a URL from standard input.

use std::io::{self, IsTerminal, Read, stdin};

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

use super::output::note;

const INPUT_MAX_BYTES: u64 = 64 << 10;
/// The pause after which a paste into the terminal has ended.
const PASTE_PAUSE_DECISECONDS: u8 = 3;

/// Reads one line, without surrounding white space. `noun` names the value in errors. A second line is rejected, because a
/// value that was cut is often still valid.
pub(crate) fn read_line(prompt: &str, noun: &str) -> io::Result<String> {
    let text = match stdin().is_terminal() {
        true => read_paste(prompt)?,
        false => io::read_to_string(stdin().take(INPUT_MAX_BYTES))?,
    };
    only_line(&text, noun).map_err(io::Error::other)
}

fn only_line(text: &str, noun: &str) -> Result<String, String> {
    let line = text.trim_start_matches('\u{feff}').trim();
    if line.is_empty() {
        Err(format!("standard input contains no {noun}"))
    } else if line.contains(['\r', '\n']) {
        Err(format!(
            "the {noun} contains a line break; if it was wrapped, join its parts, and run the command again"
        ))
    } else {
        Ok(line.to_owned())
    }
}

/// Reads a line from the terminal, and any text that was pasted with it.
fn read_paste(prompt: &str) -> io::Result<String> {
    note(prompt);
    let mut text = String::new();
    while text.trim().is_empty() && stdin().read_line(&mut text)? > 0 {}
    // In this mode, a read also returns an unfinished line, and returns nothing after a pause.
    let original = tcgetattr(stdin())?;
    let mut unbuffered = original.clone();
    unbuffered.local_modes.remove(LocalModes::ICANON);
    unbuffered.special_codes[SpecialCodeIndex::VMIN] = 0;
    unbuffered.special_codes[SpecialCodeIndex::VTIME] = PASTE_PAUSE_DECISECONDS;
    tcsetattr(stdin(), OptionalActions::Now, &unbuffered)?;
    let result = stdin().take(INPUT_MAX_BYTES).read_to_string(&mut text);
    tcsetattr(stdin(), OptionalActions::Now, &original)?;
    result.map(|_| text)
}

#[cfg(test)]
mod tests {
    use super::only_line;

    #[test]
    fn wrapped_value_is_rejected_instead_of_cut() {
        assert_eq!(
            only_line("\u{feff}\r\n a secret \r\n\r\n", "secret").unwrap(),
            "a secret"
        );
        for (text, cause) in [
            ("ab\ncd\n", "line break"),
            ("ab\rcd", "line break"),
            (" \n", "no secret"),
        ] {
            assert!(only_line(text, "secret").unwrap_err().contains(cause), "{text:?}");
        }
    }
}
