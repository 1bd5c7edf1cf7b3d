//! The first use of a feature raises the data format, and needs only a quorum.

use std::fs;

use serde_json::json;

use super::access::client::{Caller, Endpoint};
use super::generated::Servers;
use super::support::{text, trellis};

/// The data format of entries, such as tokens, and of objects that are encrypted with AES-CTR.
const FORMAT_OF_ENTRIES: u32 = 5;
/// The data format of objects that are encrypted with AES-GCM.
const FORMAT_OF_GCM: u32 = 7;

/// The format of the first node's data directory.
fn data_format(servers: &Servers) -> u32 {
    let text = fs::read_to_string(servers.path("node-1/format")).unwrap();
    text.split_whitespace().last().unwrap().parse().unwrap()
}

#[test]
fn new_cluster_accepts_the_first_use_of_features_while_a_node_is_offline() {
    let servers = Servers::generate(3, 8);
    let config = servers.config(1);
    let k2v_address = format!("127.0.0.1:{}", servers.ports + 7);
    let k2v_section = format!("\n[k2v]\nlisten = \"{k2v_address}\"\n");
    fs::write(&config, fs::read_to_string(&config).unwrap() + &k2v_section).unwrap();
    let [mut first, _second, third] = [1, 2, 3].map(|number| servers.start(number));
    let run = |command: &str| servers.run_on(1, &Vec::from_iter(command.split(' ')));
    run("wait --timeout 60s");
    let create = ["bucket", "create", "first", "--owner", "first", "--config", &config];
    first.wait_until("the first key can own a bucket", || trellis(&create).output().unwrap().status.success());
    let owner = Caller::of_key(&serde_json::from_str(&run("key create owner --json")).unwrap());
    run("bucket create photos --owner owner");
    third.kill();
    first.wait_until("only the second node is connected", || servers.connected(1) == 1);

    run("token create monitor --scope read");
    assert_eq!(data_format(&servers), FORMAT_OF_ENTRIES);

    let s3 = Endpoint::new(&servers.endpoints[0]);
    let encryption = [("x-amz-server-side-encryption", "AES256")];
    let response = s3.send_with(&owner, "PUT /photos/a", &encryption, "private");
    assert_eq!(response.status, 200, "{}", response.body);
    assert_eq!(data_format(&servers), FORMAT_OF_GCM);
    assert_eq!(s3.send(&owner, "GET /photos/a", "").body, "private");

    run("bucket versioning photos enable");
    let response = s3.send(&owner, "PUT /photos/b", "versioned");
    assert!(response.header("x-amz-version-id").is_some(), "{}", response.body);

    let k2v = Endpoint::k2v(&format!("http://{k2v_address}"));
    let response = k2v.send(&owner, "PUT /photos/p?sort_key=s", "item");
    assert_eq!(response.status, 204, "{}", response.body);

    run("bucket create blobs --owner owner --content-addressed");

    let policy = servers.path("policy.json");
    let denial = json!({ "Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::*" });
    fs::write(&policy, json!({ "Statement": denial }).to_string()).unwrap();
    servers.run_on(1, &["policy", "set", "no-reads", text(&policy)]);
    run("policy attach no-reads --key owner");
    assert_eq!(s3.send(&owner, "GET /photos/a", "").status, 403);
}
