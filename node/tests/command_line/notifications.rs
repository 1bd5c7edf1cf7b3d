//! `trellis notify`: the problems of real nodes reach receivers on the loopback interface.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use serde_json::Value;
use trellis_locks::Mutex;

use super::access::client::{Caller, Endpoint};
use super::generated::Servers;
use super::support::{Process, fails, get, json, text, trellis};
use super::webhooks::start_with_full_queue;

const SECRET: &str = "s3cr3t";

/// An HTTP server that records its requests.
struct Receiver {
    url: String,
    state: Arc<Mutex<ReceiverState>>,
}

#[derive(Default)]
struct ReceiverState {
    /// The status and the body of responses. Without them, requests hang.
    response: Option<(u16, &'static str)>,
    /// The request line and the body of each request that got status 200.
    accepted: Vec<(String, String)>,
    hanging: Vec<TcpStream>,
}

impl Receiver {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let receiver = Receiver {
            url: format!("http://user:{SECRET}@{}/{SECRET}?up", listener.local_addr().unwrap()),
            state: Arc::default(),
        };
        receiver.respond(Some((200, "OK")));
        let state = receiver.state.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                state.lock().serve(stream.unwrap());
            }
        });
        receiver
    }

    /// Starts a receiver, and adds it with these arguments of `trellis notify add` and the URL on standard input.
    fn add(servers: &Servers, arguments: &str) -> Self {
        let receiver = Receiver::start();
        let file = servers.path("url");
        fs::write(&file, format!("\u{feff}\r\n{} \r\n", receiver.url)).unwrap();
        let mut command = trellis(&["notify", "add", "--config", &servers.config(1)]);
        let output = command.args(arguments.split(' ')).stdin(File::open(file).unwrap()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(!receiver.accepted().is_empty(), "no test was sent");
        receiver
    }

    fn respond(&self, response: Option<(u16, &'static str)>) {
        self.state.lock().response = response;
    }

    fn accepted(&self) -> Vec<(String, String)> {
        self.state.lock().accepted.clone()
    }

    /// A field of the problems that all JSON messages have listed as `started` or `ended`.
    fn reported(&self, list: &str, field: &str) -> Vec<String> {
        let problems = self.accepted().into_iter().flat_map(|(_, body)| {
            let message: Value = serde_json::from_str(&body).unwrap();
            message[list].as_array().unwrap().clone()
        });
        problems.map(|problem| problem[field].as_str().unwrap_or_default().to_owned()).collect()
    }

    fn count(&self, list: &str, code: &str) -> usize {
        self.reported(list, "code").iter().filter(|other| *other == code).count()
    }

    fn wait_for(&self, node: &mut Process, list: &str, code: &str) {
        node.wait_until(&format!("{code} has {list}"), || self.count(list, code) > 0);
    }
}

impl ReceiverState {
    /// Returns `None` if the sender was killed during the request.
    fn serve(&mut self, mut stream: TcpStream) -> Option<()> {
        let mut reader = BufReader::new(&stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).ok()?;
        let Some((status, content)) = self.response else {
            self.hanging.push(stream);
            return Some(());
        };
        if status == 200 {
            self.accepted.push((head.first()?.clone(), String::from_utf8(body).unwrap()));
        }
        write!(stream, "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{content}").ok()
    }
}

fn record_old_backup(servers: &Servers, number: u16) {
    for (step, body) in [("start", ""), ("complete", r#"{"started_ms": 1735689600000}"#)] {
        let mut socket = UnixStream::connect(servers.path(&format!("node-{number}/admin.sock"))).unwrap();
        let headers = format!("host: node\r\nconnection: close\r\ncontent-length: {}", body.len());
        write!(socket, "POST /v1/backups/offsite/{step} HTTP/1.1\r\n{headers}\r\n\r\n{body}").unwrap();
        let response = std::io::read_to_string(socket).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
}

fn saved_state(servers: &Servers, number: u16) -> String {
    fs::read_to_string(servers.path(&format!("node-{number}/notifications.json"))).unwrap_or_default()
}

#[test]
fn dead_sender_and_lost_quorum_are_reported_but_a_quick_restart_is_not() {
    let servers = Servers::generate(3, 6);
    // The node with the lowest ID is the first sender.
    let mut numbers = [1, 2, 3];
    numbers.sort_by_cached_key(|number| servers.id(*number));
    let [first, mut second, third] = numbers.map(|number| servers.start(number));
    second.wait_until("the cluster is healthy", || {
        (1..=3).all(|number| servers.status(number)["overall"]["state"] == "healthy")
    });
    let receiver = Receiver::add(&servers, "json --after 10s");

    third.kill();
    second.wait_until("the outage is noticed", || servers.connected(numbers[1]) == 1);
    let third = servers.spawn(numbers[2]);
    // The backup's problem starts later, so any message about the restart would arrive no later.
    record_old_backup(&servers, numbers[1]);
    receiver.wait_for(&mut second, "started", "backup-old");
    assert_eq!(receiver.reported("started", "code"), ["backup-old"]);

    second.wait_until("the record has spread", || saved_state(&servers, numbers[1]).contains("backup-old"));
    first.kill();
    servers.run_on(numbers[1], &["backup", "forget", "offsite"]);
    receiver.wait_for(&mut second, "started", "node-unreachable");
    receiver.wait_for(&mut second, "ended", "backup-old");
    assert_eq!(receiver.reported("started", "code"), ["backup-old", "node-unreachable"]);

    second.wait_until("the record is saved", || saved_state(&servers, numbers[1]).contains("node-unreachable"));
    third.kill();
    second.kill();
    let mut second = servers.spawn(numbers[1]);
    second.wait_until("the second outage is reported", || receiver.count("started", "node-unreachable") > 1);
    assert_eq!(receiver.count("started", "node-unreachable"), 2);
    assert!(receiver.reported("started", "severity").contains(&"critical".to_owned()));
}

#[test]
fn disk_problems_arrive_once_while_other_receivers_hang_or_fail() {
    let servers = Servers::generate(1, 2);
    let mut config = File::options().append(true).open(servers.config(1)).unwrap();
    for disk in ["a", "b"].map(|name| servers.path(name)) {
        fs::create_dir(&disk).unwrap();
        writeln!(config, "[[block_dir]]\npath = {:?}\ncapacity = \"1TB\"", text(&disk)).unwrap();
    }
    let mut node = servers.spawn(1);
    node.wait_until_healthy(&servers.endpoints[0]);
    let [hanging, failing, receiver] =
        ["ntfy", "slack", "json"].map(|kind| Receiver::add(&servers, &format!("{kind} --after 2s")));
    hanging.respond(None);
    failing.respond(Some((500, SECRET)));

    fs::rename(servers.path("b"), servers.path("unplugged")).unwrap();
    receiver.wait_for(&mut node, "started", "disk-failed");
    node.wait_until("a delivery hangs", || !hanging.state.lock().hanging.is_empty());
    let owner = Caller::of_key(&json(&["key", "create", "owner", "--json", "--config", &servers.config(1)]));
    for request in ["PUT /photos", "PUT /photos/cat", "GET /photos/cat"] {
        assert_eq!(Endpoint::new(&servers.endpoints[0]).send(&owner, request, "").status, 200);
    }
    assert!(!node.log().contains("no response within"), "the first delivery still hangs");

    receiver.wait_for(&mut node, "started", "notification-failing");
    let list = servers.run_on(1, &["notify", "list"]);
    assert!(list.contains("the server returned 500"), "{list}");
    let outputs = [list, servers.status(1).to_string(), saved_state(&servers, 1), node.log()];
    assert_eq!(outputs.iter().find(|output| output.contains(SECRET)), None);
    failing.respond(Some((200, "ok")));
    receiver.wait_for(&mut node, "ended", "notification-failing");
    assert!(failing.accepted()[1].1.contains(text(&servers.path("b"))));

    node.kill();
    fs::rename(servers.path("unplugged"), servers.path("b")).unwrap();
    let free_bytes = || {
        let space = rustix::fs::statvfs(servers.home.path()).unwrap();
        space.f_bavail * space.f_frsize
    };
    let original = fs::read_to_string(servers.config(1)).unwrap();
    // The reserve leaves 512 MiB. It is set again if other processes change the free space of the disk.
    let mut node = loop {
        let free = free_bytes();
        let is_reported = || receiver.count("started", "disk-filling") > 0;
        let storage = format!("[storage]\nmin_free_bytes = {}\n", free - (512 << 20));
        fs::write(servers.config(1), format!("{original}{storage}")).unwrap();
        let mut node = servers.spawn(1);
        node.wait_until("the filling disk is reported", || is_reported() || free_bytes().abs_diff(free) > 256 << 20);
        if is_reported() {
            break node;
        }
        node.kill();
    };
    receiver.wait_for(&mut node, "ended", "disk-failed");
    record_old_backup(&servers, 1);
    receiver.wait_for(&mut node, "started", "backup-old");
    let mut problems = receiver.reported("started", "id");
    problems.retain(|id| id.starts_with("disk-"));
    problems.sort();
    assert!(problems.windows(2).all(|pair| pair[0] != pair[1]), "{problems:?}");
}

#[test]
fn events_that_one_node_has_lost_are_a_problem_on_all_nodes() {
    let servers = Servers::generate(2, 4);
    let [mut first, _second] = start_with_full_queue(&servers);
    let receiver = Receiver::add(&servers, "json --after 1s");
    receiver.wait_for(&mut first, "started", "events-lost");
    let id = format!("events-lost/{:.16}/audit", servers.id(2));
    assert!(receiver.reported("started", "id").contains(&id));
    first.wait_until("the status of the other node has the problem", || {
        servers.status(1)["overall"].to_string().contains("events-lost")
    });
    first.wait_until("its strict probe fails", || {
        get(&servers.endpoints[0], "/health/strict").is_some_and(|(code, _)| code == 503)
    });
}

#[test]
fn heartbeat_is_added_only_after_a_successful_test_and_can_be_removed() {
    let servers = Servers::generate(1, 2);
    let mut node = servers.spawn(1);
    let config = servers.config(1);
    node.wait_until_healthy(&servers.endpoints[0]);
    let rejects = |arguments: &[&str], expected: &str| {
        let error = fails(1, &[&["notify"], arguments, &["--config", &config]].concat());
        assert!(error.contains(expected) && !error.contains(SECRET), "{error}");
    };
    let unknown = Receiver::start();
    unknown.respond(Some((200, "OK (not found)")));
    rejects(&["add", "heartbeat", &unknown.url], "does not know this check");
    rejects(&["add", "heartbeat", &unknown.url, "--after", "1m"], "has no delay");
    rejects(&["add", "json", &unknown.url, "--after", "2d"], "1 second to 1 day");
    rejects(&["add", "json", SECRET], "invalid URL");

    let monitor = Receiver::add(&servers, "heartbeat");
    node.wait_until("a heartbeat follows the test", || monitor.accepted().len() > 1);
    assert_eq!(monitor.accepted()[1].0, format!("GET /{SECRET}?up HTTP/1.1"));
    rejects(&["add", "heartbeat", &monitor.url], "already exists");
    let export = servers.run_on(1, &["export"]);
    assert!(export.contains("destination heartbeat is omitted"), "{export}");
    servers.run_on(1, &["notify", "test", "heartbeat"]);
    assert!(monitor.accepted().len() > 2);
    let expected = serde_json::json!([{ "name": "heartbeat", "kind": "heartbeat", "after_s": null, "failure": null }]);
    assert_eq!(json(&["notify", "list", "--json", "--config", &config]), expected);

    servers.run_on(1, &["notify", "remove", "heartbeat"]);
    rejects(&["test", "heartbeat"], "no destination has this name");
    node.wait_until("the local copy is removed", || saved_state(&servers, 1) == "[]");
    node.wait_for_log("DELETE /v1/notifications/heartbeat");
    assert!(!node.log().contains(SECRET));
}
