//! Formats and prints results and errors.

use std::error::Error;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;

use comfy_table::{Table, presets};
use serde::Serialize;
use time::OffsetDateTime;
use time::macros::format_description;
pub(crate) use trellis_admin::binary_size as bytes;
use trellis_cluster::Amount;
use trellis_env::logging;

use super::wrap::wrap_for;
use crate::CliResult;

/// Exits with this code and no error message, for a command that reports its result in the exit code.
#[derive(Debug, thiserror::Error)]
#[error("exit code {0}")]
pub(crate) struct Exit(pub(crate) u8);

/// Prints a message to standard output. On a terminal, it is wrapped.
pub(crate) fn print_line(text: impl Display) {
    print_verbatim(wrap_for(io::stdout(), text.to_string()));
}

/// Prints a document to standard output. Errors are ignored, because the pipe may be closed, as in `trellis status | head
/// -1`. The text follows everything that has been logged.
pub(crate) fn print_verbatim(text: impl Display) {
    logging::flush();
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{text}").and_then(|()| out.flush());
}

/// Prints the result of a command, as JSON or as human-readable text.
pub(crate) fn print(as_json: bool, value: &impl Serialize, to_text: impl FnOnce() -> String) -> CliResult {
    if as_json {
        print_verbatim(serde_json::to_string_pretty(value)?)
    } else {
        print_line(to_text())
    }
    Ok(())
}

/// Prints a message to standard error, so that it stays out of the output that scripts read.
pub(crate) fn note(text: impl Display) {
    logging::flush();
    let _ = writeln!(io::stderr(), "{}", wrap_for(io::stderr(), text.to_string()));
}

/// The output of a step that a command prints, and that a container logs once its log is configured.
#[derive(Default)]
pub(crate) struct Messages {
    pub(crate) results: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl Messages {
    pub(crate) fn print(&self) {
        self.results.iter().for_each(print_line);
        self.warnings.iter().for_each(|text| note(format!("warning: {text}")));
    }

    pub(crate) fn log(&self) {
        self.results.iter().for_each(|text| tracing::info!(target: "trellis_node::start", "{text}"));
        self.warnings.iter().for_each(|text| tracing::warn!(target: "trellis_node::start", "{text}"));
    }
}

/// Prints an error to standard error, followed by those of its causes that its message does not include.
pub(crate) fn print_error(error: &(dyn Error + 'static)) {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let message = inner.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        cause = inner.source();
    }
    let text = wrap_for(io::stderr(), format!("error: {}", text.trim_end()));
    let _ = writeln!(io::stderr(), "{text}");
}

/// Prints the help or the usage error that `clap` has produced, and exits with its code.
pub(crate) fn exit_with(error: clap::Error) -> ! {
    // The streams remove the styles unless the terminal shows them.
    let text = error.render().ansi().to_string();
    let _ = if error.use_stderr() {
        write!(anstream::stderr(), "{}", wrap_for(io::stderr(), text))
    } else {
        write!(anstream::stdout(), "{}", wrap_for(io::stdout(), text))
    };
    std::process::exit(error.exit_code())
}

/// Quotes a path for a shell, if necessary.
pub(crate) fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let word = shlex::Quoter::new().allow_nul(true).quote(&text);
    word.expect("only a NUL can be rejected").into_owned()
}

/// Formats a header and rows in aligned columns.
pub(crate) fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut lines = vec![Vec::from(header.map(str::to_owned))];
    lines.extend(rows.into_iter().map(Vec::from));
    align(lines)
}

/// Implements [`table`]. It is not generic, so that the binary contains this code only once.
fn align(lines: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_rows(lines);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

/// Formats named values, one below the other. Empty values are omitted, and further lines of a value are indented.
pub(crate) fn fields<const N: usize>(values: [(&str, String); N]) -> String {
    let values = values.iter().filter(|(_, value)| !value.is_empty());
    let lines = values.map(|(name, value)| format!("{name:<9} {}", value.replace('\n', "\n          ")));
    lines.collect::<Vec<_>>().join("\n")
}

/// Formats a rate in bits per second, the unit of Internet connections.
pub(crate) fn bit_rate(bytes_per_s: u64) -> String {
    let bits = u128::from(bytes_per_s) * 8;
    let (tenths, unit) = match bits {
        ..1_000_000 => (bits / 100, "kbit/s"),
        1_000_000..1_000_000_000 => (bits / 100_000, "Mbit/s"),
        _ => (bits / 100_000_000, "Gbit/s"),
    };
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}

/// Formats a number of rows and blocks, with their size.
pub(crate) fn amount(amount: &Amount) -> String {
    let counted = [(amount.rows, "row"), (amount.blocks, "block")];
    let counted = counted.iter().filter(|(count, _)| *count > 0);
    let counted: Vec<String> =
        counted.map(|(count, noun)| format!("{count} {noun}{}", if *count == 1 { "" } else { "s" })).collect();
    match (counted.is_empty(), amount.bytes) {
        (true, 0) => "nothing".to_owned(),
        // The amount can be the difference between two replicas that have the same number of rows, but rows of
        // different sizes.
        (true, size) => bytes(size),
        // No row or block is empty, so the size is unknown, as that of lost blocks is.
        (false, 0) => counted.join(" and "),
        (false, _) => format!("{} ({})", counted.join(" and "), bytes(amount.bytes)),
    }
}

/// Formats a time in UTC, to the second.
pub(crate) fn utc_time(unix_ms: u64) -> String {
    let seconds = i64::try_from(unix_ms / 1000).unwrap_or(i64::MAX);
    let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second]Z");
    let utc_time = OffsetDateTime::from_unix_timestamp(seconds).ok();
    let text = utc_time.and_then(|utc_time| utc_time.format(format).ok());
    text.unwrap_or_else(|| format!("{unix_ms} ms after 1970"))
}

/// Formats a duration in its two largest units.
pub(crate) fn format_duration(seconds: u64) -> String {
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86_400;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, _) => format!("{minutes} min {} s", seconds % 60),
        (0, ..) => format!("{hours} h {} min", minutes % 60),
        _ => format!("{days} d {} h", hours % 24),
    }
}

/// The length of an ID prefix that is sufficient to distinguish nodes.
const ID_DIGITS: usize = 16;

/// Abbreviates a node ID.
pub(crate) fn short_id(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

/// A percentage, rounded down so that only a finished task shows 100%.
pub(crate) fn percent(done: u64, total: u64) -> String {
    format!("{}%", (u128::from(done) * 100).checked_div(total.into()).unwrap_or(100))
}

/// Formats a count with the singular or the plural of a noun.
pub(crate) fn counted(count: u64, singular: &str, plural: &str) -> String {
    match count {
        1 => format!("1 {singular}"),
        count => format!("{count} {plural}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_path_is_one_shell_word() {
        assert_eq!(quoted(Path::new("/var/lib/trellis-1")), "/var/lib/trellis-1");
        assert_eq!(quoted(Path::new("/my data")), "'/my data'");
        assert_eq!(quoted(Path::new("it's")), r#""it's""#);
        assert_eq!(quoted(Path::new("$(id)")), "'$(id)'");
    }

    #[test]
    fn sizes_times_and_percentages_are_human_readable() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1024), "1.0 KiB");
        assert_eq!(bytes(1536 << 20), "1.5 GiB");
        assert_eq!(bytes(u64::MAX), "15.9 EiB");
        assert_eq!(utc_time(1_735_689_600_999), "2025-01-01 00:00:00Z");
        assert_eq!([percent(1535, 1536), percent(0, 0)], ["99%", "100%"]);
        assert_eq!(format_duration(59), "59 s");
        assert_eq!(format_duration(3 * 3600 + 61), "3 h 1 min");
        assert_eq!(format_duration(50 * 3600), "2 d 2 h");
    }

    #[test]
    fn amount_omits_zero_counts() {
        let format = |rows, blocks, bytes| amount(&Amount { rows, blocks, bytes });
        assert_eq!(format(0, 0, 0), "nothing");
        assert_eq!(format(0, 0, 512), "512 B");
        assert_eq!(format(1, 0, 512), "1 row (512 B)");
        assert_eq!(format(2, 1, 2048), "2 rows and 1 block (2.0 KiB)");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["a".to_owned(), "bc".to_owned()], ["long".to_owned(), "d".to_owned()]];
        assert_eq!(table(["X", "Y"], rows), "X     Y\na     bc\nlong  d");
    }
}
