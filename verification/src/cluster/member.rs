//! One process of a cluster.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::ClusterError;
use crate::s3client::Endpoint;

/// How long a process has to exit after SIGTERM before it is killed. This exceeds the time that it needs to drain its
/// clients and close its row store.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of log lines in an error about a process.
const LOG_TAIL_LINES: usize = 20;

/// A process that can be started any number of times, always with the same arguments.
#[derive(Debug)]
pub(crate) struct Member {
    name: String,
    binary: PathBuf,
    arguments: Vec<OsString>,
    log: PathBuf,
    endpoints: Vec<Endpoint>,
    environment: Vec<(String, String)>,
    child: Option<Child>,
}

impl Member {
    pub(crate) fn new(
        name: &str,
        binary: PathBuf,
        arguments: Vec<OsString>,
        log: PathBuf,
        endpoints: Vec<Endpoint>,
    ) -> Self {
        Member {
            name: name.to_owned(),
            binary,
            arguments,
            log,
            endpoints,
            environment: Vec::new(),
            child: None,
        }
    }

    /// Sets the environment variables for all later starts.
    pub(crate) fn set_environment(&mut self, environment: Vec<(String, String)>) {
        self.environment = environment;
    }

    /// Appends arguments for all later starts.
    pub(super) fn add_arguments(&mut self, arguments: &[&str]) {
        self.arguments.extend(arguments.iter().map(OsString::from));
    }

    /// Sets the binary for all later starts, and returns the previous one.
    pub(super) fn set_binary(&mut self, binary: PathBuf) -> PathBuf {
        std::mem::replace(&mut self.binary, binary)
    }

    /// Sends SIGTERM, and waits for the process to exit. If it does not, it is killed and an error is returned.
    pub(super) async fn stop(&mut self) -> Result<(), ClusterError> {
        self.stop_within(STOP_TIMEOUT).await
    }

    async fn stop_within(&mut self, timeout: Duration) -> Result<(), ClusterError> {
        self.signal(Signal::TERM)?;
        let Some(child) = &mut self.child else {
            return Ok(());
        };
        let Ok(exit_status) = tokio::time::timeout(timeout, child.wait()).await else {
            self.kill().await?;
            return Err(ClusterError::Stuck {
                name: self.name.clone(),
                timeout,
                log: self.log_tail(),
            });
        };
        self.child = None;
        let exit_status = exit_status.map_err(|source| ClusterError::Io {
            operation: "waiting for a process to exit",
            source,
        })?;
        match exit_status.success() {
            true => Ok(()),
            false => Err(ClusterError::Exited {
                name: self.name.clone(),
                status: exit_status.to_string(),
                log: self.log_tail(),
            }),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    pub(crate) fn process_id(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// Starts the process, and appends its output to its log.
    pub(crate) fn start(&mut self) -> Result<(), ClusterError> {
        let log = self.open_log().map_err(|source| ClusterError::Io {
            operation: "opening a log",
            source,
        })?;
        let log_for_stderr = log.try_clone().map_err(|source| ClusterError::Io {
            operation: "opening a log",
            source,
        })?;
        let mut command = Command::new(&self.binary);
        command
            .args(&self.arguments)
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(log_for_stderr)
            .kill_on_drop(true);
        let child = command.spawn().map_err(|source| ClusterError::Io {
            operation: "starting a process",
            source,
        })?;
        self.child = Some(child);
        Ok(())
    }

    /// Runs a command with `--json`. Its exit code is ignored, because that of `status` reports the cluster's health.
    pub(super) async fn query(&self, config: &Path, arguments: &[&str]) -> io::Result<serde_json::Value> {
        let mut command = Command::new(&self.binary);
        command.args(arguments).args(["--json", "--config"]).arg(config);
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let output = tokio::time::timeout(QUERY_TIMEOUT, output).await??;
        serde_json::from_slice(&output.stdout)
            .map_err(|_| io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
    }

    fn open_log(&self) -> io::Result<File> {
        OpenOptions::new().create(true).append(true).open(&self.log)
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub(super) async fn kill(&mut self) -> Result<(), ClusterError> {
        match self.child.take() {
            Some(mut child) => child.kill().await.map_err(|source| ClusterError::Io {
                operation: "killing a process",
                source,
            }),
            None => Ok(()),
        }
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<(), ClusterError> {
        let id = self
            .child
            .as_ref()
            .and_then(Child::id)
            .and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let Some(id) = id else { return Ok(()) };
        kill_process(id, signal).map_err(|error| ClusterError::Io {
            operation: "signalling a process",
            source: error.into(),
        })
    }

    /// Fails if the process has exited unexpectedly.
    pub(crate) fn check_alive(&mut self) -> Result<(), ClusterError> {
        let Some(child) = &mut self.child else { return Ok(()) };
        match child.try_wait().map_err(|source| ClusterError::Io {
            operation: "checking a process",
            source,
        })? {
            None => Ok(()),
            Some(status) => Err(ClusterError::Exited {
                name: self.name.clone(),
                status: status.to_string(),
                log: self.log_tail(),
            }),
        }
    }

    /// The complete log.
    pub(super) fn read_log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(crate) fn log_tail(&self) -> String {
        let text = self.read_log();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn process_that_ignores_sigterm_is_killed_and_its_log_reported() {
        let temporary = tempfile::tempdir().unwrap();
        let script = "trap '' TERM; echo ignoring; exec tail -f /dev/null";
        let arguments = vec!["-c".into(), script.into()];
        let mut member = Member::new(
            "node-1",
            "/bin/sh".into(),
            arguments,
            temporary.path().join("log"),
            Vec::new(),
        );
        member.start().unwrap();
        while !member.read_log().contains("ignoring") {
            tokio::task::yield_now().await;
        }
        let error = member
            .stop_within(Duration::from_millis(50))
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("node-1") && error.contains("ignoring"), "{error}");
        assert_eq!(member.process_id(), None);
    }
}
