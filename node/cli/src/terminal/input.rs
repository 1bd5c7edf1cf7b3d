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
    let mut bytes = Vec::new();
    if stdin().is_terminal() {
        bytes = read_paste(prompt)?.into_bytes();
    } else {
        stdin().take(INPUT_MAX_BYTES).read_to_end(&mut bytes)?;
    }
    only_line(&bytes, noun).map_err(io::Error::other)
}

fn only_line(bytes: &[u8], noun: &str) -> Result<String, String> {
    let text = trellis_text::decode(bytes).map_err(|problem| format!("standard input: {problem}"))?;
    // A program that passes on a file can add a second byte order mark, which must not become part of a secret.
    let line = text.trim_start_matches('\u{feff}').trim();
    if line.is_empty() {
        Err(format!("standard input contains no {noun}"))
    } else if line.contains(['\r', '\n']) {
        Err(format!("the {noun} contains a line break; if it was wrapped, join its parts, and run the command again"))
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
    fn value_is_the_same_however_it_was_saved() {
        let marked = "\u{feff}\r\n a secret \r\n\r\n";
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let marked_twice = format!("\u{feff}{marked}");
        for saved in [marked.as_bytes(), marked_twice.as_bytes(), &utf16] {
            assert_eq!(only_line(saved, "secret").unwrap(), "a secret");
        }
    }

    #[test]
    fn wrapped_or_undecodable_value_is_rejected() {
        for (text, cause) in
            [("ab\ncd\n", "line break"), ("ab\rcd", "line break"), (" \n", "no secret"), ("a\0b\0", "as UTF-8")]
        {
            let error = only_line(text.as_bytes(), "secret").unwrap_err();
            assert!(error.contains(cause), "{text:?}: {error}");
        }
    }
}
