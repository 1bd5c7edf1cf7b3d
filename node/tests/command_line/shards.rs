//! Splitting and merging the shards of a bucket on request.
//!
//! A *shard* is a range of a bucket's keys whose rows are stored in one partition, and a *move* transfers a range
//! between shards (`docs/operate/shards.md`).

use std::path::Path;

use serde_json::Value;

use super::access::client::{Caller, Endpoint};
use super::support::{arguments, fails, json, ok, start_dev};

const KEYS: [&str; 4] = ["a", "b", "x", "y"];

/// Creates the bucket `photos`, and returns its owner.
fn create_bucket(home: &Path) -> Caller {
    let owner = Caller::of_key(&json(&arguments(home, "key create owner --operator --json")));
    ok(&arguments(home, "bucket create photos --owner owner"));
    owner
}

/// One field of each shard.
fn column(report: &Value, field: &str) -> Vec<Value> {
    let shards = report["shards"].as_array().unwrap().iter();
    shards.map(|shard| shard[field].clone()).collect()
}

#[test]
fn objects_stay_readable_through_splits_and_merges() {
    let home = tempfile::tempdir().unwrap();
    let mut dev = start_dev(home.path(), &["--nodes", "4", "--partitions", "16"]);
    let run = |command: &str| ok(&arguments(home.path(), command));
    let query = |command: &str| json(&arguments(home.path(), &format!("{command} --json")));
    let assert_fails = |command: &str, expected: &str| {
        let error = fails(1, &arguments(home.path(), command));
        assert!(error.contains(expected), "{command}: {error}");
    };
    dev.wait_until("all nodes are connected", || {
        let status = query("status");
        let mut nodes = status["nodes"].as_array().unwrap().iter();
        nodes.all(|node| node["state"] == "connected" || node["state"] == "this-node")
    });
    let owner = create_bucket(home.path());
    // The commands use the first node, so the last node has an outdated map of the shards after each move.
    let endpoints = std::fs::read_to_string(home.path().join("endpoints.txt")).unwrap();
    let s3 = Endpoint::new(endpoints.lines().last().unwrap());
    let assert_intact = || {
        let listing = s3.send(&owner, "GET /photos?list-type=2", "").body;
        let listed_keys = listing.split("<Key>").skip(1).map(|rest| rest.split_once('<').unwrap().0);
        assert_eq!(listed_keys.collect::<Vec<_>>(), KEYS, "{listing}");
        for key in KEYS {
            assert_eq!(s3.send(&owner, &format!("GET /photos/{key}"), "").body, key);
        }
    };

    assert_fails("bucket split photos", "fewer than two keys");
    for key in KEYS {
        assert_eq!(s3.send(&owner, &format!("PUT /photos/{key}"), key).status, 200);
    }
    assert!(!run("bucket show photos").contains("SHARD"));

    let split = query("bucket split photos --at m\u{1b}");
    assert_eq!(column(&split, "first_key"), ["", "m\u{1b}"]);
    assert_eq!(split["move"], Value::Null);
    dev.wait_until("each shard reports its objects and rows", || {
        let report = &query("bucket show photos")["sharding"];
        column(report, "objects") == [2, 2] && column(report, "row_bytes").iter().all(|size| size.as_u64() > Some(0))
    });
    let output = run("bucket show photos");
    assert!(output.contains(r#""m\u{1b}""#) && !output.contains('\u{1b}'), "{output:?}");
    assert_intact();

    assert_fails("bucket split photos --at m\u{1b}", "a shard already starts at");
    assert_fails("bucket merge photos --at n", "no shard starts at");
    assert_fails("bucket split photos --at=", "the key is empty");
    assert_fails("bucket split missing", "there is no bucket missing");

    let merge = query("bucket merge photos --at m\u{1b} --no-wait");
    assert_eq!(merge["move"]["is_merge"], true);
    dev.wait_until("the status lists no move", || query("status")["moves"].as_array().is_some_and(Vec::is_empty));
    assert_eq!(query("bucket show photos")["is_sharded"], false);
    assert_intact();

    // A purge covers the versions in all shards.
    run("bucket versioning photos enable");
    run("bucket split photos --at m");
    for key in KEYS {
        assert_eq!(s3.send(&owner, &format!("DELETE /photos/{key}"), "").status, 204);
    }
    assert_eq!(query("bucket delete photos --purge --yes")["objects"], 2 * KEYS.len());
    assert_eq!(s3.send(&owner, "GET /photos?versions", "").status, 404);
}

#[test]
fn fully_replicated_cluster_reports_one_shard_and_rejects_splits() {
    let home = tempfile::tempdir().unwrap();
    let _dev = start_dev(home.path(), &["--admin", "127.0.0.1:0"]);
    let operator = create_bucket(home.path());
    let status = json(&arguments(home.path(), "status --json"));
    let admin = Endpoint::new(status["console"].as_str().unwrap());

    let report = admin.send(&operator, "GET /v1/buckets/photos/shards", "").body;
    let report: Value = serde_json::from_str(&report).unwrap();
    assert!(matches!(&column(&report, "row_bytes")[..], [size] if size.is_u64()), "{report}");
    assert_eq!(report["shards"][0]["nodes"][0], status["id"]);

    let split = |body: &str| admin.send(&operator, "POST /v1/buckets/photos/shards/split", body);
    assert_eq!(split(r#"{"key": "m"}"#).status, 400);
    let rejected = split(r#"{"at": "m"}"#);
    assert_eq!(rejected.status, 409);
    assert!(rejected.body.contains("every node stores the whole bucket"), "{}", rejected.body);
}
