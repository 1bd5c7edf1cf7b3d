//! Three nodes, of which one has two block disks and loses one: at a start, while it runs, and permanently. The disks
//! are bind mounts in a private mount namespace. Finally, the block files of another node are corrupted and deleted.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use trellis_verification::cluster::{Cluster, Harness, Launch, Shape};
use trellis_verification::history::{Condition, Outcome};
use trellis_verification::s3client::{Recorder, Session, Target};

use super::binary::trellis;
use super::namespace::{in_a_namespace, run_checked};

/// Each object has one block.
const OBJECTS: usize = 24;
const OBJECT_BYTES: usize = 1 << 20;
/// The number of hexadecimal digits in a block's hash.
const NAME_DIGITS: usize = 64;
const TRIES_MAX: u32 = 900;
const PAUSE: Duration = Duration::from_millis(100);

#[test]
fn lost_disk_loses_no_object() {
    in_a_namespace("lost_disk::lost_disk_loses_no_object", |folder| {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        runtime.unwrap().block_on(lose(folder));
    });
}

/// The cluster, whose first node has the two disks, and a client of all nodes.
struct Fixture {
    folder: PathBuf,
    launch: Launch,
    cluster: Cluster,
    session: Session,
}

impl Fixture {
    async fn start(folder: &Path) -> Self {
        let launch = Launch {
            binary: trellis(),
            folder: folder.join("cluster"),
            nodes: 3,
            shape: Shape::Servers,
            trace: None,
            harness: Harness::default(),
        };
        let s3 = format!("127.0.0.1:{}", trellis_node::testing::ports::reserve(6).unwrap());
        let mut generate = Command::new(&launch.binary);
        generate.args(["config", "generate", "--nodes", "3", "--s3", &s3, "--folder"]);
        assert!(generate.arg(&launch.folder).output().unwrap().status.success());
        let mut config = OpenOptions::new()
            .append(true)
            .open(launch.folder.join("node-1.toml"))
            .unwrap();
        writeln!(config, "\n[blocks]\ncompression = \"zstd\"").unwrap();
        for disk in ["a", "b"] {
            fs::create_dir_all(folder.join("disks").join(disk)).unwrap();
            fs::create_dir(folder.join(disk)).unwrap();
            mount(folder, disk);
            let path = folder.join(disk);
            writeln!(config, "\n[[block_folder]]\npath = {path:?}\ncapacity = \"1GB\"").unwrap();
        }
        let cluster = Cluster::start(&launch).await.unwrap();
        let mut session = Session::new(0, cluster.target(), &Arc::new(Recorder::start()));
        session.create_bucket().await.unwrap();
        Fixture {
            folder: folder.to_owned(),
            launch,
            cluster,
            session,
        }
    }

    async fn put_all(&mut self, names: &str) {
        for number in 0..OBJECTS {
            let (key, body) = object(names, number);
            assert_eq!(self.session.put(&key, body, Condition::Always).await, Outcome::Done);
        }
    }

    async fn check_all(&mut self, names: &str) {
        check_all(&mut self.session, names).await;
    }

    /// A client that uses only one node, given by its zero-based index.
    fn client_of(&self, node: usize) -> Session {
        let all = self.cluster.target();
        let one = Target {
            endpoints: vec![all.endpoints[node].clone()],
            ..all.clone()
        };
        Session::new(1, &one, &Arc::new(Recorder::start()))
    }

    /// Runs a command against the node with the two disks.
    fn run(&self, arguments: &[&str]) -> Output {
        self.run_at("node-1", arguments)
    }

    fn run_at(&self, node: &str, arguments: &[&str]) -> Output {
        let mut command = Command::new(&self.launch.binary);
        let config = self.launch.folder.join(node).with_extension("toml");
        command.args(arguments).arg("--config").arg(config);
        command.output().unwrap()
    }

    fn status(&self) -> Value {
        let output = self.run(&["status", "--json"]);
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    async fn until(&self, what: &str, reached: impl Fn(&Value) -> bool) {
        for _ in 0..TRIES_MAX {
            if reached(&self.status()) {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
        panic!("{what}: {:#}", self.status());
    }

    /// The number of blocks on a disk, whether or not it is mounted. All must be compressed.
    fn blocks_on(&self, disk: &str) -> usize {
        let names = walk(&self.folder.join("disks").join(disk));
        assert!(names.iter().all(|name| name.len() != NAME_DIGITS), "{names:?}");
        let compressed = names.iter().filter_map(|name| name.strip_suffix(".zst"));
        compressed.filter(|name| name.len() == NAME_DIGITS).count()
    }

    async fn until_everything_is_copied(&self, blocks: usize) {
        let is_full = |status: &Value| status["copies"]["state"] == "full";
        self.until("all replicas are in sync", |status| {
            is_full(status) && self.blocks_on("a") + self.blocks_on("b") >= blocks
        })
        .await;
    }
}

fn mount(folder: &Path, disk: &str) {
    let from = folder.join("disks").join(disk);
    run_checked("mount", &["--bind", from.to_str().unwrap()], &folder.join(disk));
}

fn unmount(folder: &Path, disk: &str) {
    run_checked("umount", &["-l"], &folder.join(disk));
}

async fn check_all(session: &mut Session, names: &str) {
    for number in 0..OBJECTS {
        let (key, body) = object(names, number);
        let (_, found) = session.get(&key, Condition::Always).await;
        assert_eq!(found, Some(body), "{key}");
    }
}

fn object(names: &str, number: usize) -> (String, Bytes) {
    let key = format!("{names}-{number}");
    let lines = (0..).flat_map(|line| format!("line {line} of {names}-{number}\n").into_bytes());
    let body: Vec<u8> = lines.take(OBJECT_BYTES).collect();
    (key, body.into())
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    // Files are created and deleted concurrently.
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => found.extend(files(&entry.path())),
            Ok(_) | Err(_) => found.push(entry.path()),
        }
    }
    found
}

fn walk(folder: &Path) -> Vec<String> {
    let name = |file: PathBuf| file.file_name().map(|name| name.to_string_lossy().into_owned());
    files(folder).into_iter().filter_map(name).collect()
}

/// The paths and contents of the block files in a directory, excluding quarantined ones.
fn blocks_in(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let is_whole = |file: &PathBuf| file.extension().is_none_or(|form| form == "zst");
    let is_block = |file: &PathBuf| is_whole(file) && file.file_stem().is_some_and(|name| name.len() == NAME_DIGITS);
    let read = |file: PathBuf| Some((file.clone(), fs::read(file).ok()?));
    files(folder).into_iter().filter(is_block).filter_map(read).collect()
}

fn state_of_a(status: &Value) -> &Value {
    &status["storage"]["block_folders"][0]["state"]
}

async fn lose(folder: &Path) {
    let mut fixture = Fixture::start(folder).await;
    fixture.put_all("first").await;
    fixture.until_everything_is_copied(OBJECTS).await;
    let on_a = fixture.blocks_on("a");
    assert!(on_a > 0 && on_a < OBJECTS, "{on_a}");

    // The disk is missing at a start.
    fixture.cluster.kill(0).await.unwrap();
    unmount(folder, "a");
    let refused = fixture.run(&["server"]);
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && error.contains("not mounted"), "{error}");
    assert_eq!(walk(&folder.join("a")), [""; 0]);
    mount(folder, "a");
    fixture.cluster.start_again(0).unwrap();
    fixture.cluster.wait_until_ready(0).await.unwrap();
    fixture.check_all("first").await;

    // The disk disappears while the node runs. Other nodes serve its blocks, which are copied to the other disk.
    unmount(folder, "a");
    fixture
        .until("the node notices", |status| state_of_a(status) == "away")
        .await;
    let shown = String::from_utf8(fixture.run(&["status"]).stdout).unwrap();
    assert!(shown.contains("MISSING"), "{shown}");
    fixture.check_all("first").await;
    fixture.put_all("second").await;
    fixture.until_everything_is_copied(on_a + 2 * OBJECTS).await;
    assert_eq!((fixture.blocks_on("a"), fixture.blocks_on("b")), (on_a, 2 * OBJECTS));
    assert_eq!(
        walk(&folder.join("a")),
        [""; 0],
        "nothing was written below the mount point"
    );

    // The disk returns, and the duplicate blocks are removed.
    mount(folder, "a");
    fixture
        .until("the disk is used again", |status| state_of_a(status) == "in-use")
        .await;
    assert!(fixture.run(&["repair", "scrub"]).status.success());
    fixture
        .until("blocks are on their assigned disks", |_| {
            fixture.blocks_on("a") > on_a && fixture.blocks_on("a") + fixture.blocks_on("b") == 2 * OBJECTS
        })
        .await;
    fixture.check_all("second").await;

    // The disk is lost permanently, and replaced by an empty one.
    fixture.cluster.kill(0).await.unwrap();
    unmount(folder, "a");
    let lost = folder.join("a");
    let replaced = fixture.run(&["repair", "replace-folder", lost.to_str().unwrap()]);
    assert!(
        replaced.status.success(),
        "{}",
        String::from_utf8_lossy(&replaced.stderr)
    );
    fs::rename(folder.join("disks/a"), folder.join("disks/lost")).unwrap();
    fs::create_dir(folder.join("disks/a")).unwrap();
    mount(folder, "a");
    fixture.cluster.start_again(0).unwrap();
    fixture.cluster.wait_until_ready(0).await.unwrap();
    fixture.check_all("first").await;
    fixture.until_everything_is_copied(2 * OBJECTS).await;
    assert!(fixture.blocks_on("a") > 0);
    fixture.check_all("second").await;
    tamper(&mut fixture).await;
}

/// Corrupts and deletes block files of a running node.
async fn tamper(fixture: &mut Fixture) {
    let folder = fixture.launch.folder.join("node-2").join("blocks");
    let stored = blocks_in(&folder);
    assert_eq!(stored.len(), 2 * OBJECTS);
    let mut files = stored.iter();
    let ((deleted, _), (corrupt, data)) = (files.next().unwrap(), files.next().unwrap());
    let mut data = data.clone();
    *data.last_mut().unwrap() ^= 1;
    fs::remove_file(deleted).unwrap();
    fs::write(corrupt, data).unwrap();
    let mut session = fixture.client_of(1);
    check_all(&mut session, "first").await;
    check_all(&mut session, "second").await;
    assert!(fixture.run_at("node-2", &["repair", "scrub"]).status.success());
    let is_full = |status: &Value| status["copies"]["state"] == "full";
    let are_back = |status: &Value| is_full(status) && blocks_in(&folder) == stored;
    fixture.until("both are copied again", are_back).await;
    let shown = String::from_utf8(fixture.run(&["status"]).stdout).unwrap();
    assert!(shown.contains("1 corrupt blocks found"), "{shown}");

    // The loss of all blocks is detected and repaired automatically.
    fs::remove_dir_all(&folder).unwrap();
    fixture.until("the loss is detected", |status| !is_full(status)).await;
    check_all(&mut session, "first").await;
    fixture.until("all are copied again", are_back).await;
    fixture.check_all("second").await;
}
