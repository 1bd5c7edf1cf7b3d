//! Runs a test in a private mount namespace, which disappears when the test exits.

use std::path::Path;
use std::process::Command;

use trellis_verification::cluster::namespace;

use super::binary::trellis;

/// Set to the test's directory in the process that runs inside the namespace.
const IN_NAMESPACE: &str = "TRELLIS_NAMESPACE_FOLDER";

/// Re-runs the test `name` in a namespace, where it calls `test` with an empty directory.
pub(crate) fn in_a_namespace(name: &str, test: impl FnOnce(&Path)) {
    if let Some(directory) = std::env::var_os(IN_NAMESPACE) {
        return test(Path::new(&directory));
    }
    let flags = namespace().expect("this test needs root or user namespaces");
    let directory = tempfile::tempdir().unwrap();
    let mut unshare = Command::new("unshare");
    unshare.args(flags).arg(std::env::current_exe().unwrap());
    unshare.args(["--exact", name, "--nocapture"]);
    unshare.env(IN_NAMESPACE, directory.path()).env("TRELLIS", trellis());
    assert!(unshare.status().unwrap().success());
}

/// Runs a system command, and asserts that it succeeds.
pub(crate) fn run_checked(command: &str, arguments: &[&str], path: &Path) {
    let status = Command::new(command).args(arguments).arg(path).status();
    assert!(status.unwrap().success(), "{command} {arguments:?} {}", path.display());
}
