//! Servers as `trellis config generate` writes them. Tests add what only they do with them.

use std::path::PathBuf;

use super::support::{Running, free_ports, ok, text};

pub(super) struct Servers {
    pub(super) home: tempfile::TempDir,
    /// The first of their ports: for S3, then for links, of each.
    pub(super) ports: u16,
}

impl Servers {
    /// So many nodes, and so many ports that nobody else has.
    pub(super) fn generate(nodes: u16, ports: u16) -> Self {
        let (home, ports) = (tempfile::tempdir().unwrap(), free_ports(ports));
        let (s3, count) = (format!("127.0.0.1:{ports}"), nodes.to_string());
        let folder = text(home.path());
        ok(&["config", "generate", "--nodes", &count, "--folder", folder, "--s3", &s3]);
        Servers { home, ports }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(super) fn config(&self, number: u16) -> String {
        text(&self.path(&format!("node-{number}.toml"))).to_owned()
    }

    /// Returns at once.
    pub(super) fn spawn(&self, number: u16) -> Running {
        let log = self.path(&format!("node-{number}.log"));
        Running::start(&["server", "--config", &self.config(number)], &log)
    }

    /// Returns when the node can be asked.
    pub(super) fn start(&self, number: u16) -> Running {
        let mut node = self.spawn(number);
        let socket = self.path(&format!("node-{number}/admin.sock"));
        node.wait_until("it can be asked", || socket.exists());
        node
    }

    pub(super) fn id(&self, number: u16) -> String {
        let id = ok(&["node", "id", "--data", text(&self.path(&format!("node-{number}")))]);
        id.trim().to_owned()
    }

    /// What a command says that the node `number` is asked.
    pub(super) fn says(&self, number: u16, arguments: &[&str]) -> String {
        ok(&[arguments, &["--config", &self.config(number)]].concat())
    }
}
