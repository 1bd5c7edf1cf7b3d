//! The command of `trellis dev -- COMMAND`: its environment, its signals and its exit status.
//!
//! The command stays in the process group of Trellis, so that it can use the terminal and takes part in job control.

use std::ffi::{OsStr, OsString, c_int};
use std::io::{self, ErrorKind};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};

use hyper::Uri;
use procfs_core::FromRead;
use procfs_core::process::Status;
use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use signal_hook::low_level::emulate_default_handler;
use trellis_config::credentials;
use trellis_config::variables::DATA_DIR;

use super::Failure;
use crate::terminal::admin::{CONFIG_VARIABLE, DATA_VARIABLE};
use crate::terminal::output::{note, quoted};

/// The signals that are meant for the command, and do not stop the store.
const FORWARDED: [c_int; 6] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];

// The exit codes of a shell.
const EXIT_NOT_EXECUTABLE: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;
const EXIT_SIGNAL_BASE: c_int = 128;

/// Runs one command, and receives signals on its behalf.
pub(super) struct Supervisor {
    signals: SignalsInfo<WithRawSiginfo>,
}

impl Supervisor {
    /// Installs the signal handlers. From now on, the forwarded signals no longer terminate this process.
    pub(super) fn listen() -> io::Result<Self> {
        // The command inherits an ignored signal, as under `nohup`, only if this process has no handler for it.
        let ignored = Status::from_file("/proc/self/status").map_or(0, |status| status.sigign);
        let handled = FORWARDED.into_iter().filter(|signal| ignored & (1_u64 << (signal - 1)) == 0);
        let signals = SignalsInfo::new(handled.chain([SIGCHLD]))?;
        Ok(Supervisor { signals })
    }

    /// Runs a program against the store in `data_dir`, and returns how it has ended. The program is not
    /// started if a signal has arrived since [`Self::listen`].
    pub(super) fn run(
        &mut self,
        program: &OsStr,
        arguments: &[OsString],
        data_dir: &Path,
        credentials_file: &Path,
    ) -> Result<ExitStatus, Failure> {
        let mut command = Command::new(program);
        command.args(arguments);
        hide_other_stores(&mut command);
        command.env(DATA_VARIABLE, data_dir);
        for (name, value) in credentials::read_variables(credentials_file)? {
            match name {
                // boto3 and version 1 of the AWS CLI read only this variable.
                "AWS_REGION" => _ = command.env("AWS_DEFAULT_REGION", &value),
                "AWS_ENDPOINT_URL" => bypass_proxies(&mut command, &value.parse()?),
                _ => {}
            }
            command.env(name, value);
        }
        if let Some(signal) = self.signals.pending().find(|signal| signal.si_signo != SIGCHLD) {
            return Ok(ExitStatus::from_raw(signal.si_signo));
        }
        let error = match command.spawn() {
            Ok(child) => return Ok(self.wait(child)?),
            Err(error) => error,
        };
        let program = quoted(Path::new(program));
        note(format!(
            "error: cannot run {program}: {error}; the first word after `--` must be an executable file or a program \
             in PATH"
        ));
        let code = if error.kind() == ErrorKind::NotFound { EXIT_NOT_FOUND } else { EXIT_NOT_EXECUTABLE };
        // A raw status has the exit code in its second byte.
        Ok(ExitStatus::from_raw(c_int::from(code) << 8))
    }

    /// Forwards signals to the command until it exits.
    fn wait(&mut self, mut child: Child) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(status);
            }
            for received in self.signals.wait() {
                // The terminal has sent these to the command too. Test runners skip their teardown at a second one.
                let is_keystroke = matches!(received.si_signo, SIGINT | SIGQUIT) && received.si_code == libc::SI_KERNEL;
                if received.si_signo != SIGCHLD
                    && !is_keystroke
                    && let Some(signal) = Signal::from_named_raw(received.si_signo)
                {
                    // Only this loop reaps the child, so its ID has not been reused. A command that has changed its
                    // user may reject the signal, and must still be awaited.
                    let _ = kill_process(Pid::from_child(&child), signal);
                }
            }
        }
    }
}

/// Removes the sources from which an AWS SDK or a `trellis` command could learn of a real store.
fn hide_other_stores(command: &mut Command) {
    let inherited = std::env::vars_os().map(|(name, _)| name);
    for name in inherited.filter(|name| name.as_encoded_bytes().starts_with(b"AWS_")) {
        command.env_remove(name);
    }
    command
        .env("AWS_CONFIG_FILE", "/dev/null")
        .env("AWS_SHARED_CREDENTIALS_FILE", "/dev/null")
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env_remove(CONFIG_VARIABLE)
        .env_remove(DATA_DIR);
}

/// Adds the endpoint's host to the exceptions of HTTP proxies, which many SDKs use even for loopback addresses.
fn bypass_proxies(command: &mut Command, endpoint: &Uri) {
    let host = endpoint.host().unwrap_or_default();
    // Programs differ in which spelling they prefer, so a variable that is new must not hide the other one's hosts.
    for names in [["no_proxy", "NO_PROXY"], ["NO_PROXY", "no_proxy"]] {
        let inherited = names.iter().filter_map(|name| std::env::var(name).ok()).find(|hosts| !hosts.is_empty());
        let hosts = match inherited {
            None => host.to_owned(),
            // The wildcard has no effect in a list.
            Some(hosts) if hosts == "*" => hosts,
            Some(hosts) => format!("{hosts},{host}"),
        };
        command.env(names[0], hosts);
    }
}

/// Returns the exit code that reports the command's status. If the command has died of SIGINT, this process does so
/// too, because a shell would otherwise assume that Ctrl-C was handled, and continue its script.
pub(super) fn exit_like(status: ExitStatus) -> io::Result<u8> {
    if status.signal() == Some(SIGINT) {
        trellis_env::logging::flush_all();
        emulate_default_handler(SIGINT)?;
    }
    let code = status.signal().map(|signal| EXIT_SIGNAL_BASE + signal).or(status.code());
    Ok(code.and_then(|code| code.try_into().ok()).unwrap_or(u8::MAX))
}
