//! A fixture of servers from `trellis config generate`. Test modules add the methods that only they need.

use std::path::PathBuf;

use super::support::{Running, free_ports, ok, text};

pub(super) struct Servers {
    pub(super) home: tempfile::TempDir,
    /// The first reserved port. The S3 ports of all nodes come first, followed by their peer ports.
    pub(super) ports: u16,
}

impl Servers {
    /// Generates configurations for `nodes` nodes, and reserves `ports` consecutive ports.
    pub(super) fn generate(nodes: u16, ports: u16) -> Self {
        let (home, ports) = (tempfile::tempdir().unwrap(), free_ports(ports));
        let (s3, count) = (format!("127.0.0.1:{ports}"), nodes.to_string());
        let dir = text(home.path());
        ok(&["config", "generate", "--nodes", &count, "--folder", dir, "--s3", &s3]);
        Servers { home, ports }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(super) fn config(&self, number: u16) -> String {
        text(&self.path(&format!("node-{number}.toml"))).to_owned()
    }

    /// Starts a node without waiting for it.
    pub(super) fn spawn(&self, number: u16) -> Running {
        let log = self.path(&format!("node-{number}.log"));
        Running::start(&["server", "--config", &self.config(number)], &log)
    }

    /// Starts a node and waits for its admin socket.
    pub(super) fn start(&self, number: u16) -> Running {
        let mut node = self.spawn(number);
        let socket = self.path(&format!("node-{number}/admin.sock"));
        node.wait_until("the admin socket exists", || socket.exists());
        node
    }

    pub(super) fn id(&self, number: u16) -> String {
        let id = ok(&["node", "id", "--data", text(&self.path(&format!("node-{number}")))]);
        id.trim().to_owned()
    }

    /// Runs a command against node `number`. It must succeed, and its output is returned.
    pub(super) fn run_on(&self, number: u16, arguments: &[&str]) -> String {
        ok(&[arguments, &["--config", &self.config(number)]].concat())
    }
}
