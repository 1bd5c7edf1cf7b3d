//! A fixture of servers from `trellis config generate`. Test modules add the methods that only they need.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::support::{Process, free_ports, json, ok, spawn, text};

/// Generates configurations for `nodes` nodes on the ports from `first_port`, and returns their S3 endpoints.
pub(super) fn generate(directory: &Path, nodes: u16, first_port: u16) -> Vec<String> {
    let options = format!("config generate --json --nodes {nodes} --s3 127.0.0.1:{first_port} --folder");
    let generated = json(&Vec::from_iter(options.split(' ').chain([text(directory)])));
    let endpoints = fs::read_to_string(directory.join("endpoints.txt")).unwrap();
    let endpoints: Vec<String> = endpoints.lines().map(str::to_owned).collect();
    assert_eq!(generated["endpoints"], serde_json::json!(endpoints));
    endpoints
}

pub(super) struct Servers {
    pub(super) home: tempfile::TempDir,
    /// The first reserved port. The S3 ports of all nodes come first, followed by their peer ports.
    pub(super) ports: u16,
    pub(super) endpoints: Vec<String>,
}

impl Servers {
    /// Generates configurations for `nodes` nodes, and reserves `ports` consecutive ports.
    pub(super) fn generate(nodes: u16, ports: u16) -> Self {
        let home = tempfile::tempdir().unwrap();
        let ports = free_ports(ports);
        let endpoints = generate(home.path(), nodes, ports);
        Servers { home, ports, endpoints }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(super) fn config(&self, number: u16) -> String {
        text(&self.path(&format!("node-{number}.toml"))).to_owned()
    }

    /// Starts a node without waiting for it.
    pub(super) fn spawn(&self, number: u16) -> Process {
        let log = self.path(&format!("node-{number}.log"));
        spawn(&["server", "--config", &self.config(number)], &log)
    }

    /// Starts a node and waits for its admin socket.
    pub(super) fn start(&self, number: u16) -> Process {
        let mut node = self.spawn(number);
        let socket = self.path(&format!("node-{number}/admin.sock"));
        node.wait_until("the admin socket exists", || socket.exists());
        node
    }

    pub(super) fn id(&self, number: u16) -> String {
        let id = ok(&["node", "id", "--data", text(&self.path(&format!("node-{number}")))]);
        id.trim().to_owned()
    }

    pub(super) fn status(&self, number: u16) -> Value {
        json(&["status", "--json", "--config", &self.config(number)])
    }

    /// How many other nodes a node is connected to.
    pub(super) fn connected(&self, number: u16) -> usize {
        let status = self.status(number);
        let nodes = status["nodes"].as_array().unwrap().iter();
        nodes.filter(|node| node["state"] == "connected").count()
    }

    /// Runs a command against node `number`. It must succeed, and its output is returned.
    pub(super) fn run_on(&self, number: u16, arguments: &[&str]) -> String {
        ok(&[arguments, &["--config", &self.config(number)]].concat())
    }
}
