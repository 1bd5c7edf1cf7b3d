//! A server whose data directory is restored from a snapshot.
//!
//! A node's *commit position* is how far its commit log has advanced. Its peers persist the latest position that they
//! have seen, and can therefore detect that the node has lost writes.

use std::fs;
use std::process::Command;

use rustix::process::Signal;

use super::generated::Servers;
use super::outages::probes;
use super::servers::persisted_position;
use super::support::{Process, fails, health, ok, status, text};

/// The commit position at which node 3 started.
fn opened_at(servers: &Servers, node: u16) -> Option<u64> {
    servers.status(node)["storage"]["commit_counter"].as_u64()
}

/// Replaces a directory with a copy of another.
fn copy(servers: &Servers, from: &str, to: &str) {
    let from = servers.path(from);
    let to = servers.path(to);
    if to.exists() {
        fs::remove_dir_all(&to).unwrap();
    }
    assert!(Command::new("cp").args(["-a", text(&from), text(&to)]).status().unwrap().success());
}

fn start_healthy(servers: &Servers, number: u16) -> Process {
    let mut node = servers.spawn(number);
    node.wait_until_healthy(&servers.endpoints[usize::from(number) - 1]);
    node
}

fn wait_until_rejected(servers: &Servers, number: u16, node: &mut Process) {
    node.wait_until("the node reports an older copy", || {
        health(&servers.endpoints[usize::from(number) - 1])
            .is_some_and(|(code, reason)| code == 503 && reason.contains("older copy"))
    });
}

#[test]
fn restored_node_stops_when_a_peer_with_newer_state_returns_and_stays_stopped() {
    let servers = Servers::generate(3, 6);
    let data = servers.path("node-3");
    let snapshot = servers.path("snapshot");
    let create_key = |number, name: &str| ok(&["key", "create", name, "--config", &servers.config(number)]);
    let mut first = servers.spawn(1);
    assert!(start_healthy(&servers, 3).stop_by(Signal::TERM).success());
    copy(&servers, "node-3", "snapshot");

    let third = start_healthy(&servers, 3);
    create_key(3, "acknowledged");
    let opened_at = opened_at(&servers, 3);
    first.wait_until("node 1 has persisted the position", || persisted_position(&servers, 1, 3) > opened_at);
    assert!(first.stop_by(Signal::TERM).success());
    third.kill();
    let newest = persisted_position(&servers, 1, 3);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&snapshot, &data).unwrap();

    // Node 2 has never seen node 3, so it accepts the restored node. The restored commit log then grows beyond the
    // position of the log that was lost.
    let second = servers.spawn(2);
    let mut third = start_healthy(&servers, 3);
    let mut number = 0;
    third.wait_until("the log is longer than the lost one", || {
        number += 1;
        create_key(3, &format!("meanwhile-{number}"));
        persisted_position(&servers, 2, 3) > newest
    });
    third.kill();
    let mut third = start_healthy(&servers, 3);

    let mut first = start_healthy(&servers, 1);
    wait_until_rejected(&servers, 3, &mut third);
    assert!(status(&["--config", &servers.config(3)]).contains("older copy"));
    first.wait_until("node 1 reports the stale node", || {
        status(&["--config", &servers.config(1)]).contains("is an outdated copy")
    });
    assert!(ok(&["key", "list", "--config", &servers.config(2)]).contains("acknowledged"));
    third.wait_until("the rejection is persisted", || {
        fs::read_to_string(data.join("start-history")).is_ok_and(|history| history.contains("rejected"))
    });

    first.kill();
    for _ in 0..3 {
        third.kill();
        third = servers.spawn(3);
        wait_until_rejected(&servers, 3, &mut third);
    }
    fails(1, &["key", "list", "--config", &servers.config(3)]);

    let _first = start_healthy(&servers, 1);
    third.wait_until("an adoption is rejected as unnecessary", || {
        fails(1, &["layout", "adopt", "--config", &servers.config(3)]).contains("trellis node replace")
    });
    drop(second);
}

#[test]
fn adopted_majority_serves_the_newer_rows_of_the_surviving_node_and_a_second_restore_is_rejected() {
    let servers = Servers::generate(3, 6);
    let run = |number, command: &[&str]| servers.run_on(number, command);
    let restore = |number: u16| copy(&servers, &format!("backup-{number}"), &format!("node-{number}"));
    let mut first = servers.spawn(1);
    let await_position = |first: &mut Process, number| {
        let opened_at = opened_at(&servers, number);
        first.wait_until("node 1 has persisted the position", || persisted_position(&servers, 1, number) > opened_at);
    };
    for number in [2, 3] {
        assert!(start_healthy(&servers, number).stop_by(Signal::TERM).success());
        copy(&servers, &format!("node-{number}"), &format!("backup-{number}"));
        let node = start_healthy(&servers, number);
        run(number, &["key", "create", &format!("after-backup-{number}")]);
        await_position(&mut first, number);
        node.kill();
        restore(number);
    }
    let mut second = servers.spawn(2);
    let mut third = servers.spawn(3);
    wait_until_rejected(&servers, 2, &mut second);
    wait_until_rejected(&servers, 3, &mut third);
    for number in 1..=3 {
        first.wait_until("status offers an adoption instead of a replacement", || {
            let status = status(&["--config", &servers.config(number)]);
            status.contains("trellis layout adopt") && !status.contains("replace")
        });
    }
    first.wait_until("the connected but rejected peers count towards no quorum", || {
        servers.connected(1) == 2 && probes(&servers.endpoints[0]) == [Some(503); 2]
    });
    assert!(run(1, &["layout", "adopt"]).contains("Nothing has changed yet"));
    run(2, &["layout", "adopt", "--yes-lose-data"]);
    second.wait_until_healthy(&servers.endpoints[1]);
    third.wait_until_healthy(&servers.endpoints[2]);
    run(1, &["wait", "--timeout", "120s"]);
    await_position(&mut first, 3);
    first.kill();
    let keys = run(3, &["key", "list"]);
    assert!(keys.contains("after-backup-2") && keys.contains("after-backup-3"), "{keys}");

    third.kill();
    restore(3);
    let _first = start_healthy(&servers, 1);
    wait_until_rejected(&servers, 3, &mut servers.spawn(3));
}
