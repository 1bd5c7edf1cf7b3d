//! The options and argument parsers that are shared by the commands which query a running node.

use std::error::Error;
use std::ffi::OsStr;
use std::future::Future;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::error::ErrorKind;
use futures_core::future::LocalBoxFuture;
use serde::Serialize;
use trellis_admin::{AdminUrl, Client, ClientError, SOCKET_FILE};
use trellis_config::variables::DATA_DIR;
use trellis_config::{Config, ConfigError};

use super::output::{exit_with, note, print, quoted};
use super::suggestions::with_options;
use crate::CliResult;
use crate::credentials::provider::read_text;

/// The environment variable for the data directory, if no option specifies it.
pub(crate) const DATA_VARIABLE: &str = "TRELLIS_DATA";
/// The environment variable for the configuration file, if no option specifies it.
pub(crate) const CONFIG_VARIABLE: &str = "TRELLIS_CONFIG";

/// The default configuration file of the root user.
pub(crate) const SYSTEM_CONFIG: &str = "/etc/trellis/trellis.toml";

type Work<'a> = Box<dyn FnOnce(Client) -> LocalBoxFuture<'a, CliResult> + 'a>;

/// Selects the node to query and the output format.
#[derive(Debug, Default, Args)]
pub(crate) struct AdminArgs {
    /// The data directory of the node to query [env: TRELLIS_DATA].
    ///
    /// The default is the node of `trellis dev` or, if that has never been run, the node of /etc/trellis/trellis.toml.
    ///
    /// The node must be running on this machine. For a cluster created by `trellis dev` or `trellis config
    /// generate`, give the top directory to query the first running node.
    ///
    /// Command-line options take precedence over variables, which apply in the order TRELLIS_DATA, TRELLIS_DATA_DIR,
    /// TRELLIS_CONFIG.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The configuration file of the node to query, instead of its data directory [env: TRELLIS_CONFIG].
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    config: Option<PathBuf>,
    /// The admin port of a node on any machine, such as `https://node1.example.org:3904`, instead of a local node.
    ///
    /// Plain HTTP is allowed only on the loopback interface. Changes of the layout, exports of secrets, and commands that need
    /// the files of a node fail with this option.
    #[arg(long, value_name = "URL", value_parser = AdminUrl::parse)]
    #[arg(requires = "admin_token_file", conflicts_with_all = ["data", "config"])]
    admin_url: Option<AdminUrl>,
    /// A file that contains the token for --admin-url, from `trellis token create`.
    #[arg(long, value_name = "FILE", requires = "admin_url", conflicts_with_all = ["data", "config"])]
    admin_token_file: Option<PathBuf>,
    /// A PEM file with the certificate authorities to trust for --admin-url, instead of those of the system.
    #[arg(long, value_name = "FILE", requires = "admin_url", conflicts_with_all = ["data", "config"])]
    admin_ca_file: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The node that the options select.
pub(super) enum Target {
    /// The data directory of a node on this machine.
    Local(PathBuf),
    Remote(Client),
}

impl AdminArgs {
    /// Connects to the node and runs `work` with it.
    pub(crate) fn with_node<F: Future<Output = CliResult>>(&self, work: impl FnOnce(Client) -> F) -> CliResult {
        self.with_node_boxed(Box::new(|client| Box::pin(work(client))))
    }

    /// Implements [`Self::with_node`]. It is not generic, so that the binary contains this code only once instead of
    /// once per command.
    fn with_node_boxed(&self, work: Work<'_>) -> CliResult {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let data_dir = match self.target()? {
                Target::Local(data_dir) => data_dir,
                Target::Remote(client) => return work(client).await.map_err(|error| self.redirect_error(error)),
            };
            match Client::connect(&data_dir).await {
                Err(ClientError::NotRunning { .. }) if self.has_installed_node(&data_dir) => Err(format!(
                    "no node of `trellis dev` is running in {}; to query this machine's node, add `--config {SYSTEM_CONFIG}`",
                    data_dir.display()
                )
                .into()),
                connected => work(connected?).await,
            }
        })
    }

    /// Selects the node. This needs a runtime.
    pub(super) fn target(&self) -> Result<Target, Box<dyn Error + Send + Sync>> {
        Ok(match (&self.admin_url, &self.admin_token_file) {
            (Some(url), Some(token)) => {
                let ca_pem = self.admin_ca_file.as_deref().map(read_text).transpose()?;
                Target::Remote(Client::remote(url, token, ca_pem.as_deref())?)
            }
            _ => Target::Local(self.data_dir()?),
        })
    }

    /// Fails with `--admin-url`. `action` is the subject of the error.
    pub(crate) fn require_local(&self, action: &str) -> CliResult {
        match self.admin_url {
            Some(_) => Err(format!("{action} does not work with --admin-url; run the command on the node").into()),
            None => Ok(()),
        }
    }

    /// With `--admin-url`, adds the options to the commands that a text suggests.
    pub(crate) fn redirect(&self, text: String) -> String {
        if self.admin_url.is_some() { with_options(&text, &self.options()) } else { text }
    }

    fn redirect_error(&self, error: Box<dyn Error + Send + Sync>) -> Box<dyn Error + Send + Sync> {
        let message = self.redirect(error.to_string());
        // The type of an error can determine the exit code.
        if message == error.to_string() { error } else { message.into() }
    }

    /// Whether `data_dir` is the default of `trellis dev`, was not chosen explicitly, and the machine also has an
    /// installed node.
    fn has_installed_node(&self, data_dir: &Path) -> bool {
        let is_explicit = self.data.is_some()
            || [DATA_VARIABLE, DATA_DIR, CONFIG_VARIABLE].into_iter().any(|name| path_variable(name).is_some());
        let is_dev_default = !is_explicit && default_data().is_ok_and(|data| data == data_dir);
        is_dev_default && self.config.is_none() && Path::new(SYSTEM_CONFIG).exists()
    }

    /// The data directory, from the options, the variables or the defaults, in that order. Fails with `--admin-url`, so that
    /// no command then uses a local node.
    pub(crate) fn data_dir(&self) -> Result<PathBuf, Box<dyn Error + Send + Sync>> {
        self.require_local("a command that needs the files of a node")?;
        Ok(match (&self.data, &self.config) {
            (Some(data), _) => data.clone(),
            (None, Some(config)) => data_dir_of(config)?,
            (None, None) => {
                match (path_variable(DATA_VARIABLE).or_else(|| path_variable(DATA_DIR)), path_variable(CONFIG_VARIABLE))
                {
                    (Some(data), _) => data,
                    (None, Some(config)) => data_dir_of(&config)?,
                    (None, None) => match default_data() {
                        Ok(data) if data.exists() => data,
                        _ if Path::new(SYSTEM_CONFIG).exists() => data_dir_of(Path::new(SYSTEM_CONFIG))?,
                        not_created_yet => not_created_yet?,
                    },
                }
            }
        })
    }

    /// The options that select the same node, for the commands that are suggested in the output.
    pub(crate) fn options(&self) -> String {
        let options = [
            ("data", self.data.as_deref()),
            ("config", self.config.as_deref()),
            ("admin-url", self.admin_url.as_ref().map(|url| Path::new(url.as_str()))),
            ("admin-token-file", self.admin_token_file.as_deref()),
            ("admin-ca-file", self.admin_ca_file.as_deref()),
        ];
        options.into_iter().filter_map(|(name, value)| Some(format!(" --{name} {}", quoted(value?)))).collect()
    }

    /// Whether `--json` was specified.
    pub(crate) fn is_json(&self) -> bool {
        self.json
    }

    /// Prints `value` as JSON with `--json`, and otherwise as human-readable text.
    pub(crate) fn print<T: Serialize>(&self, value: &T, to_text: impl FnOnce(&T) -> String) -> CliResult {
        print(self.json, value, || to_text(value))
    }
}

/// The data directory in a configuration file. A mistake elsewhere in the file is only a warning while the node runs,
/// because a failed health check would restart a working node, which could then not start.
pub(crate) fn data_dir_of(config: &Path) -> Result<PathBuf, ConfigError> {
    let error = match Config::load(config) {
        Ok(config) => return Ok(config.data_dir),
        Err(error) => error,
    };
    let text = trellis_text::decode(&std::fs::read(config).unwrap_or_default()).unwrap_or_default();
    let in_line = |line: &str| {
        let table: toml::Table = line.parse().ok()?;
        let value = table.get("data_dir").or(table.get("data_folder"))?;
        Some(config.parent()?.join(value.as_str()?))
    };
    match path_variable(DATA_DIR).or_else(|| text.lines().find_map(in_line)) {
        Some(data_dir) if data_dir.join(SOCKET_FILE).exists() => {
            note(format!("warning: the node may be unable to restart: {error}"));
            Ok(data_dir)
        }
        Some(_) | None => Err(error),
    }
}

/// The path in an environment variable. An empty variable counts as unset.
pub(crate) fn path_variable(variable: &str) -> Option<PathBuf> {
    let value = std::env::var_os(variable).filter(|value| !value.is_empty());
    value.map(PathBuf::from)
}

/// The configuration file of a command that can also be configured only by variables. Exits if there is neither.
pub(crate) fn config_file(argument: Option<&OsStr>) -> Option<&Path> {
    let file = argument.filter(|file| !file.is_empty()).map(Path::new);
    if file.is_none() && path_variable(DATA_DIR).is_none() {
        exit_with_usage_error(&format!(
            "specify a configuration file (see --help), or configure the node with {DATA_DIR} and other variables"
        ));
    }
    file
}

/// Exits as `clap` does when an argument is missing.
pub(crate) fn exit_with_usage_error(message: &str) -> ! {
    exit_with(clap::Error::raw(ErrorKind::MissingRequiredArgument, format!("{message}\n")))
}

/// Parses a duration such as `90m`, `1h30m` or `1w` into seconds.
pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    trellis_env::units::parse_seconds(text).map_err(|error| error.to_string())
}

/// The default data directory: `trellis-dev` in the user's XDG data directory.
pub(crate) fn default_data() -> Result<PathBuf, NoHome> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    // The XDG specification requires relative paths to be ignored.
    let data = variable("XDG_DATA_HOME").filter(|path| path.is_absolute());
    let data = data.or_else(|| Some(variable("HOME")?.join(".local/share")));
    data.map(|data| data.join("trellis-dev")).ok_or(NoHome)
}

/// There is no default data directory.
#[derive(Debug, thiserror::Error)]
#[error("neither HOME nor XDG_DATA_HOME is set; specify a data directory with --data DIR")]
pub(crate) struct NoHome;
