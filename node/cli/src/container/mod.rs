//! The entry point of the container image.
//!
//! A start first writes the node's files if the volume has none, and then runs the node as `trellis server` does. The
//! first run and later ones therefore differ only in a few lines of the log.

mod minio;
mod volume;

use std::error::Error;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use rustix::process::{WaitOptions, getegid, geteuid, getpid, wait};
use tokio::signal::unix::{Signal, SignalKind, signal};
use trellis_admin::SetupVariables;
use trellis_cluster::folder::NodeDirectoryError;
use trellis_config::membership::is_address;
use trellis_config::membership::joining::Invitation;
use trellis_config::variables::{ADDRESS, DATA_DIR, JOIN, Variables, ZONE, invalid};
use trellis_config::{Config, ConfigError, SECRET_VARIABLE};
use trellis_env::{Env, boxed};

use super::CliResult;
use super::joining::with_port;
use super::running::reload::Reloads;
use super::running::server::{Server, serve};
use super::running::{Signals, runtime};
use super::terminal::output::{Messages, exit_with};
use trellis_server::node::StartError;
use trellis_server::server::ServerError;
use volume::Volume;

/// The argument that `deploy/container/start` puts before the container's command. It is not a subcommand, because
/// only the image uses it.
pub(super) const ENTRY_POINT: &str = "start-container";

type Failure = Box<dyn Error + Send + Sync>;

/// Whether the container's command is meant to run a node. Any other one is an ordinary command of `trellis`.
pub(super) fn is_for_node(command: &[OsString]) -> bool {
    let is_server = |name: &OsString| name == "server" || minio::COMMANDS.iter().any(|other| name == other);
    command.first().is_none_or(is_server)
}

/// Runs the container's node until it is stopped.
pub(super) fn run(command: &[OsString]) -> CliResult {
    runtime()?.block_on(start(command))
}

#[boxed(?Send)]
async fn start(command: &[OsString]) -> CliResult {
    // This comes first, because the kernel discards a signal for which process 1 has no handler.
    let mut signals = Signals::listen()?;
    let reloads = Reloads::listen()?;
    if getpid().is_init() {
        let exits = signal(SignalKind::child())?;
        Env::real().spawner.spawn("orphans", Box::pin(reap_orphans(exits)));
    }
    let variables = Variables::from_environment();
    let volume = Volume::from_variables(&variables)?;
    let mut messages = Messages::default();
    messages.warnings.extend(minio::check(command, volume.as_ref())?);
    messages.warnings.extend(ignored_user());
    let server: Server = parse(command.get(1..).unwrap_or_default()).unwrap_or_else(|error| exit_with(error));
    // A node that is described only by variables, or by another file, is never created automatically.
    let volume = volume.filter(|volume| server.config_path() == Some(volume.config.as_path()));
    let is_new = volume.as_ref().is_some_and(|volume| !volume.has_node());
    if let Some(volume) = &volume {
        let Some(result) = signals.run_until_signal(volume.prepare(&variables, &mut messages)).await else {
            return Ok(());
        };
        result.inspect_err(|_| messages.print())?;
    }
    let (mut file, path) = server.load().inspect_err(|_| messages.print())?;
    messages.log();
    let mut setup = apply_setup_variables(&variables, &mut file)?;
    // A node that has just used its invitation may not have met the inviting node yet.
    setup.inviting_node = setup.inviting_node.filter(|_| !is_new);
    let result = serve(signals, reloads, file, path, setup).await;
    result.map_err(|error| {
        let advice = error.downcast_ref::<ServerError>().and_then(|error| advice_to_revert(error, &variables));
        advice.filter(|_| volume.is_some()).map_or(error, Failure::from)
    })
}

/// The message for an error that a changed variable causes. The general messages explain how to create a secret or a
/// node, which does not help a container that has both.
fn advice_to_revert(error: &ServerError, variables: &Variables) -> Option<String> {
    if let ServerError::Config(ConfigError::Secrets { path, found }) = error {
        let path = path.display();
        return Some(match found {
            0 => format!(
                "{path} has no cluster_secret_file, and {SECRET_VARIABLE} is not set. Restore the variable's previous value"
            ),
            _ => format!(
                "{SECRET_VARIABLE} is set, but this node already has a secret (cluster_secret_file in {path}). Remove \
                 the variable, and keep the file"
            ),
        });
    }
    let ServerError::Start(StartError::Directory(
        NodeDirectoryError::NotInitialised(directory) | NodeDirectoryError::Occupied { directory, .. },
    )) = error
    else {
        return None;
    };
    variables.is_set(DATA_DIR).then(|| {
        format!(
            "{} is not the data directory of a node. If you have added or changed {DATA_DIR}, revert that, because it \
             does not move the data. Otherwise, check that the data volume is mounted",
            directory.display()
        )
    })
}

/// Parses the options of a command.
fn parse<T: Args>(options: &[OsString]) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("trellis server").no_binary_name(true).term_width(0));
    T::from_arg_matches(&command.try_get_matches_from(options)?)
}

/// Collects the processes that process 1 inherits, such as the rest of a health check that timed out. A node starts no
/// processes, so no other code waits for these exit statuses.
async fn reap_orphans(mut exits: Signal) {
    loop {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        if exits.recv().await.is_none() {
            return;
        }
    }
}

/// A warning if `PUID` or `PGID` requests another user. Other images start as root, and switch to that user.
fn ignored_user() -> Option<String> {
    let user = geteuid().as_raw();
    let group = getegid().as_raw();
    let requested = |name: &str, actual: u32| variable(name).unwrap_or_else(|| actual.to_string());
    let requested = format!("{}:{}", requested("PUID", user), requested("PGID", group));
    (requested != format!("{user}:{group}")).then(|| {
        format!(
            "PUID and PGID have no effect, and the node runs as {user}:{group}. To change that, use `--user {requested}` \
             (`user:` in Compose), and make that user the owner of any files in the volume"
        )
    })
}

/// The value of any environment variable, unless it is empty.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!value.is_empty()).then_some(value)
}

/// Applies the address if the node has none, and returns the values that the status compares with the cluster.
fn apply_setup_variables(variables: &Variables, config: &mut Config) -> Result<SetupVariables, Failure> {
    let links = &mut config.links;
    let address = variables.text(ADDRESS)?.map(|host| with_port(host, links.listen.port()));
    if links.advertise.is_none() {
        links.advertise = address.clone().filter(|address| is_address(address));
    }
    // An existing node starts even if its invitation is unreadable, because it no longer needs one.
    let invitation = variables.value(JOIN).and_then(|text| {
        let invitation = text.map(|text| text.parse::<Invitation>()).transpose();
        invitation.map_err(|error| invalid(JOIN, error))
    });
    let invitation = invitation.inspect_err(|error| tracing::warn!("{error}"));
    Ok(SetupVariables {
        has_unreadable_invitation: invitation.is_err(),
        inviting_node: invitation.ok().flatten().map(|invitation| invitation.host),
        zone: variables.text(ZONE)?.map(str::to_owned),
        ignored_address: address.filter(|address| links.advertise.as_ref() != Some(address)),
    })
}

/// The entries of a directory, as far as it is readable.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}
