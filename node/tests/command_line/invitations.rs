//! The address in an invitation. `deploy/debian/try` tests private addresses, which need a network namespace.

use super::machines::{invitation, start};
use super::support::{fails, free_ports, json, text, trellis};

#[test]
fn invitation_with_another_address_admits_a_machine_that_cannot_reach_the_configured_one() {
    let home = tempfile::tempdir().unwrap();
    let closed_address = format!("127.0.0.1:{}", free_ports(1));
    let (_first, output) = start(home.path(), "home", &["up", "--address", &closed_address]);
    let note = format!("loopback address {closed_address}");
    assert!(output.contains(&note), "{output}");
    assert!(output.contains("trellis invite --address PUBLIC_HOST --machines 2"), "{output}");

    let failed = home.path().join("failed/data");
    let error = fails(1, &["join", invitation(&output), "--zone", "a", "--data", text(&failed)]);
    assert!(error.contains("loopback address") && !error.contains("firewall"), "{error}");

    let data = home.path().join("home/data");
    let invite = |address| ["invite", "--json", "--data", text(&data), "--address", address];
    let config = std::fs::read_to_string(home.path().join("home/trellis.toml")).unwrap();
    let config: toml::Table = config.parse().unwrap();
    let response = json(&invite(config["links"]["listen"].as_str().unwrap()));
    let line = response["invitation"].as_str().unwrap();
    let (_second, output) = start(home.path(), "office", &["join", line, "--yes"]);
    assert!(output.contains("The node serves S3"), "{output}");

    // The port defaults to the configured one, and the note stays out of the output that scripts read.
    let output = trellis(&invite("localhost")).output().unwrap();
    let response: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let line = response["invitation"].as_str().unwrap();
    assert!(line.ends_with(&closed_address.replace("127.0.0.1", "@localhost")), "{line}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("only on this machine"));
    assert!(fails(2, &invite("https://localhost")).contains("HOST or HOST:PORT"));
}

#[test]
fn commands_that_add_a_witness_state_its_access() {
    let home = tempfile::tempdir().unwrap();
    let (_first, up) = start(home.path(), "home", &["up"]);
    let data = home.path().join("home/data");
    let invite = trellis(&["invite", "--data", text(&data)]).output().unwrap();
    let (_witness, join) = start(home.path(), "cloud", &["join", invitation(&up), "--witness"]);
    for output in [up, String::from_utf8(invite.stderr).unwrap(), join] {
        assert!(output.contains("can read and delete everything"), "{output}");
    }
}

#[test]
fn node_that_joins_in_the_foreground_does_not_show_its_invitation() {
    let home = tempfile::tempdir().unwrap();
    let (_first, output) = start(home.path(), "home", &["up"]);
    // A line break in a message splits the invitation into several arguments.
    let (secret, rest) = invitation(&output).split_at(32);
    let (second, output) = start(home.path(), "office", &["join", secret, "--yes", rest]);
    assert!(output.contains("1 more machine can join"), "{output}");
    let path = format!("/proc/{}/cmdline", second.id().unwrap().as_raw_nonzero());
    let arguments = std::fs::read_to_string(path).unwrap();
    assert!(arguments.contains("\0join\0--yes\0--data\0"), "{arguments:?}");
    assert!(!arguments.contains(secret), "{arguments:?}");
}

#[test]
fn join_in_the_foreground_is_rejected_if_sudo_would_show_its_invitation() {
    let home = tempfile::tempdir().unwrap();
    let (_first, output) = start(home.path(), "home", &["up"]);
    let line = invitation(&output);
    let data = home.path().join("office/data");
    let mut command = trellis(&["join", line, "--zone", "office", "--data", text(&data)]);
    command.env("SUDO_COMMAND", format!("/usr/bin/trellis join {line} --zone office"));
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("sudo -i"), "{error}");
    assert!(!data.exists());
}
