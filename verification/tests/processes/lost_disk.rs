//! Three nodes, of which one has two block disks and loses one: at a start, while it runs, and permanently. The disks
//! are bind mounts in a private mount namespace. Finally, the block files of another node are corrupted and deleted.
//!
//! A *block* is a chunk of an object, stored in a file that is named after its hash.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use trellis_testkit::process::poll;
use trellis_verification::cluster::{Cluster, Launch, Shape};
use trellis_verification::history::{Condition, Outcome};
use trellis_verification::s3client::{Recorder, Session, Target};

use super::binary::{launch, run};
use super::namespace::{in_a_namespace, run_checked};

/// The number of objects in each set. Each object has one block.
const OBJECTS: usize = 24;
const OBJECT_BYTES: usize = 1 << 20;
/// The number of hexadecimal digits in a block's hash.
const HASH_DIGITS: usize = 64;

#[test]
fn lost_disk_loses_no_object() {
    in_a_namespace("lost_disk::lost_disk_loses_no_object", |directory| {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        runtime.unwrap().block_on(exercise_disk_loss(directory));
    });
}

/// The cluster, whose first node has the two disks, and a client of all nodes.
struct Fixture {
    directory: PathBuf,
    launch: Launch,
    cluster: Cluster,
    session: Session,
}

impl Fixture {
    async fn start(directory: &Path) -> Self {
        let launch = launch(&directory.join("cluster"), 3, Shape::Servers);
        launch.generate().unwrap();
        let mut config = OpenOptions::new().append(true).open(launch.directory.join("node-1.toml")).unwrap();
        writeln!(config, "\n[blocks]\ncompression = \"zstd\"").unwrap();
        for disk in ["a", "b"] {
            fs::create_dir_all(directory.join("disks").join(disk)).unwrap();
            fs::create_dir(directory.join(disk)).unwrap();
            mount(directory, disk);
            let path = directory.join(disk);
            writeln!(config, "\n[[block_dir]]\npath = {path:?}\ncapacity = \"1GB\"").unwrap();
        }
        let cluster = Cluster::start(&launch).await.unwrap();
        let mut session = Session::new(0, cluster.target(), &Arc::new(Recorder::start()));
        session.create_bucket().await.unwrap();
        Fixture { directory: directory.to_owned(), launch, cluster, session }
    }

    async fn put_all(&mut self, prefix: &str) {
        for number in 0..OBJECTS {
            let (key, body) = object(prefix, number);
            assert_eq!(self.session.put(&key, body, Condition::Always).await, Outcome::Done);
        }
    }

    async fn check_all(&mut self, prefix: &str) {
        check_all(&mut self.session, prefix).await;
    }

    /// A client that uses only one node, given by its zero-based index.
    fn client_of(&self, node: usize) -> Session {
        let all_nodes = self.cluster.target();
        let one_node = Target { endpoints: vec![all_nodes.endpoints[node].clone()], ..all_nodes.clone() };
        Session::new(1, &one_node, &Arc::new(Recorder::start()))
    }

    /// Runs a command against the node with the two disks.
    fn run(&self, arguments: &[&str]) -> Output {
        self.run_at("node-1", arguments)
    }

    fn run_at(&self, node: &str, arguments: &[&str]) -> Output {
        let config = self.launch.directory.join(node).with_extension("toml");
        run(arguments, "--config", &config)
    }

    fn status(&self) -> Value {
        let output = self.run(&["status", "--json"]);
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    fn wait_until(&self, description: &str, is_reached: impl Fn(&Value) -> bool) {
        assert!(poll(|| is_reached(&self.status())), "{description}: {:#}", self.status());
    }

    /// The number of blocks on a disk, whether or not it is mounted. All must be compressed.
    fn blocks_on(&self, disk: &str) -> usize {
        let names = file_names(&self.directory.join("disks").join(disk));
        assert!(names.iter().all(|name| name.len() != HASH_DIGITS), "{names:?}");
        let compressed = names.iter().filter_map(|name| name.strip_suffix(".zst"));
        compressed.filter(|name| name.len() == HASH_DIGITS).count()
    }

    fn wait_for_full_redundancy(&self, blocks: usize) {
        let is_full = |status: &Value| status["copies"]["state"] == "full";
        self.wait_until("all replicas are in sync", |status| {
            is_full(status) && self.blocks_on("a") + self.blocks_on("b") >= blocks
        });
    }
}

fn mount(directory: &Path, disk: &str) {
    let from = directory.join("disks").join(disk);
    run_checked("mount", &["--bind", from.to_str().unwrap()], &directory.join(disk));
}

fn unmount(directory: &Path, disk: &str) {
    run_checked("umount", &["-l"], &directory.join(disk));
}

async fn check_all(session: &mut Session, prefix: &str) {
    for number in 0..OBJECTS {
        let (key, body) = object(prefix, number);
        let (_, content) = session.get(&key, Condition::Always).await;
        assert_eq!(content, Some(body), "{key}");
    }
}

fn object(prefix: &str, number: usize) -> (String, Bytes) {
    let key = format!("{prefix}-{number}");
    let lines = (0..).flat_map(|line| format!("line {line} of {prefix}-{number}\n").into_bytes());
    let body: Vec<u8> = lines.take(OBJECT_BYTES).collect();
    (key, body.into())
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    // Files are created and deleted concurrently.
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => paths.extend(files(&entry.path())),
            Ok(_) | Err(_) => paths.push(entry.path()),
        }
    }
    paths
}

fn file_names(directory: &Path) -> Vec<String> {
    let name = |file: PathBuf| file.file_name().map(|name| name.to_string_lossy().into_owned());
    files(directory).into_iter().filter_map(name).collect()
}

/// The paths and contents of the block files in a directory, excluding quarantined ones.
fn blocks_in(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let is_not_quarantined = |file: &PathBuf| file.extension().is_none_or(|extension| extension == "zst");
    let is_block =
        |file: &PathBuf| is_not_quarantined(file) && file.file_stem().is_some_and(|name| name.len() == HASH_DIGITS);
    let read = |file: PathBuf| Some((file.clone(), fs::read(file).ok()?));
    files(directory).into_iter().filter(is_block).filter_map(read).collect()
}

fn state_of_a(status: &Value) -> &Value {
    &status["storage"]["block_folders"][0]["state"]
}

async fn exercise_disk_loss(directory: &Path) {
    let mut fixture = Fixture::start(directory).await;
    fixture.put_all("first").await;
    fixture.wait_for_full_redundancy(OBJECTS);
    let on_a = fixture.blocks_on("a");
    assert!(on_a > 0 && on_a < OBJECTS, "{on_a}");

    // The disk is missing at a start.
    fixture.cluster.kill(0).await.unwrap();
    unmount(directory, "a");
    let failed_start = fixture.run(&["server"]);
    let error = String::from_utf8(failed_start.stderr).unwrap();
    assert!(!failed_start.status.success() && error.contains("not mounted"), "{error}");
    assert_eq!(file_names(&directory.join("a")), [""; 0]);
    mount(directory, "a");
    fixture.cluster.restart_process(0).unwrap();
    fixture.cluster.wait_until_ready(0).await.unwrap();
    fixture.check_all("first").await;

    // The disk disappears while the node runs. Other nodes serve its blocks, which are copied to the other disk.
    unmount(directory, "a");
    fixture.wait_until("the node notices", |status| state_of_a(status) == "away");
    let status_text = String::from_utf8(fixture.run(&["status"]).stdout).unwrap();
    assert!(status_text.contains("MISSING"), "{status_text}");
    fixture.check_all("first").await;
    fixture.put_all("second").await;
    fixture.wait_for_full_redundancy(on_a + 2 * OBJECTS);
    assert_eq!((fixture.blocks_on("a"), fixture.blocks_on("b")), (on_a, 2 * OBJECTS));
    assert_eq!(file_names(&directory.join("a")), [""; 0], "nothing was written below the mount point");

    // The disk returns, and the duplicate blocks are removed.
    mount(directory, "a");
    fixture.wait_until("the disk is used again", |status| state_of_a(status) == "in-use");
    assert!(fixture.run(&["repair", "scrub"]).status.success());
    fixture.wait_until("blocks are on their assigned disks", |_| {
        fixture.blocks_on("a") > on_a && fixture.blocks_on("a") + fixture.blocks_on("b") == 2 * OBJECTS
    });
    fixture.check_all("second").await;

    // The disk is lost permanently, and replaced by an empty one.
    fixture.cluster.kill(0).await.unwrap();
    unmount(directory, "a");
    let lost = directory.join("a");
    let replaced = fixture.run(&["repair", "replace-folder", lost.to_str().unwrap()]);
    assert!(replaced.status.success(), "{}", String::from_utf8_lossy(&replaced.stderr));
    fs::rename(directory.join("disks/a"), directory.join("disks/lost")).unwrap();
    fs::create_dir(directory.join("disks/a")).unwrap();
    mount(directory, "a");
    fixture.cluster.restart_process(0).unwrap();
    fixture.cluster.wait_until_ready(0).await.unwrap();
    fixture.check_all("first").await;
    fixture.wait_for_full_redundancy(2 * OBJECTS);
    assert!(fixture.blocks_on("a") > 0);
    fixture.check_all("second").await;
    corrupt_block_files(&mut fixture).await;
}

/// Corrupts and deletes block files of a running node.
async fn corrupt_block_files(fixture: &mut Fixture) {
    let directory = fixture.launch.directory.join("node-2").join("blocks");
    let stored = blocks_in(&directory);
    assert_eq!(stored.len(), 2 * OBJECTS);
    let mut files = stored.iter();
    let (deleted, _) = files.next().unwrap();
    let (corrupt, data) = files.next().unwrap();
    let mut data = data.clone();
    *data.last_mut().unwrap() ^= 1;
    fs::remove_file(deleted).unwrap();
    fs::write(corrupt, data).unwrap();
    let mut session = fixture.client_of(1);
    check_all(&mut session, "first").await;
    check_all(&mut session, "second").await;
    assert!(fixture.run_at("node-2", &["repair", "scrub"]).status.success());
    let is_full = |status: &Value| status["copies"]["state"] == "full";
    let are_restored = |status: &Value| is_full(status) && blocks_in(&directory) == stored;
    fixture.wait_until("both are copied again", are_restored);
    let status_text = String::from_utf8(fixture.run(&["status"]).stdout).unwrap();
    assert!(status_text.contains("1 corrupt blocks found"), "{status_text}");

    // The loss of all blocks is detected and repaired automatically. Until the node notices that its marker is gone, it
    // can create a file in a directory that is about to be removed, so the removal may have to be repeated.
    assert!(poll(|| fs::remove_dir_all(&directory).is_ok()), "{:?} remain", file_names(&directory));
    fixture.wait_until("the loss is detected", |status| !is_full(status));
    check_all(&mut session, "first").await;
    fixture.wait_until("all are copied again", are_restored);
    fixture.check_all("second").await;
}
