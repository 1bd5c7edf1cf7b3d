//! Logging to standard error, as text or as JSON.

mod levels;
mod outputs;
mod queue;
mod targets;

use std::io::{self, IsTerminal};

use serde::{Deserialize, Serialize};
use tracing::Dispatch;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::util::SubscriberInitExt;

pub use levels::misspelt_level;
pub use outputs::{access_log, dropped_lines, flush, flush_all};
pub use queue::{LineQueue, Priority};
use targets::{DocumentedTargets, translate_filter};

/// The filter that applies if none is configured.
pub const DEFAULT_FILTER: &str = "info";

/// The target of warnings about the filter itself, which no filter turns off.
const FILTER_TARGET: &str = "trellis_env::logging::filter";

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

/// An invalid log filter.
#[derive(Debug, thiserror::Error)]
#[error("{filter:?} is not a valid log filter: {problem}; examples: info, warn, info,trellis_node::link=debug")]
pub struct BadFilter {
    filter: String,
    problem: String,
}

/// Validates a log filter.
pub fn check(filter: &str) -> Result<(), BadFilter> {
    parse(filter).map(|_| ())
}

/// Starts logging for the process. A second call has no effect.
pub fn start(filter: &str, format: LogFormat) -> Result<(), BadFilter> {
    start_with(filter, format, io::stderr)
}

fn start_with<W>(filter: &str, format: LogFormat, output: W) -> Result<(), BadFilter>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let logger = logger(parse(filter)?, format, output, io::stderr().is_terminal());
    // Only tests start logging twice in one process; the first logger stays.
    let _ = logger.try_init();
    if let Some(problem) = misspelt_level(filter) {
        tracing::warn!(target: FILTER_TARGET, "in the log filter, {problem}");
    }
    Ok(())
}

/// Like [`start`], but a separate thread writes the lines, so that logging never waits for standard error. The process
/// must call [`flush_all`] before it exits.
pub fn start_queued(filter: &str, format: LogFormat) -> Result<(), BadFilter> {
    match outputs::log_writer() {
        Some(writer) => start_with(filter, format, writer),
        None => start(filter, format),
    }
}

fn logger<W>(filter: EnvFilter, format: LogFormat, output: W, has_colours: bool) -> Dispatch
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(DocumentedTargets { output, format });
    match format {
        LogFormat::Human => builder.with_ansi(has_colours).into(),
        LogFormat::Json => builder.json().flatten_event(true).into(),
    }
}

fn parse(filter: &str) -> Result<EnvFilter, BadFilter> {
    let translated = translate_filter(&levels::normalize(filter));
    let parsed = EnvFilter::builder().parse(format!("{translated},{FILTER_TARGET}=warn"));
    parsed.map_err(|error| BadFilter { filter: filter.to_owned(), problem: error.to_string() })
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use tracing::{debug, info};

    use super::*;

    /// The lines that a few modules log under this filter.
    fn logged(filter: &str, format: LogFormat) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let output = File::create(file.path()).unwrap();
        tracing::dispatcher::with_default(&logger(parse(filter).unwrap(), format, output, false), || {
            debug!(target: "trellis_link::mesh", "dialled");
            debug!(target: "trellis_cluster::gc", "collected");
            debug!(target: "trellis_cluster::events::sender", "delivered");
            info!(target: "trellis_store::access::keys", "trellis_store");
        });
        fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn documented_filters_select_modules_of_internal_crates() {
        for (filter, expected) in [
            ("info", vec!["trellis_store"]),
            ("warn", vec![]),
            ("'Notice'", vec!["trellis_store"]),
            ("WARNING, trellis_node::link = verbose", vec!["dialled"]),
            ("info,trellis_node::link=debug", vec!["dialled", "trellis_store"]),
            ("trellis_node::link::mesh", vec!["dialled"]),
            ("trellis_node::cluster=debug", vec!["collected"]),
            ("warn,trellis_node::events=debug", vec!["delivered"]),
            ("trellis_node=debug,trellis_node::cluster::gc=off", vec!["dialled", "delivered", "trellis_store"]),
            ("trellis=info", vec!["trellis_store"]),
        ] {
            let lines = logged(filter, LogFormat::Human);
            let messages: Vec<_> = lines.lines().filter_map(|line| line.rsplit(' ').next()).collect();
            assert_eq!(messages, expected, "{filter}");
        }
    }

    #[test]
    fn lines_show_the_documented_target_and_the_unchanged_message() {
        assert!(logged("info", LogFormat::Human).ends_with(" trellis_node::store::keys: trellis_store\n"));
        let line: serde_json::Value = serde_json::from_str(&logged("info", LogFormat::Json)).unwrap();
        assert_eq!(line["target"], "trellis_node::store::keys");
        assert_eq!(line["message"], "trellis_store");
    }

    #[test]
    fn filters_are_checked() {
        check("info,trellis_node::link=debug").unwrap();
        assert_eq!(misspelt_level("warning,trellis_node::link,hyper=debug,"), None);
        assert!(misspelt_level("wran").unwrap().contains("not a log level"));
        let rejection = check("trellis=loud").unwrap_err();
        assert!(rejection.to_string().contains("trellis=loud"), "{rejection}");
    }
}
