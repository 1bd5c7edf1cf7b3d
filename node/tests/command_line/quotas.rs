//! The warnings before a quota rejects writes.

use std::fs;

use serde_json::json;

use super::access::client::{Caller, Endpoint};
use super::support::{arguments, free_ports, get, json, ok, spawn, text};

#[test]
fn nearly_full_bucket_is_reported_and_the_cluster_stays_healthy() {
    let home = tempfile::tempdir().unwrap();
    let first = free_ports(3);
    let [s3, metrics] = [first, first + 2].map(|port| format!("127.0.0.1:{port}"));
    ok(&["config", "generate", "--nodes", "1", "--folder", text(home.path()), "--s3", &s3]);
    let config = home.path().join("node-1.toml");
    let sections = format!("\n[metrics]\nlisten = '{metrics}'\n[admin]\nlisten = 'off'\n");
    fs::write(&config, fs::read_to_string(&config).unwrap() + &sections).unwrap();
    let mut node = spawn(&["server", "--config", text(&config)], &home.path().join("log"));
    let s3 = format!("http://{s3}");
    node.wait_until_healthy(&s3);
    let run = |command: &str| ok(&arguments(home.path(), command));
    let query = |command: &str| json(&arguments(home.path(), &format!("{command} --json")));
    let quota_metrics = || {
        let (_, metrics) = get(&format!("http://{metrics}"), "/metrics").unwrap();
        let samples = metrics.lines().filter_map(|line| line.strip_prefix("trellis_bucket_quota_"));
        let mut samples: Vec<String> = samples.map(str::to_owned).collect();
        samples.sort();
        samples
    };

    let owner = Caller::of_key(&query("key create anna"));
    let buckets = [
        ("closed", "--objects 0", "zero"),
        ("large", "--bytes 1000B --objects 10", "90%"),
        ("many", "--bytes 1MB --objects 1", "100%"),
        ("roomy", "--bytes 1001B", "89%"),
        ("unlimited", "none", "-"),
    ];
    for (name, quota, _) in buckets {
        run(&format!("bucket create {name} --owner anna"));
        assert_eq!(Endpoint::new(&s3).send(&owner, &format!("PUT /{name}/a"), &"x".repeat(900)).status, 200);
        run(&format!("bucket quota {name} {quota}"));
    }
    node.wait_until("the usage is known, and the node is healthy", || {
        let is_counted =
            query("bucket list").as_array().unwrap().iter().all(|bucket| bucket["usage"]["is_exact"] == true);
        is_counted && get(&s3, "/health/strict").is_some_and(|(status, _)| status == 200)
    });

    let list = run("bucket list");
    let column: Vec<&str> = list.lines().skip(1).filter_map(|line| line.split_whitespace().last()).collect();
    assert_eq!(column, buckets.map(|(.., shown)| shown), "{list}");
    let expected = json!([{ "bucket": "many", "percent": 100 }, { "bucket": "large", "percent": 90 }]);
    assert_eq!(query("status")["quotas"], expected);
    let status = run("status --full");
    assert!(status.contains("\nquotas   many 100%, large 90%\n") && status.contains("health   healthy"), "{status}");
    assert_eq!(
        quota_metrics(),
        [
            r#"bytes{bucket="large"} 1000"#,
            r#"bytes{bucket="many"} 1000000"#,
            r#"bytes{bucket="roomy"} 1001"#,
            r#"objects{bucket="closed"} 0"#,
            r#"objects{bucket="large"} 10"#,
            r#"objects{bucket="many"} 1"#,
        ]
    );

    // The node caches quotas, but not beyond a change.
    run("bucket quota many none");
    run("bucket quota large --bytes 2000B");
    assert!(!run("status --full").contains("\nquotas"));
    assert_eq!(quota_metrics()[..2], [r#"bytes{bucket="large"} 2000"#, r#"bytes{bucket="roomy"} 1001"#]);
}
