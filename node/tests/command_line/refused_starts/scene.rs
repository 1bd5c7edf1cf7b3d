//! A node whose start is refused, and what is on its disk.

use std::process::Stdio;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::*;

/// Mode, time of change and content of a file.
type FileState = (u32, (i64, i64), Vec<u8>);

impl Scene {
    pub(super) fn new() -> Self {
        let (home, s3) = (tempfile::tempdir().unwrap(), free_ports(2));
        let address = format!("127.0.0.1:{s3}");
        let generate = ["config", "generate", "--nodes", "1", "--s3", &address, "--folder"];
        ok(&[&generate[..], &[text(&home.path().join("one"))]].concat());
        let scene = Scene {
            home,
            s3,
            holds: Vec::new(),
        };
        // A single node would listen on the default admin port, which concurrent tests may be using.
        scene.append("[admin]\nlisten = \"off\"\n");
        scene.run_once();
        scene
    }

    /// Runs the node until it serves.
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

    pub(super) fn run(&self) -> Running {
        let config = self.path("node-1.toml");
        Running::start(&["server", "--config", text(&config)], &self.home.path().join("log"))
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

    /// Starts the server, or has its configuration checked, as somebody who is not allowed more than others. Root is, so a root's test does it as a
    /// stranger, from a copy of the program that strangers can reach, and gives them what the test does not deny.
    pub(super) fn run_as(&self, who: Who, arguments: &[&str]) -> Output {
        let config = self.path("node-1.toml");
        let arguments = [arguments, &[text(&config)]].concat();
        let mut command = trellis(&arguments);
        if who == Who::NotRoot && rustix::process::getuid().is_root() {
            let copy = self.home.path().join("trellis");
            if !copy.exists() {
                fs::copy(env!("CARGO_BIN_EXE_trellis"), &copy).unwrap();
            }
            fs::set_permissions(self.home.path(), Permissions::from_mode(0o755)).unwrap();
            command = Command::new(copy);
            command.args(arguments).uid(STRANGER).gid(STRANGER);
        }
        output_in_time(command)
    }

    /// Everything below the folder that a start could have changed.
    pub(super) fn content(&self) -> BTreeMap<PathBuf, FileState> {
        let mut found = BTreeMap::new();
        let mut folders = vec![self.home.path().join("one")];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
                let meta = entry.metadata().unwrap();
                let data = if meta.is_file() {
                    fs::read(entry.path()).unwrap()
                } else {
                    Vec::new()
                };
                // Folders are synced at a start by a file that comes and goes.
                let changed = meta.is_file().then(|| (meta.mtime(), meta.mtime_nsec()));
                found.insert(entry.path(), (meta.mode(), changed.unwrap_or_default(), data));
                folders.extend(meta.is_dir().then(|| entry.path()));
            }
        }
        found
    }
}

/// Runs a command that should exit. A server that starts instead is killed, so that the test fails and does not hang.
fn output_in_time(mut command: Command) -> Output {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let pid = Pid::from_child(&child);
    let (sender, exited) = mpsc::channel();
    thread::spawn(move || sender.send(child.wait_with_output().unwrap()));
    exited.recv_timeout(Duration::from_secs(60)).unwrap_or_else(|_| {
        kill_process(pid, Signal::KILL).unwrap();
        exited.recv().unwrap()
    })
}
