//! How results and errors are written.

use std::error::Error;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;

use serde::Serialize;
use time::OffsetDateTime;
use time::macros::format_description;
use trellis_cluster::Amount;

use crate::cli::CliResult;

/// A command did what it should, and what it found is said by its exit code.
#[derive(Debug, thiserror::Error)]
#[error("exit code {0}")]
pub(crate) struct Exit(pub(crate) u8);

/// Writes to the standard output. Nobody may listen there any more, as in `trellis status | head -1`.
pub(crate) fn say(text: impl Display) {
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{text}").and_then(|()| out.flush());
}

/// Says what came of a command: as JSON if asked to, or else for people.
pub(crate) fn print(as_json: bool, value: &impl Serialize, for_people: impl FnOnce() -> String) -> CliResult {
    say(match as_json {
        true => serde_json::to_string_pretty(value)?,
        false => for_people(),
    });
    Ok(())
}

/// Writes what people should know beside the result, where scripts do not read it, to the standard error.
pub(crate) fn note(text: impl Display) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Writes an error and what caused it, unless it says so itself, to the standard error.
pub(crate) fn say_error(error: &(dyn Error + 'static)) {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let more = inner.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = inner.source();
    }
    let _ = writeln!(io::stderr(), "error: {}", text.trim_end());
}

/// A path as a shell takes it.
pub(crate) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+@%,:=".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Rows below a header, in columns.
pub(crate) fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut lines = vec![header.map(str::to_owned)];
    lines.extend(rows);
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N).map(width).collect();
    let aligned = lines.iter().map(|line| {
        let cells = line.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    });
    aligned.collect::<Vec<_>>().join("\n")
}

/// A size for people.
pub(crate) fn bytes(count: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    let mut tenths = u128::from(count) * 10 / 1024;
    let mut unit = 0;
    while tenths >= 10_240 {
        tenths /= 1024;
        unit += 1;
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
}

/// How much there is, for people.
pub(crate) fn amount(amount: &Amount) -> String {
    let counted = [(amount.rows, "row"), (amount.blocks, "block")];
    let counted = counted.iter().filter(|(count, _)| *count > 0);
    let counted: Vec<String> = counted
        .map(|(count, what)| format!("{count} {what}{}", if *count == 1 { "" } else { "s" }))
        .collect();
    match (counted.is_empty(), amount.bytes) {
        (true, 0) => "nothing".to_owned(),
        // Rows can be longer elsewhere, and as many.
        (true, more) => bytes(more),
        (false, _) => format!("{} ({})", counted.join(" and "), bytes(amount.bytes)),
    }
}

/// A moment for people: UTC, to the second.
pub(crate) fn moment(unix_ms: u64) -> String {
    let seconds = i64::try_from(unix_ms / 1000).unwrap_or(i64::MAX);
    let form = format_description!("[year]-[month]-[day] [hour]:[minute]:[second]Z");
    let moment = OffsetDateTime::from_unix_timestamp(seconds).ok();
    let text = moment.and_then(|moment| moment.format(form).ok());
    text.unwrap_or_else(|| format!("{unix_ms} ms after 1970"))
}

/// A span of time for people.
pub(crate) fn span(seconds: u64) -> String {
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, _) => format!("{minutes} min {} s", seconds % 60),
        (0, ..) => format!("{hours} h {} min", minutes % 60),
        _ => format!("{days} d {} h", hours % 24),
    }
}

/// Enough of an id to tell nodes apart.
const ID_DIGITS: usize = 16;

pub(crate) fn short(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

/// A percentage, rounded down so that only a finished task shows 100%.
pub(crate) fn percent(done: u64, all: u64) -> String {
    format!("{}%", (u128::from(done) * 100).checked_div(all.into()).unwrap_or(100))
}

/// A number and what it counts.
pub(crate) fn counted(count: u64, one: &str, more: &str) -> String {
    match count {
        1 => format!("1 {one}"),
        count => format!("{count} {more}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_takes_a_quoted_path_for_one_word() {
        assert_eq!(quoted(Path::new("/var/lib/trellis-1")), "/var/lib/trellis-1");
        assert_eq!(quoted(Path::new("/my data")), "'/my data'");
        assert_eq!(quoted(Path::new("it's")), r"'it'\''s'");
    }

    #[test]
    fn numbers_are_written_for_people() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1024), "1.0 KiB");
        assert_eq!(bytes(1536 << 20), "1.5 GiB");
        assert_eq!(bytes(u64::MAX), "15.9 EiB");
        assert_eq!(moment(1_735_689_600_999), "2025-01-01 00:00:00Z");
        assert_eq!([percent(1535, 1536), percent(0, 0)], ["99%", "100%"]);
        assert_eq!(span(59), "59 s");
        assert_eq!(span(3 * 3600 + 61), "3 h 1 min");
        assert_eq!(span(50 * 3600), "2 d 2 h");
    }

    #[test]
    fn what_there_is_none_of_is_left_out() {
        let of = |rows, blocks, bytes| amount(&Amount { rows, blocks, bytes });
        assert_eq!(of(0, 0, 0), "nothing");
        assert_eq!(of(0, 0, 512), "512 B");
        assert_eq!(of(1, 0, 512), "1 row (512 B)");
        assert_eq!(of(2, 1, 2048), "2 rows and 1 block (2.0 KiB)");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["a".to_owned(), "bc".to_owned()], ["long".to_owned(), "d".to_owned()]];
        assert_eq!(table(["X", "Y"], rows), "X     Y\na     bc\nlong  d");
    }
}
