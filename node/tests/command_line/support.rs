//! Helpers that run the `trellis` binary in separate processes.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
pub(crate) use trellis_testkit::process::{Process, get, health};

/// A command for the binary, without the configuration variables that the test may have inherited.
pub(crate) fn trellis(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_trellis"));
    let inherited = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    let own_variables = inherited.filter(|name| name.starts_with("TRELLIS_"));
    for name in own_variables.chain(["RUST_LOG", "XDG_DATA_HOME"].map(str::to_owned)) {
        command.env_remove(name);
    }
    // Without `systemctl`, these commands ignore a service that is installed on the machine that runs the tests.
    if matches!(arguments, ["up" | "join" | "invite", ..]) {
        command.env("PATH", "/nonexistent");
    }
    command.args(arguments);
    command
}

/// Runs a command that must succeed, and returns its output.
pub(crate) fn ok(arguments: &[&str]) -> String {
    let output = trellis(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", errors(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// The output of `trellis status`, whatever its verdict.
pub(crate) fn status(arguments: &[&str]) -> String {
    let output = trellis(&[&["status"], arguments].concat()).output().unwrap();
    let code = output.status.code();
    assert!(matches!(code, Some(0 | 3 | 4)), "{arguments:?}: {code:?} {}", errors(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a command that must succeed, and parses its output as JSON.
pub(crate) fn json(arguments: &[&str]) -> Value {
    serde_json::from_str(&ok(arguments)).unwrap()
}

/// Runs a command that must exit with this code, and returns its error output.
pub(crate) fn fails(code: i32, arguments: &[&str]) -> String {
    let output = trellis(arguments).output().unwrap();
    let text = errors(&output);
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {text}");
    assert!(!text.contains("panicked") && !text.contains("backtrace"), "{text}");
    text
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Starts the binary, and appends its output to `log`.
pub(crate) fn spawn(arguments: &[&str], log: &Path) -> Process {
    Process::spawn(&mut trellis(arguments), log)
}

/// Starts `trellis dev` on free ports, and waits until all its nodes are healthy.
pub(crate) fn start_dev(data: &Path, options: &[&str]) -> Process {
    // The file from an earlier start must not be mistaken for the new one.
    let endpoints = data.join("endpoints.txt");
    let _ = std::fs::remove_file(&endpoints);
    let mut arguments = vec!["dev", "--s3", "127.0.0.1:0", "--data", text(data)];
    arguments.extend(options);
    std::fs::create_dir_all(data).unwrap();
    let mut process = spawn(&arguments, &data.join("dev.log"));
    process.wait_until("dev has written its endpoints", || endpoints.exists());
    for endpoint in std::fs::read_to_string(&endpoints).unwrap().lines() {
        process.wait_until_healthy(endpoint);
    }
    process
}

/// Reserves consecutive free ports, and returns the first.
pub(crate) fn free_ports(count: u16) -> u16 {
    trellis_testkit::ports::reserve(count).unwrap()
}

/// Converts a path to a command-line argument.
pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The arguments that run `command`, whose words are separated by spaces, on the node in `home`.
pub(crate) fn arguments<'a>(home: &'a Path, command: &'a str) -> Vec<&'a str> {
    command.split(' ').chain(["--data", text(home)]).collect()
}
