//! Basic operation: starting and stopping, keys and buckets, a cluster of three servers, and common mistakes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;

use super::generated::Servers;
use super::support::{Process, fails, health, json, ok, start_dev, status, text, trellis};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn ids(list: &Value) -> Vec<&str> {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item["id"].as_str().unwrap()).collect()
}

#[test]
fn dev_writes_client_settings_and_exits_on_sigterm() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path();
    let dev = start_dev(data, &[]);
    assert_eq!(mode(&data.join("credentials.env")), 0o600);
    assert_eq!(mode(&data.join("cluster.secret")), 0o600);
    assert_eq!(mode(&data.join("node-1")), 0o700);
    assert_eq!(mode(&data.join("node-1/admin.sock")), 0o600);
    let credentials = fs::read_to_string(data.join("credentials.env")).unwrap();
    let endpoints = fs::read_to_string(data.join("endpoints.txt")).unwrap();
    for line in ["AWS_ACCESS_KEY_ID=TK", "AWS_SECRET_ACCESS_KEY=", "AWS_REGION=us-east-1"] {
        assert!(credentials.contains(line), "{credentials}");
    }
    assert!(credentials.contains(&format!("AWS_ENDPOINT_URL={}", endpoints.trim())));
    assert!(dev.log().contains("aws s3 mb"), "{}", dev.log());

    let second = fails(1, &["dev", "--s3", "127.0.0.1:0", "--data", text(data)]);
    assert!(second.contains("in use by another process"), "{second}");

    assert_eq!(dev.stop_by(Signal::TERM).code(), Some(0));
    assert!(!data.join("node-1/admin.sock").exists());
    let status = fails(1, &["status", "--data", text(data)]);
    assert!(status.contains("no node is running"), "{status}");
}

#[test]
fn dev_keeps_its_data_after_sigkill_and_rejects_another_node_count() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path();
    let credentials = || fs::read_to_string(data.join("credentials.env")).unwrap();
    let key_line = |text: &str| text.lines().next().unwrap().to_owned();
    let list = ["key", "list", "--json", "--data", text(data)];
    let dev = start_dev(data, &["--nodes", "3"]);
    ok(&["key", "create", "kept", "--data", text(data)]);
    let keys = json(&list);
    let first_credentials = credentials();
    dev.kill();
    let other = fails(1, &["dev", "--nodes", "2", "--data", text(data)]);
    assert!(other.contains("a cluster of 3 nodes"), "{other}");
    let dev = start_dev(data, &[]);
    assert_eq!(json(&list), keys);
    assert_eq!(ids(&keys).len(), 2);
    assert_eq!(key_line(&credentials()), key_line(&first_credentials), "the same key as before");
    assert_eq!(dev.stop_by(Signal::INT).code(), Some(0));
}

#[test]
fn bucket_permissions_are_granted_and_revoked() {
    let home = tempfile::tempdir().unwrap();
    let data = text(home.path());
    let _dev = start_dev(home.path(), &[]);
    let run = |arguments: &[&str]| json(&[arguments, &["--json", "--data", data]].concat());
    let run_failing = |arguments: &[&str]| fails(1, &[arguments, &["--data", data]].concat());

    let anna = run(&["key", "create", "anna", "--no-buckets"]);
    let keys = run(&["key", "list"]);
    let is_anna = |key: &&Value| key["name"] == "anna";
    assert_eq!(keys.as_array().unwrap().iter().find(is_anna).unwrap()["creates_buckets"], false);
    assert_eq!(run(&["key", "allow", "anna", "--create-buckets"])["creates_buckets"], true);
    assert_eq!(run(&["bucket", "create", "photos", "--owner", "dev"])["owner_name"], "dev");

    let allowed = run(&["bucket", "allow", "photos", "--key", "anna", "--write"]);
    assert_eq!(allowed["rights"][0]["key"], anna["id"]);
    assert_eq!(allowed["rights"][0]["writes"], true);
    assert_eq!(run(&["bucket", "allow", "photos", "--everyone", "--read"])["is_public"], true);
    let list = ok(&["bucket", "list", "--data", data]);
    assert!(list.contains("everyone (public), anna writes"), "{list}");

    let public_write = run_failing(&["bucket", "allow", "photos", "--everyone", "--write"]);
    assert!(public_write.contains("can only be granted read access"), "{public_write}");
    let owner = run_failing(&["bucket", "deny", "photos", "--key", "dev"]);
    assert!(owner.contains("owns the bucket"), "{owner}");
    assert_eq!(run(&["bucket", "allow", "photos", "--key", "anna", "--owner"])["owner_name"], "anna");
    assert_eq!(run(&["bucket", "deny", "photos", "--everyone"])["is_public"], false);
    run(&["bucket", "deny", "photos", "--key", "dev"]);
    assert_eq!(
        ok(&["bucket", "allow", "photos", "--key", "anna", "--read", "--data", data]).trim(),
        "photos belongs to anna; no other key has a permission"
    );
}

#[test]
fn keys_and_buckets_are_created_listed_and_deleted() {
    let home = tempfile::tempdir().unwrap();
    let data = text(home.path());
    let _dev = start_dev(home.path(), &[]);
    let run = |arguments: &[&str]| json(&[arguments, &["--json", "--data", data]].concat());
    let run_failing = |arguments: &[&str]| fails(1, &[arguments, &["--data", data]].concat());

    let created = run(&["key", "create", "backups"]);
    let id = created["id"].as_str().unwrap();
    let secret = created["secret"].as_str().unwrap();
    assert_eq!(secret.len(), 40);
    let table = ok(&["key", "list", "--data", data]);
    assert!(table.contains(id) && table.contains("backups"), "{table}");
    assert!(!table.contains(secret), "a secret is shown once");

    let bucket = run(&["bucket", "create", "photos", "--owner", id]);
    assert_eq!(bucket["owner"], id);
    assert_eq!(run(&["bucket", "list"]).as_array().unwrap().len(), 1);
    let duplicate_error = run_failing(&["bucket", "create", "photos", "--owner", id]);
    assert!(duplicate_error.contains("already own this bucket"), "{duplicate_error}");
    let unknown_key_error = run_failing(&["bucket", "create", "films", "--owner", "TKNOBODY"]);
    assert!(unknown_key_error.contains("no access key TKNOBODY"), "{unknown_key_error}");
    let name = run_failing(&["bucket", "create", "Films", "--owner", id]);
    assert!(name.contains("a-z"), "{name}");

    let rotated = run(&["key", "rotate", id]);
    assert_eq!((&rotated["id"], &rotated["name"]), (&created["id"], &created["name"]));
    let new = rotated["secret"].as_str().unwrap();
    assert!(new.len() == 40 && new != secret, "{new}");
    let text_output = ok(&["key", "rotate", id, "--data", data]);
    assert!(text_output.starts_with(&format!("access key  {id}\nsecret  ")), "{text_output}");
    let unknown_key_error = run_failing(&["key", "rotate", "TKNOBODY"]);
    assert!(unknown_key_error.contains("no access key TKNOBODY"), "{unknown_key_error}");

    let other = run(&["key", "create", "Anna's laptop / 50%41"]);
    assert_eq!(run(&["key", "rotate", "Anna's laptop / 50%41"])["id"], other["id"]);
    run(&["key", "delete", "Anna's laptop / 50%41"]);
    assert!(!ids(&run(&["key", "list"])).contains(&other["id"].as_str().unwrap()));

    let import = ["key", "import", "minioadmin", "old", "--data", data];
    fs::write(home.path().join("secret"), "minioadmin\n").unwrap();
    let file = || fs::File::open(home.path().join("secret")).unwrap();
    assert!(trellis(&import).stdin(file()).status().unwrap().success());
    assert_eq!(run(&["key", "deny", "old", "--create-buckets"])["id"], "minioadmin");
    assert!(!trellis(&import).stdin(file()).status().unwrap().success());

    let owner = run_failing(&["key", "delete", id]);
    assert!(owner.contains("owns buckets (photos)"), "{owner}");
    assert_eq!(run(&["bucket", "delete", "photos"])["deleted"], "photos");
    assert_eq!(run(&["key", "delete", id])["deleted"], id);
    assert!(!ids(&run(&["key", "list"])).contains(&id));
    let not_found_error = run_failing(&["key", "delete", id]);
    assert!(
        not_found_error.contains("there is no access key") && not_found_error.contains("trellis key list"),
        "{not_found_error}"
    );
    let not_found_error = run_failing(&["bucket", "delete", "photos"]);
    assert!(not_found_error.contains("there is no bucket photos"), "{not_found_error}");
}

#[test]
fn cluster_of_three_servers_survives_one_failure() {
    let servers = Servers::generate(3, 6);
    let mut nodes: Vec<Process> = (1..=3).map(|number| servers.spawn(number)).collect();
    for (node, endpoint) in nodes.iter_mut().zip(&servers.endpoints) {
        node.wait_until_healthy(endpoint);
    }
    for number in 1..=3 {
        nodes[0].wait_until("all are connected", || servers.connected(number) == 2);
    }
    nodes[0].wait_until("all replicas are verified", || {
        let (code, report) = health_report(&servers.endpoints[1]);
        let redundancy = &report["redundancy"];
        assert_eq!(redundancy["full_until_ms"].is_null(), redundancy["state"] != "full", "{report}");
        code == 200 && redundancy["state"] == "full" && redundancy["partitions"] == 512
    });
    let wait_result = json(&["wait", "--json", "--config", &servers.config(3)]);
    assert!(wait_result["full"] == true && wait_result["partitions_below"] == 0, "{wait_result}");
    let table = status(&["--data", text(servers.home.path())]);
    assert!(table.contains("this node") && table.matches("connected").count() == 2, "{table}");
    for number in 1..=3 {
        let reported = servers.status(number)["disks"].take();
        let has_disks = |node: &Value| !node["disks"].as_array().unwrap().is_empty();
        let nodes_with_disks = reported.as_array().unwrap().iter().filter(|node| has_disks(node)).count();
        assert_eq!(nodes_with_disks, 3, "node {number} reports the disks of all nodes: {reported}");
    }
    let exits_with = |code: i32| {
        let output = trellis(&["status", "--config", &servers.config(1)]).output().unwrap();
        output.status.code() == Some(code)
    };
    nodes[0].wait_until("the cluster is healthy", || exits_with(0));
    let credentials = fs::read_to_string(servers.path("credentials.env")).unwrap();
    let keys = json(&["key", "list", "--json", "--config", &servers.config(2)]);
    assert_eq!(ids(&keys).len(), 1, "the first key was created once");
    assert!(credentials.contains(ids(&keys)[0]));

    nodes.remove(2).kill();
    nodes[0].wait_until("the failure is detected", || servers.connected(1) == 1);
    assert!(exits_with(3), "it serves, and a node is missing");
    let lost = trellis(&["repair", "lost", "--config", &servers.config(1)]).output();
    let warning = String::from_utf8(lost.unwrap().stderr).unwrap();
    assert!(warning.contains("more data may be affected"), "{warning}");
    let first = ids(&keys)[0].to_owned();
    ok(&["key", "create", "while one is away", "--config", &servers.config(1)]);
    ok(&["key", "delete", &first, "--config", &servers.config(2)]);
    let (code, degraded) = health_report(&servers.endpoints[0]);
    assert_eq!((code, &degraded["serving"]), (200, &Value::Bool(true)), "it serves with two replicas");
    let redundancy = &degraded["redundancy"];
    assert_ne!(redundancy["state"], "full", "{degraded}");
    assert_eq!(redundancy["full_until_ms"], Value::Null);
    let missing = fails(3, &["wait", "--timeout", "0s", "--config", &servers.config(1)]);
    assert!(missing.contains("trellis status"), "{missing}");
    nodes[0].wait_until("the missing data and its cause are reported", || {
        let (_, report) = health_report(&servers.endpoints[0]);
        let is_offline = |cause: &Value| cause["why"] == "away" && cause["nodes"] == 1 && cause["copies"] == 512;
        let redundancy = &report["redundancy"];
        redundancy["state"] == "lacking"
            && redundancy["seconds_left"].is_null()
            && redundancy["causes"].as_array().unwrap().iter().any(is_offline)
    });

    nodes.remove(1).kill();
    let survivor_health = || health(&servers.endpoints[0]).unwrap();
    nodes[0].wait_until("one of three is not enough", || survivor_health().0 == 503);
    assert!(survivor_health().1.contains("256 of 256 partitions have no quorum"), "{}", survivor_health().1);
    assert!(exits_with(4), "it does not serve");

    // A minority cannot commit any layout, not even one that removes the others. The error names the unreachable nodes.
    let [second, third] = [2, 3].map(|number| servers.id(number)[..16].to_owned());
    let run_layout = |arguments: &[&str]| ok(&[&["layout"], arguments, &["--config", &servers.config(1)]].concat());
    run_layout(&["config", "--replication-factor", "1"]);
    run_layout(&["remove", &second]);
    run_layout(&["remove", &third]);
    let error = fails(1, &["layout", "apply", "--config", &servers.config(1)]);
    for word in ["only a minority: 2 of the 3", "only 1 can be reached", "Nothing was changed", &second, &third] {
        assert!(error.contains(word), "no {word:?} in: {error}");
    }
    run_layout(&["revert"]);

    nodes.push(servers.spawn(3));
    nodes[1].wait_until_healthy(&servers.endpoints[2]);
    let keys = json(&["key", "list", "--json", "--config", &servers.config(3)]);
    assert_eq!(ids(&keys).len(), 1, "{keys}");
    assert_ne!(ids(&keys)[0], first, "a first key that was deleted does not come back");
    for node in nodes {
        assert_eq!(node.stop_by(Signal::TERM).code(), Some(0));
    }
}

fn health_report(endpoint: &str) -> (u16, Value) {
    let (code, body) = health(endpoint).unwrap();
    (code, serde_json::from_str(&body).unwrap())
}

/// The latest position in the commit log of node `subject` that node `observer` has persisted. Peers use it to detect a
/// data directory that was restored from an older copy.
pub(super) fn persisted_position(servers: &Servers, observer: u16, subject: u16) -> Option<u64> {
    let id = servers.id(subject);
    let key = id.split('-').next().unwrap();
    let peers = fs::read_to_string(servers.path(&format!("node-{observer}/peers"))).ok()?;
    let line = peers.lines().find(|line| line.starts_with(key))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[test]
fn server_on_an_older_copy_of_its_directory_does_not_serve() {
    let servers = Servers::generate(3, 6);
    let mut nodes: Vec<Process> = (1..=3).map(|number| servers.spawn(number)).collect();
    for (node, endpoint) in nodes.iter_mut().zip(&servers.endpoints) {
        node.wait_until_healthy(endpoint);
    }
    assert!(nodes.remove(2).stop_by(Signal::TERM).success());
    let dir = servers.path("node-3");
    let copy = servers.path("copy");
    let copied = Command::new("cp").arg("-a").arg(&dir).arg(&copy).status();
    assert!(copied.unwrap().success());

    nodes.push(servers.spawn(3));
    nodes[2].wait_until_healthy(&servers.endpoints[2]);
    for name in ["one", "two", "three", "four"] {
        ok(&["key", "create", name, "--config", &servers.config(3)]);
    }
    // The copy will open its commit log at the same position as this run did.
    let opened_at = servers.status(3)["storage"]["commit_counter"].as_u64().unwrap();
    nodes[0].wait_until("the peers have persisted a later position", || {
        [1, 2].iter().all(|observer| persisted_position(&servers, *observer, 3) > Some(opened_at))
    });
    nodes.remove(2).kill();
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&copy, &dir).unwrap();
    nodes.push(servers.spawn(3));
    let reports_older_copy =
        || health(&servers.endpoints[2]).is_some_and(|(code, reason)| code == 503 && reason.contains("older copy"));
    nodes[2].wait_until("it reports an older copy", reports_older_copy);
    nodes[2].wait_for_log("as a new node with an empty data directory");
    let reported = servers.status(3);
    assert_eq!(reported["health"]["state"], "unwell", "{reported}");
    nodes[0].wait_until("the peers suggest a replacement", || {
        let status_output = status(&["--config", &servers.config(1)]);
        status_output.contains("is an outdated copy") && status_output.contains("trellis node replace")
    });

    ok(&["key", "create", "five", "--config", &servers.config(1)]);
    let keys = json(&["key", "list", "--json", "--config", &servers.config(2)]);
    assert_eq!(ids(&keys).len(), 6, "{keys}");
    fails(1, &["key", "create", "six", "--config", &servers.config(3)]);
}

#[test]
fn configuration_mistakes_are_reported() {
    let servers = Servers::generate(3, 6);
    let config = servers.config(1);
    let check = ["config", "check", &servers.config(1)].map(str::to_owned);
    let check = check.each_ref().map(String::as_str);
    let check_output = ok(&check);
    assert!(check_output.contains("3 nodes, 3 replicas") && check_output.contains("zone-1"), "{check_output}");
    let text_before = fs::read_to_string(&config).unwrap();
    let error_with = |from: &str, to: &str| {
        assert!(text_before.contains(from), "{text_before}");
        fs::write(&config, text_before.replace(from, to)).unwrap();
        fails(1, &["server", "--config", &config])
    };

    let typo = error_with("[links]\n", "[links]\nlisten_adress = 1\n");
    assert!(typo.contains("node-1.toml") && typo.contains("line 11"), "{typo}");
    assert!(typo.contains("unknown field `listen_adress`"), "{typo}");
    let missing = error_with("cluster_secret_file", "#");
    assert!(missing.contains("TRELLIS_CLUSTER_SECRET"), "{missing}");
    let unmounted = error_with("data_dir = \"node-1\"", "data_dir = \"node-9\"");
    assert!(unmounted.contains("trellis node init"), "{unmounted}");
    ok(&["node", "init", "--data", text(&servers.path("other"))]);
    let other = text_before.replace("data_dir = \"node-1\"", "data_dir = \"other\"");
    fs::write(&config, other).unwrap();
    let newcomer = ok(&check);
    let id = ok(&["node", "id", "--data", text(&servers.path("other"))]);
    assert!(newcomer.contains("does not include this node") && newcomer.contains(id.trim()), "{newcomer}");
    fs::write(&config, &text_before).unwrap();

    let secret = servers.path("cluster.secret");
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o644)).unwrap();
    let exposed = fails(1, &check);
    assert!(
        exposed.contains("is accessible to users other than its owner") && exposed.contains("chmod 600"),
        "{exposed}"
    );
}

#[test]
fn cluster_secret_must_have_exactly_one_source() {
    let servers = Servers::generate(3, 6);
    let check = |secret: &str| {
        let mut command = trellis(&["config", "check", &servers.config(1)]);
        command.env("TRELLIS_CLUSTER_SECRET", secret).output().unwrap()
    };
    let both = check(&"ab".repeat(32));
    assert_eq!(both.status.code(), Some(1));
    let error = String::from_utf8_lossy(&both.stderr);
    assert!(error.contains("both are set"), "{error}");
    let config = servers.config(1);
    let without = fs::read_to_string(&config).unwrap().replace("cluster_secret_file", "# cluster_secret_file");
    fs::write(&config, without).unwrap();
    assert!(check(&"ab".repeat(32)).status.success());
    assert!(!check("secret").status.success());
}

#[test]
fn the_log_can_be_json() {
    let home = tempfile::tempdir().unwrap();
    let dev = start_dev(home.path(), &["--log", "info", "--log-format", "json"]);
    let log = dev.log();
    let events = log.lines().filter(|line| line.starts_with('{'));
    let events: Vec<Value> = events.map(|line| serde_json::from_str(line).unwrap()).collect();
    let opened = |event: &Value| event["message"] == "storage opened" && event["start"] == 1;
    assert!(events.iter().any(opened), "{log}");
}

#[test]
fn a_layout_cannot_be_changed_in_place_once_another_node_has_joined() {
    let servers = Servers::generate(3, 6);
    let mut node = servers.spawn(1);
    let other = servers.spawn(2);
    node.wait_until("it knows the other", || persisted_position(&servers, 1, 2).is_some());
    node.kill();
    other.kill();
    let config = servers.config(1);
    let new_config = fs::read_to_string(&config).unwrap().replace("zone-2", "zone-3");
    fs::write(&config, new_config).unwrap();
    for command in [&["server", "--config", &config], &["config", "check", &config]] {
        let error = fails(1, command);
        assert!(
            error.contains("differs from the one that the node in") && error.contains("first started with"),
            "{error}"
        );
    }
}
