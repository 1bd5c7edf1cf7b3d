//! `trellis server`.

use std::path::PathBuf;

use clap::Args;

use super::{LogOptions, Signals, runtime};
use crate::cli::CliResult;
use crate::cli::terminal::asking::CONFIG_VARIABLE;
use crate::config::ConfigFile;
use crate::env::{Env, boxed};
use crate::start::server;

/// Run one node of a cluster.
///
/// SIGTERM and SIGINT shut the node down gracefully. All acknowledged writes survive a restart, even after a crash.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis server --config /etc/trellis/trellis.toml
  trellis server --config node-1.toml --log debug --log-format json

deploy/trellis.example.toml explains every key; `trellis config generate` generates a test cluster.")]
pub(crate) struct Server {
    /// The node's configuration file.
    #[arg(long, value_name = "FILE", env = CONFIG_VARIABLE)]
    config: PathBuf,
    #[command(flatten)]
    log: LogOptions,
}

impl Server {
    pub(crate) fn run(self) -> CliResult {
        let config = ConfigFile::load(&self.config)?;
        self.log.start(&config.node.log.filter, config.node.log.format)?;
        runtime()?.block_on(self.serve(config))
    }

    #[boxed(?Send)]
    async fn serve(self, config: ConfigFile) -> CliResult {
        let mut signals = Signals::listen()?;
        let env = Env::real();
        let start = server::start_with_k2v(&env, &config.node, &config.k2v, &self.config);
        let Some(started) = signals.or_start(start).await else {
            return Ok(());
        };
        let node = started?;
        signals.then_stop(node.failure(), node.stop()).await
    }
}
