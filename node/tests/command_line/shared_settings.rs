//! New nodes inherit the settings that nodes share, and the status names the remaining differences.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::access::client::{Caller, Endpoint};
use super::machines::invitation;
use super::support::{Process, free_ports, json as run_json, ok, spawn, text, trellis};

const PASSWORD: &str = "hunter2";

/// The files and addresses of a node.
struct Machine {
    root: tempfile::TempDir,
    port: u16,
}

impl Machine {
    fn new() -> Machine {
        let root = tempfile::tempdir().unwrap();
        let port = free_ports(3);
        Machine { root, port }
    }

    /// The first node of a cluster that encrypts by default and has a webhook.
    fn first(webhook_port: u16) -> (Machine, Process) {
        let machine = Machine::new();
        let up = "up --machines 1 --zone home --partitions 4";
        let variables = [
            ("TRELLIS_ACCESS_KEY_ID", "app"),
            ("TRELLIS_SECRET_ACCESS_KEY", "secret-of-the-app"),
            ("TRELLIS_BUCKETS", "files"),
            ("TRELLIS_ENCRYPTION_DEFAULT", "AES256"),
            ("TRELLIS_WEBHOOK_NAME", "app"),
            ("TRELLIS_WEBHOOK_URL", &format!("http://app:{PASSWORD}@127.0.0.1:{webhook_port}/")),
        ];
        let node = machine.set_up(up, &variables);
        (machine, node)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// The address for S3 (0), peers (1) or the admin API (2).
    fn address(&self, index: u16) -> String {
        format!("127.0.0.1:{}", self.port + index)
    }

    fn endpoint(&self, index: u16) -> Endpoint {
        Endpoint::new(&format!("http://{}", self.address(index)))
    }

    /// Runs `trellis up` or `trellis join` until its node serves.
    fn set_up(&self, command: &str, variables: &[(&str, &str)]) -> Process {
        let mut command = trellis(&command.split(' ').collect::<Vec<_>>());
        command.args(["--data", text(&self.path("data")), "--capacity", "1GB", "--foreground"]);
        command.args(["--s3", &self.address(0), "--links", &self.address(1), "--admin", &self.address(2)]);
        let mut node = Process::spawn(command.envs(variables.iter().copied()), &self.path("log"));
        node.wait_until("the command has finished", || self.log().contains("Ctrl-C"));
        node
    }

    fn serve(&self) -> Process {
        let mut node = spawn(&["server", "--config", text(&self.path("trellis.toml"))], &self.path("log"));
        node.wait_until_healthy(&format!("http://{}", self.address(0)));
        node
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap()
    }

    fn run(&self, command: &[&str]) -> String {
        ok(&[command, &["--data", text(&self.path("data"))]].concat())
    }

    fn differences(&self) -> Vec<String> {
        let status = run_json(&["status", "--json", "--data", text(&self.path("data"))]);
        let warnings = status["warnings"].as_array().unwrap().iter().filter_map(Value::as_str);
        warnings.filter(|text| text.starts_with("the setting")).map(str::to_owned).collect()
    }
}

fn app() -> Caller {
    Caller::of_key(&json!({ "id": "app", "secret": "secret-of-the-app" }))
}

#[test]
fn replacement_encrypts_and_sends_events_and_remembers_the_old_listen_addresses() {
    let webhook = TcpListener::bind("127.0.0.1:0").unwrap();
    let (old, old_node) = Machine::first(webhook.local_addr().unwrap().port());
    let rules = "<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::app:webhook</Queue>\
                 <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";
    assert_eq!(old.endpoint(0).send(&app(), "PUT /files?notification", rules).status, 200);

    // The options that `set_up` appends override the listen address, as they would in a command from the console.
    let new = Machine::new();
    let line = old.run(&["invite"]);
    let join = format!("join {} --replace home --yes --s3 {}", invitation(&line), old.address(0));
    let node = new.set_up(&join, &[]);
    assert!(new.log().contains("inherits the cluster's settings for encryption.default, webhook"), "{}", new.log());
    assert!(old.log().contains("action=\"join by invitation\""), "{}", old.log());
    new.run(&["wait", "--timeout", "10m"]);
    assert_eq!([old.differences(), new.differences()].concat(), [""; 0]);
    old_node.kill();
    assert!(node.stop_by(Signal::TERM).success());

    let mut node = new.serve();
    let put = new.endpoint(0).send(&app(), "PUT /files/payroll", "plain text");
    assert_eq!(put.header("x-amz-server-side-encryption"), Some("AES256"), "{}", put.body);
    webhook.set_nonblocking(true).unwrap();
    let mut connection = None;
    node.wait_until("the webhook is called", || {
        connection = webhook.accept().ok();
        connection.is_some()
    });
    let mut stream = connection.unwrap().0;
    let mut request = Vec::new();
    while !request.ends_with(b"payroll") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        request.extend(byte);
    }
    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
    assert!(String::from_utf8_lossy(&request).contains("Basic YXBwOmh1bnRlcjI="));

    new.run(&["key", "allow", "app", "--operator"]);
    let nodes: Vec<Value> = serde_json::from_str(&new.endpoint(2).send(&app(), "GET /v1/listeners", "").body).unwrap();
    let peer = nodes.iter().find(|node| node["is_this_node"] == false).unwrap();
    let expected = json!({ "s3": old.address(0), "links": old.address(1), "admin": old.address(2) });
    assert_eq!(peer["addresses"], expected);
}

#[test]
fn differences_are_reported_on_all_nodes_without_secrets_until_they_are_corrected() {
    let (first, mut first_node) = Machine::first(free_ports(1));
    let second = Machine::new();
    let line = first.run(&["invite", "--machines", "2"]);
    let variables = [
        ("TRELLIS_ENCRYPTION_DEFAULT", "none"),
        ("TRELLIS_WEBHOOK_NAME", "app"),
        ("TRELLIS_WEBHOOK_URL", &format!("http://127.0.0.1:{}/{PASSWORD}", free_ports(1))),
    ];
    let node = second.set_up(&format!("join {} --zone office", invitation(&line)), &variables);
    let expected = r#"encryption.default differs between nodes: "AES256" on the inviting node; "none" on this node"#;
    assert!(second.log().contains(expected), "{}", second.log());
    for machine in [&first, &second] {
        first_node.wait_until("the status names both settings", || machine.differences().len() == 2);
        let warnings = machine.differences();
        assert!(warnings[0].contains("\"AES256\" on node home"), "{warnings:?}");
        assert!(warnings[1].contains("webhook.url of app differs"), "{warnings:?}");
        assert!(!format!("{warnings:?}{}", machine.log()).contains(PASSWORD));
    }

    // Without the variables, the inherited encryption applies, but the node has no webhook.
    assert!(node.stop_by(Signal::TERM).success());
    let _node = second.serve();
    first_node.wait_until(
        "only the webhook differs",
        || matches!(&first.differences()[..], [warning] if warning.contains("webhook.name differs")),
    );
}

#[test]
fn discovery_writes_the_layout_and_the_settings_to_the_configuration() {
    let (first, _first_node) = Machine::first(free_ports(1));
    let new = Machine::new();
    let secret = first.path("cluster.secret");
    let config = new.path("trellis.toml");
    let own = format!(
        "data_dir = \"data\"\ncluster_secret_file = {secret:?}\ns3.listen = {:?}\nlinks.listen = {:?}\nadmin.listen = \"off\"\n",
        new.address(0),
        new.address(1)
    );
    fs::write(&config, own).unwrap();
    let peer = first.address(1);
    let address = new.address(1);
    let options = [
        ["--config", text(&config)],
        ["--cluster-secret-file", text(&secret)],
        ["--peers", &peer],
        ["--address", &address],
        ["--links", &address],
        ["--zone", "office"],
    ];
    // The second run finds the saved result, and must not define a table twice.
    for _ in 0..2 {
        new.run(&[&["discover"], options.as_flattened()].concat());
    }
    let _node = new.serve();
    let put = new.endpoint(0).send(&app(), "PUT /files/payroll", "plain text");
    assert_eq!(put.header("x-amz-server-side-encryption"), Some("AES256"), "{}", put.body);
    assert!(new.run(&["webhook", "list"]).contains("app"));
}
