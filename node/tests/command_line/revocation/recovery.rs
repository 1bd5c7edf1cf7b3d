//! The steps after a rotation: replacing stolen credentials, and restoring a lost keychain.

use std::fs;

use serde_json::json;

use super::Cluster;
use crate::access::client::{Caller, Endpoint};
use crate::support::{Process, ok, text, trellis};

const KEYCHAIN_FILES: [&str; 2] = ["cluster-secrets", "cluster-secrets.copy"];

#[test]
fn stolen_secrets_can_neither_be_restored_nor_create_credentials() {
    let cluster = Cluster::generate(1);
    let servers = &cluster.servers;
    let node = cluster.start(1, &cluster.first_secret);
    let owner = cluster.create_bucket();
    let declare = |id: &str, secret: &str| {
        let declaration = format!("[[key]]\nname = '{id}'\nid = '{id}'\nsecret_file = 'key.secret'\noperator = true");
        fs::write(servers.path("key.secret"), secret).unwrap();
        fs::write(servers.path("declared.toml"), declaration).unwrap();
        format!("apply {}", text(&servers.path("declared.toml")))
    };
    let assert_rejected = |id: &str, secret: &str| {
        let error = cluster.error(1, &declare(id, secret));
        assert!(error.contains("a revoked node may know"), "{error}");
    };
    cluster.run(1, &declare("admin", "replaced-before-revocation"));
    cluster.run(1, &declare("admin", "stolen-secret"));
    cluster.run(1, &declare("deleted", "secret-of-deleted-key"));
    ok(&["node", "init", "--data", text(&servers.path("node-2"))]);
    let revoke = format!("node revoke {}", servers.id(2));
    assert!(cluster.error(1, &revoke).contains("including those that you replaced"));
    cluster.run(1, &format!("{revoke} --yes"));

    let admin = Endpoint::new(&format!("http://127.0.0.1:{}", servers.ports + 2));
    let create_child = |caller: &Caller| {
        let body = r#"{"name": "child", "writes": true}"#;
        admin.send(caller, "POST /v1/buckets/photos/keys", body).status
    };
    let operator = Caller::of_key(&json!({ "id": "admin", "secret": "stolen-secret" }));
    assert_eq!([&owner, &operator].map(create_child), [403, 403]);
    let is_entry = |line: &str| line.contains(r#""claimed_key":"admin""#) && line.contains(r#"outcome="denied""#);
    assert!(node.log().lines().any(is_entry), "{}", node.log());
    assert_eq!(create_child(&Caller::of_key(&cluster.json(1, "key rotate app"))), 200);

    assert_rejected("another", "stolen-secret");
    cluster.run(1, "key rotate admin");
    cluster.run(1, "key delete deleted");
    assert!(cluster.run(1, &declare("admin", "stolen-secret")).contains("No changes"));
    for secret in ["replaced-before-revocation", "secret-of-deleted-key"] {
        assert_rejected("admin", secret);
        assert_rejected("another", secret);
    }
    cluster.run(1, &declare("admin", "a-new-secret"));
    assert_eq!(cluster.json(1, "cluster-secret status")["access_keys"], json!([]));

    // After a rotation without a revocation, an earlier secret can be restored, but is listed again.
    cluster.run(1, "cluster-secret rotate --yes");
    cluster.run(1, &declare("admin", "another-secret"));
    cluster.run(1, &declare("admin", "a-new-secret"));
    assert!(cluster.run(1, "cluster-secret status").contains("admin  (operator)"));

    node.kill();
    let mut command = trellis(&["server", "--config", &servers.config(1)]);
    command.env("TRELLIS_CLUSTER_SECRET", cluster.first_secret.trim());
    command.env("TRELLIS_ACCESS_KEY_ID", "from-variable");
    command.env("TRELLIS_SECRET_ACCESS_KEY", "stolen-secret");
    let mut node = Process::spawn(&mut command, &servers.path("restart.log"));
    node.wait_until_healthy(&cluster.url(1));
    assert!(!cluster.run(1, "key list").contains("from-variable"));
}

#[test]
fn single_node_rejects_an_outdated_keychain_and_rebuilds_it_from_all_secrets() {
    let cluster = Cluster::generate(1);
    let path = |name: &str| cluster.servers.path("node-1").join(name);
    let node = cluster.start(1, &cluster.first_secret);
    let owner = cluster.create_bucket();
    let mut objects = cluster.write_objects(1, &owner, "kept-0");
    let mut rotate = |prefix: &str| {
        let report = cluster.run(1, "cluster-secret rotate --yes");
        assert!(report.contains("`cluster-secrets`"), "{report}");
        objects.extend(cluster.write_objects(1, &owner, prefix));
        cluster.run(1, "cluster-secret export")
    };
    let first = cluster.first_secret.as_str();
    let second = rotate("kept-1");
    let [old_keychain, old_fingerprint] =
        [KEYCHAIN_FILES[0], "secret-fingerprint"].map(|name| fs::read(path(name)).unwrap());
    let third = rotate("kept-2");
    node.kill();

    // A crash after the first of the three writes leaves one current copy.
    fs::write(path(KEYCHAIN_FILES[0]), &old_keychain).unwrap();
    fs::write(path("secret-fingerprint"), old_fingerprint).unwrap();
    let node = cluster.start(1, &second);
    assert_eq!(cluster.json(1, "cluster-secret status")["generation"], 2);
    assert!(!cluster.run(1, "cluster-secret status").contains("configured on this node"));
    node.kill();

    for name in KEYCHAIN_FILES {
        fs::write(path(name), &old_keychain).unwrap();
    }
    for secret in [&second, &third] {
        assert!(cluster.rejection(1, secret).contains("older than the last rotation"));
    }
    for name in KEYCHAIN_FILES {
        fs::remove_file(path(name)).unwrap();
    }
    assert!(cluster.rejection(1, &third).contains("cluster-secrets: it is missing"));

    let restore = |secrets: &[&str]| {
        let mut command = trellis(&["server", "--config", &cluster.servers.config(1)]);
        command.env("TRELLIS_CLUSTER_SECRET", third.trim());
        command.env("TRELLIS_EARLIER_CLUSTER_SECRETS", secrets.join(","));
        command
    };
    let second = second.as_str();
    let wrong = "ab".repeat(32);
    for (secrets, expected) in [
        (&[first][..], "generation 1 is missing"),
        (&[second][..], "generation 0 is missing"),
        (&[wrong.as_str(), second][..], "generation 0 is wrong"),
    ] {
        let error = String::from_utf8(restore(secrets).output().unwrap().stderr).unwrap();
        assert!(error.contains(expected), "{error}");
    }
    let mut node = Process::spawn(&mut restore(&[second, first]), &cluster.servers.path("restore.log"));
    node.wait_until_healthy(&cluster.url(1));
    node.kill();
    let _node = cluster.start(1, &third);
    cluster.assert_readable(1, &owner, &objects);
    assert_eq!(cluster.json(1, "cluster-secret rotate --yes")["generation"], 3);
}
