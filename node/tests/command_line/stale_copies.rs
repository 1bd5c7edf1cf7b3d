//! A server whose data directory is restored from a snapshot.

use std::fs;
use std::process::Command;

use rustix::process::Signal;

use super::support::{Running, fails, health, ok, status, text};
use super::three::Three;

/// The commit position of node 3 that another node has persisted.
fn persisted_position(three: &Three, by: usize) -> Option<u64> {
    let id = three.id(3);
    let peers = fs::read_to_string(three.path(format!("node-{by}/peers"))).ok()?;
    let line = peers.lines().find(|line| line.starts_with(&id[..64]))?;
    line.rsplit(' ').next()?.parse().ok()
}

/// The commit position at which node 3 started.
fn opened_at(three: &Three) -> Option<u64> {
    three.status(3)["storage"]["commit_counter"].as_u64()
}

fn start_healthy(three: &Three, number: usize) -> Running {
    let mut node = three.start(number);
    node.wait_until_healthy(&three.endpoints[number - 1]);
    node
}

fn wait_until_rejected(three: &Three, node: &mut Running) {
    node.wait_until("node 3 reports an older copy", || {
        health(&three.endpoints[2]).is_some_and(|(code, why)| code == 503 && why.contains("older copy"))
    });
}

#[test]
fn restored_node_stops_when_a_peer_with_newer_state_returns_and_stays_stopped() {
    let three = Three::generate();
    let (data, snapshot) = (three.path("node-3".to_owned()), three.path("snapshot".to_owned()));
    let create_key = |number, name: &str| ok(&["key", "create", name, "--config", &three.config(number)]);
    let mut first = three.start(1);
    assert!(start_healthy(&three, 3).stop_by(Signal::TERM).success());
    let copied = Command::new("cp").args(["-a", text(&data), text(&snapshot)]).status();
    assert!(copied.unwrap().success());

    let third = start_healthy(&three, 3);
    create_key(3, "acknowledged");
    let opened_at = opened_at(&three);
    first.wait_until("node 1 has persisted the position", || {
        persisted_position(&three, 1) > opened_at
    });
    assert!(first.stop_by(Signal::TERM).success());
    third.kill();
    let newest = persisted_position(&three, 1);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&snapshot, &data).unwrap();

    // Node 2 has never seen node 3, so the snapshot serves, and its log outgrows the lost one.
    let second = three.start(2);
    let mut third = start_healthy(&three, 3);
    let mut number = 0;
    third.wait_until("the log is longer than the lost one", || {
        number += 1;
        create_key(3, &format!("meanwhile-{number}"));
        persisted_position(&three, 2) > newest
    });
    third.kill();
    let mut third = start_healthy(&three, 3);

    let mut first = start_healthy(&three, 1);
    wait_until_rejected(&three, &mut third);
    assert!(status(&["--config", &three.config(3)]).contains("older copy"));
    first.wait_until("node 1 reports the stale node", || {
        status(&["--config", &three.config(1)]).contains("is an outdated copy")
    });
    assert!(ok(&["key", "list", "--config", &three.config(2)]).contains("acknowledged"));
    third.wait_until("the rejection is persisted", || {
        fs::read_to_string(data.join("start-history")).is_ok_and(|history| history.contains("rejected"))
    });

    first.kill();
    for _ in 0..3 {
        third.kill();
        third = three.start(3);
        wait_until_rejected(&three, &mut third);
    }
    fails(1, &["key", "list", "--config", &three.config(3)]);

    // The last resort of the manual.
    third.kill();
    fs::remove_file(data.join("start-history")).unwrap();
    fs::remove_file(three.path("node-1/peers".to_owned())).unwrap();
    let _nodes = [start_healthy(&three, 3), start_healthy(&three, 1)];
    drop(second);
    create_key(1, "afterwards");
}
