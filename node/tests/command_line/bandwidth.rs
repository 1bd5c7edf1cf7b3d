//! `trellis bandwidth`, and the throughput in `trellis status`.

use serde_json::{Value, json};

use super::generated::Servers;
use super::support::{fails, status};

#[test]
fn limit_replaces_the_configured_one_on_every_node_and_survives_restarts() {
    let servers = Servers::generate(2, 6);
    let config = servers.config(2);
    let text = std::fs::read_to_string(servers.config(2)).unwrap();
    std::fs::write(&config, text + "\n[bandwidth]\nbackground_bytes_per_s = 125_000\n").unwrap();
    let start = || {
        let nodes = [1, 2].map(|number| servers.start(number));
        servers.run_on(1, &["wait", "--timeout", "60s"]);
        nodes
    };
    let report = |arguments: &[&str]| -> Value { serde_json::from_str(&servers.run_on(2, arguments)).unwrap() };
    let own_status = || report(&["status", "--json"]);
    let has_limit = |rate: u64| own_status()["background_limit_bytes_per_s"] == rate;
    let [mut first, second] = start();
    assert!(has_limit(125_000));
    first.wait_until("traffic is counted", || own_status()["links"][0]["sent_bytes"].as_u64() > Some(0));
    assert!(status(&["--brief", "--config", &config]).contains("at most 1.0 Mbit/s"));

    let schedule = ["--during", "00:00-24:00=2Mbit/s", "--utc-offset", "-05:00"];
    let output = servers.run_on(1, &[&["bandwidth", "set", "unlimited"][..], &schedule].concat());
    assert!(output.contains("2.0 Mbit/s from 00:00 to 24:00 UTC-05:00, otherwise unlimited"), "{output}");
    first.wait_until("the other node has the limit", || has_limit(250_000));

    drop((first, second));
    let [mut first, _second] = start();
    first.wait_until("the limit is read again", || has_limit(250_000));
    let bandwidth = report(&["bandwidth", "show", "--json"]);
    assert_eq!(bandwidth["limits"]["default"]["utc_offset"], json!("-05:00"));
    assert_eq!(bandwidth["nodes"][1]["background_limit_bytes_per_s"], 250_000);
    servers.run_on(2, &["bandwidth", "clear"]);
    first.wait_until("the configured limit applies again", || has_limit(125_000));

    for (code, arguments, expected) in [
        (2, "2", "2Mbit/s"),
        (1, "2kbit/s", "at least 10 kB/s"),
        (1, "2Mbit/s --zone nowhere", "trellis layout show"),
        (2, "2Mbit/s --during 07:00-23:00=1Mbit/s", "--utc-offset"),
        (1, "2Mbit/s --during 7-23=1Mbit/s --utc-offset +01:00", "HH:MM"),
    ] {
        let command = ["bandwidth", "set", "--config", &config].into_iter().chain(arguments.split(' '));
        let error = fails(code, &command.collect::<Vec<_>>());
        assert!(error.contains(expected), "{error}");
    }
}
