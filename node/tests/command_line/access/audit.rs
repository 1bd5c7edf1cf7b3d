//! The audit trail: every change is logged with its actor and without secrets.

use serde_json::{Value, json};
use trellis_s3api::front::{Scope, TABLE};

use super::Node;
use super::client::Caller;
use super::matrix::{routes, with_arguments};
use crate::support::{Process, free_ports, ok, spawn, text, trellis};

/// The routes that change nothing, although their method is not GET.
const QUERIES: [&str; 8] = [
    "/search",
    "/quantities",
    "/providers/missing/check",
    "/keys/import/check",
    "/cluster-secret/preview",
    "/redundancy/preview",
    "/layout/check",
    "/layout/force/preview",
];
const SECRET: &str = "correct-horse-battery-staple";

/// The entries that contain all of these parts.
fn entries(log: &str, parts: &[&str]) -> Vec<String> {
    let is_match = |line: &&str| line.contains("trellis_node::audit") && parts.iter().all(|part| line.contains(part));
    log.lines().filter(is_match).map(str::to_owned).collect()
}

#[track_caller]
fn assert_logged_once(log: &str, parts: &[&str]) {
    assert_eq!(entries(log, parts).len(), 1, "{parts:?} in:\n{log}");
}

#[test]
fn every_route_and_bucket_operation_that_changes_something_is_logged_with_its_actor() {
    let node = Node::start();
    let operator = node.key("operator --operator");
    let token = node.token("read");
    let operator_actor = format!("actor=\"key {}\"", operator.id());
    let body = json!({ "secret": SECRET, "unknown": [SECRET] }).to_string();
    // The actor of a sign-in is its user, whatever credentials the request has. The tests of that route check its entries.
    for route in routes(&node).into_iter().filter(|route| route != "POST /v1/sign-in") {
        let request = with_arguments(&route).replace("/photos", "/absent");
        let status = node.admin.send(&operator, &request, &body).status;
        node.admin.send(&token, &request, &body);
        let log = node.process.log();
        let action = format!("action=\"{request}\"");
        if request.starts_with("GET ") || QUERIES.iter().any(|query| request.ends_with(query)) {
            assert_eq!(entries(&log, &[&action]), [""; 0]);
            continue;
        }
        let without_key = with_arguments(&route.replace("{key}", "(hidden)")).replace("/photos", "/absent");
        let operator_action = format!("action=\"{}\"", if status == 404 { &without_key } else { &request });
        let status = format!("status={status}");
        assert_logged_once(&log, &[&operator_action, &operator_actor, "address=127.0.0.1", &status]);
        assert_logged_once(&log, &[&action, "actor=\"token read\"", "outcome=\"denied\""]);
    }
    let changes = TABLE.iter().filter(|row| row.scope == Scope::Bucket && ["PUT", "DELETE"].contains(&row.method));
    for operation in changes.filter(|operation| operation.name != "CreateBucket") {
        let target = format!("/photos?{}", operation.selectors.join("&"));
        for (endpoint, prefix, via) in [(&node.s3, "", "via=\"s3\""), (&node.admin, "/s3", "via=\"admin-port\"")] {
            let request = format!("{} {prefix}{}", operation.method, target.trim_end_matches('?'));
            assert!(endpoint.send(&operator, &request, "").status >= 400, "{request}");
            let action = format!("action=\"{}\"", operation.name);
            assert_logged_once(&node.process.log(), &[&action, &operator_actor, via, "photos"]);
        }
    }
    assert!(!node.process.log().contains(SECRET));
}

#[test]
fn entries_have_the_parameters_and_results_of_changes_but_no_secrets() {
    let node = Node::start();
    let import = json!({ "id": "imported", "secret": SECRET, "key": { "name": "app" } }).to_string();
    let operator = node.key("operator --operator");
    let token = node.json("token create ci --scope all");
    let token = token["token"].as_str().unwrap();
    let bearer = Caller::Token(token.to_owned());
    assert_eq!(node.admin.send(&bearer, "POST /v1/keys/import", &import).status, 200);
    let forged = Caller::of_key(&json!({ "id": operator.id(), "secret": SECRET }));
    for (caller, request) in [(&forged, "DELETE /v1/keys/app"), (&Caller::Anonymous, "DELETE /v1/keys/owner")] {
        assert!(node.admin.send(caller, request, "").status >= 400);
    }
    node.s3.send(&forged, "DELETE /photos?policy", "");
    node.as_owner("PUT /second", &[], "");
    node.as_owner("PUT /second/object", &[], "content");
    let invitation = node.json("invite");
    node.error(&format!("token delete {token}"));
    node.error(&format!("key disable {SECRET}"));
    node.error(&format!("bucket allow photos --key {SECRET} --read"));
    let mut command = trellis(&node.arguments("key allow app --operator"));
    assert!(command.env("SUDO_USER", "anna").output().unwrap().status.success());
    node.run(&node.apply_command("[[key]]\nname = \"declared\"\n"));

    let log = node.process.log();
    let owner = format!("actor=\"key {}\"", node.owner.id());
    let created = format!(r#""result":{{"id":"{}"}}"#, operator.id());
    let expected: [&[&str]; 9] = [
        &["actor=\"trellis dev\"", "create the first access key"],
        &["actor=\"user ", "via=\"socket\"", "POST /v1/keys\"", &created],
        &["actor=\"token ci\"", r#""id":"imported""#, r#""secret":"(hidden)""#, "outcome=\"done\""],
        &["actor=\"unauthenticated\"", "DELETE /v1/keys/app", "outcome=\"denied\""],
        &["actor=\"unauthenticated\"", "DELETE /v1/keys/owner", "status=401"],
        &["actor=\"unauthenticated\"", "DeleteBucketPolicy", "outcome=\"denied\""],
        &[&owner, "second"],
        &["(sudo by anna)", "/rights", r#""operator":true"#],
        &["via=\"socket\"", r#""name":"declared""#],
    ];
    expected.iter().for_each(|parts| assert_logged_once(&log, parts));
    let Caller::Key { secret, .. } = &operator else { unreachable!() };
    for secret in [SECRET, secret, token, invitation["invitation"].as_str().unwrap()] {
        assert!(!log.contains(secret), "{secret} in:\n{log}");
    }
}

#[test]
fn changes_are_logged_from_the_first_start_and_while_the_node_is_stopped() {
    let home = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    let data = home.path().join("data");
    let log_file = home.path().join("up.log");
    let s3 = format!("127.0.0.1:{port}");
    let links = format!("127.0.0.1:{}", port + 1);
    let mut up = trellis(&["up", "--foreground", "--machines", "1", "--zone", "home", "--admin", "off"]);
    up.args(["--data", text(&data), "--s3", &s3, "--links", &links, "--partitions", "4"]);
    up.env("TRELLIS_ACCESS_KEY_ID", "app").env("TRELLIS_SECRET_ACCESS_KEY", SECRET);
    let mut node = Process::spawn(up.env("TRELLIS_BUCKETS", "files"), &log_file);
    node.wait_until_healthy(&format!("http://{s3}"));
    ok(&["bucket", "quota", "files", "--objects", "7", "--data", text(&data)]);
    let log = node.log();
    assert_logged_once(&log, &["actor=\"user ", "via=\"offline\"", "action=\"trellis up\""]);
    assert_logged_once(&log, &["actor=\"TRELLIS_ACCESS_KEY_ID\"", r#"{"id":"app"}"#]);
    assert_logged_once(&log, &["actor=\"TRELLIS_BUCKETS\"", r#""bucket":"files""#]);
    assert_logged_once(&log, &["POST /v1/buckets/files/quota", r#""objects":7"#]);
    assert!(!log.contains(SECRET));
    node.kill();

    ok(&["salvage", "--yes", "--data", text(&data)]);
    let config = home.path().join("trellis.toml");
    let arguments = ["server", "--log-format", "json", "--config", text(&config)];
    let mut node = spawn(&arguments, &home.path().join("server.log"));
    node.wait_until_healthy(&format!("http://{s3}"));
    let logged = entries(&node.log(), &[]);
    let entry: Value = serde_json::from_str(&logged[0]).unwrap();
    assert_eq!((&entry["action"], &entry["outcome"], logged.len()), (&json!("trellis salvage"), &json!("done"), 1));
}
