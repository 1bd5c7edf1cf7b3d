//! One process of a cluster.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::Signal;
use trellis_testkit::process::Process;

use super::{ClusterError, command, io_error};
use crate::s3client::Endpoint;

/// How long a process has to exit after SIGTERM before it is killed. This exceeds the time that it needs to drain its
/// clients and close its row store.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);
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
    process: Option<Process>,
}

impl Member {
    pub(crate) fn new(
        name: &str,
        binary: PathBuf,
        arguments: Vec<OsString>,
        log: PathBuf,
        endpoints: Vec<Endpoint>,
    ) -> Self {
        Member { name: name.to_owned(), binary, arguments, log, endpoints, environment: Vec::new(), process: None }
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
        let Ok(exit_status) = tokio::time::timeout(timeout, self.wait_for_exit()).await else {
            self.kill().await?;
            return Err(ClusterError::Stuck { name: self.name.clone(), timeout, log: self.log_tail() });
        };
        match exit_status? {
            Some(status) if !status.success() => Err(self.exited(status)),
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    pub(crate) fn process_id(&self) -> Option<u32> {
        Some(self.process.as_ref()?.id()?.as_raw_nonzero().get().unsigned_abs())
    }

    /// Starts the process, and appends its output to its log.
    pub(crate) fn start(&mut self) -> Result<(), ClusterError> {
        let mut command = Command::new(&self.binary);
        command.args(&self.arguments).envs(self.environment.iter().cloned());
        self.process = Some(Process::try_spawn(&mut command, &self.log, None).map_err(io_error("starting a process"))?);
        Ok(())
    }

    /// Runs a command with `--json`. Its exit code is ignored, because that of `status` reports the cluster's health.
    pub(super) async fn query(&self, config: &Path, arguments: &[&str]) -> io::Result<serde_json::Value> {
        let arguments = [arguments, &["--json"]].concat();
        let output = command::run_with_config(&self.binary, &arguments, config, QUERY_TIMEOUT).await?;
        serde_json::from_slice(&output.stdout)
            .map_err(|_| io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub(super) async fn kill(&mut self) -> Result<(), ClusterError> {
        self.signal(Signal::KILL)?;
        self.wait_for_exit().await.map(drop)
    }

    /// Sends a signal, if the process is running.
    pub(super) fn signal(&self, signal: Signal) -> Result<(), ClusterError> {
        let result = self.process.as_ref().map_or(Ok(()), |process| process.signal(signal));
        result.map_err(io_error("signalling a process"))
    }

    /// Fails if the process has exited unexpectedly.
    pub(crate) fn check_alive(&mut self) -> Result<(), ClusterError> {
        self.exit_status()?.map_or(Ok(()), |status| Err(self.exited(status)))
    }

    /// Waits for the process to exit without blocking the clients' tasks. Returns `None` if it was not running.
    async fn wait_for_exit(&mut self) -> Result<Option<ExitStatus>, ClusterError> {
        while self.process.is_some() {
            if let Some(status) = self.exit_status()? {
                self.process = None;
                return Ok(Some(status));
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
        Ok(None)
    }

    fn exit_status(&mut self) -> Result<Option<ExitStatus>, ClusterError> {
        let status = self.process.as_mut().map_or(Ok(None), Process::exit_status);
        status.map_err(io_error("checking a process"))
    }

    fn exited(&self, status: ExitStatus) -> ClusterError {
        ClusterError::Exited { name: self.name.clone(), status: status.to_string(), log: self.log_tail() }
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
        let mut member = Member::new("node-1", "/bin/sh".into(), arguments, temporary.path().join("log"), Vec::new());
        member.start().unwrap();
        while !member.read_log().contains("ignoring") {
            tokio::task::yield_now().await;
        }
        let error = member.stop_within(Duration::from_millis(50)).await.unwrap_err().to_string();
        assert!(error.contains("node-1") && error.contains("ignoring"), "{error}");
        assert_eq!(member.process_id(), None);
    }
}
