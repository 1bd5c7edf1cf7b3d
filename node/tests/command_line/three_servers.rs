//! Three servers as `trellis config generate` writes them.

use std::fs;

use serde_json::Value;

use super::support::{Running, free_ports, json, ok, text};

pub(crate) struct ThreeServers {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) endpoints: Vec<String>,
}

impl ThreeServers {
    pub(crate) fn generate() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let s3 = format!("127.0.0.1:{}", free_ports(6));
        let generated = json(&[
            "config",
            "generate",
            "--json",
            "--nodes",
            "3",
            "--folder",
            text(dir.path()),
            "--s3",
            &s3,
        ]);
        let endpoints = fs::read_to_string(dir.path().join("endpoints.txt")).unwrap();
        let endpoints: Vec<String> = endpoints.lines().map(str::to_owned).collect();
        assert_eq!(generated["endpoints"], serde_json::json!(endpoints));
        ThreeServers { dir, endpoints }
    }

    pub(crate) fn path(&self, name: String) -> std::path::PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn config(&self, number: usize) -> String {
        text(&self.path(format!("node-{number}.toml"))).to_owned()
    }

    pub(crate) fn id(&self, number: usize) -> String {
        ok(&["node", "id", "--data", text(&self.path(format!("node-{number}")))])
    }

    pub(crate) fn start(&self, number: usize) -> Running {
        let log = self.path(format!("node-{number}.log"));
        Running::start(&["server", "--config", &self.config(number)], &log)
    }

    pub(crate) fn status(&self, number: usize) -> Value {
        json(&["status", "--json", "--config", &self.config(number)])
    }

    /// How many other nodes a node is connected to.
    pub(crate) fn connected(&self, number: usize) -> usize {
        let status = self.status(number);
        let nodes = status["nodes"].as_array().unwrap().iter();
        nodes.filter(|node| node["state"] == "connected").count()
    }
}
