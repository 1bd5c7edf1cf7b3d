//! Setting up a cluster with `trellis up` and `trellis join`. Each machine is simulated by a directory.

mod growth;

use std::path::Path;

use super::support::{Process, fails, free_ports, json, ok, spawn, status, text, trellis};

/// The options for a machine: its data directory, ports, capacity and zone.
fn machine(home: &Path, name: &str) -> Vec<String> {
    let data = home.join(name).join("data");
    let port = free_ports(2);
    let s3 = format!("127.0.0.1:{port}");
    let links = format!("127.0.0.1:{}", port + 1);
    let options = ["--data", text(&data), "--s3", &s3, "--links", &links, "--capacity", "1GB", "--zone", name];
    options.map(str::to_owned).to_vec()
}

/// Runs `trellis up` or `trellis join`, and returns the running node with the output of the command.
pub(crate) fn start(home: &Path, name: &str, command: &[&str]) -> (Process, String) {
    let mut options = machine(home, name);
    if command.contains(&"--replace") {
        // Capacity and zone are inherited.
        options.truncate(options.len() - 4);
    }
    let arguments: Vec<&str> = command.iter().copied().chain(options.iter().map(String::as_str)).collect();
    let mut running = spawn(&arguments, &home.join(format!("{name}.log")));
    let output = || std::fs::read_to_string(home.join(format!("{name}.log"))).unwrap();
    running.wait_until("the command has finished", || output().contains("Ctrl-C"));
    (running, output())
}

pub(crate) fn invitation(output: &str) -> &str {
    let line = output.lines().find_map(|line| line.trim().strip_prefix("trellis join "));
    line.unwrap().split(' ').next().unwrap()
}

#[test]
fn join_replaces_a_failed_node_and_never_applies_a_layout_that_keeps_it() {
    let home = tempfile::tempdir().unwrap();
    let start = |name: &str, command: &[&str]| start(home.path(), name, command);
    let data = home.path().join("office").join("data");
    let run = |command: &[&str]| ok(&[command, &["--data", text(&data)]].concat());
    let layout = || json(&["layout", "show", "--json", "--data", text(&data)]);
    let (first, output) = start("home", &["up"]);
    let (_second, _) = start("office", &["join", invitation(&output)]);
    let (mut third, _) = start("garden", &["join", invitation(&output), "--yes"]);
    third.wait_until("the layout has spread", || layout()["version"] == 2);
    run(&["wait", "--timeout", "10m"]);
    run(&["key", "create", "kept"]);
    let config = home.path().join("office").join("trellis.toml");
    let check_output = ok(&["config", "check", text(&config)]);
    assert!(check_output.contains("3 nodes, 3 replicas, 256 partitions"), "{check_output}");

    // The only node of the initial layout fails.
    let old = layout()["roles"][1]["id"].as_str().unwrap()[..16].to_owned();
    first.kill();
    third.wait_until("the status names the failed node", || {
        let status = status(&["--data", text(&data)]);
        status.contains("health   DEGRADED") && status.contains(&format!("node home ({old}) is unreachable"))
    });
    let invite_output = run(&["invite", "--machines", "2"]);
    let (_mistyped, output) = start("mistyped", &["join", invitation(&invite_output), "--replace", "hoem", "--yes"]);
    assert!(output.contains("no node of the layout matches \"hoem\""), "{output}");
    let (_added, output) = start("cellar", &["join", invitation(&invite_output), "--yes"]);
    let expected = ["cannot complete", &format!("trellis node replace {old}")];
    assert!(expected.iter().all(|part| output.contains(part)), "{output}");
    assert_eq!(layout()["version"], 2);

    let line = run(&["invite"]);
    let (mut new, output) = start("new", &["join", invitation(&line), "--replace", "home", "--yes"]);
    assert!(output.contains(&format!("This node replaces node {old}")), "{output}");
    new.wait_until("the layout has spread", || layout()["version"] == 3);
    run(&["wait", "--timeout", "10m"]);
    let role = &layout()["roles"][1];
    assert_eq!(role["zone"], "home");
    assert_eq!(role["role"]["capacity_bytes"], 1_000_000_000);
    assert!(!role["id"].as_str().unwrap().starts_with(&old));
    run(&["node", "forget", &old]);
    assert!(run(&["status"]).contains("health   healthy"));
    assert!(run(&["key", "list"]).contains("kept"));
}

#[test]
fn up_and_two_joins_create_a_cluster_of_three_nodes() {
    let home = tempfile::tempdir().unwrap();
    let start = |name: &str, command: &[&str]| start(home.path(), name, command);
    let (_first, output) = start("home", &["up"]);
    let invitation = invitation(&output);
    let (_second, output) = start("office", &["join", invitation]);
    assert!(output.contains("1 more machine can join"), "{output}");
    let (_third, output) = start("garden", &["join", invitation, "--yes"]);
    assert!(output.contains("Every object will have 3 replicas"), "{output}");

    let data = home.path().join("office").join("data");
    let layout = json(&["layout", "show", "--json", "--data", text(&data)]);
    assert_eq!(layout["replication_factor"], 3);
    let zones = layout["roles"].as_array().unwrap().iter().map(|role| role["zone"].as_str().unwrap());
    assert_eq!(zones.collect::<Vec<_>>(), ["garden", "home", "office"]);
    let staged = json(&["layout", "remove", "garden", "--json", "--data", text(&data)]);
    assert_eq!(staged["nodes"].as_array().unwrap().len(), 1, "addressed by its zone: {staged}");

    let fourth = machine(home.path(), "fourth");
    let arguments: Vec<&str> = ["join", invitation].into_iter().chain(fourth.iter().map(String::as_str)).collect();
    let error = fails(1, &arguments);
    assert!(error.contains("`trellis invite` prints a new one"), "{error}");
    let repeated_up_error = fails(1, &["up", "--zone", "home", "--data", text(&home.path().join("home").join("data"))]);
    assert!(repeated_up_error.contains("already exists and was not overwritten"), "{repeated_up_error}");
}

#[test]
fn unconfirmed_join_is_reported_by_every_node_until_it_is_applied() {
    let home = tempfile::tempdir().unwrap();
    let start = |name: &str, command: &[&str]| start(home.path(), name, command);
    let data = |name: &str| home.path().join(name).join("data");
    let status_of = |name: &str| status(&["--data", text(&data(name))]);
    let (mut first, output) = start("home", &["up"]);
    let (_second, _) = start("office", &["join", invitation(&output)]);
    let (third, output) = start("garden", &["join", invitation(&output)]);
    assert!(output.contains("The layout was not applied"), "{output}");
    let garden = json(&["status", "--json", "--data", text(&data("garden"))]);
    let garden_id = &garden["id"].as_str().unwrap()[..16];
    let all_advise_apply = || {
        ["home", "office", "garden"].into_iter().all(|name| {
            let status = status_of(name);
            let advice = status.lines().filter(|line| line.contains("staged but not applied"));
            let commands = advice.filter_map(|line| line.split_once("trellis layout apply"));
            let complete =
                commands.filter(|(_, rest)| rest.contains(if name == "garden" { "--data" } else { garden_id }));
            complete.count() == 2 && !status.contains("layout assign")
        })
    };
    first.wait_until("every status names the missing step", all_advise_apply);

    third.kill();
    let config = home.path().join("garden").join("trellis.toml");
    let mut third = spawn(&["server", "--config", text(&config)], &home.path().join("restart.log"));
    third.wait_until("the node has restarted", || {
        let mut command = trellis(&["node", "list", "--data", text(&data("garden"))]);
        command.output().unwrap().status.success()
    });
    third.wait_until("every status names the step again", all_advise_apply);

    ok(&["layout", "apply", "--data", text(&data("garden"))]);
    first.wait_until("the advice has disappeared", || !status_of("home").contains("staged"));
}

#[test]
fn cli_provides_help_man_pages_and_completions() {
    assert!(ok(&["dev", "--help"]).contains("--s3"));
    fails(2, &["dev", "--nodes", "0"]);
    fails(2, &["status", "--data", "a", "--config", "b"]);
    fails(2, &["no-such-command"]);
    let home = tempfile::tempdir().unwrap();
    ok(&["man", text(home.path())]);
    assert!(home.path().join("trellis-layout-apply.1").exists());
    for shell in ["bash", "zsh", "fish"] {
        assert!(ok(&["completions", shell]).contains("replication-factor"), "{shell}");
    }
}
