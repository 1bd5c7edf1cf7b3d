//! Wraps messages and help at the width of the terminal.
//!
//! Lines break only between words, so URLs, keys and invitations stay intact. Commands and quoted text also stay on one
//! line, even if that exceeds the width: the terminal then continues the line itself, and it is still copied as one.

use std::ops::Range;
use std::os::fd::AsFd;

use rustix::termios::tcgetwinsize;

/// The narrowest column in which text is wrapped.
const COLUMN_MIN_CHARS: usize = 24;
/// The additional indentation of a description that is moved below its term.
const DESCRIPTION_INDENT: usize = 4;
/// Commands and lists of names are indented by at most this much. Text that is indented further continues a column.
const LITERAL_INDENT_MAX: usize = 8;
/// The words that start a command in a sentence. Without backticks, it extends to the end of the line or the parentheses.
const PROGRAMS: [&str; 5] = ["sudo", "trellis", "aws", "docker", "systemctl"];
/// The words that occur only in lines for a shell or a crontab.
const OPERATORS: [&str; 4] = ["&&", "|", "*", "\\"];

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

/// Wraps the lines that are longer than `width`, and aligns each continuation with the text that it continues.
pub(crate) fn wrap(text: &str, width: usize) -> String {
    let first_line = text.lines().next().unwrap_or_default();
    let value_column = value_column(first_line);
    let lines = text.split('\n').map(|line| match visible_width(line) > width {
        true => wrap_line(line, width, value_column),
        false => line.to_owned(),
    });
    Vec::from_iter(lines).join("\n")
}

/// The column of the values, if this line starts a list of named values such as `health   healthy`.
fn value_column(line: &str) -> Option<usize> {
    let (_, rest) = line.split_once(' ').filter(|(name, _)| !name.is_empty())?;
    let value = rest.strip_prefix(' ')?.trim_start();
    Some(visible_width(&line[..line.len() - value.len()]))
}

fn wrap_line(line: &str, width: usize, value_column: Option<usize>) -> String {
    let words = words(line);
    let Some(indent) = words.first().map(|word| word.start) else {
        return line.to_owned();
    };
    let column_of = |index: usize| visible_width(&line[..words[index].start]);
    // Two or more spaces separate the cells of a table, or a term from its description. Only the last cell is wrapped.
    let cells = Vec::from_iter((1..words.len()).filter(|index| words[*index].start > words[index - 1].end + 1));
    // The longest name in a list of values is followed by only one space.
    let is_named_value = indent == 0 && words.len() > 1 && value_column == Some(column_of(1));
    let first = match cells.last() {
        Some(cell) => *cell,
        None if words.len() > 1 && (is_named_value || is_list_marker(&line[words[0].clone()])) => 1,
        None if is_literal(line, &words) => return line.to_owned(),
        None => 0,
    };
    let units = unbreakable_parts(line, &words[first..]);
    let column = column_of(first);
    match cells.len() {
        1 if column + COLUMN_MIN_CHARS > width => {
            let term = &line[..words[first - 1].end];
            let column = indent + DESCRIPTION_INDENT;
            format!("{term}\n{:column$}{}", "", fill(&units, column, width))
        }
        2.. if column + COLUMN_MIN_CHARS > width => line.to_owned(),
        _ => format!("{}{}", &line[..words[first].start], fill(&units, column, width)),
    }
}

/// The byte ranges of the words of a line. Spaces within quotes or backticks do not end a word.
fn words(line: &str) -> Vec<Range<usize>> {
    let bytes = line.as_bytes();
    let mut words: Vec<Range<usize>> = Vec::new();
    let mut start = 0;
    while start < bytes.len() {
        if bytes[start] == b' ' {
            start += 1;
            continue;
        }
        let mut end = start;
        while end < bytes.len() && bytes[end] != b' ' {
            end = closing_quote(bytes, end).unwrap_or(end) + 1;
        }
        match words.last_mut() {
            // The escape sequence that ends a style can follow the padding of its cell.
            Some(previous) if visible_width(&line[start..end]) == 0 => previous.end = end,
            Some(_) | None => words.push(start..end),
        }
        start = end;
    }
    words
}

/// The position at which a quotation ends, if one starts at `start`.
fn closing_quote(bytes: &[u8], start: usize) -> Option<usize> {
    let quote = bytes[start];
    let is_apostrophe = quote == b'\'' && bytes[..start].last().is_some_and(|byte| !b" (=".contains(byte));
    if !b"`\"'".contains(&quote) || is_apostrophe {
        return None;
    }
    let mut position = start + 1;
    while *bytes.get(position)? != quote {
        let is_escape = quote == b'"' && bytes[position] == b'\\';
        position += 1 + usize::from(is_escape);
    }
    Some(position)
}

fn is_list_marker(word: &str) -> bool {
    let is_number = |digits: &str| digits.parse::<u8>().is_ok();
    word == "-" || word.strip_suffix('.').is_some_and(is_number)
}

/// Whether the entire line is a command or a name. Those are indented, and unlike messages they neither start with a
/// capitalised word nor introduce anything with a colon.
fn is_literal(line: &str, words: &[Range<usize>]) -> bool {
    let has_word = |predicate: fn(&str) -> bool| words.iter().any(|word| predicate(&line[word.clone()]));
    let is_indented = (1..=LITERAL_INDENT_MAX).contains(&words[0].start);
    let is_capitalised = matches!(line.trim_start().as_bytes(), [b'A'..=b'Z', b'a'..=b'z' | b' ', ..]);
    let is_message = is_capitalised || has_word(|word| word.ends_with(':'));
    is_indented && !is_message || has_word(|word| OPERATORS.contains(&word))
}

/// The parts between which a line may break: its words, except that a command or an object key is one part.
fn unbreakable_parts<'a>(line: &'a str, words: &[Range<usize>]) -> Vec<&'a str> {
    let mut units = Vec::new();
    let mut rest = words;
    while let Some(first) = rest.first() {
        let word = without_styles(&line[first.clone()]);
        // A version number follows the name `trellis` only where it is not a command.
        let has_arguments = (rest.get(1)).is_some_and(|next| !line.as_bytes()[next.start].is_ascii_digit());
        let last = if has_arguments && PROGRAMS.contains(&word.trim_start_matches('(')) {
            let closes = |other: &Range<usize>| word.starts_with('(') && line[other.clone()].contains(')');
            rest.iter().position(closes).unwrap_or(rest.len() - 1)
        } else if units.is_empty() && word.contains('/') {
            // The key in `BUCKET/KEY: message` is not quoted, and can contain spaces.
            let ends_key = |other: &Range<usize>| line[other.clone()].ends_with(':');
            rest.iter().position(ends_key).unwrap_or(0)
        } else {
            0
        };
        units.push(&line[first.start..rest[last].end]);
        rest = &rest[last + 1..];
    }
    units
}

/// Joins the parts into lines that start at `column`. The caller indents the first one.
fn fill(units: &[&str], column: usize, width: usize) -> String {
    let mut text = String::new();
    let mut position = column;
    for (index, unit) in units.iter().enumerate() {
        let unit_width = visible_width(unit);
        if index > 0 && position + 1 + unit_width > width {
            text += &format!("\n{:column$}", "");
            position = column;
        } else if index > 0 {
            text.push(' ');
            position += 1;
        }
        text += unit;
        position += unit_width;
    }
    text
}

fn visible_width(text: &str) -> usize {
    without_styles(text).chars().count()
}

/// Removes the escape sequences with which the help selects bold or coloured text.
fn without_styles(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let start = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.split_once('m').map_or(part, |(_, text)| text));
    std::iter::once(start).chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory};

    use super::*;

    #[track_caller]
    fn assert_wraps(text: &str, expected: &[&str]) {
        assert_eq!(Vec::from_iter(wrap(text, 40).lines()), expected);
    }

    #[test]
    fn continuation_is_aligned_with_its_value_or_list_item() {
        assert_wraps(
            "health   DEGRADED\n         - this node's disk is full, and that node's is too\n\
             failures Keeps serving after the failure of any 1 node.",
            &[
                "health   DEGRADED",
                "         - this node's disk is full, and",
                "           that node's is too",
                "failures Keeps serving after the failure",
                "         of any 1 node.",
            ],
        );
    }

    #[test]
    fn commands_urls_and_quoted_keys_are_not_split() {
        for part in [
            "`trellis join LINE --replace garden --capacity 2TB`,",
            "(trellis layout assign 0123abcd --capacity SIZE).",
            "https://example.org/a-long/path-with/hyphens?and=a-query",
            r#""holiday  \" photos/the first day at the sea.jpg""#,
            "'/mnt/my large disk/the data of the first node'",
        ] {
            assert_wraps(&format!("see {part} and retry"), &["see", part, "and retry"]);
        }
        let command = "sudo trellis join INVITATION --zone ZONE --data '/my data'";
        assert_wraps(&format!("To join, run: {command}"), &["To join, run:", command]);
        let object = "  photos/holiday at the sea/the first day at the beach.jpg:";
        assert_wraps(&format!("{object} it is locked"), &[object, "  it is locked"]);
    }

    #[test]
    fn shell_lines_and_wide_tables_are_unchanged() {
        for line in [
            "  set -a; . /srv/data/trellis/credentials.env; set +a",
            "0 2 * * * flock -n profiles /usr/bin/trellis backup create",
            "ce4c4808d3024c70  garden  garden  connected  28.2 ms  11.5 GiB",
            &" ".repeat(50),
        ] {
            assert_wraps(line, &[line]);
        }
    }

    #[test]
    fn description_moves_below_a_long_term() {
        assert_wraps(
            "  trellis up --zone home     create a cluster that other machines can join",
            &[
                "  trellis up --zone home",
                "      create a cluster that other",
                "      machines can join",
            ],
        );
    }

    #[test]
    fn styles_have_no_width_and_unclosed_quotes_are_ordinary_characters() {
        assert_wraps(
            "  \x1b[1mkey   \x1b[0m  Manage the \"access keys of all ünïcode users",
            &[
                "  \x1b[1mkey   \x1b[0m  Manage the \"access keys of all",
                "          ünïcode users",
            ],
        );
    }

    #[test]
    fn every_help_fits_and_keeps_its_words_and_examples() {
        fn check(command: &mut Command) {
            let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for help in [command.render_help(), command.render_long_help()] {
                let wrapped = without_styles(&wrap(&help.ansi().to_string(), 60));
                assert!(wrapped.split_whitespace().eq(help.to_string().split_whitespace()));
                let indented = examples.lines().filter(|line| line.starts_with("  "));
                let commands = Vec::from_iter(indented.filter_map(|line| line.trim().split("  ").next()));
                for example in &commands {
                    assert!(wrapped.contains(example), "{example:?} is split in\n{wrapped}");
                }
                for line in wrapped.lines().filter(|line| visible_width(line) > 60) {
                    let is_command = commands.contains(&line.trim()) || line.trim_start().starts_with("trellis ");
                    assert!(
                        is_command || words(line).len() == 1,
                        "{line:?} is too long in\n{wrapped}"
                    );
                }
            }
            command.get_subcommands_mut().for_each(check);
        }
        check(&mut crate::help::with_groups(crate::Cli::command()));
    }
}
