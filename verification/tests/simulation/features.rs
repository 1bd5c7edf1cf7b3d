//! Runs whose seed selects the features. They must cover the events that no other runs have, and detect the seeded
//! (deliberate) bugs without a profile that favours them. `.ci/run simulation` covers all pairs of features.

use std::process::Command;

use trellis_verification::simulation::{Counters, FaultProfile, Feature, Setup, run};
use trellis_verification::workload::seeded::BUG_VARIABLE;

/// The seeds in which the events must occur.
const SEEDS_MAX: u64 = 60;
/// A bug must be detected within this many runs that have the feature that it needs.
const DETECTION_RUNS_MAX: usize = 300;

/// Runs short simulations of the ordinary clients with these features, until all events have occurred.
fn assert_events_occur(features: &[Feature], nodes: usize, events: &[&str]) {
    let counters = Counters::default();
    let missing = || events.iter().find(|event| counters.get(event) == 0);
    for seed in (1..=SEEDS_MAX).take_while(|_| missing().is_some()) {
        let mut setup = Setup::storm(seed, nodes);
        (setup.scale.fault_time_max_s, setup.scale.clients_max) = (3, 2);
        setup.scale.required = features.iter().copied().collect();
        let run = run(setup);
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "\n{counters}");
}

#[test]
fn a_majority_makes_progress_while_one_node_is_faulty() {
    let events = [
        "progress: writes succeeded",
        "progress: a move finished",
        "progress: a transition finished",
    ];
    assert_events_occur(&[Feature::Shards, Feature::Corruption], 4, &events);
}

#[test]
fn forced_layouts_and_older_peers_lose_nothing() {
    let events = [
        "a layout was forced with a surviving majority",
        "a layout was forced with doubtful partitions",
        "older peers: a node was upgraded",
        "an encrypted object was read",
    ];
    let features = [Feature::ForcedLayouts, Feature::OlderPeers, Feature::Encryption];
    assert_events_occur(&features, 3, &events);
}

#[test]
fn reads_that_miss_the_cache_lose_nothing() {
    let events = [
        "a read was repeated after a cache miss",
        "progress: a transition finished",
    ];
    assert_events_occur(&[Feature::ColdDisks, Feature::Versions, Feature::K2v], 4, &events);
}

/// The seeded bugs, each with the feature that it needs, its violation, and a seed that has detected it. The search
/// starts at that seed, because any change of the nodes changes the schedule of a seed.
const BUGS: [(&str, Feature, &str, u64); 6] = [
    (
        "restart-counts-as-progress",
        Feature::Snapshots,
        "a restored node serves, although",
        1054,
    ),
    (
        "rejection-not-persisted",
        Feature::Snapshots,
        "a restored node serves again",
        64,
    ),
    ("due-by-own-clock", Feature::WrongClocks, "deleted early", 240),
    ("stamps-from-own-clock", Feature::WrongClocks, "not writable", 50),
    ("disputed-clock-writes", Feature::WrongClocks, "deleted early", 104),
    ("forward-jump-accepted", Feature::WrongClocks, "deleted early", 109),
];

/// The search takes minutes, so it runs only with `DEEP_TESTS`.
#[test]
fn runs_without_a_filter_detect_the_seeded_bugs() {
    if std::env::var_os("DEEP_TESTS").is_none() {
        return;
    }
    for (bug, feature, violation, first_seed) in BUGS {
        let has_feature = |seed: &u64| {
            Setup::any(*seed, FaultProfile::Any.nodes(*seed))
                .features()
                .contains(&feature)
        };
        let is_detected = |seed: u64| {
            let arguments = format!("--seed {seed} --safety-max-s 6 --clients-max 4 --keys-max 3 --no-shrink");
            let mut simulate = Command::new(env!("CARGO_BIN_EXE_simulate"));
            let output = simulate.args(arguments.split(' ')).env(BUG_VARIABLE, bug).output();
            let report = String::from_utf8_lossy(&output.unwrap().stdout).into_owned();
            report
                .lines()
                .any(|line| line.starts_with("FAULT") && line.contains(violation))
        };
        let mut seeds = (first_seed..).filter(has_feature).take(DETECTION_RUNS_MAX);
        assert!(seeds.any(is_detected), "{bug} was not detected");
    }
}
