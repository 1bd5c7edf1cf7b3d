//! Applying a layout while a node has been offline for a long time, with separate server processes. The layout then
//! *leaves out* that node: it keeps its role, but is assigned no partitions.

use std::fs;

use rustix::process::Signal;

use super::generated::Servers;
use super::support::{Process, fails, json, status, trellis};

impl Servers {
    /// Generates servers that leave out an offline node immediately.
    fn without_absence_delay(nodes: u16) -> Self {
        let servers = Servers::generate(nodes, 3 * nodes);
        for number in 1..=nodes {
            let mut config = fs::read_to_string(servers.config(number)).unwrap();
            assert!(!config.contains("[limits]"));
            config.push_str("\n[limits]\nabsent_after_s = 0\n");
            fs::write(servers.config(number), config).unwrap();
        }
        servers
    }

    fn status_text(&self) -> String {
        status(&["--config", &self.config(1)])
    }

    /// Applies a layout that keeps the offline fourth node, and checks that all commands report the wait for that node.
    fn assert_waits_for_fourth(&self) {
        let first = self.id(1);
        let fourth = self.id(4);
        let fourth = &fourth[..16];
        self.run_on(1, &["layout", "config", "--away", "keep"]);
        self.run_on(1, &["layout", "assign", &first, "--zone", "attic"]);
        let config = self.config(1);
        let wait_error = fails(1, &["layout", "apply", "--wait", "--config", &config]);
        let history = self.run_on(1, &["layout", "history"]);
        let status = self.status_text();
        for output in [wait_error, history] {
            assert!(output.contains(&format!("Waiting for {fourth}, which is unreachable")), "{output}");
        }
        let layout = status.lines().find(|line| line.starts_with("layout")).unwrap();
        assert!(layout.contains("waiting for") && layout.contains(fourth), "{layout}");
    }

    /// The number of nodes that the first node can reach, including itself.
    fn reachable(&self) -> usize {
        let nodes = json(&["node", "list", "--json", "--config", &self.config(1)]);
        let is_up = |node: &&serde_json::Value| node["state"] == "connected" || node["state"] == "this-node";
        nodes.as_array().unwrap().iter().filter(is_up).count()
    }
}

#[test]
fn offline_node_is_left_out_and_regains_its_role_when_it_returns() {
    let servers = Servers::without_absence_delay(4);
    let mut running: Vec<Process> = (1..=4).map(|number| servers.start(number)).collect();
    running[0].wait_until("all are connected", || servers.reachable() == 4);
    running.pop().unwrap().kill();
    running[0].wait_until("one is disconnected", || servers.reachable() == 3);
    running[0].wait_until("the preview leaves out the offline node", || {
        let preview = trellis(&["layout", "preview", "--config", &servers.config(1)]).output();
        String::from_utf8(preview.unwrap().stdout).unwrap().contains("LEFT OUT")
    });
    let preview = json(&["layout", "preview", "--json", "--config", &servers.config(1)]);
    assert_eq!(preview["disk_space"]["unknown"], serde_json::json!([]));
    servers.assert_waits_for_fourth();
    servers.run_on(1, &["layout", "config", "--away", "keep"]);
    let error = fails(1, &["layout", "preview", "--config", &servers.config(1)]);
    assert!(error.contains("match the current layout"), "{error}");
    servers.run_on(1, &["layout", "revert"]);
    let error = fails(1, &["layout", "apply", "--hash", "no-such", "--config", &servers.config(1)]);
    assert!(error.contains("not the previewed layout"), "{error}");
    let applied = servers.run_on(1, &["layout", "apply", "--wait"]);
    assert!(applied.contains("the migration has finished"), "{applied}");
    running[0].wait_until("redundancy is full", || servers.status_text().contains("replicas in sync:"));

    let mut returned_node = servers.start(4);
    running[0].wait_until("it is back", || servers.reachable() == 4);
    let output = servers.run_on(1, &["layout", "show"]);
    assert!(output.contains("LEFT OUT") && output.contains("Online again after being left out"), "{output}");
    let status = servers.status_text();
    assert!(status.contains("was left out of the layout while it was offline"), "{status}");
    let applied = servers.run_on(1, &["layout", "apply", "--wait"]);
    assert!(applied.contains("the migration has finished"), "{applied}");
    let output = servers.run_on(1, &["layout", "show"]);
    assert!(!output.contains("LEFT OUT"), "{output}");
    returned_node.wait_until("it is synced", || servers.status_text().contains("replicas in sync:"));
    running.into_iter().chain([returned_node]).for_each(|node| assert!(node.stop_by(Signal::TERM).success()));
}
