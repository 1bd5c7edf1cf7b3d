//! Nodes behind home routers. A node that can only dial out is one that advertises a port on which nothing listens.

use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};

use serde_json::json;

use super::generated::Servers;
use super::machines::{invitation, start};
use super::support::{free_ports, ok, status, text};

impl Servers {
    /// Replaces the listen address for peers. `extra_line` receives the old one, and returns a further line for
    /// `[links]`.
    fn set_links(&self, number: u16, listen: &str, extra_line: impl FnOnce(&str) -> String) {
        let config = fs::read_to_string(self.config(number)).unwrap();
        let (before, rest) = config.split_once("[links]\nlisten = \"").unwrap();
        let (old, after) = rest.split_once('"').unwrap();
        let config = format!("{before}[links]\nlisten = \"{listen}\"\n{}{after}", extra_line(old));
        fs::write(self.config(number), config).unwrap();
    }

    /// Returns the address at which the node really listens.
    fn make_unreachable(&self, number: u16) -> String {
        let listen = format!("127.0.0.1:{}", free_ports(1));
        self.set_links(number, &listen, |old| format!("advertise = \"{old}\""));
        listen
    }
}

#[test]
fn machine_that_only_dials_out_joins_and_forms_a_majority_with_one_other() {
    let home = tempfile::tempdir().unwrap();
    let data = |name: &str| home.path().join(name).join("data");
    let run = |name: &str, command: &[&str]| ok(&[command, &["--data", text(&data(name))]].concat());
    let (mut first, output) = start(home.path(), "home", &["up"]);
    let invitation = invitation(&output);
    let (second, _) = start(home.path(), "office", &["join", invitation]);
    let closed_address = format!("127.0.0.1:{}", free_ports(1));
    let (_third, output) = start(home.path(), "garden", &["join", invitation, "--yes", "--address", &closed_address]);
    assert!(output.contains("Every object will have 3 replicas"), "{output}");
    run("garden", &["wait", "--timeout", "10m"]);
    first.wait_until("all nodes are healthy", || {
        let is_healthy = |name: &&str| status(&["--data", text(&data(name))]).contains("health   healthy");
        ["home", "office", "garden"].iter().all(is_healthy)
    });

    second.kill();
    run("home", &["key", "create", "from-home"]);
    run("garden", &["key", "create", "from-garden"]);
    let keys = run("home", &["key", "list"]);
    assert!(keys.contains("from-home") && keys.contains("from-garden"), "{keys}");
}

#[test]
fn two_nodes_that_only_dial_out_connect_through_the_third_and_every_status_counts_its_failure() {
    let servers = Servers::generate(3, 6);
    servers.make_unreachable(2);
    servers.make_unreachable(3);
    let mut nodes = [1, 2, 3].map(|number| servers.start(number));
    let expected = [
        "health   healthy",
        "relayed  zone-2 and zone-3 through zone-1; no standby relay",
        "One node failure can stop requests.",
        "The failure of zone zone-1 stops requests.",
    ];
    nodes[0].wait_until("the relayed link is shown", || {
        (1..=3).all(|number| {
            let status = status(&["--config", &servers.config(number)]);
            expected.iter().all(|line| status.contains(line)) && status.contains("via zone-1") == (number != 1)
        })
    });
    let link = json!({"nodes": [servers.id(2), servers.id(3)], "relays": [servers.id(1)], "standby_relays": []});
    nodes[0].wait_until("the JSON and the layout agree", || {
        servers.status(1)["relayed_links"] == json!([link])
            && servers.run_on(1, &["layout", "show"]).contains("Relays limit")
    });
}

/// Node 2 can dial only node 1, which can dial only node 3, so there is no node that 2 and 3 can both dial.
#[test]
fn every_status_names_the_missing_connection_between_two_nodes_without_a_relay() {
    let servers = Servers::generate(3, 6);
    let addresses = [1, 2, 3].map(|number| servers.make_unreachable(number));
    let mut nodes = [1, 2, 3].map(|number| servers.start(number));
    for (from, to) in [(2, 1), (1, 3)] {
        let target = format!("{}@{}", servers.id(to), addresses[usize::from(to) - 1]);
        servers.run_on(from, &["node", "connect", &target]);
    }
    for (node, endpoint) in nodes.iter_mut().zip(&servers.endpoints) {
        node.wait_until_healthy(endpoint);
    }
    nodes[0].wait_until("the missing connection is named", || {
        (1..=3).all(|number| {
            let status = status(&["--config", &servers.config(number)]);
            let parts = ["node zone-2", "node zone-3", "neither can connect to the other"];
            let mut with_next_steps = status.lines().zip(status.lines().skip(1));
            with_next_steps.any(|(line, step)| parts.iter().all(|part| line.contains(part)) && step.contains("VPN"))
        })
    });
}

#[test]
fn node_with_an_ipv6_address_listens_on_ipv6_and_ipv4() {
    let servers = Servers::generate(3, 6);
    let config = servers.path("up/trellis.toml");
    let data = servers.path("up/data");
    let up = ["up", "--zone", "home", "--address", "2001:db8::7", "--prepare"];
    ok(&[&up[..], &["--config", text(&config), "--data", text(&data)]].concat());
    let content = fs::read_to_string(config).unwrap();
    assert!(content.contains("listen = \"[::]:3901\""), "{content}");

    let port = free_ports(1);
    servers.set_links(1, &format!("0.0.0.0:{port}"), |_| format!("advertise = \"[::1]:{port}\""));
    let mut node = servers.spawn(1);
    node.wait_until("it listens", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
    let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    assert_eq!(TcpStream::connect((Ipv6Addr::LOCALHOST, port)).is_ok(), has_ipv6);
}
