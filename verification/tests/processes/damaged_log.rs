//! Nodes whose commit log is damaged: what they report, when they fail to start, and what `trellis salvage` recovers.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use tempfile::TempDir;
use trellis_verification::cluster::{Cluster, Shape};
use trellis_verification::history::{Condition, Outcome};
use trellis_verification::s3client::{Recorder, Session};

use super::binary::{launch, run};

/// The number of objects, which together fill more than one log segment of `trellis dev`.
const OBJECTS: usize = 160;
const OBJECT_BYTES: usize = 60_000;

struct Fixture {
    directory: TempDir,
    cluster: Cluster,
    session: Session,
}

fn key(number: usize) -> String {
    format!("object-{number:03}")
}

fn body(number: usize) -> Bytes {
    format!("[{number:03}]").repeat(OBJECT_BYTES / 5).into()
}

impl Fixture {
    /// Starts `trellis dev` with this number of nodes, and stores this number of objects.
    async fn start(nodes: u16, objects: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let launch = launch(directory.path(), nodes, Shape::Dev);
        let cluster = Cluster::start(&launch).await.unwrap();
        let mut session = Session::new(0, cluster.target(), &Arc::new(Recorder::start()));
        session.create_bucket().await.unwrap();
        for number in 0..objects {
            assert_eq!(session.put(&key(number), body(number), Condition::Always).await, Outcome::Done);
        }
        Fixture { directory, cluster, session }
    }

    fn data(&self) -> PathBuf {
        self.directory.path().join("node-1")
    }

    fn segments(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.data().join("rows/log")).unwrap();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths
    }

    /// Whether the command succeeded, and its output.
    fn run(&self, arguments: &[&str]) -> (bool, String) {
        let output = run(arguments, "--data", &self.data());
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    fn salvage(&self, extra_arguments: &[&str]) -> Value {
        let (is_success, output) = self.run(&[&["salvage", "--json"], extra_arguments].concat());
        assert!(is_success, "{output}");
        serde_json::from_str(&output).unwrap()
    }

    async fn restart(&mut self) -> Result<(), String> {
        self.cluster.kill(0).await.unwrap();
        self.cluster.restart_process(0).unwrap();
        self.cluster.wait_until_ready(0).await.map_err(|error| error.to_string())
    }

    /// The keys whose objects cannot be read. All others must have their content.
    async fn unreadable(&mut self, objects: usize) -> Vec<String> {
        let mut keys = Vec::new();
        for number in 0..objects {
            match self.session.get(&key(number), Condition::Always).await {
                (_, Some(content)) => assert!(content == body(number), "{}", key(number)),
                (_, None) => keys.push(key(number)),
            }
        }
        keys
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_names_the_objects_of_a_lost_segment_and_recovers_the_others() {
    let mut node = Fixture::start(1, OBJECTS).await;
    // A clean stop leaves an index that knows every object.
    node.cluster.stop(0).await.unwrap();
    assert_eq!(node.salvage(&["--yes"])["damaged_store"], Value::Null);
    fs::remove_file(&node.segments()[0]).unwrap();
    let start_error = node.restart().await.unwrap_err();
    assert!(
        start_error.contains("00000001.log is missing") && start_error.contains("trellis salvage"),
        "{start_error}"
    );
    let report = node.salvage(&[]);
    assert!(node.restart().await.is_err(), "a report changes nothing");
    assert_eq!(report["has_unknown_changes"], false);
    let salvaged = node.salvage(&["--yes"]);
    assert_eq!(salvaged["lost"], report["lost"]);
    assert!(node.data().join("rows.damaged-1/log/00000002.log").exists());
    node.restart().await.unwrap();

    let lost = report["lost"].as_array().unwrap().iter().filter_map(Value::as_str);
    let lost: Vec<&str> = lost.filter_map(|name| Some(name.strip_prefix("s3://")?.split_once('/')?.1)).collect();
    assert!((1..OBJECTS).contains(&lost.len()));
    assert_eq!(lost, (0..lost.len()).map(key).collect::<Vec<_>>());
    assert_eq!(report["intact_objects"], OBJECTS - lost.len());
    for number in lost.len()..OBJECTS {
        assert!(node.session.get(&key(number), Condition::Always).await.1 == Some(body(number)));
    }
    assert_eq!(node.session.put(&key(0), body(0), Condition::Always).await, Outcome::Done);
    assert!(node.unreadable(1).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_of_a_truncated_log_reports_that_unknown_changes_are_lost() {
    let mut node = Fixture::start(1, 10).await;
    node.cluster.kill(0).await.unwrap();
    let segment = fs::File::options().write(true).open(&node.segments()[0]).unwrap();
    segment.set_len(OBJECT_BYTES as u64 * 13 / 2).unwrap();
    let start_error = node.restart().await.unwrap_err();
    assert!(start_error.contains("00000001.log was truncated"), "{start_error}");
    let report = node.salvage(&["--yes"]);
    assert_eq!((&report["has_unknown_changes"], &report["intact_objects"]), (&true.into(), &6.into()));
    node.restart().await.unwrap();
    assert_eq!(node.unreadable(10).await, (6..10).map(key).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_cluster_is_not_salvaged_by_default() {
    let mut fixture = Fixture::start(3, 1).await;
    assert!(fixture.run(&["wait", "--timeout", "60s"]).0);
    fixture.cluster.kill(0).await.unwrap();
    fs::remove_file(&fixture.segments()[0]).unwrap();
    let (is_success, output) = fixture.run(&["salvage", "--yes"]);
    assert!(!is_success && output.contains("--replace NODE"), "{output}");
    assert!(fixture.segments().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_a_corrupt_object_of_a_single_node_until_it_is_deleted() {
    let mut node = Fixture::start(1, 3).await;
    node.cluster.kill(0).await.unwrap();
    let segment = &node.segments()[0];
    let mut data = fs::read(segment).unwrap();
    let offset = data.windows(10).position(|window| window == b"[001][001]").unwrap();
    data[offset] ^= 1;
    fs::write(segment, data).unwrap();
    node.restart().await.unwrap();
    assert_eq!(node.unreadable(3).await, [key(1)]);
    assert!(!node.run(&["wait", "--timeout", "3s"]).0);
    let (_, status) = node.run(&["status"]);
    assert!(status.contains("DEGRADED") && status.contains(&key(1)), "{status}");
    assert_eq!(node.session.delete(&key(1), Condition::Always).await, Outcome::Done);
    assert!(node.run(&["wait", "--timeout", "60s"]).0);
    assert!(!node.run(&["status"]).1.contains(&key(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_process_exits_with_a_failure_when_its_row_store_fails() {
    let mut node = Fixture::start(1, 1).await;
    fs::remove_file(&node.segments()[0]).unwrap();
    assert_ne!(node.session.put(&key(1), body(1), Condition::Always).await, Outcome::Done);
    let error = node.cluster.wait_until_ready(0).await.unwrap_err().to_string();
    assert!(error.contains("exit status: 1") && error.contains("the row store is closed"), "{error}");
}
