//! `trellis server`.

use std::error::Error;
use std::ffi::OsString;
use std::path::Path;

use clap::Args;
use trellis_admin::SetupVariables;
use trellis_config::Config;
use trellis_env::{Env, boxed};

use super::reload::Reloads;
use super::{LogOptions, Signals, runtime};
use crate::CliResult;
use crate::terminal::admin::{CONFIG_VARIABLE, config_file};
use trellis_server::{first_start, server};

/// Run one node of a cluster.
///
/// SIGTERM and SIGINT shut the node down gracefully. All acknowledged writes survive a restart, even after a crash.
/// SIGHUP reloads the TLS certificates.
///
/// Environment variables override the configuration file: TRELLIS_S3_LISTEN sets `listen` in `[s3]`, and so on.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis server --config /etc/trellis/trellis.toml
  trellis server --config node-1.toml --log debug --log-format json

deploy/trellis.example.toml explains every key; `trellis config generate` generates a test cluster.")]
pub(crate) struct Server {
    /// The node's configuration file. Without one, variables must set all required keys.
    #[arg(long, value_name = "FILE", env = CONFIG_VARIABLE)]
    config: Option<OsString>,
    #[command(flatten)]
    log: LogOptions,
}

impl Server {
    pub(crate) fn run(self) -> CliResult {
        let (config, path) = self.load()?;
        runtime()?.block_on(async {
            serve(Signals::listen()?, Reloads::listen()?, config, path, SetupVariables::default()).await
        })
    }

    pub(crate) fn config_path(&self) -> Option<&Path> {
        config_file(self.config.as_deref())
    }

    /// Reads the configuration, and starts the log that it specifies.
    pub(crate) fn load(&self) -> Result<(Config, &Path), Box<dyn Error + Send + Sync>> {
        let (config, path) = Config::load_optional(self.config_path())?;
        self.log.start(&config.log.filter, config.log.format)?;
        Ok((config, path))
    }
}

/// Runs the node until a signal or a failure stops it.
#[boxed(?Send)]
pub(crate) async fn serve(
    mut signals: Signals,
    reloads: Reloads,
    config: Config,
    path: &Path,
    setup: SetupVariables,
) -> CliResult {
    let env = Env::real();
    let start = server::start(&env, &config, path);
    let Some(started) = signals.run_until_signal(start).await else {
        return Ok(());
    };
    let node = started?;
    node.admin_context().set_setup_variables(setup);
    first_start::report_removed_variables(&env, node.store(), &config, path);
    reloads.apply_to(&env, &node);
    signals.wait_then_stop(node.failure(), node.stop()).await
}
