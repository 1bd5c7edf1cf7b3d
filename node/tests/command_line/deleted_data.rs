//! `trellis repair scrub --wait` erases deleted objects from every file of a node.

use std::fs;
use std::path::{Path, PathBuf};

use trellis_testkit::sign::sha256_hex;

use super::access::client::{Caller, Endpoint};
use super::support::{Process, arguments, fails, free_ports, json, ok, text, trellis};

/// These purge tombstones and collect blocks within seconds.
const SHORT_PERIODS: [(&str, &str); 5] = [
    ("TRELLIS_LIMITS_CLOCK_SKEW_MAX_MS", "100"),
    ("TRELLIS_LIMITS_TOMBSTONE_AGE_S", "1"),
    ("TRELLIS_LIMITS_UPLOAD_TIMEOUT_MIN_S", "5"),
    ("TRELLIS_LIMITS_GC_INTERVAL_MS", "100"),
    ("TRELLIS_LIMITS_GC_GRACE_MS", "0"),
];

fn name(kind: &str) -> String {
    sha256_hex(format!("name of {kind}"))
}

fn content(kind: &str) -> String {
    sha256_hex(format!("content of {kind}"))
}

/// The files below `directory` that contain `secret`. The index stores the common prefix of keys separately, so the first
/// characters are ignored.
fn holders(directory: &Path, secret: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(holders(&path, secret));
        } else if fs::read(&path).is_ok_and(|data| String::from_utf8_lossy(&data).contains(&secret[8..])) {
            found.push(path);
        }
    }
    found
}

#[test]
fn scrub_erases_the_content_and_the_names_of_deleted_objects_versions_and_items() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("node-1");
    let first_port = free_ports(3);
    let [s3, k2v] = [0, 2].map(|offset| format!("127.0.0.1:{}", first_port + offset));
    ok(&["config", "generate", "--nodes", "1", "--folder", text(home.path()), "--s3", &s3, "--k2v", &k2v]);
    let config = home.path().join("node-1.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "\n[admin]\nlisten = \"off\"\n").unwrap();
    let start = |variables: &[(&str, &str)]| {
        let mut command = trellis(&["server", "--config", text(&config)]);
        Process::spawn(command.envs(variables.iter().copied()), &home.path().join("log"))
    };
    let url = format!("http://{s3}");
    let mut node = start(&SHORT_PERIODS);
    node.wait_until_healthy(&url);
    let owner = Caller::of_key(&json(&arguments(&data, "key create owner --json")));
    let s3 = Endpoint::new(&url);
    let k2v = Endpoint::k2v(&format!("http://{k2v}"));
    let send = |endpoint: &Endpoint, request: &str, headers: &[(&str, &str)], body: &str| {
        let response = endpoint.send_with(&owner, request, headers, body);
        assert!(response.status < 300, "{request}: {}", response.body);
        response
    };
    let scrub = arguments(&data, "repair scrub --wait");

    ok(&arguments(&data, "bucket create plain --owner owner"));
    ok(&arguments(&data, "bucket create versioned --owner owner"));
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    send(&s3, "PUT /versioned?versioning", &[], enable);
    for kind in ["kept", "deleted", "overwritten"] {
        send(&s3, &format!("PUT /plain/{}", name(kind)), &[], &content(kind));
    }
    send(&s3, &format!("PUT /plain/{}", name("large")), &[], &content("large").repeat(2000));
    let version = send(&s3, &format!("PUT /versioned/{}", name("version")), &[], &content("version"));
    let item = format!("/plain/{}?sort_key={}", name("partition"), name("item"));
    send(&k2v, &format!("PUT {item}"), &[], &content("item"));
    ok(&scrub);
    let small_contents = ["deleted", "overwritten", "version", "item"].map(content);
    let names = ["deleted", "large", "version", "partition", "item"].map(name);
    assert!(small_contents.iter().all(|secret| !holders(&data, secret).is_empty()));
    assert!(!holders(&data, &content("large")).is_empty());
    assert!(names.iter().all(|secret| !holders(&data.join("rows/index"), secret).is_empty()));

    send(&s3, &format!("PUT /plain/{}", name("overwritten")), &[], "new");
    for kind in ["deleted", "large"] {
        send(&s3, &format!("DELETE /plain/{}", name(kind)), &[], "");
    }
    let version_id = version.header("x-amz-version-id").unwrap();
    send(&s3, &format!("DELETE /versioned/{}?versionId={version_id}", name("version")), &[], "");
    let read = send(&k2v, &format!("GET {item}"), &[], "");
    let token = ("x-garage-causality-token", read.header("x-garage-causality-token").unwrap());
    send(&k2v, &format!("DELETE {item}"), &[token], "");
    ok(&scrub);
    for secret in &small_contents {
        assert_eq!(holders(&data, secret), Vec::<PathBuf>::new());
    }
    node.wait_until("the names and the block are erased", || {
        ok(&scrub);
        names.iter().chain([&content("large")]).all(|secret| holders(&data, secret).is_empty())
    });
    assert_eq!(send(&s3, &format!("GET /plain/{}", name("kept")), &[], "").body, content("kept"));
    assert_eq!(send(&s3, &format!("GET /plain/{}", name("overwritten")), &[], "").body, "new");

    node.kill();
    let mut node = start(&[("TRELLIS_STORAGE_MIN_FREE_BYTES", "1000TB")]);
    node.wait_until("the node answers", || {
        trellis(&arguments(&data, "worker list")).output().unwrap().status.success()
    });
    let error = fails(1, &scrub);
    assert!(error.contains("deleted data remains in this node's files") && error.contains("nearly full"), "{error}");
}
