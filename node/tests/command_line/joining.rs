//! A new node without a role finds a running cluster through one address, and is found again after its own address
//! changes.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;

use super::generated::{Servers, generate};
use super::support::{Process, fails, free_ports, json, ok, spawn, status, text, trellis};

impl Servers {
    /// Generates two servers, and initialises the data directory of a third.
    fn pair() -> Self {
        let pair = Servers::generate(2, 8);
        ok(&["node", "init", "--data", text(&pair.path("node-3"))]);
        pair
    }

    /// Writes the configuration of the third node with the peer port `peer_port`. Only its address for the first node
    /// is correct.
    fn write_third(&self, peer_port: u16) {
        let first_s3_port = self.ports;
        let second_peer_port = self.ports + 3;
        let config = fs::read_to_string(self.path("node-1.toml")).unwrap();
        let wrong_address = format!("address = \"127.0.0.1:{}\"", self.ports + 7);
        let config = config
            .replace("\"node-1\"", "\"node-3\"")
            .replace(
                &format!("listen = \"127.0.0.1:{first_s3_port}\""),
                &format!("listen = \"127.0.0.1:{}\"", first_s3_port + 4),
            )
            .replace(
                &format!("listen = \"127.0.0.1:{}\"", first_s3_port + 2),
                &format!("listen = \"127.0.0.1:{peer_port}\""),
            )
            .replace(&format!("address = \"127.0.0.1:{second_peer_port}\""), &wrong_address);
        assert!(config.contains(&wrong_address), "{config}");
        fs::write(self.path("node-3.toml"), config).unwrap();
    }

    /// The address at which node `number` is connected to node `to`, if it is.
    fn connected_at(&self, number: u16, to: u16) -> Option<String> {
        let nodes = json(&["node", "list", "--json", "--config", &self.config(number)]);
        let id = self.id(to);
        let entry = nodes.as_array().unwrap().iter().find(|node| node["id"] == id.as_str())?;
        let is_connected = entry["state"] == "connected";
        is_connected.then(|| entry["address"].as_str().unwrap().to_owned())
    }

    fn wait_until_third_is_connected(&self, node: &mut Process, port: u16) {
        let address = Some(format!("127.0.0.1:{port}"));
        node.wait_until("all are connected to all", || {
            [1, 2]
                .iter()
                .all(|observer| self.connected_at(*observer, 3) == address && self.connected_at(3, *observer).is_some())
        });
    }
}

fn role(node: &Value) -> &str {
    node["role"].as_str().unwrap()
}

fn is_file(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.is_file())
}

#[test]
fn node_init_is_idempotent_and_rejects_a_directory_with_other_files() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| text(&home.path().join(name)).to_owned();
    let init = |name: &str| trellis(&["node", "init", "--data", &path(name)]).output().unwrap();
    let created = init("node");
    let repeated = init("node");
    assert!(created.status.success() && repeated.status.success(), "{created:?} {repeated:?}");
    assert_eq!(created.stdout, repeated.stdout, "the same id");
    assert_eq!(String::from_utf8_lossy(&created.stderr), "");
    let output = String::from_utf8_lossy(&repeated.stderr);
    assert!(output.contains("already contains a node"), "{output}");

    fs::create_dir(path("photos")).unwrap();
    fs::write(path("photos/summer.jpg"), "").unwrap();
    let error = fails(1, &["node", "init", "--data", &path("photos")]);
    assert!(error.contains("such as summer.jpg") && error.contains("empty"), "{error}");
    assert_eq!(fs::read_dir(path("photos")).unwrap().count(), 1, "nothing was changed");
}

#[test]
fn new_node_joins_through_one_address_and_is_found_after_it_moves() {
    let pair = Servers::pair();
    let first_port = pair.ports + 5;
    let second_port = pair.ports + 6;
    pair.write_third(first_port);
    let mut nodes = [1, 2, 3].map(|number| pair.start(number));
    pair.wait_until_third_is_connected(&mut nodes[2], first_port);
    let node_list = json(&["node", "list", "--json", "--config", &pair.config(2)]);
    let roles: Vec<&str> = node_list.as_array().unwrap().iter().map(role).collect();
    assert_eq!(roles, ["storage", "storage", "none"], "{node_list}");
    assert!(is_file(&pair.path("node-2/contacts.json")));
    let s3 = format!("http://127.0.0.1:{}", pair.ports + 4);
    nodes[2].wait_until_healthy(&s3);
    ok(&["key", "create", "by the third", "--config", &pair.config(3)]);

    let [mut first, second, third] = nodes;
    assert!(third.stop_by(Signal::TERM).success());
    pair.write_third(second_port);
    let mut third = pair.start(3);
    pair.wait_until_third_is_connected(&mut third, second_port);

    // No configuration names the third node, so a restarted node must have persisted its address.
    assert!(second.stop_by(Signal::TERM).success());
    let mut second = pair.start(2);
    pair.wait_until_third_is_connected(&mut second, second_port);
    first.wait_until_healthy(&format!("http://127.0.0.1:{}", pair.ports));
}

#[test]
fn node_connect_introduces_a_node_without_valid_addresses() {
    let pair = Servers::pair();
    let peer_port = pair.ports + 5;
    pair.write_third(peer_port);
    // The third node has no correct address of any peer.
    let config = fs::read_to_string(pair.path("node-3.toml")).unwrap();
    let new_config = config.replace(
        &format!("address = \"127.0.0.1:{}\"", pair.ports + 2),
        &format!("address = \"127.0.0.1:{}\"", pair.ports + 7),
    );
    fs::write(pair.path("node-3.toml"), new_config).unwrap();
    let mut nodes = [1, 2, 3].map(|number| pair.start(number));
    let connect_target = format!("{}@127.0.0.1:{peer_port}", pair.id(3));
    nodes[2].wait_until("it suggests `node connect`", || {
        let status = json(&["status", "--json", "--config", &pair.config(3)]);
        let reason = status["health"]["reason"].as_str().unwrap_or_default().to_owned();
        reason.contains(&format!("trellis node connect {}@HOST:PORT", pair.id(3)))
    });
    let (_, health_body) = super::support::health(&format!("http://127.0.0.1:{}", pair.ports + 4)).unwrap();
    assert!(health_body.contains("trellis node connect ID@HOST:PORT"), "{health_body}");
    let output = ok(&["node", "connect", &connect_target, "--config", &pair.config(1)]);
    assert!(output.contains("127.0.0.1"), "{output}");
    pair.wait_until_third_is_connected(&mut nodes[2], peer_port);
    for invalid in ["nobody@127.0.0.1:1", &connect_target.replace('@', " ")] {
        let error = fails(2, &["node", "connect", invalid, "--config", &pair.config(1)]);
        assert!(error.contains("ID@HOST:PORT"), "{error}");
    }
}

#[test]
fn node_with_a_different_secret_reports_the_mismatch_not_a_wrong_address() {
    let pair = Servers::pair();
    pair.write_third(pair.ports + 5);
    ok(&["config", "secret", text(&pair.path("other.secret"))]);
    let config = fs::read_to_string(pair.path("node-3.toml")).unwrap();
    let new_config = config.replace("\"cluster.secret\"", "\"other.secret\"");
    fs::write(pair.path("node-3.toml"), new_config).unwrap();
    let _first = pair.start(1);
    let mut third = pair.start(3);
    third.wait_until("it reports the different secret", || {
        let status = status(&["--config", &pair.config(3)]);
        let has_advice = status.contains("cluster secret differs; copy the file");
        has_advice && status.contains("`trellis status` shows why") && !status.contains("trellis node connect")
    });
}

/// A node that joins late finds only former members of the cluster in its initial layout, so an operator has to connect
/// it.
#[test]
fn cluster_outlives_all_its_initial_nodes() {
    let home = tempfile::tempdir().unwrap();
    let ports = free_ports(6);
    let path = |name: &str| text(&home.path().join(name)).to_owned();
    let endpoints = generate(home.path(), 1, ports);
    let first_config = fs::read_to_string(path("node-1.toml")).unwrap();
    let mut ids = vec![ok(&["node", "id", "--data", &path("node-1")])];
    for (node, offset) in [(2, 2), (3, 4)] {
        ids.push(ok(&["node", "init", "--data", &path(&format!("node-{node}"))]));
        let listen = |port_offset: u16| format!("listen = \"127.0.0.1:{}\"", ports + port_offset);
        let config = first_config
            .replace("\"node-1\"", &format!("\"node-{node}\""))
            .replace(&listen(0), &listen(offset))
            .replace(&listen(1), &listen(offset + 1));
        fs::write(path(&format!("node-{node}.toml")), config).unwrap();
    }
    let start = |node: u16| {
        let log = home.path().join(format!("node-{node}.log"));
        let mut running = spawn(&["server", "--config", &path(&format!("node-{node}.toml"))], &log);
        let socket = home.path().join(format!("node-{node}/admin.sock"));
        running.wait_until("the admin socket exists", || socket.exists());
        running
    };
    let run_on = |node: u16, arguments: &[&str]| ok(&[arguments, &["--data", &path(&format!("node-{node}"))]].concat());
    let layout = |node: u16| json(&["layout", "show", "--json", "--data", &path(&format!("node-{node}"))]);
    let id = |node: usize| ids[node - 1].trim().to_owned();

    let mut first = start(1);
    first.wait_until_healthy(&endpoints[0]);
    run_on(1, &["key", "create", "kept"]);
    let mut second = start(2);
    first.wait_until("the second is known", || run_on(1, &["node", "list"]).contains(&id(2)[..16]));
    let staged = run_on(1, &["node", "replace", &id(1)[..16], &id(2)[..16]]);
    assert!(
        staged.contains(&format!("remove node {}", &id(1)[..16])) && staged.contains("trellis layout preview"),
        "{staged}"
    );
    second.wait_until("the first sees the second", || {
        run_on(1, &["layout", "preview"]).contains("256 partition replicas")
    });
    first.wait_until("the second is connected", || !run_on(1, &["layout", "preview"]).contains("NOT CONNECTED"));
    run_on(1, &["layout", "apply", "--version", "2"]);
    let is_migrated = || layout(2)["version"] == 2 && layout(2)["state"] == "settled";
    second.wait_until("the second node is synced", || is_migrated() && layout(2)["shares_synced"] == 512);
    first.wait_until("the first knows it", || layout(1)["state"] == "settled");
    let has_advice = |text: &str| {
        let next = format!("trellis layout assign {}", &id(1)[..16]);
        text.contains("was removed from the layout") && text.contains(&next)
    };
    first.wait_until("its log contains the next step", || has_advice(&fs::read_to_string(path("node-1.log")).unwrap()));
    let status = status(&["--data", &path("node-1")]);
    assert!(has_advice(&status), "{status}");
    assert!(first.stop_by(Signal::TERM).success());
    second.wait_until_healthy(&format!("http://127.0.0.1:{}", ports + 2));
    assert!(run_on(2, &["key", "list"]).contains("kept"));

    let mut third = start(3);
    assert_eq!(layout(3)["version"], 1);
    run_on(2, &["node", "connect", &format!("{}@127.0.0.1:{}", id(3), ports + 5)]);
    third.wait_until("it receives the layout", || layout(3)["version"] == 2);
    third.wait_until_healthy(&format!("http://127.0.0.1:{}", ports + 4));
    assert!(run_on(3, &["key", "list"]).contains("kept"));
    run_on(3, &["layout", "assign", &id(3), "--zone", "newer", "--gateway"]);
    run_on(3, &["layout", "apply"]);
    third
        .wait_until("the others receive the layout", || run_on(2, &["node", "list"]).contains("gateway in zone newer"));
    let gateway = path("node-3");
    let error = fails(1, &["repair", "compare", "--wait", "--data", &gateway]);
    assert!(error.contains("stores no replicas"), "{error}");
}
