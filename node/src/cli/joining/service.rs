//! Starts a node through its systemd service, if that is installed.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use trellis_admin::Client;
use trellis_config::membership::joining::Installation;

use super::{POLL_INTERVAL, SYSTEM_DATA};
use crate::cli::terminal::admin::SYSTEM_CONFIG;

/// The installed name of `deploy/trellis.service`.
const SERVICE: &str = "trellis.service";
/// A directory that exists only if the machine was booted with systemd.
const SYSTEMD: &str = "/run/systemd/system";
/// How long the node may take to open its admin socket.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether the service is installed and uses the paths of this installation.
pub(super) fn manages(installation: &Installation) -> bool {
    let uses_system_paths =
        installation.config == Path::new(SYSTEM_CONFIG) && installation.data == Path::new(SYSTEM_DATA);
    uses_system_paths && Path::new(SYSTEMD).exists() && systemctl(&["cat", SERVICE]).is_ok()
}

/// Enables and starts the service, and connects to its node.
pub(super) async fn start(installation: &Installation) -> Result<Client, String> {
    systemctl(&["enable", "--now", SERVICE])?;
    let mut waited = Duration::ZERO;
    loop {
        match Client::connect(&installation.data).await {
            Ok(client) => return Ok(client),
            Err(error) if waited >= START_TIMEOUT => {
                return Err(format!(
                    "{error}. Check the service's log with `journalctl -u {SERVICE}`"
                ));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        waited += POLL_INTERVAL;
    }
}

fn systemctl(arguments: &[&str]) -> Result<(), String> {
    let failure = |reason: &str| format!("`systemctl {}` failed: {}", arguments.join(" "), reason.trim());
    let output = Command::new("systemctl").args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failure(&error.to_string()))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(failure(&String::from_utf8_lossy(&output.stderr))),
    }
}
