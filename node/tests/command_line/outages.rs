//! Probes and the status during warnings, and during outages that leave some requests working.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;
use trellis_admin::{Client, CompleteRun, NewRun, routes};

use super::access::client::{Caller, Endpoint};
use super::generated::Servers;
use super::support::{Process, fails, get, json, status};

pub(super) fn probes(endpoint: &str) -> [Option<u16>; 2] {
    ["/health/ready", "/health/serving"].map(|path| get(endpoint, path).map(|(status, _)| status))
}

fn first_problem<'a>(status: &'a Value, field: &str) -> &'a str {
    status["overall"]["problems"][0][field].as_str().unwrap_or_default()
}

#[test]
fn cluster_without_a_write_quorum_is_unavailable_but_keeps_serving_reads() {
    let servers = Servers::generate(3, 6);
    let mut nodes: Vec<Process> = (1..=3).map(|number| servers.spawn(number)).collect();
    // The first start of a node needs free space.
    for (node, endpoint) in nodes.iter_mut().zip(&servers.endpoints) {
        node.wait_until_healthy(endpoint);
    }
    nodes.remove(1).kill();
    let config = fs::read_to_string(servers.config(2)).unwrap();
    let full_disk = format!("{config}\n[storage]\nmin_free_bytes = {}\n", 1_u64 << 50);
    fs::write(servers.config(2), full_disk).unwrap();
    nodes.insert(1, servers.spawn(2));
    nodes[0].wait_until("the full disk is reported", || {
        probes(&servers.endpoints[0]) == [Some(200); 2] && first_problem(&servers.status(1), "kind") == "disk-full"
    });
    assert_eq!(servers.status(1)["overall"]["state"], "degraded");

    nodes.remove(2).kill();
    nodes[0].wait_until("the failed uploads are reported", || {
        first_problem(&servers.status(1), "summary").starts_with("uploads fail: 256 of 256 partitions")
    });
    let status = servers.status(1);
    assert_eq!(status["overall"]["state"], "unavailable");
    assert_eq!(status["serving"], true);
    assert_eq!(probes(&servers.endpoints[0]), [Some(200); 2]);
}

/// With one replica of each partition on two nodes, exactly one of them stores the buckets and access keys.
#[test]
fn node_keeps_serving_unless_the_partition_of_buckets_and_keys_is_unavailable() {
    let servers = Servers::generate(2, 4);
    let endpoint = |index: u16| servers.endpoints[usize::from(index)].as_str();
    let config = |index: u16| servers.config(index + 1);
    for path in [config(0), config(1)] {
        let original = fs::read_to_string(&path).unwrap();
        fs::write(path, original.replace("replication_factor = 2", "replication_factor = 1")).unwrap();
    }
    let start = |index: u16| servers.spawn(index + 1);
    let mut nodes = vec![start(0), start(1)];
    nodes[0].wait_until_healthy(endpoint(0));
    let owner = Caller::of_key(&json(&["key", "create", "owner", "--json", "--config", &config(0)]));

    let mut serving_nodes = 0;
    for (survivor, victim) in [(0, 1), (1, 0)] {
        nodes[0].wait_until_healthy(endpoint(survivor));
        nodes[1].wait_until_healthy(endpoint(victim));
        nodes.remove(1).kill();
        nodes[0].wait_until("the outage is detected", || probes(endpoint(survivor))[0] == Some(503));
        let status = servers.status(survivor + 1);
        let summary = first_problem(&status, "summary");
        let action = first_problem(&status, "action");
        if probes(endpoint(survivor))[1] == Some(200) {
            serving_nodes += 1;
            assert!(summary.contains("only the objects in those partitions"), "{summary}");
            assert_eq!(Endpoint::new(endpoint(survivor)).send(&owner, "GET /", "").status, 200);
        } else {
            assert!(
                summary.contains("all buckets and access keys has no quorum, so reads and writes fail"),
                "{summary}"
            );
            assert!(action.contains(&format!("zone-{}", victim + 1)), "{action}");
            assert_eq!(status["serving"], false);
        }
        nodes.insert(0, start(victim));
    }
    assert_eq!(serving_nodes, 1);
}

/// The sorted codes of the problems that a node reports.
fn codes(servers: &Servers, number: u16) -> Vec<String> {
    let status = servers.status(number);
    let problems = status["overall"]["problems"].as_array().unwrap().iter();
    let mut codes = Vec::from_iter(problems.map(|problem| problem["code"].as_str().unwrap().to_owned()));
    codes.sort();
    codes
}

fn await_strict_probe(node: &mut Process, endpoint: &str, code: u16, state: &str) {
    let expected = Some((code, format!("{{\"state\":\"{state}\"}}")));
    node.wait_until("the strict probe reports only the verdict", || {
        get(endpoint, "/health/strict").map(|(code, body)| (code, body.trim().to_owned())) == expected
    });
}

/// Starts nodes with few partitions. The first one offers `capacity_bytes`.
fn start_small(count: u16, capacity_bytes: &str) -> (Servers, Vec<Process>) {
    let servers = Servers::generate(count, 2 * count);
    for path in (1..=count).map(|number| servers.config(number)) {
        let config =
            fs::read_to_string(&path).unwrap().replace("\nreplication_factor", "\npartitions = 16\nreplication_factor");
        fs::write(path, config.replacen("1_000_000_000_000", capacity_bytes, 1)).unwrap();
    }
    let mut nodes = Vec::from_iter((1..=count).map(|number| servers.spawn(number)));
    for (node, endpoint) in nodes.iter_mut().zip(&servers.endpoints) {
        node.wait_until_healthy(endpoint);
    }
    (servers, nodes)
}

#[test]
fn dead_node_fails_only_the_strict_probe_and_lowers_the_stated_tolerance() {
    let (servers, mut nodes) = start_small(3, "1_000_000_000_000");
    let tolerated = || servers.status(1)["protection"]["tolerance"]["without_stopping"]["nodes"].clone();
    nodes[0].wait_until("one failure is tolerated", || tolerated() == 1);
    await_strict_probe(&mut nodes[0], &servers.endpoints[0], 200, "healthy");
    nodes.remove(2).kill();
    await_strict_probe(&mut nodes[0], &servers.endpoints[0], 503, "degraded");
    assert_eq!(probes(&servers.endpoints[0]), [Some(200); 2]);
    assert_eq!(tolerated(), 0);
    nodes[0].wait_until("the duration of the absence is shown", || {
        let lines = status_on_terminal(&servers.config(1), "");
        lines.iter().any(|line| line.contains("is unreachable (no response for "))
    });
}

fn status_on_terminal(config: &str, options: &str) -> Vec<String> {
    on_terminal(0, &format!("status --config '{config}' {options}"))
}

/// The lines that a command prints on a terminal, which `script` provides. With 0 columns, its width is unknown.
fn on_terminal(columns: u16, arguments: &str) -> Vec<String> {
    let binary = env!("CARGO_BIN_EXE_trellis");
    let command = format!("stty cols {columns}; NO_COLOR=1 '{binary}' {arguments}");
    let mut script = Command::new("script");
    let output = script.args(["-qc", &command, "/dev/null"]).stdin(Stdio::null()).output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    text.lines().map(str::to_owned).collect()
}

#[test]
fn status_on_a_terminal_is_short_and_names_the_cause_of_an_outage_once() {
    let (servers, mut nodes) = start_small(3, "1_000_000_000_000");
    let config = servers.config(1);
    servers.run_on(1, &["wait"]);
    let lines = status_on_terminal(&config, "");
    assert_eq!(lines[0], "health   healthy");
    assert!(lines[1].starts_with("failures Keeps serving") && lines.len() <= 10, "{lines:#?}");
    let full = status_on_terminal(&config, "--full").join("\n");
    for text in [full, status(&["--config", &config])] {
        assert!(text.contains("\nstorage ") && text.contains("DISCONNECTS"), "{text}");
    }

    nodes.split_off(1).into_iter().for_each(Process::kill);
    nodes[0].wait_until("the outage is detected", || {
        codes(&servers, 1) == ["no-quorum", "node-unreachable", "node-unreachable"]
    });
    let lines = status_on_terminal(&config, "");
    let advice = lines.iter().filter(|line| line.contains("own network connection first"));
    assert_eq!(advice.count(), 1, "{lines:#?}");
    assert!(lines.iter().all(|line| line.len() < 200), "{lines:#?}");
    let text = status(&["--config", &config]);
    assert!(!text.contains("layout force") && !text.contains("layout remove"), "{text}");
}

#[test]
fn messages_and_help_are_wrapped_on_a_terminal_but_documents_are_not() {
    for arguments in ["status --help", "bucket", "wait --timeout never", "status --data /nonexistent"] {
        let lines = on_terminal(60, arguments);
        // Examples and exit codes are indented, and are not wrapped.
        let is_literal = |line: &str| {
            let text = line.strip_prefix("  ").unwrap_or_default();
            text.starts_with("trellis ") || text.starts_with(|first: char| first.is_ascii_digit())
        };
        let fits = |line: &String| line.len() <= 60 || is_literal(line);
        assert!(lines.iter().all(fits), "{lines:#?}");
        assert!(lines.len() > on_terminal(0, arguments).len(), "{lines:#?}");
    }
    assert_eq!(on_terminal(60, "completions fish"), on_terminal(0, "completions fish"));
}

#[test]
fn old_backup_and_exceeded_capacity_are_warnings_on_every_node() {
    let (servers, mut nodes) = start_small(2, "17_000_000");
    let text = status(&["--config", &servers.config(1)]);
    assert!(text.contains("stop when either fails"), "{text}");
    let owner = Caller::of_key(&json(&["key", "create", "owner", "--json", "--config", &servers.config(1)]));
    for (request, body) in [
        ("PUT /photos", String::new()),
        ("PUT /photos/cat", ('a'..='q').map(|letter| letter.to_string().repeat(1 << 20)).collect()),
    ] {
        assert_eq!(Endpoint::new(&servers.endpoints[0]).send(&owner, request, &body).status, 200);
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut client = Client::connect(&servers.path("node-1")).await.unwrap();
        let backup = "offsite";
        client.call(routes::StartBackup { backup }, &NewRun::default()).await.unwrap();
        client.call(routes::CompleteBackup { backup }, &CompleteRun { started_ms: 1 }).await.unwrap();
    });
    servers.run_on(1, &["repair", "compare", "--wait"]);
    for number in [1, 2] {
        nodes[0].wait_until("both warnings appear", || codes(&servers, number) == ["backup-old", "capacity-exceeded"]);
    }
    fails(3, &["status", "--config", &servers.config(2)]);
    await_strict_probe(&mut nodes[1], &servers.endpoints[1], 503, "degraded");
    assert_eq!(probes(&servers.endpoints[1]), [Some(200); 2]);
    servers.run_on(2, &["wait", "--timeout", "120s"]);
    servers.run_on(1, &["backup", "forget", "offsite"]);
    nodes[0].wait_until("the backup is forgotten", || codes(&servers, 2) == ["capacity-exceeded"]);
}
