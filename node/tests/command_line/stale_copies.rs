//! A server whose data directory is restored from a snapshot.
//!
//! A node's *commit position* is how far its commit log has advanced. Its peers persist the latest position that they
//! have seen, and can therefore detect that the node has lost writes.

use std::fs;
use std::process::Command;

use rustix::process::Signal;

use super::generated::Servers;
use super::support::{Process, fails, health, ok, status, text};

/// The commit position of node 3 that another node has persisted.
fn persisted_position(servers: &Servers, observer: u16) -> Option<u64> {
    let id = servers.id(3);
    let peers = fs::read_to_string(servers.path(&format!("node-{observer}/peers"))).ok()?;
    let line = peers.lines().find(|line| line.starts_with(&id[..64]))?;
    line.rsplit(' ').next()?.parse().ok()
}

/// The commit position at which node 3 started.
fn opened_at(servers: &Servers) -> Option<u64> {
    servers.status(3)["storage"]["commit_counter"].as_u64()
}

fn start_healthy(servers: &Servers, number: u16) -> Process {
    let mut node = servers.spawn(number);
    node.wait_until_healthy(&servers.endpoints[usize::from(number) - 1]);
    node
}

fn wait_until_rejected(servers: &Servers, node: &mut Process) {
    node.wait_until("node 3 reports an older copy", || {
        health(&servers.endpoints[2]).is_some_and(|(code, reason)| code == 503 && reason.contains("older copy"))
    });
}

#[test]
fn restored_node_stops_when_a_peer_with_newer_state_returns_and_stays_stopped() {
    let servers = Servers::generate(3, 6);
    let (data, snapshot) = (servers.path("node-3"), servers.path("snapshot"));
    let create_key = |number, name: &str| ok(&["key", "create", name, "--config", &servers.config(number)]);
    let mut first = servers.spawn(1);
    assert!(start_healthy(&servers, 3).stop_by(Signal::TERM).success());
    let copied = Command::new("cp").args(["-a", text(&data), text(&snapshot)]).status();
    assert!(copied.unwrap().success());

    let third = start_healthy(&servers, 3);
    create_key(3, "acknowledged");
    let opened_at = opened_at(&servers);
    first.wait_until("node 1 has persisted the position", || {
        persisted_position(&servers, 1) > opened_at
    });
    assert!(first.stop_by(Signal::TERM).success());
    third.kill();
    let newest = persisted_position(&servers, 1);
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
        persisted_position(&servers, 2) > newest
    });
    third.kill();
    let mut third = start_healthy(&servers, 3);

    let mut first = start_healthy(&servers, 1);
    wait_until_rejected(&servers, &mut third);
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
        wait_until_rejected(&servers, &mut third);
    }
    fails(1, &["key", "list", "--config", &servers.config(3)]);

    // The manual's last resort: delete the records that show that the directory is outdated.
    third.kill();
    fs::remove_file(data.join("start-history")).unwrap();
    fs::remove_file(servers.path("node-1/peers")).unwrap();
    let _nodes = [start_healthy(&servers, 3), start_healthy(&servers, 1)];
    drop(second);
    create_key(1, "afterwards");
}
