//! The fixture for startup failures: a node, and snapshots of its files.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Output};

use rustix::process::Signal;

use super::{Fixture, NOBODY_ID, User};
use crate::generated::generate;
use crate::support::{Process, free_ports, spawn, text, trellis};

/// The mode, modification time and content of a file.
type FileState = (u32, (i64, i64), Vec<u8>);

impl Fixture {
    pub(super) fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let s3 = free_ports(2);
        generate(&home.path().join("one"), 1, s3);
        let fixture = Fixture { home, s3, resources: Vec::new() };
        // A single node would listen on the default admin port, which concurrent tests may be using.
        fixture.append("[admin]\nlisten = \"off\"\n");
        fixture.run_once();
        fixture
    }

    /// Starts the node, waits until it is healthy, and stops it.
    pub(super) fn run_once(&self) {
        let mut node = self.run();
        node.wait_until_healthy(&format!("http://127.0.0.1:{}", self.s3));
        assert!(node.stop_by(Signal::TERM).success());
    }

    pub(super) fn append(&self, text: &str) {
        let path = self.path("node-1.toml");
        let config = fs::read_to_string(&path).unwrap();
        fs::write(path, config + "\n" + text).unwrap();
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join("one").join(name)
    }

    pub(super) fn run(&self) -> Process {
        let config = self.path("node-1.toml");
        spawn(&["server", "--config", text(&config)], &self.home.path().join("log"))
    }

    pub(super) fn edit(&self, from: &str, to: &str) {
        let path = self.path("node-1.toml");
        let config = fs::read_to_string(&path).unwrap();
        assert!(config.contains(from), "{config}");
        fs::write(path, config.replace(from, to)).unwrap();
    }

    pub(super) fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    /// Runs a command with the node's configuration. If it must be unprivileged and the test runs as root, it runs as
    /// `nobody`, from a copy of the binary that this user can access.
    pub(super) fn run_as(&self, user: User, arguments: &[&str]) -> Output {
        let config = self.path("node-1.toml");
        let arguments = [arguments, &[text(&config)]].concat();
        let mut command = trellis(&arguments);
        if user == User::NotRoot && rustix::process::getuid().is_root() {
            let copy = self.home.path().join("trellis");
            if !copy.exists() {
                fs::copy(env!("CARGO_BIN_EXE_trellis"), &copy).unwrap();
            }
            fs::set_permissions(self.home.path(), Permissions::from_mode(0o755)).unwrap();
            command = Command::new(copy);
            command.args(arguments).uid(NOBODY_ID).gid(NOBODY_ID);
        }
        output_with_timeout(command)
    }

    /// A snapshot of all files that a start could change.
    pub(super) fn content(&self) -> BTreeMap<PathBuf, FileState> {
        let mut files = BTreeMap::new();
        let mut dirs = vec![self.home.path().join("one")];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
                let metadata = entry.metadata().unwrap();
                let data = if metadata.is_file() { fs::read(entry.path()).unwrap() } else { Vec::new() };
                // Directory times are ignored, because a start creates and removes a temporary file to sync a
                // directory.
                let modified = metadata.is_file().then(|| (metadata.mtime(), metadata.mtime_nsec()));
                files.insert(entry.path(), (metadata.mode(), modified.unwrap_or_default(), data));
                dirs.extend(metadata.is_dir().then(|| entry.path()));
            }
        }
        files
    }
}

/// Runs a command that should exit. If a server starts instead, the test fails and does not hang.
fn output_with_timeout(mut command: Command) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let [log, errors] = ["log", "errors"].map(|name| directory.path().join(name));
    let stderr = File::create(&errors).unwrap();
    let mut process = Process::try_spawn(&mut command, &log, Some(stderr.into())).unwrap();
    Output { status: process.wait_for_exit(), stdout: process.log().into_bytes(), stderr: fs::read(errors).unwrap() }
}
