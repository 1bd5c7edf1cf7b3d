//! Local reads, which one replica serves without a quorum, on simulated nodes: runs that must pass, and seeded bugs
//! that must be detected.

use std::process::Command;

use trellis_verification::simulation::{Counters, SEEDED_READ_BUGS, Setup, run};
use trellis_verification::workload::seeded::BUG_VARIABLE;

/// The seeds in which the events must occur.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=60;
/// What the runs must cover, and how often.
const EVENTS: &[(&str, u64)] = &[
    ("reads: a bounded read was local", 250),
    ("reads: a session read with a token was local", 50),
    ("reads: a content-addressed read was local", 20),
    ("reads: a read was served offline", 5),
    ("reads: a read fell back to a quorum", 100),
    ("reads: a local read found an object", 100),
    ("reads: a local read found no object", 50),
    ("reads: a versioned key was read locally", 100),
    ("reads: a read was local during a layout change", 5),
    ("reads: a read was local during a shard move", 5),
    ("reads: a search found an object", 20),
    ("a tombstone was purged everywhere", 1),
    ("a node crashed", 1),
];

#[test]
fn local_reads_satisfy_their_claims_under_faults() {
    let counters = Counters::default();
    let missing = || EVENTS.iter().find(|(event, times)| counters.get(event) < *times);
    for seed in SEEDS.take_while(|_| missing().is_some()) {
        // A shard can be split only if there are more nodes than replicas.
        let mut setup = Setup::reads(seed, if seed.is_multiple_of(2) { 3 } else { 4 });
        (setup.scale.fault_time_max_s, setup.scale.clients_max) = (6, 4);
        let run = run(setup);
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "\n{counters}");
}

#[test]
fn seeded_bugs_violate_their_claims() {
    for (bug, claim) in SEEDED_READ_BUGS {
        let is_detected = |seed: u64| {
            let output = Command::new(env!("CARGO_BIN_EXE_simulate"))
                .args([
                    "--profile",
                    "reads",
                    "--safety-max-s",
                    "8",
                    "--clients-max",
                    "6",
                    "--no-shrink",
                ])
                .args(["--nodes", "3", "--seed", &seed.to_string()])
                // Runs without these features are the fastest.
                .args(["--without", "versions,shards"])
                .env(BUG_VARIABLE, bug)
                .output()
                .expect("the simulator can be started");
            String::from_utf8_lossy(&output.stdout).contains(&format!("FAULT {claim:?} is violated"))
        };
        assert!(SEEDS.into_iter().any(is_detected), "{bug}");
    }
}
