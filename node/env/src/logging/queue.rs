//! A bounded queue of log lines, and the thread that writes them.
//!
//! An output can block for any time: it may be a file on a stalled disk, or a pipe that is not being read. Lines that do
//! not fit into the queue are therefore dropped and counted.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use trellis_locks::{Condvar, Mutex};

/// Ordinary lines are dropped while the queue holds this much. Important lines can use twice as much.
const QUEUE_MAX_BYTES: usize = 2 << 20;
/// Short lines are written together up to this size, at which writes to a pipe are still atomic.
const WRITE_MAX_BYTES: usize = 4 << 10;
/// An output that accepts nothing for this long is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// Which lines are dropped first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    Ordinary,
    Important,
}

/// The lines that wait for one output. Clones share the queue.
#[derive(Clone)]
pub struct LineQueue(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    queued: Condvar,
    written: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// The bytes of all lines that were ever queued, and of those that were written.
    queued_bytes: u64,
    written_bytes: u64,
    dropped_lines: u64,
    /// Whether a flush has timed out since the last write.
    is_stalled: bool,
}

impl LineQueue {
    /// Starts the thread that writes to `output`. When it has caught up after dropping lines, it passes their number to
    /// `report_dropped`. Lines that the output rejects with an error count as dropped too.
    pub fn start(
        thread_name: &str,
        output: impl Write + Send + 'static,
        report_dropped: impl Fn(u64) + Send + 'static,
    ) -> io::Result<LineQueue> {
        let shared = Arc::new(Shared::default());
        let queue = LineQueue(shared.clone());
        let thread = std::thread::Builder::new();
        thread.name(thread_name.to_owned()).spawn(move || shared.write_lines(output, report_dropped))?;
        Ok(queue)
    }

    /// Queues a line without waiting. Returns `false` if the line was dropped.
    pub fn push(&self, line: Vec<u8>, priority: Priority) -> bool {
        let limit_bytes = match priority {
            Priority::Ordinary => QUEUE_MAX_BYTES,
            Priority::Important => 2 * QUEUE_MAX_BYTES,
        };
        let mut state = self.0.state.lock();
        if state.queued_bytes - state.written_bytes >= limit_bytes as u64 {
            state.dropped_lines += 1;
            return false;
        }
        state.queued_bytes += line.len() as u64;
        state.lines.push_back(line);
        let is_first = state.lines.len() == 1;
        drop(state);
        if is_first {
            self.0.queued.notify_one();
        }
        true
    }

    /// Waits until the lines that are queued now have been written. Returns `false` if the output is stalled.
    pub fn flush(&self) -> bool {
        self.flush_with_timeout(STALLED_AFTER)
    }

    /// The number of lines that have been dropped.
    pub fn dropped_lines(&self) -> u64 {
        self.0.state.lock().dropped_lines
    }

    fn flush_with_timeout(&self, timeout: Duration) -> bool {
        let mut state = self.0.state.lock();
        let end = state.queued_bytes;
        while state.written_bytes < end && !state.is_stalled {
            let position = state.written_bytes;
            state = (self.0.written).wait_timeout_while(state, timeout, |state| state.written_bytes == position);
            state.is_stalled = state.written_bytes == position;
        }
        state.written_bytes >= end
    }
}

impl Shared {
    fn write_lines(&self, mut output: impl Write, report_dropped: impl Fn(u64)) {
        let mut reported_lines = 0;
        loop {
            let (text, line_count) = self.next_lines();
            let is_written = output.write_all(&text).and_then(|()| output.flush()).is_ok();
            let mut state = self.state.lock();
            state.dropped_lines += if is_written { 0 } else { line_count };
            let dropped_lines = state.dropped_lines;
            let has_caught_up = is_written && state.lines.is_empty();
            (state.written_bytes, state.is_stalled) = (state.written_bytes + text.len() as u64, false);
            drop(state);
            self.written.notify_all();
            if has_caught_up && dropped_lines > reported_lines {
                report_dropped(dropped_lines - reported_lines);
                reported_lines = dropped_lines;
            }
        }
    }

    /// Waits for lines, and returns the text of one write with its number of lines.
    fn next_lines(&self) -> (Vec<u8>, u64) {
        let mut state = self.queued.wait_while(self.state.lock(), |state| state.lines.is_empty());
        let lines = &mut state.lines;
        let mut text = lines.pop_front().unwrap_or_default();
        let mut line_count = 1;
        while (lines.front()).is_some_and(|line| text.len() + line.len() <= WRITE_MAX_BYTES) {
            text.append(&mut lines.pop_front().unwrap_or_default());
            line_count += 1;
        }
        (text, line_count)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn blocked_output_loses_only_counted_lines_and_keeps_important_ones() {
        let (reader, writer) = io::pipe().unwrap();
        let (sender, reports) = channel();
        let queue = LineQueue::start("test", writer, move |lines| sender.send(lines).unwrap()).unwrap();
        let push = |number: usize| queue.push(format!("{number:1000}\n").into(), Priority::Ordinary);
        let accepted: Vec<usize> = (0..5000).filter(|number| push(*number)).collect();
        assert!(queue.push("important\n".into(), Priority::Important));
        assert!(!queue.flush_with_timeout(Duration::from_millis(10)));

        let lines = BufReader::new(reader).lines().map(Result::unwrap);
        let numbers: Vec<usize> = lines.map_while(|line| line.trim().parse().ok()).collect();
        assert_eq!(numbers, accepted);
        let dropped_lines = reports.recv().unwrap();
        assert_eq!(dropped_lines, 5000 - accepted.len() as u64);
        assert_eq!(dropped_lines, queue.dropped_lines());
        assert!(queue.flush());
    }

    #[test]
    fn flush_returns_after_the_lines_are_written() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let queue = LineQueue::start("test", file.reopen().unwrap(), drop).unwrap();
        for _ in 0..1000 {
            queue.push("line\n".into(), Priority::Ordinary);
        }
        assert!(queue.flush());
        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), "line\n".repeat(1000));
    }
}
