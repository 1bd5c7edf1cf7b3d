//! The admin API over HTTP: authentication, permissions, and the related commands.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use super::access::client::{Caller, Endpoint};
use super::generated::Servers;
use super::support::{fails, free_ports, get, json as run_json, ok, start_dev, text};

/// Sends a request with a bearer token, and returns the status and the response body.
fn send(console: &str, token: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
    exchange(console, &Caller::Token(token.to_owned()), method, path, body)
}

/// Like [`send`], with an access key.
fn send_signed(console: &str, key: &Value, method: &str, path: &str, body: &Value) -> (u16, Value) {
    exchange(console, &Caller::of_key(key), method, path, body)
}

fn exchange(console: &str, caller: &Caller, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let endpoint = Endpoint::new(console).without_payload_hash();
    let response = endpoint.send(caller, &format!("{method} {path}"), &body);
    (response.status, serde_json::from_str(&response.body).unwrap())
}

#[test]
fn token_grants_access_only_within_its_scope() {
    let home = tempfile::tempdir().unwrap();
    let data = text(home.path());
    let mut running = start_dev(home.path(), &[]);
    let status = run_json(&["status", "--json", "--data", data]);
    let console = status["console"].as_str().unwrap();
    assert_eq!(get(console, "/").unwrap().0, 302);
    assert_eq!(get(console, "/console/").unwrap().0, 200);
    assert_eq!(get(console, "/v1/status").unwrap().0, 401);
    assert_eq!(get(console, "/s3/photos/cat.jpg").unwrap().0, 404);

    let create_token = |scope: &str| {
        let created = run_json(&["token", "create", scope, "--scope", scope, "--days", "1", "--json", "--data", data]);
        created["token"].as_str().unwrap().to_owned()
    };
    let [read, buckets, all] = ["read", "buckets", "all"].map(create_token);
    let error = fails(1, &["token", "create", "all", "--scope", "all", "--data", data]);
    assert!(error.contains("the token all already exists"), "{error}");
    let status_of = |token: &str, method: &str, path: &str, body: Value| send(console, token, method, path, &body).0;
    let bucket = json!({ "name": "photos", "owner": "dev" });
    assert_eq!(status_of(&read, "GET", "/v1/status", Value::Null), 200);
    assert_eq!(status_of(&read, "POST", "/v1/buckets", bucket.clone()), 403);
    assert_eq!(status_of(&buckets, "POST", "/v1/buckets", bucket), 200);
    assert_eq!(status_of(&buckets, "POST", "/v1/keys", json!({ "name": "me", "operator": true })), 403);
    let me = send(console, &all, "GET", "/v1/me", &Value::Null);
    assert_eq!((me.0, &me.1["operator"], &me.1["scope"]), (200, &json!(true), &json!("all")));
    let (status, key) = send(console, &all, "POST", "/v1/buckets/photos/keys", &json!({ "name": "app" }));
    assert_eq!((status, key["name"].as_str()), (200, Some("app")));
    let bucket_list = run_json(&["bucket", "list", "--json", "--data", data]);
    assert_eq!(bucket_list[0]["rights"], json!([{ "key": key["id"], "name": "app", "writes": false }]));

    ok(&["token", "delete", "all", "--data", data]);
    for token in [&all, "trellis.read.0", "trellis.nobody.0", "nonsense"] {
        assert_eq!(status_of(token, "GET", "/v1/status", Value::Null), 401, "{token}");
    }
    running.wait_until("the first key is an operator's", || {
        let keys = run_json(&["key", "list", "--json", "--data", data]);
        let mut keys = keys.as_array().unwrap().iter();
        keys.any(|key| key["name"] == "dev" && key["operator"] == true)
    });
}

#[test]
fn apply_configures_a_cluster_and_is_idempotent() {
    let home = tempfile::tempdir().unwrap();
    let data = text(home.path());
    let file = home.path().join("cluster.toml");
    let _running = start_dev(home.path(), &["--admin", "off"]);
    assert_eq!(run_json(&["status", "--json", "--data", data])["console"], Value::Null);
    let declaration = "[[key]]\nname = \"backups\"\n[[bucket]]\nname = \"photos\"\nowner = \"backups\"\nread = [\"dev\"]\n\
                  [[node]]\nname = \"HOST\"\ncapacity = \"2TB\"\ntags = [\"attic\"]\n";
    let status = run_json(&["status", "--json", "--data", data]);
    fs::write(&file, declaration.replace("HOST", status["nodes"][0]["host"].as_str().unwrap())).unwrap();

    let diff_errors = fails(2, &["apply", text(&file), "--diff", "--data", data]);
    assert_eq!(diff_errors, "");
    let applied = run_json(&["apply", text(&file), "--json", "--data", data]);
    assert_eq!(applied["changes"].as_array().unwrap().len(), 4, "{applied}");
    assert_eq!(applied["layout"], 2);
    let secrets = home.path().join("cluster.credentials");
    assert_eq!(applied["secrets"], text(&secrets));
    assert_eq!(fs::metadata(&secrets).unwrap().permissions().mode() & 0o777, 0o600);
    let profile = fs::read_to_string(&secrets).unwrap();
    assert!(profile.starts_with("[backups]\naws_access_key_id = TK"), "{profile}");
    ok(&["apply", text(&file), "--diff", "--data", data]);
    let layout = run_json(&["layout", "show", "--json", "--data", data]);
    assert_eq!(layout["roles"][0]["tags"], json!(["attic"]));
    // The node can now be addressed by its tag.
    ok(&["layout", "assign", "attic", "--zone", "cellar", "--data", data]);
}

#[test]
fn without_a_quorum_operators_can_read_the_status_and_nothing_else() {
    let servers = Servers::generate(2, 4);
    let port = free_ports(1);
    let config = fs::read_to_string(servers.config(1)).unwrap();
    let config = format!("{config}\n[admin]\nlisten = \"127.0.0.1:{port}\"\n");
    fs::write(servers.config(1), config).unwrap();
    let [mut first_node, second_node] = [1, 2].map(|number| servers.start(number));
    first_node.wait_until_healthy(&format!("http://127.0.0.1:{}", servers.ports));
    let create = |name: &str| run_json(&["key", "create", name, "--json", "--config", &servers.config(1)]);
    let [operator, revoked, user] = ["operator", "revoked", "user"].map(create);
    for name in ["operator", "revoked"] {
        servers.run_on(1, &["key", "allow", name, "--operator"]);
    }
    servers.run_on(1, &["key", "delete", "revoked"]);

    // After a restart the node has only its own replica, and no cached key.
    first_node.kill();
    second_node.kill();
    let console = format!("http://127.0.0.1:{port}");
    let mut first_node = servers.spawn(1);
    first_node.wait_until("it listens", || get(&console, "/console/").is_some());
    let get = |key: &Value, path: &str| send_signed(&console, key, "GET", path, &Value::Null);
    let (code, status) = get(&operator, "/v1/status");
    assert_eq!((code, &status["overall"]["state"]), (200, &json!("unavailable")), "{status}");
    let unreachable = &status["overall"]["problems"][1];
    assert_eq!(unreachable["kind"], "node-unreachable");
    assert_eq!(unreachable["node"], servers.id(2));
    assert_eq!(get(&operator, "/v1/layout").0, 200);
    let forged = json!({"id": operator["id"], "secret": user["secret"]});
    assert_eq!(get(&forged, "/v1/status").0, 403);
    std::thread::scope(|scope| {
        // Each of these requests waits for the deadline of a quorum read, so they are sent concurrently.
        for (key, path) in [(&operator, "/v1/keys"), (&revoked, "/v1/status"), (&user, "/v1/status")] {
            scope.spawn(move || assert_eq!(get(key, path).0, 503, "{key} {path}"));
        }
    });
}

#[test]
fn owners_share_their_buckets_without_an_operator() {
    let home = tempfile::tempdir().unwrap();
    let data = text(home.path());
    let _running = start_dev(home.path(), &[]);
    let status = run_json(&["status", "--json", "--data", data]);
    let console = status["console"].as_str().unwrap();
    let create = |name: &str| run_json(&["key", "create", name, "--json", "--data", data]);
    let [anna, other] = ["anna", "other"].map(create);
    for (bucket, owner) in [("photos", "anna"), ("secrets", "other")] {
        ok(&["bucket", "create", bucket, "--owner", owner, "--data", data]);
    }
    let send = |key: &Value, method: &str, path: &str, body: Value| send_signed(console, key, method, path, &body);

    let (status, me) = send(&anna, "GET", "/v1/me", Value::Null);
    assert_eq!((status, &me["name"], &me["operator"]), (200, &json!("anna"), &json!(false)));
    assert_eq!(me["buckets"][0]["owns"], true);
    let (status, gallery) =
        send(&anna, "POST", "/v1/buckets/photos/keys", json!({ "name": "gallery", "writes": true }));
    assert_eq!(status, 200, "{gallery}");
    let change = |change: &str| json!({ "key": "gallery", "change": change });
    let (_, photos) = send(&anna, "POST", "/v1/buckets/photos/rights", change("deny-write"));
    assert_eq!(photos["rights"], json!([{ "key": gallery["id"], "name": "gallery", "writes": false }]));
    let (_, buckets) = send(&anna, "GET", "/v1/buckets", Value::Null);
    assert_eq!(buckets.as_array().unwrap().len(), 1, "the buckets of other owners are hidden");
    assert_eq!(send(&anna, "GET", "/v1/buckets/photos", Value::Null).1["name"], "photos");
    let (_, me) = send(&gallery, "GET", "/v1/me", Value::Null);
    assert_eq!((&me["buckets"][0]["reads"], &me["buckets"][0]["writes"]), (&json!(true), &json!(false)));

    assert_eq!(send(&anna, "DELETE", "/v1/buckets/photos/keys/gallery", Value::Null).0, 200);
    let status = send(&gallery, "GET", "/v1/me", Value::Null).0;
    assert!([401, 403].contains(&status), "{status}");
    ok(&["bucket", "allow", "photos", "--key", "other", "--read", "--data", data]);
    let (status, _) = send(&anna, "DELETE", "/v1/buckets/photos/keys/other", Value::Null);
    assert_eq!(status, 409, "the key has permissions beyond this bucket");
    ok(&["bucket", "deny", "photos", "--key", "other", "--data", data]);

    for (method, path, body) in [
        ("GET", "/v1/keys", Value::Null),
        ("POST", "/v1/keys", json!({ "name": "more", "operator": true })),
        ("POST", "/v1/buckets/secrets/keys", json!({ "name": "spy" })),
        ("POST", "/v1/buckets/secrets/rights", json!({ "key": anna["id"], "change": "allow-read" })),
        ("POST", "/v1/buckets/photos/rights", json!({ "key": other["id"], "change": "own" })),
        ("GET", "/v1/buckets/secrets", Value::Null),
        ("DELETE", "/v1/buckets/secrets", Value::Null),
    ] {
        assert_eq!(send(&anna, method, path, body).0, 403, "{method} {path}");
    }
    let (status, _) =
        send(&anna, "POST", "/v1/buckets/photos/rights", json!({ "key": "other", "change": "allow-read" }));
    assert_eq!(status, 404, "an owner cannot discover the names of unrelated keys");
    let wrong_secret = json!({ "id": anna["id"], "secret": "wrong" });
    assert_eq!(send(&wrong_secret, "GET", "/v1/me", Value::Null).0, 403);
}
