//! The K2V port of development clusters and of configured nodes.

use std::fs;
use std::path::Path;

use super::Node;
use super::client::{Caller, Endpoint, Response};
use super::consistency::put_blob;
use crate::support::{self, free_ports, get, ok, spawn, start_dev, text};

const WRITE: &str = "PUT /photos/p?sort_key=s";
const READ: &str = "GET /photos/p?sort_key=s";

pub(super) fn endpoints(directory: &Path) -> Vec<String> {
    let urls = fs::read_to_string(directory.join("k2v-endpoints.txt")).unwrap();
    urls.lines().map(str::to_owned).collect()
}

/// Creates a key that owns the bucket `photos`.
fn create_owner(data: &str) -> Caller {
    let key = support::json(&["key", "create", "owner", "--json", "--data", data]);
    ok(&["bucket", "create", "photos", "--owner", "owner", "--data", data]);
    Caller::of_key(&key)
}

#[test]
fn every_development_node_serves_the_same_items() {
    let home = tempfile::tempdir().unwrap();
    let mut running = start_dev(home.path(), &["--nodes", "2"]);
    let urls = endpoints(home.path());
    let owner = create_owner(text(home.path()));
    assert_eq!(urls.len(), 2);
    let log = home.path().join("dev.log");
    running
        .wait_until("it has printed the K2V endpoints", || fs::read_to_string(&log).unwrap().contains(&urls.join(" ")));
    assert_eq!(Endpoint::k2v(&urls[0]).send(&owner, WRITE, "a").status, 204);
    assert_eq!(Endpoint::k2v(&urls[1]).send(&owner, READ, "").body, r#"["YQ=="]"#);
}

#[test]
fn generated_node_serves_k2v_and_counts_its_requests() {
    let home = tempfile::tempdir().unwrap();
    let first = free_ports(4);
    let [s3, k2v, metrics] = [0, 2, 3].map(|offset| format!("127.0.0.1:{}", first + offset));
    let dir = text(home.path());
    ok(&["config", "generate", "--nodes", "1", "--folder", dir, "--s3", &s3, "--k2v", &k2v]);
    let url = format!("http://{k2v}");
    assert_eq!(endpoints(home.path()), [url.as_str()]);
    let config = home.path().join("node-1.toml");
    let sections = format!("\n[metrics]\nlisten = \"{metrics}\"\n[admin]\nlisten = \"off\"\n");
    fs::write(&config, fs::read_to_string(&config).unwrap() + &sections).unwrap();
    let mut running = spawn(&["server", "--config", text(&config)], &home.path().join("log"));
    running.wait_until_healthy(&url);
    let owner = create_owner(text(&home.path().join("node-1")));
    assert_eq!(Endpoint::k2v(&url).send(&owner, WRITE, "a").status, 204);
    let (_, metrics_text) = get(&format!("http://{metrics}"), "/metrics").unwrap();
    let line = r#"trellis_s3_requests_total{operation="InsertItem",code="204"} 1"#;
    assert!(metrics_text.contains(line), "{metrics_text}");
}

#[test]
fn child_key_has_k2v_access_only_while_its_parent_owns_the_bucket() {
    let node = Node::start();
    let k2v = Endpoint::k2v(&endpoints(node.home.path())[0]);
    let child = node.bucket_key(&node.owner, "app");
    let stranger = node.key("stranger");
    let statuses = [&child, &stranger, &Caller::Anonymous].map(|caller| k2v.send(caller, WRITE, "a").status);
    assert_eq!(statuses, [204, 403, 403]);
    node.run("bucket allow photos --key stranger --owner");
    assert_eq!([&child, &stranger].map(|caller| k2v.send(caller, READ, "").status), [403, 200]);
}

#[test]
fn purge_changes_nothing_while_the_bucket_has_items() {
    let node = Node::start();
    let k2v = Endpoint::k2v(&endpoints(node.home.path())[0]);
    let created = node.json("bucket create blobs --owner owner --content-addressed");
    node.as_owner(&put_blob("kept"), &[], "kept");
    assert_eq!(k2v.send(&node.owner, "PUT /blobs/index?sort_key=s", "a").status, 204);

    let error = node.error("bucket delete blobs --purge --yes");
    assert!(error.contains("K2V items") && error.contains("\"index\""), "{error}");
    assert_eq!(node.as_owner(&put_blob("kept").replace("PUT", "GET"), &[], ""), "kept");
    assert_eq!(node.json("bucket show blobs")["consistency"], created["consistency"]);
    node.as_owner(&put_blob("new"), &[], "new");

    let deleted = k2v.send(&node.owner, "POST /blobs?delete", r#"[{"partitionKey":"index"}]"#);
    assert_eq!(deleted.status, 200, "{}", deleted.body);
    assert_eq!(node.json("bucket delete blobs --purge --yes")["objects"], 2);
}

#[test]
fn waiting_poll_ends_when_its_key_grant_or_bucket_is_deleted() {
    let node = Node::start();
    let k2v = Endpoint::k2v(&endpoints(node.home.path())[0]);
    let child = node.bucket_key(&node.owner, "app");
    let reader = node.key("reader");
    node.run("bucket allow photos --key reader --read");
    let poll = format!("{READ}&causality_token=AAAAAAAAAAA");
    let [of_child, of_reader, of_owner] =
        [&child, &reader, &node.owner].map(|caller| k2v.start(caller, &poll, &[], ""));
    assert_eq!(k2v.send(&child, &format!("{poll}&timeout=1"), "").status, 304);
    node.run(&format!("key delete {}", child.id()));
    node.run("bucket deny photos --key reader");
    assert_eq!([of_child, of_reader].map(|poll| Response::read(poll).status), [403, 403]);
    node.as_owner("DELETE /photos", &[], "");
    assert_eq!(Response::read(of_owner).status, 404);
}
