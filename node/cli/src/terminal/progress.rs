//! Shows progress on standard error: as one updating line on a terminal, and otherwise as an occasional new line.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use trellis_cluster::Amount;

use super::output::{bytes, format_duration};
use super::wrap::terminal_width;

/// The interval between two polls of a node.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Without a terminal, a line is printed once per this many polls, which is every 10 seconds.
const LINE_EVERY_POLLS: u64 = 20;
/// The width of the progress bar, in characters.
const BAR_WIDTH: u64 = 24;

/// A progress display. On a terminal, its line is erased when it is dropped.
pub(crate) struct Progress {
    sink: Sink,
    width: usize,
    updates: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sink {
    Terminal,
    Log,
}

/// The progress of a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Step<'a> {
    pub(crate) done: u64,
    /// The total number of steps, or 0 if it is unknown.
    pub(crate) total: u64,
    /// The unit of the steps.
    pub(crate) unit: &'a str,
    pub(crate) copied: Amount,
    pub(crate) bytes_per_s: u64,
    pub(crate) seconds_left: Option<u64>,
}

impl Progress {
    pub(crate) fn new() -> Self {
        let sink = if io::stderr().is_terminal() { Sink::Terminal } else { Sink::Log };
        Progress { sink, width: 0, updates: 0 }
    }

    /// Updates the display. Write errors are ignored.
    pub(crate) fn show(&mut self, step: &Step<'_>) {
        self.show_text(&line(step));
    }

    /// Shows a line for work that has no steps to count.
    pub(crate) fn show_text(&mut self, line: &str) {
        let mut out = io::stderr().lock();
        // A carriage return cannot overwrite a line that has continued on the next row, so the line is truncated.
        let width_max = terminal_width(&out).map_or(usize::MAX, |columns| columns - 1);
        let width = line.chars().count().min(width_max);
        let padded = self.width.max(width).min(width_max);
        let _ = match self.sink {
            Sink::Terminal => write!(out, "\r{line:padded$.width$}").and_then(|()| out.flush()),
            Sink::Log if self.updates.is_multiple_of(LINE_EVERY_POLLS) => writeln!(out, "{line}"),
            Sink::Log => Ok(()),
        };
        self.width = width;
        self.updates += 1;
    }

    /// Erases the changing line, so that other text can be printed.
    pub(crate) fn clear(&mut self) {
        if self.sink == Sink::Terminal && self.width > 0 {
            let _ = write!(io::stderr(), "\r{:1$}\r", "", self.width);
        }
        self.width = 0;
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

fn line(step: &Step<'_>) -> String {
    let Step { done, total, unit, copied, bytes_per_s, seconds_left } = *step;
    let mut line = match total {
        0 => format!("{done} {unit}"),
        total => {
            let filled = usize::try_from(BAR_WIDTH * done.min(total) / total).unwrap_or(0);
            let empty = usize::try_from(BAR_WIDTH).unwrap_or(0) - filled;
            format!("[{}{}] {done} of {total} {unit}", "#".repeat(filled), ".".repeat(empty))
        }
    };
    if copied.bytes > 0 {
        line += &format!(", {}", bytes(copied.bytes));
    }
    if bytes_per_s > 0 {
        line += &format!(", {}/s", bytes(bytes_per_s));
    }
    if let Some(left) = seconds_left.filter(|left| *left > 0) {
        line += &format!(", about {} left", format_duration(left));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_shows_progress_rate_and_time_left() {
        let step = Step {
            done: 3,
            total: 12,
            unit: "partitions",
            copied: Amount::block(2048),
            bytes_per_s: 1024,
            seconds_left: Some(61),
        };
        let expected = "[######..................] 3 of 12 partitions, 2.0 KiB, 1.0 KiB/s, about 1 min 1 s left";
        assert_eq!(line(&step), expected);
        let unknown = Step { done: 7, unit: "blocks", ..Step::default() };
        assert_eq!(line(&unknown), "7 blocks");
        let overshoot = Step { done: 9, total: 8, ..step };
        assert!(
            line(&overshoot).starts_with("[########################] 9 of 8"),
            "progress can exceed an outdated total"
        );
    }
}
