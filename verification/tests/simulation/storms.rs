//! The `storm` profile: a few seconds of rapid changes of the layout (the assignment of partitions to nodes) over
//! delayed links, during which every disk is inspected.

use std::process::Command;

use trellis_verification::simulation::{Counters, Run, Sabotage, Setup, run};

/// The least number of seeds for each cluster size, by default and with `DEEP_TESTS`.
const SEEDS: u64 = 2;
const DEEP_SEEDS: u64 = 6;
/// The number of seeds within which a bug must be detected, and every event must occur.
const DETECTION_SEEDS_MAX: u64 = 60;
/// What the runs must cover.
const EVENTS: &[&str] = &[
    "each link had its own delay",
    "a node's inbound links were delayed",
    "a node's outbound links were delayed",
    "a layout was elected",
    "a view was older than a replica's",
    "a read wrote back",
    "a copy referred to a block",
    "a former owner dropped a row",
    "a node reported full redundancy in a storm",
    "a node reported reduced redundancy",
    "all older layouts were retired",
];

fn assert_good(run: &Run) {
    assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
}

#[test]
fn correct_clusters_pass_storms() {
    let counters = Counters::default();
    let missing = || EVENTS.iter().find(|event| counters.get(event) == 0);
    let seeds = std::env::var_os("DEEP_TESTS").map_or(SEEDS, |_| DEEP_SEEDS);
    for seed in (1..=DETECTION_SEEDS_MAX).take_while(|seed| *seed <= seeds || missing().is_some()) {
        for nodes in [3, 4, 5] {
            let run = run(Setup::storm(seed, nodes));
            assert_good(&run);
            counters.add_all(&run.counters);
        }
    }
    assert_eq!(missing(), None, "an event never occurred\n{counters}");
}

#[test]
fn the_same_seed_gives_the_same_storm() {
    let (first, second, other) = (
        run(Setup::storm(7, 5)),
        run(Setup::storm(7, 5)),
        run(Setup::storm(8, 5)),
    );
    assert_eq!(first.digest, second.digest);
    assert_eq!(first.history, second.history);
    assert_eq!(first.faults, second.faults);
    assert_ne!(first.digest, other.digest);
}

#[test]
fn disk_inspection_detects_a_row_missing_from_a_new_owner() {
    let setup = |seed| Setup {
        sabotage: Sabotage::EmptyPulls,
        ..Setup::storm(seed, 5)
    };
    let report = |seed| run(setup(seed)).violations.join("\n");
    let mut report = (1..=DETECTION_SEEDS_MAX).map(report);
    let report = report.find(|report| report.contains("reports itself synced"));
    // The report includes the operations on the key and the preceding faults.
    let report = report.expect("the bug was not detected");
    assert!(
        report.contains(" PUT ") && report.contains("preceding faults:"),
        "{report}"
    );
}

/// Bugs that only a few seeds of this profile reveal, and that runs on real processes rarely do. The search for each
/// bug starts at a seed that has revealed it.
const DETECTED_BUGS: [(&str, &str); 6] = [
    ("drops-early", "1"),
    ("full-unseen", "3"),
    ("no-view-on-requests", "4"),
    ("no-write-back", "3"),
    ("serves-older-hi", "26"),
    ("sync-from-one", "2"),
];

#[test]
fn storms_detect_bugs_that_real_processes_rarely_expose() {
    for (bug, seed) in DETECTED_BUGS {
        let mut simulate = Command::new(env!("CARGO_BIN_EXE_simulate"));
        let storms = simulate.args(["--profile", "storm", "--seed", seed, "--seeds", "200", "--no-shrink"]);
        let output = storms
            .env("TRELLIS_SEEDED_BUG", bug)
            .output()
            .expect("the simulator can be started");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(
            !output.status.success() && stdout.contains("FAULT") && !stdout.contains("PANIC"),
            "{bug}: {stdout}"
        );
    }
}
