//! The targets of log lines and log filters.
//!
//! Operators name a module by its path in `trellis_node`, such as `trellis_node::link`, whichever internal crate
//! contains it. `tracing` uses the real module path, so filters are translated in one direction and log lines in the
//! other.

use std::io::{self, Write};

use tracing::Metadata;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::fmt::MakeWriter;

use super::LogFormat;

/// Each real module path with its documented target. A submodule precedes its crate. A module that only groups others is
/// not part of their targets.
const TARGETS: [(&str, &str); 22] = [
    ("trellis_admin::api::buckets", "trellis_node::admin::api"),
    ("trellis_admin::api::operations", "trellis_node::admin::api"),
    ("trellis_admin::status::local", "trellis_node::admin::status"),
    ("trellis_admin::status::storage", "trellis_node::admin::status"),
    ("trellis_admin", "trellis_node::admin"),
    ("trellis_cli", "trellis_node::cli"),
    ("trellis_cluster::events", "trellis_node::events"),
    ("trellis_cluster::folder", "trellis_node::folder"),
    ("trellis_cluster::trace", "trellis_node::trace"),
    ("trellis_cluster", "trellis_node::cluster"),
    ("trellis_config::access_log", "trellis_node::env::logging::access_log"),
    ("trellis_config::membership", "trellis_node::membership"),
    ("trellis_config", "trellis_node::config"),
    ("trellis_env", "trellis_node::env"),
    ("trellis_identity", "trellis_node::identity"),
    ("trellis_link", "trellis_node::link"),
    ("trellis_server", "trellis_node::start"),
    ("trellis_storage", "trellis_node::storage"),
    ("trellis_store::access", "trellis_node::store"),
    ("trellis_store::data", "trellis_node::store"),
    ("trellis_store::workers", "trellis_node::store"),
    ("trellis_store", "trellis_node::store"),
];

/// Returns the filter with additional directives that give each real module the level of its documented target.
pub(super) fn translate_filter(filter: &str) -> String {
    let directives: Vec<(&str, &str)> = filter.split(',').filter_map(target_and_level).collect();
    let mut translated = vec![filter.to_owned()];
    for (real, documented) in TARGETS {
        // As in `tracing`, a target is a prefix, and the longest one applies.
        let enclosing = directives.iter().filter(|(target, _)| documented.starts_with(target));
        let level = enclosing.max_by_key(|(target, _)| target.len());
        translated.push(format!("{real}={}", level.map_or("off", |(_, level)| level)));
        for (target, level) in &directives {
            translated.extend(target.strip_prefix(documented).map(|rest| format!("{real}{rest}={level}")));
        }
    }
    translated.join(",")
}

/// Splits a directive. A level without a target applies to all targets, and a target without a level logs everything.
fn target_and_level(directive: &str) -> Option<(&str, &str)> {
    let directive = directive.trim();
    match directive.rsplit_once('=') {
        _ if directive.is_empty() => None,
        Some((target, level)) if level.parse::<LevelFilter>().is_ok() => Some((target, level)),
        None if directive.parse::<LevelFilter>().is_ok() => Some(("", directive)),
        Some(_) | None => Some((directive, "trace")),
    }
}

/// Writes log lines with their documented targets.
pub(super) struct DocumentedTargets<W> {
    pub(super) output: W,
    pub(super) format: LogFormat,
}

/// The writer of one log line.
pub(super) struct LineWriter<W> {
    output: W,
    /// The text that starts the real target in the line, and its replacement.
    replacement: Option<(String, String)>,
}

impl<'a, W: MakeWriter<'a>> MakeWriter<'a> for DocumentedTargets<W> {
    type Writer = LineWriter<W::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        LineWriter { output: self.output.make_writer(), replacement: None }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        // A message cannot be mistaken for the target: in text it follows the target, and in JSON its quotes are
        // escaped.
        let key = match self.format {
            LogFormat::Human => "",
            LogFormat::Json => "\"target\":\"",
        };
        let paths = TARGETS.iter().find(|(real, _)| event.target().starts_with(real));
        LineWriter {
            output: self.output.make_writer_for(event),
            replacement: paths.map(|(real, documented)| (format!("{key}{real}"), format!("{key}{documented}"))),
        }
    }
}

impl<W: Write> Write for LineWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match &self.replacement {
            Some((real, documented)) => {
                let line = String::from_utf8_lossy(line).replacen(real, documented, 1);
                self.output.write_all(line.as_bytes())?;
            }
            None => self.output.write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
