//! The status of retained blocks, and `trellis repair free-retained`.

use std::fs;

use serde_json::Value;

use super::access::client::{Caller, Endpoint};
use super::generated::Servers;
use super::support::{arguments, fails, json, ok, start_dev, status, text, trellis};

const FREE: &str = "repair free-retained --yes-lose-data";

#[test]
fn retained_blocks_are_reported_until_an_operator_frees_them() {
    let home = tempfile::tempdir().unwrap();
    let mut dev = start_dev(home.path(), &["--nodes", "4", "--partitions", "4"]);
    let dirs = [1, 2, 3, 4].map(|node| home.path().join(format!("node-{node}")));
    let run = |node: usize, command: &str| ok(&arguments(&dirs[node], command));
    let ids = [0, 1, 2, 3].map(|node| run(node, "node id")[..12].to_owned());
    let owner = Caller::of_key(&json(&arguments(&dirs[0], "key create owner --json")));
    let endpoints = fs::read_to_string(home.path().join("endpoints.txt")).unwrap();
    let s3 = Endpoint::new(endpoints.split_whitespace().next().unwrap());
    run(0, "bucket create photos --owner owner");
    for number in 0..24 {
        let content = format!("{number:04}").repeat(20_000);
        assert_eq!(s3.send(&owner, &format!("PUT /photos/{number}"), &content).status, 200);
    }
    run(0, "wait");
    assert!(run(1, FREE).contains("has no retained blocks"));

    // The force removes the second node from a partition of which it is the only survivor.
    run(0, &format!("layout remove {}", ids[1]));
    run(0, "layout config --replication-factor 1");
    let force = "layout force --epoch 1 --allow-recently-seen --version 2 --yes-lose-data";
    run(0, &format!("{force} --lost {} --lost {}", ids[2], ids[3]));
    let report = || serde_json::from_str::<Value>(&status(&["--json", "--data", text(&dirs[1])])).unwrap();
    let warns = || {
        let problems = report()["overall"]["problems"].take();
        (problems.as_array().unwrap().iter()).any(|problem| problem["code"] == "blocks-retained")
    };
    dev.wait_until("the former owner warns", warns);
    assert!(report()["retained"][0]["partitions"][0].as_u64().unwrap() < 4);
    dev.wait_until("it has counted its blocks", || report()["retained"][0]["bytes"].as_u64() >= Some(80_000));
    assert!(status(&["--data", text(&dirs[1])]).contains(&format!("trellis {FREE}")));

    let unconfirmed = fails(1, &arguments(&dirs[1], "repair free-retained"));
    assert!(unconfirmed.contains("--yes-lose-data") && warns(), "{unconfirmed}");
    let mut freed = Value::Null;
    dev.wait_until("the recovery has ended", || {
        let output = trellis(&arguments(&dirs[1], &format!("{FREE} --json"))).output().unwrap();
        freed = serde_json::from_slice(&output.stdout).unwrap_or_default();
        output.status.success()
    });
    assert!(freed["bytes"].as_u64().unwrap() >= 80_000, "{freed}");
    assert!(!warns());
    assert!(run(1, FREE).contains("has no retained blocks"));
}

#[test]
fn freeing_is_rejected_until_the_node_has_recovered() {
    let servers = Servers::generate(4, 8);
    let dir = servers.path("node-1");
    let mut nodes = [1, 2, 3, 4].map(|number| servers.start(number));
    nodes[0].wait_until("all nodes are connected", || servers.connected(1) == 3);
    let lost = format!("--lost {} --lost {}", servers.id(3), servers.id(4));
    let [_first, second, third, fourth] = nodes;
    third.kill();
    fourth.kill();
    ok(&arguments(&dir, "layout config --replication-factor 2"));
    let force = "layout force --epoch 1 --allow-recently-seen --version 2 --yes-lose-data";
    ok(&arguments(&dir, &format!("{force} {lost}")));

    // Without the second node, the reconciliation has no quorum.
    second.kill();
    ok(&arguments(&dir, "repair reconcile"));
    let rejected = fails(1, &arguments(&dir, FREE));
    assert!(rejected.contains("still recovering"), "{rejected}");
}

#[test]
fn freeing_names_the_cause_if_the_node_is_stopped() {
    let home = tempfile::tempdir().unwrap();
    let stopped = fails(1, &arguments(home.path(), FREE));
    assert!(stopped.contains("running"), "{stopped}");
}
