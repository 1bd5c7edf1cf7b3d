//! The threat model of `SECURITY.md`, tested against a running node.

mod apply;
mod audit;
mod backups;
mod child_keys;
pub(crate) mod client;
mod consistency;
mod export;
mod find;
mod iam;
mod incident;
mod k2v;
mod matrix;
mod memory;
mod mirror;
mod policies;
mod private_buckets;
mod purge;
mod recipes;
mod report;
mod roles;
mod sessions;
mod sign_in;
mod user_keys;
mod versioning;

use serde_json::Value;

use super::support::{Process, fails, json, ok, start_dev, text};
use client::{Caller, Endpoint};

/// A development node with a bucket `photos` that belongs to the key `owner`.
struct Node {
    process: Process,
    home: tempfile::TempDir,
    s3: Endpoint,
    admin: Endpoint,
    owner: Caller,
}

impl Node {
    fn start() -> Node {
        let home = tempfile::tempdir().unwrap();
        let process = start_dev(home.path(), &["--admin", "127.0.0.1:0"]);
        let endpoints = std::fs::read_to_string(home.path().join("endpoints.txt")).unwrap();
        let status = json(&["status", "--json", "--data", text(home.path())]);
        let mut node = Node {
            process,
            s3: Endpoint::new(endpoints.lines().next().unwrap()),
            admin: Endpoint::new(status["console"].as_str().unwrap()),
            owner: Caller::Anonymous,
            home,
        };
        node.owner = node.key("owner");
        node.run("bucket create photos --owner owner");
        node
    }

    fn arguments<'a>(&'a self, command: &'a str) -> Vec<&'a str> {
        command.split(' ').chain(["--data", text(self.home.path())]).collect()
    }

    /// Runs a command that must succeed, and returns its output.
    fn run(&self, command: &str) -> String {
        ok(&self.arguments(command))
    }

    fn json(&self, command: &str) -> Value {
        json(&self.arguments(&format!("{command} --json")))
    }

    /// Runs a command that must fail, and returns its error.
    fn error(&self, command: &str) -> String {
        fails(1, &self.arguments(command))
    }

    /// Creates a key with these arguments of `trellis key create`.
    fn key(&self, arguments: &str) -> Caller {
        Caller::of_key(&self.json(&format!("key create {arguments}")))
    }

    fn token(&self, scope: &str) -> Caller {
        let token = self.json(&format!("token create {scope} --scope {scope}"));
        Caller::Token(token["token"].as_str().unwrap().to_owned())
    }

    /// Has `creator` create a key with write permission for `photos`.
    fn bucket_key(&self, creator: &Caller, name: &str) -> Caller {
        let body = serde_json::json!({ "name": name, "writes": true }).to_string();
        let response = self.admin.send(creator, "POST /v1/buckets/photos/keys", &body);
        assert_eq!(response.status, 200, "{}", response.body);
        Caller::of_key(&serde_json::from_str(&response.body).unwrap())
    }

    /// Writes a file for `trellis apply`, and returns the command that applies it.
    fn apply_command(&self, content: &str) -> String {
        let path = self.home.path().join("cluster.toml");
        std::fs::write(&path, content).unwrap();
        format!("apply {}", text(&path))
    }

    /// Sends an S3 request that must succeed as the owner of `photos`.
    fn as_owner(&self, request: &str, headers: &[(&str, &str)], body: &str) -> String {
        let response = self.s3.send_with(&self.owner, request, headers, body);
        assert!(response.status < 300, "{request}: {}", response.body);
        response.body
    }

    /// Removes the public access block that a bucket of `owner` was created with.
    fn allow_public_acls(&self, bucket: &str) {
        self.as_owner(&format!("DELETE /{bucket}?publicAccessBlock"), &[], "");
    }
}
