//! Two operators concurrently apply different layouts on two nodes. Exactly one layout is committed, and each command
//! reports its true outcome.

use std::path::Path;
use std::process::{Output, Stdio};

use serde_json::Value;

use super::support::{json, ok, start_dev, text, trellis};

/// Enough rounds for each side to win some. `TRELLIS_ROUNDS` overrides it.
const ROUNDS: u64 = 10;
const APPLYING_NODES: [usize; 2] = [1, 2];

fn dir(home: &Path, node: usize) -> String {
    text(&home.join(format!("node-{node}"))).to_owned()
}

fn show(home: &Path, node: usize) -> Value {
    json(&["layout", "show", "--json", "--data", &dir(home, node)])
}

/// Starts both commands, with the same layout version, before waiting for either.
fn apply_concurrently(home: &Path, version: u64) -> [Output; 2] {
    let start = |node| {
        let version = version.to_string();
        let mut apply = trellis(&["layout", "apply", "--version", &version, "--data", &dir(home, node)]);
        apply.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    APPLYING_NODES.map(start).map(|apply| apply.wait_with_output().unwrap())
}

/// The tag of the first node in a layout.
fn tag(layout: &Value, first: &str) -> String {
    let roles = layout["roles"].as_array().unwrap();
    let role = roles.iter().find(|role| role["id"].as_str().unwrap().starts_with(first)).unwrap();
    role["tags"][0].as_str().unwrap_or_default().to_owned()
}

#[test]
fn one_of_two_concurrent_applies_commits_and_the_other_fails() {
    let rounds = std::env::var("TRELLIS_ROUNDS").map_or(ROUNDS, |rounds| rounds.parse().unwrap());
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let mut dev = start_dev(home, &["--nodes", "3"]);
    let first = ok(&["node", "id", "--data", &dir(home, 1)])[..12].to_owned();
    let mut wins = [0, 0];
    for round in 1..=rounds {
        let version = round + 1;
        for node in APPLYING_NODES {
            let own_tag = format!("round-{round}-by-{node}");
            ok(&["layout", "assign", &first, "--tag", &own_tag, "--data", &dir(home, node)]);
        }
        let outputs = apply_concurrently(home, version);
        let succeeded = outputs.each_ref().map(|output| output.status.success());
        let winner = match succeeded {
            [true, false] => 0,
            [false, true] => 1,
            [true, true] | [false, false] => panic!("round {round}: {outputs:?}"),
        };
        wins[winner] += 1;
        let loser_error = String::from_utf8_lossy(&outputs[1 - winner].stderr).into_owned();
        let names_conflict =
            ["layout was committed", "would now be version"].iter().any(|phrase| loser_error.contains(phrase));
        assert!(names_conflict && loser_error.contains("preview"), "{loser_error}");
        let expected = format!("round-{round}-by-{}", APPLYING_NODES[winner]);
        let is_settled = |node| {
            let layout = show(home, node);
            layout["version"] == version && layout["state"] == "settled" && tag(&layout, &first) == expected
        };
        dev.wait_until("all know the winner's layout", || (1..=3).all(is_settled));
        ok(&["layout", "revert", "--data", &dir(home, APPLYING_NODES[1 - winner])]);
    }
    println!("{rounds} rounds: node 1 won {}, node 2 {}", wins[0], wins[1]);
}
