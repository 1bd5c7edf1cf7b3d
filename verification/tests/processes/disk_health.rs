//! An idle node reports a full or frozen disk, although no client writes to it. Each test mounts its own file system.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tempfile::NamedTempFile;
use trellis_testkit::process::{Process, poll};
use trellis_verification::cluster::Shape;

use super::binary::{command, launch, run};
use super::namespace::{in_a_namespace, run_checked};

/// A probe that a status has requested starts within this time.
const PROBE_INTERVAL: Duration = Duration::from_secs(6);

/// A single node on the file system at `disk`.
struct Node {
    config: PathBuf,
    process: Process,
    /// The output of the node and its commands, which must not be on the disk under test.
    log: NamedTempFile,
}

/// Writes the configuration of a single node, and returns its path.
fn configure(disk: &Path) -> PathBuf {
    let mut launch = launch(&disk.join("cluster"), 1, Shape::Servers);
    launch.harness.settings = "\n[storage]\nmin_free_bytes = 33_554_432\nsegment_bytes = 4_194_304\n".to_owned();
    launch.generate().unwrap();
    launch.directory.join("node-1.toml")
}

impl Node {
    fn start(config: PathBuf) -> Self {
        let log = NamedTempFile::new().unwrap();
        let process = Process::spawn(&mut command(&["server"], "--config", &config), log.path());
        let node = Node { config, process, log };
        node.wait_for("healthy");
        node
    }

    /// Waits until the node's overall state is `state`, and returns that status.
    fn wait_for(&self, state: &str) -> Value {
        self.poll(&["status", "--json"], state)
    }

    fn poll(&self, arguments: &[&str], state: &str) -> Value {
        let mut status = Value::Null;
        let is_reached = poll(|| {
            status = serde_json::from_slice(&run(arguments, "--config", &self.config).stdout).unwrap_or_default();
            status["overall"]["state"] == state
        });
        let overall = &status["overall"];
        let log = self.process.log();
        assert!(is_reached, "the node does not become {state}: {overall:#}\n{log}");
        status
    }
}

/// A frozen file system. It is thawed even if the test fails, because its writers cannot be killed.
struct Frozen<'a>(&'a Path);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        run_checked("fsfreeze", &["--unfreeze"], self.0);
    }
}

fn assert_names_the_disk(status: &Value, kind: &str) {
    let problems = status["overall"]["problems"].as_array().unwrap();
    let problem = problems.iter().find(|problem| problem["kind"] == kind);
    let summary = problem.and_then(|problem| problem["summary"].as_str());
    let directory = status["data_folder"].as_str().unwrap();
    assert!(summary.is_some_and(|summary| summary.contains(directory)), "{problems:?}");
}

#[test]
fn full_disk_is_reported_before_a_write() {
    in_a_namespace("disk_health::full_disk_is_reported_before_a_write", |disk| {
        run_checked("mount", &["-t", "tmpfs", "-o", "size=96m", "tmpfs"], disk);
        let node = Node::start(configure(disk));
        let mut filler = File::create(disk.join("filler")).unwrap();
        let storage = &node.wait_for("healthy")["storage"];
        let writable = storage["free_bytes"].as_u64().unwrap() - storage["min_free_bytes"].as_u64().unwrap();
        filler.write_all(&vec![1; writable as usize - (6 << 20)]).unwrap();
        let status = node.wait_for("degraded");
        assert_eq!(status["overall"]["problems"][0]["code"], "disk-filling");
        assert_names_the_disk(&status, "warning");
        while filler.write_all(&[1; 64 << 10]).is_ok() {}
        let status = node.wait_for("unavailable");
        assert_names_the_disk(&status, "disk-full");
        assert_eq!(status["storage"]["taking"], "nothing");
        assert_eq!(status["overall"]["state"], "unavailable");
        assert_eq!(status["serving"], true, "reads continue");
        filler.set_len(0).unwrap();
        node.wait_for("healthy");
    });
}

#[test]
fn first_start_on_a_full_disk_names_the_space_it_needs() {
    in_a_namespace("disk_health::first_start_on_a_full_disk_names_the_space_it_needs", |disk| {
        run_checked("mount", &["-t", "tmpfs", "-o", "size=96m", "tmpfs"], disk);
        let config = configure(disk);
        let filler = disk.join("filler");
        std::fs::write(&filler, vec![1; 94 << 20]).unwrap();
        let output = run(&["server"], "--config", &config);
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && message.contains("a new node needs"), "{message}");
        std::fs::remove_file(filler).unwrap();
        Node::start(config);
    });
}

#[test]
fn frozen_disk_is_named() {
    in_a_namespace("disk_health::frozen_disk_is_named", |directory| {
        let image = directory.join("image");
        let disk = directory.join("disk");
        File::create(&image).unwrap().set_len(128 << 20).unwrap();
        std::fs::create_dir(&disk).unwrap();
        run_checked("mkfs.ext4", &["-q"], &image);
        run_checked("mount", &["-o", "loop", image.to_str().unwrap()], &disk);
        let node = Node::start(configure(&disk));
        run_checked("fsfreeze", &["--freeze"], &disk);
        let frozen = Frozen(&disk);
        assert_names_the_disk(&node.wait_for("unavailable"), "disk-stalled");
        drop(frozen);
        node.wait_for("healthy");

        // A brief status does not probe the disk, so only the pending commit can reveal the stall.
        let brief = ["status", "--json", "--brief"];
        std::thread::sleep(PROBE_INTERVAL);
        run_checked("fsfreeze", &["--freeze"], &disk);
        let frozen = Frozen(&disk);
        let mut write = command(&["key", "create", "pending"], "--config", &node.config);
        let mut write = Process::spawn(&mut write, node.log.path());
        assert_names_the_disk(&node.poll(&brief, "unavailable"), "disk-stalled");
        drop(frozen);
        write.wait_for_exit();
        node.poll(&brief, "healthy");
    });
}
