//! Files of secrets that are probably wrong stop a new node, and cause a warning on an existing one.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use trellis_env::secret_file;

use super::generated::Servers;
use super::support::{fails, trellis};

fn assert_only_a_new_node_stops(servers: &Servers, file: &Path, doubtful: &str, correct: &str, expected: &str) {
    let config = servers.config(1);
    secret_file::write(file, doubtful.as_bytes()).unwrap();
    let error = fails(1, &["server", "--config", &config]);
    assert!(error.contains(expected), "{error}");

    secret_file::write(file, correct.as_bytes()).unwrap();
    assert!(servers.start(1).stop_by(Signal::TERM).success());
    secret_file::write(file, doubtful.as_bytes()).unwrap();
    let check = trellis(&["config", "check", &config]).output().unwrap();
    let warnings = String::from_utf8(check.stderr).unwrap();
    assert!(check.status.success() && warnings.contains(expected), "{warnings}");
}

#[test]
fn comment_after_the_first_access_key_id_is_reported() {
    let servers = Servers::generate(1, 2);
    let secret = "AWS_SECRET_ACCESS_KEY=secret #1\n";
    assert_only_a_new_node_stops(
        &servers,
        &servers.path("credentials.env"),
        &format!("AWS_ACCESS_KEY_ID=gallery  # photos\n{secret}"),
        &format!("AWS_ACCESS_KEY_ID=gallery\n{secret}"),
        "part of AWS_ACCESS_KEY_ID",
    );
}

#[test]
fn empty_authorization_file_is_reported() {
    let servers = Servers::generate(1, 2);
    let config = fs::read_to_string(servers.config(1)).unwrap();
    let webhook = "[[webhook]]\nname = \"app\"\nurl = \"http://127.0.0.1:1/\"\nauthorization_file = \"token\"\n";
    fs::write(servers.config(1), format!("{config}\n{webhook}")).unwrap();
    assert_only_a_new_node_stops(&servers, &servers.path("token"), "\n", "secret\n", "token is empty");
}
