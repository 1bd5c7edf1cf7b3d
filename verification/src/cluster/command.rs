//! Runs `trellis` commands to completion.

use std::io;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

/// Runs a command with a path as its last argument, and returns its trimmed output. A failure contains its error output.
pub(super) fn run_on_path(binary: &Path, arguments: &[&str], path: &Path) -> io::Result<String> {
    let output = Command::new(binary).args(arguments).arg(path).output()?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
    }
}

/// Runs a command with a node's configuration. The command is killed if it times out or the future is dropped.
pub(crate) async fn run_with_config(
    binary: &Path,
    arguments: &[&str],
    config: &Path,
    timeout: Duration,
) -> io::Result<Output> {
    let mut command = tokio::process::Command::new(binary);
    command.args(arguments).arg("--config").arg(config);
    tokio::time::timeout(timeout, command.stdin(Stdio::null()).kill_on_drop(true).output()).await?
}
