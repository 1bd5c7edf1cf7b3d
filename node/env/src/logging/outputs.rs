//! The [queues](LineQueue) of the process's standard error and standard output.

use std::io::{self, Write};
use std::sync::OnceLock;

use tracing::{Metadata, warn};
use tracing_subscriber::fmt::MakeWriter;

use super::queue::{LineQueue, Priority};
use crate::audit;

/// `None` if the thread could not be started.
static LOG: OnceLock<Option<LineQueue>> = OnceLock::new();
static ACCESS_LOG: OnceLock<Option<LineQueue>> = OnceLock::new();

/// Passes log lines to a queue.
#[derive(Clone, Copy)]
pub(super) struct QueueWriter {
    queue: &'static LineQueue,
    priority: Priority,
}

/// Starts the queue of standard error, and makes the message of a panic follow the lines that were logged before it.
pub(super) fn log_writer() -> Option<QueueWriter> {
    let start = || {
        let report = |lines: u64| warn!(lines, "log lines were dropped because standard error was blocked");
        let queue = LineQueue::start("log", io::stderr(), report).ok()?;
        let panic_queue = queue.clone();
        let print_panic = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if panic_queue.flush() {
                print_panic(panic)
            } else {
                _ = panic_queue.push(format!("{panic}\n").into(), Priority::Important);
            }
        }));
        Some(queue)
    };
    let queue = LOG.get_or_init(start).as_ref()?;
    let priority = Priority::Ordinary;
    Some(QueueWriter { queue, priority })
}

/// The queue of the access log, which is written to standard output. Returns `None` if its thread cannot be started.
pub fn access_log() -> Option<&'static LineQueue> {
    let report = |lines: u64| warn!(lines, "the access log has resumed after dropping lines");
    let start = || LineQueue::start("access-log", io::stdout(), report).ok();
    ACCESS_LOG.get_or_init(start).as_ref()
}

/// Waits until the queued lines of the log have been written. Returns `false` if standard error is stalled.
pub fn flush() -> bool {
    started(&LOG).is_none_or(LineQueue::flush)
}

/// Like [`flush`], for the access log and the log. The process must call this before it exits.
pub fn flush_all() {
    if let Some(access_log) = started(&ACCESS_LOG) {
        access_log.flush();
    }
    flush();
}

/// The number of lines that the log and the access log have dropped.
pub fn dropped_lines() -> u64 {
    let queues = [&LOG, &ACCESS_LOG].into_iter().filter_map(started);
    queues.map(LineQueue::dropped_lines).sum()
}

fn started(queue: &OnceLock<Option<LineQueue>>) -> Option<&LineQueue> {
    queue.get()?.as_ref()
}

impl MakeWriter<'_> for QueueWriter {
    type Writer = QueueWriter;

    fn make_writer(&self) -> QueueWriter {
        *self
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> QueueWriter {
        let priority = if event.target() == audit::TARGET { Priority::Important } else { Priority::Ordinary };
        QueueWriter { priority, ..*self }
    }
}

impl Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queue.push(line.to_vec(), self.priority);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
