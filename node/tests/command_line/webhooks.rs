//! Webhooks: what an event reports, and finding and dropping events that cannot be delivered.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use trellis_testkit::sign::sign_version_2;

use super::access::client::{Caller, Endpoint};
use super::generated::Servers;
use super::support::{Process, fails, free_ports, json as run_json, ok, start_dev, status, text};

const RULES: &str = "<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::audit:webhook</Queue>\
                     <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";

/// Sends a PUT request with a version 2 presigned URL, and returns the response.
fn put(home: &Path, key: &Value, resource: &str, body: &str) -> String {
    const EXPIRES: u64 = 4_000_000_000;
    let endpoints = fs::read_to_string(home.join("endpoints.txt")).unwrap();
    let address = endpoints.trim().strip_prefix("http://").unwrap();
    let id = key["id"].as_str().unwrap();
    let secret = key["secret"].as_str().unwrap();
    let signature = sign_version_2(secret, &format!("PUT\n\n\n{EXPIRES}\n{resource}")).replace('+', "%2B");
    let separator = if resource.contains('?') { '&' } else { '?' };
    let request = format!(
        "PUT {resource}{separator}AWSAccessKeyId={id}&Expires={EXPIRES}&Signature={signature} HTTP/1.1\r\n\
         Host: {address}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(address).unwrap();
    let mut response = String::new();
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    response
}

/// Starts two nodes whose webhook is offline. The second one queues two events, and loses a third.
pub(super) fn start_with_full_queue(servers: &Servers) -> [Process; 2] {
    let url = format!("http://127.0.0.1:{}/", free_ports(1));
    let mut nodes = [1, 2].map(|number| {
        let mut config = fs::File::options().append(true).open(servers.config(number)).unwrap();
        writeln!(config, "[[webhook]]\nname = \"audit\"\nurl = \"{url}\"\nqueue_max = 2").unwrap();
        servers.spawn(number)
    });
    for (node, endpoint) in nodes.iter_mut().zip(&servers.endpoints) {
        node.wait_until_healthy(endpoint);
    }
    let key = run_json(&["key", "create", "app", "--json", "--config", &servers.config(2)]);
    let owner = Caller::of_key(&key);
    let s3 = Endpoint::new(&servers.endpoints[1]);
    assert_eq!(s3.send(&owner, "PUT /photos", "").status, 200);
    assert_eq!(s3.send(&owner, "PUT /photos?notification", RULES).status, 200);
    for name in ["a", "b", "c"] {
        assert_eq!(s3.send(&owner, &format!("PUT /photos/{name}"), "body").status, 200);
    }
    nodes
}

#[test]
fn removed_node_has_not_handed_over_its_data_while_it_has_events() {
    let servers = Servers::generate(2, 4);
    let [mut first, _second] = start_with_full_queue(&servers);
    servers.run_on(1, &["layout", "remove", &servers.id(2)]);
    servers.run_on(1, &["layout", "config", "--replication-factor", "1"]);
    servers.run_on(1, &["layout", "apply", "--wait"]);
    let removed = || servers.status(1)["former_owners"][0].take();
    first.wait_until("only the events remain", || {
        let only_reason = "do not erase it: it has yet to deliver 2 of its events";
        removed()["summary"].as_str().is_some_and(|summary| summary.contains(only_reason))
    });
    assert_eq!(removed()["is_empty"], false);
    // A removed node sends no notifications, so the others must know its problems.
    for node in [1, 2] {
        assert!(status(&["--config", &servers.config(node)]).contains("events-lost"));
    }

    servers.run_on(2, &["webhook", "drop", "audit", "photos", "--all"]);
    first.wait_until("the node is empty", || removed()["is_empty"] == true);
}

#[test]
fn operator_lists_and_drops_undeliverable_events() {
    let home = tempfile::tempdir().unwrap();
    let data = text(home.path());
    let webhook = format!("audit=http://user:password@127.0.0.1:{}/", free_ports(1));
    let mut running = start_dev(home.path(), &["--admin", "off", "--webhook", &webhook]);
    assert!(ok(&["webhook", "list", "--data", data]).contains("idle"));
    let key = run_json(&["key", "create", "app", "--json", "--data", data]);
    ok(&["bucket", "create", "photos", "--owner", "app", "--data", data]);
    put(home.path(), &key, "/photos?notification", RULES);
    for object in ["/photos/a%1Bb", "/photos/b", "/photos/c"] {
        put(home.path(), &key, object, "body");
    }
    running
        .wait_until("delivery has failed", || ok(&["webhook", "list", "--data", data]).contains("failing: 127.0.0.1"));
    let workers = ok(&["worker", "list", "--data", data]);
    let state = |worker: &str| {
        let row = workers.lines().find(|line| line.split_whitespace().next() == Some(worker));
        row.and_then(|row| row.split_whitespace().nth(1))
    };
    assert_eq!(state("webhooks"), Some("working"), "{workers}");
    assert!(state("lifecycle").is_some() && state("upload-expiry").is_some(), "{workers}");
    assert!(workers.contains("webhook audit, bucket photos: 127.0.0.1") && !workers.contains("password"), "{workers}");
    let status_output = status(&["--data", data]);
    assert!(
        status_output.contains("3 events queued") && status_output.contains("failing for bucket photos"),
        "{status_output}"
    );
    assert!(!status_output.contains("password") && !running.log().contains("password"));

    let event_list = ok(&["webhook", "events", "audit", "photos", "--data", data]);
    assert!(event_list.contains(r#"s3:ObjectCreated:Put  "a\u{1b}b""#), "{event_list}");
    let events = run_json(&["webhook", "events", "audit", "photos", "--json", "--data", data]);
    let drop = ["webhook", "drop", "audit", "photos", "--data", data];
    let drop_one = [&drop[..], &["--event", events[0]["id"].as_str().unwrap()]].concat();
    assert!(fails(2, &drop).contains("--all"));
    assert!(ok(&drop_one).contains("dropped 1 event"));
    assert!(fails(1, &drop_one).contains("is not queued"));
    assert_eq!(run_json(&[&drop[..], &["--all", "--json"]].concat()), json!({ "dropped": 2 }));
    let queues = run_json(&["webhook", "list", "--json", "--data", data]);
    assert_eq!(queues, json!([{ "name": "audit", "buckets": [] }]));
    let error = fails(1, &["webhook", "events", "typo", "photos", "--data", data]);
    assert!(error.contains("no webhook named \"typo\""), "{error}");
}

/// Uploads an object with a signed form over HTTP/2, and returns the response.
fn post_form(home: &Path, key: &Value) -> String {
    let endpoints = fs::read_to_string(home.join("endpoints.txt")).unwrap();
    let url = format!("{}/photos", endpoints.trim());
    let policy =
        json!({ "expiration": "2096-01-01T00:00:00Z", "conditions": [{ "bucket": "photos" }, { "key": "a" }] });
    let policy = base64_simd::STANDARD.encode_to_string(policy.to_string());
    let signature = sign_version_2(key["secret"].as_str().unwrap(), &policy);
    let mut curl = Command::new("curl");
    curl.args(["-qsi", "--noproxy", "*", "--http2-prior-knowledge", &url]);
    for (name, value) in [
        ("key", "a"),
        ("AWSAccessKeyId", key["id"].as_str().unwrap()),
        ("policy", &policy),
        ("signature", &signature),
        ("file", "body"),
    ] {
        curl.args(["--form-string", &format!("{name}={value}")]);
    }
    let response = String::from_utf8(curl.output().unwrap().stdout).unwrap();
    assert!(response.contains(&format!("location: {url}/a\r\n")), "{response}");
    response
}

#[test]
fn event_names_the_request_that_caused_it() {
    assert_event_names_its_request(|home, key| put(home, key, "/photos/a", "body"));
    assert_event_names_its_request(post_form);
}

fn assert_event_names_its_request(upload: fn(&Path, &Value) -> String) {
    let home = tempfile::tempdir().unwrap();
    let data = text(home.path());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let webhook = format!("audit=http://{}/", listener.local_addr().unwrap());
    let mut running = start_dev(home.path(), &["--admin", "off", "--webhook", &webhook]);
    let key = run_json(&["key", "create", "app", "--json", "--data", data]);
    ok(&["bucket", "create", "photos", "--owner", "app", "--data", data]);
    put(home.path(), &key, "/photos?notification", RULES);
    let response = upload(home.path(), &key);

    let mut connection = None;
    running.wait_until("the node connects to the webhook", || {
        connection = listener.accept().ok();
        connection.is_some()
    });
    let (stream, _) = connection.unwrap();
    stream.set_nonblocking(false).unwrap();
    let mut reader = BufReader::new(stream);
    // An empty line ends the headers.
    assert!(reader.by_ref().lines().any(|line| line.unwrap().is_empty()));
    let mut messages = serde_json::Deserializer::from_reader(reader).into_iter::<Value>();
    let message = messages.next().unwrap().unwrap();

    let record = &message["Records"][0];
    assert_eq!(record["userIdentity"]["principalId"], key["id"], "{message}");
    assert_eq!(record["requestParameters"]["sourceIPAddress"], "127.0.0.1");
    let request_id = record["responseElements"]["x-amz-request-id"].as_str().unwrap();
    let header = format!("x-amz-request-id: {request_id}\r\n");
    assert!(response.to_lowercase().contains(&header.to_lowercase()), "{response}");
}
