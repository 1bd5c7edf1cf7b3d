//! One of four nodes dies under load, and full redundancy returns without a command.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use trellis_testkit::process::poll;
use trellis_verification::cluster::{Cluster, Shape};
use trellis_verification::s3client::attempts::SDK_DEFAULT_ATTEMPTS;
use trellis_verification::workload::mixed::{self, Mixed};

use super::binary::{launch, run};
use super::namespace::{in_a_namespace, run_checked};

const POLLS_MAX: u32 = 240;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const LOAD: Mixed = Mixed { clients: 2, keys: 8, duration: Duration::from_millis(300), upload_percent: 0, seed: 1 };

/// Runs commands on the first node.
struct Operator<'a>(&'a Path);

impl Operator<'_> {
    /// Returns the exit code, and the output followed by the errors.
    fn run(&self, arguments: &str) -> (i32, String) {
        let arguments = Vec::from_iter(arguments.split(' '));
        let output = run(&arguments, "--config", &self.0.join("node-1.toml"));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    fn expect(&self, arguments: &str, code: i32, expected: &str) {
        let (actual_code, text) = self.run(arguments);
        assert!(actual_code == code && text.contains(expected), "{arguments}: {text}");
    }

    fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{arguments} --json")).1).unwrap()
    }

    fn wait_for_status(&self, expected: &str) {
        let is_shown = poll(|| self.run("status").1.contains(expected));
        assert!(is_shown, "the status does not show {expected:?}:\n{}", self.run("status").1);
    }
}

/// The nodes get a file system of their own, because the free space of the machine's disk would affect the decision.
#[test]
fn full_redundancy_returns_under_load_without_a_command() {
    let name = "healing::full_redundancy_returns_under_load_without_a_command";
    in_a_namespace(name, |disk| {
        run_checked("mount", &["-t", "tmpfs", "-o", "size=64g", "tmpfs"], disk);
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        runtime.unwrap().block_on(lose_a_node(&disk.join("cluster")));
    });
}

async fn lose_a_node(directory: &Path) {
    let launch = launch(directory, 4, Shape::Servers);
    let mut cluster = Cluster::start(&launch).await.unwrap();
    let operator = Operator(directory);
    let mut target = cluster.target().clone();
    target.attempts = SDK_DEFAULT_ATTEMPTS;
    assert_eq!(operator.json("status")["healing"]["after_s"], Value::Null);
    operator.expect("layout config --heal-after 1s", 1, "specify 5 seconds to 365 days");
    operator.expect("layout config --heal-after 24", 2, "or off");
    operator.expect("layout config --heal-after 24h", 0, "offline for 1 d 0 h");
    operator.expect("layout config --replication-factor 2", 0, "Nothing has changed yet");
    assert!(mixed::run(&target, LOAD).await.unwrap().is_good());

    cluster.kill(3).await.unwrap();
    operator.wait_for_status("will be left out in");
    operator.expect("layout hold 3d", 0, "with a hold");
    operator.wait_for_status("cannot be left out (hold guard)");
    operator.expect("layout config --heal-after 5s", 0, "24h is recommended");
    // The hold expires during the load. From here on, no command changes anything.
    operator.expect("layout hold 2s", 0, "with a hold");

    let mut is_healed = false;
    for round in 0..u64::from(POLLS_MAX) {
        let outcome = mixed::run(&target, Mixed { seed: round, ..LOAD }).await.unwrap();
        assert!(outcome.is_good(), "{outcome}");
        assert_eq!(outcome.client_impact.errors, [""; 0]);
        let status = operator.json("status");
        is_healed = status["layout"]["version"] == 2 && status["copies"]["state"] == "full";
        if is_healed {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    assert!(is_healed, "{}", operator.run("status").1);
    let layout = operator.json("layout show");
    assert_eq!(layout["replication_factor"], 3);
    assert_eq!(layout["staged"]["replication_factor"], 2, "the change remains staged");
    let log = |node| std::fs::read_to_string(directory.join(format!("node-{node}.log"))).unwrap();
    let logs: String = (1..=3).map(log).collect();
    let is_audited = |line: &str| line.contains("heal-after") && line.contains("left_out");
    assert!(logs.lines().any(is_audited), "{logs}");

    operator.expect("layout config --heal-after 24h", 0, "is on");
    cluster.restart_process(3).unwrap();
    operator.wait_for_status("will be readmitted in");
    operator.expect("layout config --heal-after off", 0, "is off");
    assert_eq!(operator.json("status")["healing"]["pending"], Value::Array(Vec::new()));
}
