//! Data directories of every format that was ever used open with all their data. `tests/formats` has one of each, with
//! the same objects. They must also open after a crash.
//!
//! `docs/development/format-changes.md` lists their commits, and `node/cluster/src/wire.rs` explains how to add the
//! next one.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use hyper::{Method, StatusCode};
use trellis_verification::cluster::{Cluster, Shape};
use trellis_verification::history::{Condition, Outcome};
use trellis_verification::s3client::{Connection, Endpoint, Recorder, Request, Session, Target};

use super::binary::{launch, run};

const FORMATS: [&str; 12] = [
    "format-3",
    "format-4",
    "format-5",
    "format-6",
    "format-7",
    "format-8",
    "format-9",
    "format-10",
    "format-11",
    "format-12",
    "format-13",
    "format-14",
];
/// The keys and sizes of the objects in the bucket `kept`. `parts` was uploaded in two parts; `gone` was deleted. From
/// format 5 on `small` is encrypted, and in formats 6 to 9 it has an annotation. In format 7 `empty` is encrypted too.
/// In formats 12 and 13, `empty` was encrypted before a rotation of the cluster secret, and `small` after it.
/// Format 14 has no encrypted object.
const OBJECTS: [(&str, usize); 4] = [("small", 5), ("empty", 0), ("blocks", 1_500_000), ("parts", (5 << 20) + 17)];
/// Only in format 7: an encrypted multipart object with two chunks.
const ENCRYPTED_MULTIPART: (&str, usize) = ("encrypted-part", 66_000);

/// Checks format 8, in which the bucket has versioning. `small` and `gone` have a noncurrent null version, that of
/// `gone` is under a legal hold, and `blocks` is retained until 2100.
async fn assert_versions_and_locks(target: &Target) {
    let mut connection = Connection::new(target.endpoints[0].clone());
    let get = |key| Request::new(Method::GET, "kept", key);
    let null = |request: Request| request.with_query("versionId", "null");
    for (request, status, text) in [
        (null(get("small")), StatusCode::OK, "older"),
        (null(get("gone")), StatusCode::OK, "hidden"),
        (get("blocks").with_query("retention", ""), StatusCode::OK, "2100-01-01"),
        (get("").with_query("versions", ""), StatusCode::OK, "<DeleteMarker>"),
        (null(Request::new(Method::DELETE, "kept", "gone")), StatusCode::FORBIDDEN, "AccessDenied"),
    ] {
        let response = connection.exchange(&request, &target.credentials, Duration::from_secs(60));
        let response = response.await.unwrap();
        let body = String::from_utf8_lossy(&response.body);
        assert!(response.status == status && body.contains(text), "{request}: {body}");
    }
}

/// Checks format 9, in which the partition key `inbox` has a K2V item with two concurrent values, and one that was
/// replaced.
async fn assert_items(target: &Target, directory: &Path) {
    let urls = std::fs::read_to_string(directory.join("k2v-endpoints.txt")).unwrap();
    let mut connection = Connection::new(Endpoint::from_url(&urls).unwrap());
    let get = |partition| Request::k2v(Method::GET, "kept", partition);
    for (request, text) in [
        (get("inbox").with_query("sort_key", "conflict"), r#"["b25l","dHdv"]"#),
        (get("inbox").with_query("sort_key", "replaced"), r#"["bmV3"]"#),
        (get(""), r#""entries":2,"conflicts":1,"values":3,"bytes":9"#),
    ] {
        let response = connection.exchange(&request, &target.credentials, Duration::from_secs(60));
        let body = String::from_utf8(response.await.unwrap().body.to_vec()).unwrap();
        assert!(body.contains(text), "{request}: {body}");
    }
}

/// Checks format 10, in which the bucket has three shards (key ranges), which start at the empty key, at `gone` and at
/// `small`.
async fn assert_listing_spans_shards(session: &mut Session) {
    let pages = session.list("").await;
    let [Outcome::Page { entries, until: None }] = &pages[..] else {
        panic!("{pages:?}");
    };
    let keys: Vec<&str> = entries.iter().map(|entry| entry.key.as_str()).collect();
    assert_eq!(keys, ["blocks", "empty", "parts", "small"]);
}

/// Checks format 11, in which the bucket `blobs` is content-addressed, does not allow deletion, and contains `hello`.
async fn assert_content_addressing(target: &Target) {
    const HELLO: &str = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
    let mut connection = Connection::new(target.endpoints[0].clone());
    let request = |method| Request::new(method, "blobs", HELLO);
    for (request, text) in [
        (request(Method::PUT).with_body("forged".into()), "BadDigest"),
        (request(Method::DELETE), "does not allow deletion"),
        (request(Method::GET), "hello"),
    ] {
        let response = connection.exchange(&request, &target.credentials, Duration::from_secs(60));
        let body = String::from_utf8(response.await.unwrap().body.to_vec()).unwrap();
        assert!(body.contains(text), "{request}: {body}");
    }
}

/// Checks format 13, in which the key `laptop` inherits a group and an inline Deny from `anna` and has a limit, and the
/// role `ci` has a policy.
fn assert_policies(directory: &Path) {
    for (key, object, expected) in [
        ("laptop", "kept/small", "allowed: Statement 1 of the policy \"read\""),
        ("laptop", "kept/blocks", "denied: Statement 1 of the inline policy"),
        ("laptop", "kept/parts", "denied: the limit"),
        ("ci", "kept/blocks", "allowed"),
    ] {
        let output = run(&["key", "check", key, "s3:GetObject", object], "--data", directory);
        assert!(output.stdout.starts_with(expected.as_bytes()), "{key}, {object}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directories_of_all_formats_open_intact_and_survive_a_crash() {
    for format in FORMATS {
        let temporary = tempfile::tempdir().unwrap();
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/formats/{format}.tar.gz"));
        let tar_status = Command::new("tar").arg("xzf").arg(archive).current_dir(temporary.path()).status();
        assert!(tar_status.unwrap().success());
        let nodes = match format {
            // A bucket is split only if there are more nodes than replicas.
            "format-10" => 4,
            // The bucket is coded with 2+1, and no node has a full copy of any block.
            "format-14" => 3,
            _ => 1,
        };
        let launch = launch(&temporary.path().join("node"), nodes, Shape::Dev);
        let mut cluster = Cluster::start(&launch).await.unwrap();
        let mut session = Session::new(0, cluster.target(), &Arc::new(Recorder::start()));
        session.use_bucket("kept");
        for start in ["the first start", "a start after a kill"] {
            for (key, length) in OBJECTS.into_iter().chain((format == "format-7").then_some(ENCRYPTED_MULTIPART)) {
                let (outcome, body) = session.get(key, Condition::Always).await;
                let body = body.unwrap_or_else(|| panic!("{format}, {start}, {key}: {outcome:?}"));
                let pattern = b"trellis ".iter().copied().cycle();
                let expected: Vec<u8> = match key {
                    "small" => b"hello".to_vec(),
                    "parts" => pattern.clone().take(5 << 20).chain(pattern.take(17)).collect(),
                    _ => pattern.take(length).collect(),
                };
                assert!(body == expected && body.len() == length, "{format}, {start}, {key}");
            }
            assert_eq!(session.get("gone", Condition::Always).await.1, None, "{format}, {start}");
            if format == "format-8" {
                assert_versions_and_locks(cluster.target()).await;
            }
            if format == "format-9" {
                assert_items(cluster.target(), &launch.directory).await;
            }
            if format == "format-10" {
                assert_listing_spans_shards(&mut session).await;
            }
            if format == "format-11" {
                assert_content_addressing(cluster.target()).await;
            }
            if format == "format-13" {
                assert_policies(&launch.directory);
            }
            cluster.kill(0).await.unwrap();
            cluster.restart_process(0).unwrap();
            cluster.wait_until_ready(0).await.unwrap();
        }
    }
}
