//! The service of systemd that runs the node of a machine, where it is installed.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use trellis_admin::Client;
use trellis_config::membership::joining::Installation;

use super::{DATA_OF_ROOT, POLL};
use crate::cli::terminal::asking::CONFIG_OF_ROOT;

/// As deploy/trellis.service is called where it is installed.
const SERVICE: &str = "trellis.service";
/// There while systemd runs the machine.
const SYSTEMD: &str = "/run/systemd/system";
/// How long the node may take until it can be asked.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Is there a service that runs the node whose files these are?
pub(super) fn runs(place: &Installation) -> bool {
    let is_its_place = place.config == Path::new(CONFIG_OF_ROOT) && place.data == Path::new(DATA_OF_ROOT);
    is_its_place && Path::new(SYSTEMD).exists() && systemctl(&["cat", SERVICE]).is_ok()
}

/// Starts it, now and whenever the machine starts, and connects to its node.
pub(super) async fn start(place: &Installation) -> Result<Client, String> {
    systemctl(&["enable", "--now", SERVICE])?;
    let mut waited = Duration::ZERO;
    loop {
        match Client::connect(&place.data).await {
            Ok(client) => return Ok(client),
            Err(error) if waited >= START_TIMEOUT => {
                return Err(format!(
                    "{error}. Check the service's log with `journalctl -u {SERVICE}`"
                ));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL).await;
        waited += POLL;
    }
}

fn systemctl(arguments: &[&str]) -> Result<(), String> {
    let failed = |why: &str| format!("`systemctl {}` failed: {}", arguments.join(" "), why.trim());
    let done = Command::new("systemctl").args(arguments).stdin(Stdio::null()).output();
    let done = done.map_err(|error| failed(&error.to_string()))?;
    match done.status.success() {
        true => Ok(()),
        false => Err(failed(&String::from_utf8_lossy(&done.stderr))),
    }
}
