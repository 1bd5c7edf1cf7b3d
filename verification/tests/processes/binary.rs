//! The `trellis` binary for tests: the one in the environment variable `TRELLIS`, or else a build of this workspace.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::OnceLock;

use trellis_verification::cluster::{Launch, Shape};

pub(crate) fn trellis() -> PathBuf {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    let configured = std::env::var_os("TRELLIS").map(PathBuf::from);
    configured.unwrap_or_else(|| BINARY.get_or_init(build).clone())
}

/// The description of a cluster that runs the binary, without traces or support for faults.
pub(crate) fn launch(directory: &Path, nodes: u16, shape: Shape) -> Launch {
    Launch::new(trellis(), directory.to_owned(), nodes, shape)
}

/// A command for a node. `option` is `--config` or `--data`, and `path` is its value.
pub(crate) fn command(arguments: &[&str], option: &str, path: &Path) -> Command {
    let mut command = Command::new(trellis());
    command.args(arguments).arg(option).arg(path);
    command
}

/// Runs a [`command`] to completion.
pub(crate) fn run(arguments: &[&str], option: &str, path: &Path) -> Output {
    command(arguments, option, path).output().unwrap()
}

fn build() -> PathBuf {
    // Building any test of the package builds its binary. This command reuses the output of `cargo test --workspace`;
    // naming other targets would rebuild their libraries with other features.
    let build = ["test", "--offline", "--workspace", "--no-run", "--test", "command_line"];
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(build).current_dir(root);
    if !cfg!(debug_assertions) {
        cargo.arg("--release");
    }
    // The variables that cargo set for this test would rerun the build scripts of dependencies, and rebuild their
    // dependents.
    let variables = std::env::vars().map(|(name, _)| name);
    for name in variables.filter(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
        cargo.env_remove(name);
    }
    assert!(cargo.status().unwrap().success());
    let test_binary = std::env::current_exe().unwrap();
    let mut candidates = test_binary.ancestors().map(|directory| directory.join("trellis"));
    candidates.find(|path| path.is_file()).unwrap()
}
