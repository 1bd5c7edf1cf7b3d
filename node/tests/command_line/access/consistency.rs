//! Configuring read modes (`docs/use/read-modes.md`) and content-addressed buckets, whose object keys are the hashes of
//! their contents.

use serde_json::{Value, json};
use trellis_s3api::object::hex;

use super::Node;
use super::client::sha256;
use crate::support::fails;

fn modes(mode: &str, per_request: bool, max_stale_s: u32, offline_s: u32, offline_signed: bool) -> Value {
    json!({
        "mode": mode, "per_request": per_request, "max_stale_s": max_stale_s, "offline_s": offline_s,
        "offline_signed": offline_signed,
    })
}

fn linearizable() -> Value {
    modes("linearizable", false, 120, 0, false)
}

pub(super) fn put_blob(content: &str) -> String {
    format!("PUT /blobs/{}", hex(&sha256(content)))
}

#[test]
fn read_mode_options_change_only_their_own_settings() {
    let node = Node::start();
    assert_eq!(node.json("bucket consistency photos"), linearizable());
    for (options, expected) in [
        ("--mode session --max-stale 5m", modes("session", false, 300, 0, false)),
        ("--mode bounded --offline 1d --offline-signed", modes("bounded", false, 300, 86_400, true)),
        ("--no-offline-signed", modes("bounded", false, 300, 86_400, false)),
        ("--offline-signed", modes("bounded", false, 300, 86_400, true)),
        ("--offline none", modes("bounded", false, 300, 0, false)),
        ("--mode linearizable --per-request --offline 1h", modes("linearizable", true, 120, 3600, false)),
        ("--no-per-request", linearizable()),
        ("--mode bounded --per-request --max-stale 1s --offline 30d", modes("bounded", true, 1, 2_592_000, false)),
        ("--mode linearizable", linearizable()),
    ] {
        assert_eq!(node.json(&format!("bucket consistency photos {options}")), expected, "{options}");
        assert_eq!(node.json("bucket show photos")["consistency"], expected, "{options}");
    }
    assert_eq!(node.json("bucket show photos")["settings"], json!(["public-access-block"]));

    assert!(node.error("bucket consistency photos --offline 1h").contains("--mode bounded"));
    for (options, problem) in
        [("--max-stale 2h", "1s and 1h"), ("--offline 31d", "30d"), ("--offline 5", "1w, or none")]
    {
        let error = fails(2, &node.arguments(&format!("bucket consistency photos {options}")));
        assert!(error.contains(problem), "{error}");
    }
    let output = node.run("bucket consistency photos --mode bounded --offline 7d --offline-signed");
    assert!(output.contains("up to 7d 2m") && output.contains("Revoking an access key"), "{output}");
}

#[test]
fn owner_sets_read_modes_through_the_admin_api() {
    let node = Node::start();
    let set = |body| node.admin.send(&node.owner, "POST /v1/buckets/photos/consistency", body);
    assert_eq!(set(r#"{"mode": "session"}"#).status, 200);
    for (body, problem) in [
        (r#"{"mode": "eventual"}"#, "bounded"),
        (r#"{"max_stale": 5}"#, "max_stale_s"),
        (r#"{"mode": "bounded", "max_stale_s": 0}"#, "between 1 and 3600"),
        (r#"{"offline_s": 5}"#, "local mode"),
    ] {
        let response = set(body);
        assert!(response.status == 400 && response.body.contains(problem), "{}", response.body);
    }
    assert_eq!(node.json("bucket list")[0]["consistency"], modes("session", false, 120, 0, false));
    assert_eq!(set("{}").status, 200);
    assert_eq!(node.json("bucket consistency photos"), linearizable());
}

#[test]
fn content_addressed_bucket_verifies_writes_and_is_removed_only_by_a_purge() {
    let node = Node::start();
    let format = || std::fs::read_to_string(node.home.path().join("node-1/format")).unwrap();
    assert!(!format().contains("format 11"));
    let created = node.json("bucket create blobs --owner owner --content-addressed");
    assert_eq!(created["content_addressing"], json!({ "allow_delete": false }));
    assert_eq!(created["consistency"]["mode"], "bounded");
    assert!(format().contains("format 11"));
    assert!(node.run("bucket show blobs").contains("objects cannot be deleted"));

    // The second body is stored in blocks, and hashed by other threads.
    for content in ["hello".to_owned(), "large ".repeat(200_000)] {
        let put = put_blob(&content);
        let get = put_blob(&content).replace("PUT", "GET");
        let forged = node.s3.send(&node.owner, &put, &content.to_uppercase());
        assert!(forged.status == 400 && forged.body.contains("BadDigest"), "{}", forged.body);
        assert_eq!(node.s3.send(&node.owner, &get, "").status, 404);
        node.as_owner(&put, &[("x-amz-server-side-encryption", "AES256")], &content);
        assert!(node.as_owner(&get, &[], "") == content);
    }
    let delete = put_blob("hello").replace("PUT", "DELETE");
    assert_eq!(node.s3.send(&node.owner, &delete, "").status, 403);
    assert!(node.error("bucket versioning blobs enable").contains("content-addressed"));
    assert!(node.error("bucket lock blobs enable --yes").contains("content-addressed"));
    assert!(node.error("bucket delete blobs").contains("--purge"));
    assert!(node.error("bucket delete blobs --purge").contains("--yes"));

    // Store more objects than one purge request deletes.
    for number in 0..256 {
        node.as_owner(&put_blob(&number.to_string()), &[], &number.to_string());
    }
    let operator = node.token("all");
    let purge = |bucket: &str, id: &Value| {
        let request = format!("POST /v1/buckets/{bucket}/purge");
        let body = json!({ "id": id });
        node.admin.send(&operator, &request, &body.to_string()).status
    };
    let photos = node.json("bucket show photos");
    assert_eq!(purge("blobs", &photos["id"]), 409);
    assert_eq!(purge("blobs", &created["id"]), 200);
    assert_eq!(node.json("bucket consistency blobs"), linearizable());
    assert_eq!(node.json("bucket quota blobs")["quota"]["objects"], 0);
    assert_eq!(node.json("bucket delete blobs --purge --yes"), json!({ "deleted": "blobs", "objects": 2 }));
    assert!(node.error("bucket show blobs").contains("there is no bucket"));
}

#[test]
fn apply_creates_content_addressed_buckets_and_sets_read_modes() {
    let node = Node::start();
    let apply = |name: &str, settings: &str| {
        node.apply_command(&format!("[[bucket]]\nname = '{name}'\nowner = 'owner'\n{settings}"))
    };
    let expire = "lifecycle.Rules = [{ Status = 'Enabled', Filter.Prefix = '', Expiration.Days = 7 }]";
    let deletable = format!("content_addressed = true\nallow_delete = true\nconsistency = {{}}\n{expire}");
    for (name, settings, change) in [
        ("blobs", "content_addressed = true", "objects cannot be deleted"),
        ("cache", deletable.as_str(), "objects can be deleted"),
        ("blobs", "consistency.mode = 'linearizable'", "read mode linearizable"),
        ("blobs", "consistency = {}", "read mode bounded"),
        (
            "photos",
            "consistency = { mode = 'bounded', max_stale = '90s', offline = '7d' }",
            "read mode bounded, staleness bound 1m 30s, offline for 7d",
        ),
        ("photos", "content_addressed = false", "No changes"),
        ("photos", "consistency = {}", "read mode linearizable"),
    ] {
        let command = apply(name, settings);
        let output = node.run(&command);
        assert!(output.contains(change), "{settings}: {output}");
        assert!(node.run(&command).contains("No changes"), "{settings}");
    }
    for (name, settings, problem) in [
        ("photos", "content_addressed = true", "cannot be changed"),
        ("blobs", "content_addressed = false", "cannot be changed"),
        ("blobs", "allow_delete = true", "cannot be changed"),
        ("blobs", expire, "does not allow deletion"),
        ("new", "allow_delete = true", "applies only with"),
        ("new", "content_addressed = true\nversioning = true", "cannot have `versioning`"),
        ("new", "consistency.offline = '1d'", "need a local mode"),
        ("new", "consistency.max_stale = 120", "a number and a unit"),
    ] {
        let error = node.error(&format!("{} --diff", apply(name, settings)));
        assert!(error.contains(problem), "{settings}: {error}");
    }
}
