//! Wraps messages at the width of the terminal.
//!
//! A command must stay on one line, so that it can be copied. A message therefore puts it on an indented line, between
//! backticks, or at the end of a line after one of the [`COMMAND_LABELS`].

use std::os::fd::AsFd;

use rustix::termios::tcgetwinsize;
use textwrap::core::{Word, display_width};
use textwrap::{Options, WordSeparator, WordSplitter};

/// The labels of a command that extends to the end of its line.
const COMMAND_LABELS: [&str; 2] = [", run: ", "Next: "];

/// The number of columns of a stream. `None` unless it is a terminal that reports its size.
pub(crate) fn terminal_width(stream: impl AsFd) -> Option<usize> {
    let columns = tcgetwinsize(stream).ok()?.ws_col;
    (columns > 0).then_some(columns.into())
}

/// Wraps a text if the stream is a terminal.
pub(crate) fn wrap_for(stream: impl AsFd, text: String) -> String {
    match terminal_width(stream) {
        Some(width) => wrap(&text, width),
        None => text,
    }
}

/// Wraps the lines that are longer than `width`. Indented lines and the rows of tables are left to the terminal.
pub(crate) fn wrap(text: &str, width: usize) -> String {
    let lines = text.split('\n').map(|line| {
        if line.contains("  ") || display_width(line) <= width {
            return line.to_owned();
        }
        let label_end = |label: &&str| Some(line.find(*label)? + label.len());
        match COMMAND_LABELS.iter().filter_map(label_end).min() {
            Some(end) => format!("{}\n  {}", textwrap::fill(&line[..end], options(width)), &line[end..]),
            None => textwrap::fill(line, options(width)),
        }
    });
    Vec::from_iter(lines).join("\n")
}

/// Options that break lines only at spaces outside backticks, so that URLs, keys and invitations also stay intact.
pub(crate) fn options(width: usize) -> Options<'static> {
    Options::new(width)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation)
        .word_separator(WordSeparator::Custom(words))
}

fn words(line: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let mut is_quoted = false;
    let words = line.split_inclusive(move |character| {
        is_quoted ^= character == '`';
        character == ' ' && !is_quoted
    });
    Box::new(words.map(Word::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_wraps(text: &str, expected: &[&str]) {
        assert_eq!(Vec::from_iter(wrap(text, 40).lines()), expected);
    }

    #[test]
    fn prose_is_wrapped_and_styles_have_no_width() {
        assert_wraps(
            "\x1b[1merror:\x1b[0m this node's disk is full, and so is the other one\n\nshort",
            &["\x1b[1merror:\x1b[0m this node's disk is full, and so", "is the other one", "", "short"],
        );
    }

    #[test]
    fn urls_and_commands_in_backticks_are_not_split() {
        for part in [
            "`trellis join LINE --replace garden --capacity 2TB`,",
            "https://example.org/a-long/path-with/hyphens?and=a-query",
        ] {
            assert_wraps(&format!("see {part} and retry"), &["see", part, "and retry"]);
        }
    }

    #[test]
    fn labelled_command_moves_to_an_indented_line() {
        let command = "sudo trellis join INVITATION --zone ZONE --data '/my data'";
        for label in ["To join, run:", "Nothing has changed yet. Next:"] {
            assert_wraps(&format!("{label} {command}"), &[label, &format!("  {command}")]);
        }
        assert_wraps("Next: trellis wait", &["Next: trellis wait"]);
    }

    #[test]
    fn indented_lines_and_tables_are_unchanged() {
        for line in [
            "  set -a; . /srv/data/trellis/credentials.env; set +a",
            "ce4c4808d3024c70  garden  garden  connected  28.2 ms  11.5 GiB",
        ] {
            assert_wraps(line, &[line]);
        }
    }
}
