//! A node never runs with a different cluster secret than its data was written with, and never generates one for
//! existing data.

use std::fs;

use rustix::process::Signal;

use super::support::{Process, fails, free_ports, ok, text, trellis};

const OTHER_SECRET: &str = "abababababababababababababababababababababababababababababababab";

/// A single node that has run, and has created its first access key.
struct SingleNode {
    home: tempfile::TempDir,
    address: String,
}

impl SingleNode {
    fn new() -> SingleNode {
        let home = tempfile::tempdir().unwrap();
        let address = format!("127.0.0.1:{}", free_ports(2));
        let fixture = SingleNode { home, address };
        ok(&fixture.generate());
        let config = fs::read_to_string(fixture.path("node-1.toml")).unwrap();
        fs::write(fixture.path("node-1.toml"), config + "\n[admin]\nlisten = \"off\"\n").unwrap();
        let mut node = fixture.start("");
        node.wait_until("the fingerprint is recorded", || fixture.fingerprint().is_some());
        assert!(node.stop_by(Signal::TERM).success());
        fixture
    }

    fn generate(&self) -> [&str; 8] {
        let home = text(self.home.path());
        ["config", "generate", "--nodes", "1", "--s3", &self.address, "--folder", home]
    }

    fn path(&self, name: &str) -> String {
        text(&self.home.path().join(name)).to_owned()
    }

    fn fingerprint(&self) -> Option<String> {
        fs::read_to_string(self.path("node-1/secret-fingerprint")).ok()
    }

    fn start(&self, accepted_fingerprint: &str) -> Process {
        let mut command = trellis(&["server", "--config", &self.path("node-1.toml")]);
        command.env("TRELLIS_ACCEPT_SECRET_FINGERPRINT", accepted_fingerprint);
        let mut node = Process::spawn(&mut command, &self.home.path().join("log"));
        node.wait_until_healthy(&format!("http://{}", self.address));
        node
    }

    fn rejection(&self) -> String {
        fails(1, &["server", "--config", &self.path("node-1.toml")])
    }
}

#[test]
fn data_without_a_fingerprint_rejects_a_wrong_secret_and_records_the_right_one() {
    let fixture = SingleNode::new();
    let secret = fs::read(fixture.path("cluster.secret")).unwrap();
    let fingerprint = fixture.fingerprint();
    fs::remove_file(fixture.path("node-1/secret-fingerprint")).unwrap();
    fs::write(fixture.path("cluster.secret"), OTHER_SECRET).unwrap();
    assert!(fixture.rejection().contains("decrypts none of the stored keys"));
    assert_eq!(fixture.fingerprint(), None);

    fs::write(fixture.path("cluster.secret"), secret).unwrap();
    let _node = fixture.start("");
    assert_eq!(fixture.fingerprint(), fingerprint);
}

#[test]
fn lost_secret_is_replaced_only_if_the_operator_names_the_new_fingerprint() {
    let fixture = SingleNode::new();
    fs::write(fixture.path("cluster.secret"), OTHER_SECRET).unwrap();
    let error = fixture.rejection();
    let new_fingerprint = &error.split_once("its fingerprint is ").unwrap().1[..16];
    let mut check = trellis(&["config", "check", &fixture.path("node-1.toml")]);
    let check_output = check.env("TRELLIS_ACCEPT_SECRET_FINGERPRINT", "0".repeat(16)).output();
    assert!(String::from_utf8_lossy(&check_output.unwrap().stderr).contains("Restore the original secret"));

    assert!(fixture.start(new_fingerprint).stop_by(Signal::TERM).success());
    assert_eq!(fixture.fingerprint().unwrap().trim(), new_fingerprint);
    fixture.start("");
}

#[test]
fn no_command_generates_a_secret_for_existing_data() {
    let fixture = SingleNode::new();
    for file in ["cluster.secret", "credentials.env", "node-1.toml"] {
        fs::remove_file(fixture.path(file)).unwrap();
    }
    let data = fixture.path("node-1");
    let home = text(fixture.home.path());
    let up = ["up", "--prepare", "--zone", "a", "--address", "127.0.0.1", "--data", &data];
    let dev = ["dev", "--data", home, "--s3", &fixture.address];
    for command in [&fixture.generate()[..], &up, &dev] {
        assert!(fails(1, command).contains("its cluster secret is missing"), "{command:?}");
        assert!(!fixture.home.path().join("cluster.secret").exists());
    }
}
