//! Automatic re-replication: runs that must pass, and a seeded bug for each guard that must be detected.

use std::process::Command;

use trellis_verification::simulation::{Counters, Feature, Setup, healing_scenarios, run};
use trellis_verification::workload::seeded::BUG_VARIABLE;

/// The seeds in which the events must occur.
const SEEDS_MAX: u64 = 30;

const EVENTS: &[&str] = &[
    "healing: a node was left out",
    "healing: full redundancy returned",
    "healing: a node was readmitted",
    "healing: a node crashed during a countdown",
    "healing: a node crashed while a layout was due",
    "healing: a node crashed during the migration",
    "healing: an operator proposed a rival layout",
];

/// Runs with other features take several times as long, and belong to the CI step `long-simulation`.
#[test]
fn dead_node_is_left_out_and_readmitted_despite_crashes() {
    let counters = Counters::default();
    let missing = || EVENTS.iter().find(|event| counters.get(event) == 0);
    for seed in (1..=SEEDS_MAX).take_while(|_| missing().is_some()) {
        let mut setup = Setup::healing(seed, 4);
        (setup.scale.fault_time_max_s, setup.scale.clients_max) = (2, 1);
        setup.scale.excluded = Feature::all().collect();
        let run = run(setup);
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "\n{counters}");
}

#[test]
fn each_guard_blocks_healing_until_its_cause_is_removed() {
    for (seed, _) in healing_scenarios() {
        let run = run(Setup::healing_guards(seed));
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        assert_eq!(run.counters.get("healing: a scenario finished"), 1, "{}", run.setup);
    }
}

/// The model detects the same bugs in every test run, so this test runs only with `DEEP_TESTS`.
#[test]
fn each_missing_guard_is_detected() {
    if std::env::var_os("DEEP_TESTS").is_none() {
        return;
    }
    for (seed, bug) in healing_scenarios().flat_map(|(seed, bugs)| bugs.iter().map(move |bug| (seed, bug))) {
        let arguments = format!("--profile healing-guards --nodes 4 --seed {seed} --no-shrink");
        let mut simulate = Command::new(env!("CARGO_BIN_EXE_simulate"));
        let output = simulate.args(arguments.split(' ')).env(BUG_VARIABLE, bug).output();
        let report = String::from_utf8(output.unwrap().stdout).unwrap();
        let is_failure = |line: &str| {
            line.starts_with("FAULT") && (line.contains("ignores a guard") || line.contains("restarts keep a node"))
        };
        assert!(report.lines().any(is_failure), "{bug} was not detected: {report}");
    }
}
