//! The commands that run nodes, and the logging options and signal handling that they share.

pub(crate) mod dev;
pub(super) mod reload;
pub(crate) mod server;

use std::future::Future;
use std::io;

use clap::Args;
use tokio::signal::unix::{Signal, SignalKind, signal};
use trellis_env::logging::{self, BadFilter, LogFormat};
use trellis_storage::RowsError;

use crate::CliResult;
pub(super) use trellis_server::runtime::runtime;

/// The logging options.
#[derive(Debug, Args)]
pub(super) struct LogOptions {
    /// The log filter, such as `info`, `warn` or `info,trellis_node::link=debug`.
    #[arg(long, value_name = "FILTER", env = "RUST_LOG")]
    log: Option<String>,
    /// The format of log lines.
    #[arg(long, value_enum)]
    log_format: Option<LogFormat>,
}

impl LogOptions {
    /// Starts logging. The command-line options override `filter` and `format`.
    pub(super) fn start(&self, filter: &str, format: LogFormat) -> Result<(), BadFilter> {
        let filter = self.log.as_deref().unwrap_or(filter);
        logging::start_queued(filter, self.log_format.unwrap_or(format))
    }
}

/// The shutdown signals, SIGINT and SIGTERM.
pub(super) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the handlers. From now on, these signals no longer terminate the process.
    pub(super) fn listen() -> io::Result<Self> {
        Ok(Signals { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Waits for either signal.
    async fn received(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }

    /// Runs `task`. Returns `None` if a signal arrives before it completes.
    pub(super) async fn run_until_signal<T>(&mut self, task: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.received() => None,
            output = task => Some(output),
        }
    }

    /// Waits for a signal or for `failure`, then runs `stop` to completion unless another signal arrives. After a
    /// failure the process must exit with an error, so that its supervisor restarts it.
    pub(super) async fn wait_then_stop(
        mut self,
        failure: impl Future<Output = RowsError>,
        stop: impl Future<Output = ()>,
    ) -> CliResult {
        let store_error = tokio::select! {
            () = self.received() => None,
            error = failure => Some(error),
        };
        tracing::info!("shutting down; a second signal exits immediately");
        tokio::select! {
            () = stop => {}
            () = self.received() => tracing::warn!("exiting immediately; the node will recover at the next start"),
        }
        store_error.map_or(Ok(()), |error| Err(format!("{error}. Check the disk, then start the node again").into()))
    }
}
