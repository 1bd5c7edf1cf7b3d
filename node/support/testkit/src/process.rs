//! Starts processes, waits for them, reads their logs and stops them.
//!
//! The methods that wait block the thread, and panic with the log if they fail. Asynchronous tools use the other methods.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// The timeout of every wait, without the time of its checks. It allows for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// A child process whose output is appended to a log file. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
    /// Whether its exit has been observed, after which the kernel may reuse its ID.
    is_reaped: bool,
}

impl Process {
    /// Starts a command.
    pub fn spawn(command: &mut Command, log: &Path) -> Self {
        Process::try_spawn(command, log, None).unwrap()
    }

    /// Starts a command. Its standard error goes to `stderr` if that is given, and otherwise to the log.
    pub fn try_spawn(command: &mut Command, log: &Path, stderr: Option<Stdio>) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(log)?;
        let stderr = stderr.unwrap_or(file.try_clone()?.into());
        let child = command.stdin(Stdio::null()).stdout(file).stderr(stderr).spawn()?;
        Ok(Process { child, log: log.to_owned(), is_reaped: false })
    }

    /// The process ID, until its exit has been observed.
    pub fn id(&self) -> Option<Pid> {
        (!self.is_reaped).then(|| Pid::from_child(&self.child))
    }

    /// The output of the process so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Sends a signal, unless the process is known to have exited.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        self.id().map_or(Ok(()), |id| Ok(kill_process(id, signal)?))
    }

    /// The exit status, or `None` if the process is still running.
    pub fn exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        let status = self.child.try_wait()?;
        self.is_reaped = status.is_some();
        Ok(status)
    }

    /// Polls a condition. Panics if the process exits or the timeout expires first.
    pub fn wait_until(&mut self, description: &str, mut is_met: impl FnMut() -> bool) {
        let is_met = poll(|| {
            if is_met() {
                return true;
            }
            if let Some(status) = self.exit_status().unwrap() {
                let log = self.log();
                panic!("waiting until {description}, the process exited with {status}:\n{log}");
            }
            false
        });
        assert!(is_met, "{description}: not within {TIMEOUT:?}:\n{}", self.log());
    }

    /// Waits until `/health` returns 200.
    pub fn wait_until_healthy(&mut self, endpoint: &str) {
        self.wait_until("the node is healthy", || health(endpoint).is_some_and(|(code, _)| code == 200));
    }

    /// Waits until the log contains this text. Lines are written shortly after their events.
    pub fn wait_for_log(&mut self, expected: &str) {
        let log = self.log.clone();
        self.wait_until(&format!("it logs {expected:?}"), || {
            std::fs::read_to_string(&log).is_ok_and(|text| text.contains(expected))
        });
    }

    /// Waits for the process to exit.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let has_exited = poll(|| self.exit_status().unwrap().is_some());
        assert!(has_exited, "the process did not exit:\n{}", self.log());
        self.child.wait().unwrap()
    }

    /// Sends a signal and waits for the process to exit.
    pub fn stop_by(mut self, signal: Signal) -> ExitStatus {
        self.signal(signal).unwrap();
        self.wait_for_exit()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(self) {
        drop(self);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Polls a condition, and returns whether it was met before the timeout. The interval grows during a long wait, because
/// many conditions run a command.
#[must_use]
pub fn poll(mut is_met: impl FnMut() -> bool) -> bool {
    let mut waited = Duration::ZERO;
    while waited < TIMEOUT {
        if is_met() {
            return true;
        }
        let interval = (waited / 10).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
        std::thread::sleep(interval);
        waited += interval;
    }
    false
}

/// The status and body of `/health` at an endpoint such as `http://127.0.0.1:3900`, if it responds.
pub fn health(endpoint: &str) -> Option<(u16, String)> {
    get(endpoint, "/health")
}

/// Sends an unsigned GET request, and returns the status and body if there is a response.
pub fn get(endpoint: &str, path: &str) -> Option<(u16, String)> {
    let address = endpoint.strip_prefix("http://")?.parse().ok()?;
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(1)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let code = response.split(' ').nth(1)?.parse().ok()?;
    let body = response.split_once("\r\n\r\n")?.1.to_owned();
    Some((code, body))
}
