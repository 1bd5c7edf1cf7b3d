//! One node on a disk that fills up. The disk is a tmpfs in a private mount namespace.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_verification::cluster::{Cluster, Launch, Shape};
use trellis_verification::history::{Condition, Outcome};
use trellis_verification::s3client::{Recorder, Session};

use super::binary::{launch, run};
use super::namespace::{in_a_namespace, run_checked};

const DISK_SIZE_OPTION: &str = "size=128m";
/// Limits that the test reaches quickly.
const STORAGE_SETTINGS: &str = "
[storage]
min_free_bytes = 50_331_648
reserve_bytes = 25_165_824
segment_bytes = 4_194_304
compaction_min_garbage_bytes = 4_194_304
";
const REJECTION: &str = "503 ServiceUnavailable";
const SMALL_BYTES: usize = 48 << 10;
const LARGE_BYTES: usize = 300 << 10;
/// Bounds for loops that should finish much earlier.
const OBJECTS_MAX: usize = 5_000;
const ATTEMPTS_MAX: u32 = 300;
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[test]
fn full_disk_loses_no_acknowledged_write() {
    in_a_namespace("full_disk::full_disk_loses_no_acknowledged_write", run_in_namespace);
}

fn run_in_namespace(directory: &Path) {
    run_checked("mount", &["-t", "tmpfs", "-o", DISK_SIZE_OPTION, "tmpfs"], directory);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.unwrap().block_on(exercise_full_disk(directory));
}

/// A node on the disk, a client, and the acknowledged state.
struct Fixture {
    launch: Launch,
    cluster: Cluster,
    session: Session,
    /// The objects whose write, but not whose delete, was acknowledged.
    stored: Vec<(String, Bytes)>,
    /// The keys whose delete was acknowledged.
    deleted: Vec<String>,
    object_count: usize,
}

impl Fixture {
    async fn start(directory: &Path) -> Self {
        let mut launch = launch(&directory.join("node"), 1, Shape::Servers);
        launch.harness.settings = STORAGE_SETTINGS.to_owned();
        let cluster = Cluster::start(&launch).await.unwrap();
        let mut session = Session::new(0, cluster.target(), &Arc::new(Recorder::start()));
        session.create_bucket().await.unwrap();
        Fixture { launch, cluster, session, stored: Vec::new(), deleted: Vec::new(), object_count: 0 }
    }

    /// Writes a new object with random content.
    async fn put(&mut self, bytes: usize) -> Outcome {
        self.object_count += 1;
        let key = format!("object-{:05}", self.object_count);
        let mut body = vec![0; bytes];
        fastrand::fill(&mut body);
        let body = Bytes::from(body);
        let outcome = self.session.put(&key, body.clone(), Condition::Always).await;
        if outcome == Outcome::Done {
            self.stored.push((key, body));
        }
        outcome
    }

    /// Writes objects until a write is rejected, and returns the error.
    async fn fill(&mut self, bytes: usize) -> String {
        for _ in 0..OBJECTS_MAX {
            let outcome = self.put(bytes).await;
            if let Outcome::Unknown { reason } = outcome {
                return reason;
            }
            assert_eq!(outcome, Outcome::Done);
        }
        panic!("the disk does not fill up");
    }

    async fn delete_some(&mut self, count: usize) {
        for (key, _) in self.stored.drain(..count) {
            assert_eq!(self.session.delete(&key, Condition::Always).await, Outcome::Done, "{key}");
            self.deleted.push(key);
        }
    }

    async fn check(&mut self) {
        for (key, body) in &self.stored {
            let (_, content) = self.session.get(key, Condition::Always).await;
            assert_eq!(content.as_ref(), Some(body), "{key}");
        }
        for key in &self.deleted {
            assert_eq!(self.session.get(key, Condition::Always).await.0, Outcome::NotFound, "{key}");
        }
    }

    /// The kinds of writes that the node accepts, according to its status.
    fn accepted_writes(&self) -> String {
        let output = run(&["status", "--json"], "--config", &self.launch.directory.join("node-1.toml"));
        let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(status["health"]["state"], "well", "{status}");
        status["storage"]["taking"].as_str().unwrap().to_owned()
    }

    async fn wait_until_writable(&mut self) {
        for _ in 0..ATTEMPTS_MAX {
            if self.put(SMALL_BYTES).await == Outcome::Done {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        panic!("writes do not resume");
    }

    async fn kill_and_start(&mut self) {
        self.cluster.kill(0).await.unwrap();
        self.start_node().await;
    }

    async fn start_node(&mut self) {
        self.cluster.restart_process(0).unwrap();
        self.cluster.wait_until_ready(0).await.unwrap();
    }

    /// Rewrites the configuration for the next start.
    fn reconfigure(&self, from: &str, to: &str) {
        let path = self.launch.directory.join("node-1.toml");
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains(from), "{text}");
        std::fs::write(&path, text.replace(from, to)).unwrap();
    }
}

/// Fills a disk until `free_bytes` bytes remain, and returns the file that occupies it.
fn fill_disk(directory: &Path, free_bytes: u64) -> PathBuf {
    let path = directory.join("filler");
    let mut filler = File::create(&path).unwrap();
    while filler.write_all(&[1; 64 << 10]).is_ok() {}
    let filler_bytes = filler.metadata().unwrap().len();
    filler.set_len(filler_bytes.saturating_sub(free_bytes)).unwrap();
    path
}

async fn exercise_full_disk(directory: &Path) {
    let mut fixture = Fixture::start(directory).await;

    // Without space for new data, inline or in blocks, reads, deletes and restarts still work.
    fixture.put(LARGE_BYTES).await;
    let reason = fixture.fill(SMALL_BYTES).await;
    assert_eq!(reason, REJECTION);
    assert_ne!(fixture.put(LARGE_BYTES).await, Outcome::Done);
    // "upkeep" means that the node accepts deletes and its own maintenance, but no new data.
    assert_eq!(fixture.accepted_writes(), "upkeep");
    fixture.check().await;
    fixture.delete_some(20).await;
    fixture.kill_and_start().await;
    fixture.check().await;

    // Deletes free up space.
    let count = fixture.stored.len() * 3 / 4;
    fixture.delete_some(count).await;
    fixture.wait_until_writable().await;
    fixture.check().await;

    // Another process fills the disk completely during writes, and later releases the space.
    let disk = directory.to_owned();
    let filling = tokio::task::spawn_blocking(move || fill_disk(&disk, 0));
    assert_eq!(fixture.fill(SMALL_BYTES).await, REJECTION);
    let filler = filling.await.unwrap();
    assert_ne!(fixture.put(LARGE_BYTES).await, Outcome::Done);
    assert_eq!(fixture.accepted_writes(), "nothing");
    fixture.check().await;
    std::fs::remove_file(filler).unwrap();
    fixture.wait_until_writable().await;
    assert_eq!(fixture.accepted_writes(), "everything");

    // The node starts on a nearly full disk without a reserve, and then fills it completely itself.
    fixture.cluster.kill(0).await.unwrap();
    fixture.reconfigure("min_free_bytes = 50_331_648", "min_free_bytes = 0");
    let filler = fill_disk(directory, 12 << 20);
    fixture.start_node().await;
    fixture.check().await;
    assert_eq!(fixture.fill(SMALL_BYTES).await, REJECTION);
    let stored = fixture.stored.len();
    std::fs::remove_file(filler).unwrap();
    fixture.wait_until_writable().await;
    assert!(fixture.stored.len() > stored);
    fixture.check().await;
    fixture.kill_and_start().await;
    fixture.check().await;
}
